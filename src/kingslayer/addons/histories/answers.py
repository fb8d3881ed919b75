"""Decides what an answer such as `busy`, `t` or {"ok": false} says about the outcome of its operation."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories.conventions import integer, token_in
from kingslayer.addons.histories.names import ANY_ANSWER, Renames, plain, plain_name
from kingslayer.addons.histories.records import TYPES, Records
from kingslayer.api.errors import HistoryError
from kingslayer.history.columns import NULL
from kingslayer.history.op import GIVES, TRIES
from kingslayer.options.limits import cut
from kingslayer.text.quoting import command_line

MAY_REFUSE: Final = (*TRIES, "renew", "campaign", "resign", "claim", "complete", "fail")

_SUCCESS: Final = (
    "ok|success|successful|succeeded|acquired|granted|released|unlocked|renewed|extended|swapped|applied|claimed"
    "|completed|done|won|elected"
)
_MEANINGS: Final = {
    "ok": re.compile(f"true|t|yes|y|{_SUCCESS}"),
    "fail": re.compile(f"false|f|no|n|busy|denied|refused|rejected|conflict|not[ _-]?(?:{_SUCCESS}|held|owner)"),
    "info": re.compile(r"timed?[ _-]?out|unknown|indeterminate|error|err|unavailable|cancell?ed|failed|failure|fail"),
}
_UNCLEAR: Final = re.compile(
    r"locked|taken|(?:held|already|busy).*|exists|in.?use|occupied|contended|waiting|blocked|lost"
)
VERDICT_FIELD: Final = re.compile(rf"(?:is_?)?(?:{_SUCCESS}|held|got|locked|status|result|outcome|code|rc)\??")
_HTTP: Final = {200, 201, 202, 204, 400, 403, 404, 408, 409, 410, 412, 423, 429, 500, 502, 503, 504}

Rows = NDArray[np.int64]


def meaning(answer: Any) -> str:
    """Return ok, fail or info for an answer that is unambiguous on its own, and "" for any other."""
    word = _word(_essence(answer))
    return next((outcome for outcome, words in _MEANINGS.items() if words.fullmatch(word)), "")


def may_be_name(value: Any) -> bool:
    """Return whether a value is a refusal that is short enough to be the name of a lock or a client."""
    return type(value) is str and plain(value) in ("f", "n", "no")


def _essence(answer: Any) -> Any:
    """Return the part of an answer that tells its outcome. Among a map's fields, fail beats info, and info beats ok."""
    if isinstance(answer, list) and answer and type(answer[0]) is bool:
        return answer[0]
    if not isinstance(answer, dict):
        return answer
    fields = {plain(name): value for name, value in answer.items()}
    verdicts = [value for name, value in fields.items() if VERDICT_FIELD.fullmatch(name) and value is not None]
    verdicts += ["error" for name in ("error", "err", "exception") if fields.get(name)]
    return (
        _essence(min(verdicts, key=lambda verdict: ("fail", "info", "ok", "").index(meaning(verdict))))
        if verdicts
        else answer
    )


def _word(answer: Any) -> str:
    """Normalize an answer: ANY_ANSWER for a collection, "null" for no answer, or else its plain name."""
    if isinstance(answer, list | dict):
        return ANY_ANSWER
    return "null" if answer in (None, "") else plain_name(answer)


def take_answers(records: Records, invoked: Rows, completed: Rows, renames: Renames, model: str) -> HistoryError | None:
    """Change the type of each ok operation whose answer says that it failed, or that its outcome is unknown.

    An operation with an ambiguous answer stays ok. The result is the error that asks about the first such answer.
    """
    question = None
    ok = records.are_ok(completed)
    items = records.values.items
    name_values = _names(records, invoked[ok])
    for f in (f for f in records.fs if f in (*MAY_REFUSE, *GIVES)):
        is_ok_call = ok & records.named(invoked, f)
        calls = invoked[is_ok_call]
        ends = completed[is_ok_call]
        arguments = records.value[calls]
        results = records.value[ends]

        # A result that only repeats the argument is no answer. But a record of a whole operation may have a single
        # value, which counts as its answer unless it is data to write, or a name.
        is_answer = (results != arguments) | (results == NULL) | (records.has_spans and f not in (*GIVES, "cas"))
        is_answer &= ~((results == arguments) & np.isin(results, name_values))
        if not (records.outputs or np.any(is_answer & (results != NULL))):
            continue
        is_answer |= np.isin(ends, [*records.outputs])
        if f in GIVES:  # without an argument, the completion says what was written
            is_answer &= arguments != NULL

        calls = calls[is_answer]
        ends = ends[is_answer]
        answers = [records.outputs.get(row, items[records.value[row]]) for row in ends.tolist()]
        reader = _Answers(f, answers, renames, records.has_types, model)
        reader.may_be_terms &= "term" not in records.fields
        if f in GIVES and records.has_types:
            reader.written = _written(records, invoked)

        for call, end, answer in zip(calls.tolist(), ends.tolist(), answers, strict=True):
            outcome = reader.outcome(answer, items[records.value[call]])
            if not outcome:
                question = question or _ambiguous(records, end, f, answer)
                continue
            records.type[end] = TYPES[outcome]
            if outcome != "ok":
                records.value[end] = records.value[call]
            elif reader.are_codes and integer(answer) is not None and f not in (*GIVES, "cas"):
                records.value[end] = NULL  # or it would count as a token
    return question


def _names(records: Records, calls: Rows) -> list[int]:
    """Return the numbers of the values that look like a refusal, such as "n", but name a lock or a client."""
    items = records.values.items
    values = records.value
    grants = calls[records.named(calls, "acquire", "lock", "campaign")]
    grant_arguments = {*values[grants].tolist()}
    releases = calls[records.named(calls, "release", "unlock", "resign")]
    release_arguments = values[releases]

    def is_name(number: int) -> bool:
        """Return whether the value with this number is a name. Any one of three signs is enough.

        - All grants have the value, and a release has it too, or the file states outcomes separately.
        - The file has a separate field for answers.
        - The only client that uses the value has that name.
        """
        clients_with_value = {
            records.clients.get(process) for process in records.process[grants[values[grants] == number]].tolist()
        }
        is_only_lock = len(grant_arguments) == 1 and (records.has_types or number in release_arguments)
        return is_only_lock or "output" in records.fields or clients_with_value == {items[number]}

    return [number for number in grant_arguments if may_be_name(items[number]) and is_name(number)]


def _written(records: Records, invoked: Rows) -> set[str]:
    """Return the words that some write or cas gave as the new value."""
    words = set()
    for number in {*records.value[invoked[records.named(invoked, *GIVES, "cas")]].tolist()}:
        value = records.values.items[number]
        while isinstance(value, list) and value:  # [key value] or [old new]
            value = value[-1]
        if type(value) is str:
            words.add(value)
    return words


def _is_replaced(answer: Any, asked: Any) -> bool:
    """Return whether an answer is the old value in the argument of a cas: [old new] or [key [old new]]."""
    if not (isinstance(asked, list) and asked):
        return False
    has_key = isinstance(asked[-1], list) and len(asked[-1]) == 2 and not isinstance(asked[0], list | None)
    return json.dumps(asked[-1][0] if has_key else asked[0]) == json.dumps(answer)


class _Answers:
    """The answers to one kind of operation. Each is read in the light of the others.

    Args:
        has_types: the file says itself that these operations are ok, so an unknown answer is just data.

    Attributes:
        are_codes: the numbers are return codes, and not tokens.
        may_be_terms: but they may as well be one term that was won twice.
        written: the words that a write may return as the former value.
    """

    def __init__(self, f: str, answers: Sequence[Any], renames: Renames, has_types: bool, model: str) -> None:
        self._f = f
        self._renames = renames
        self._has_types = has_types

        self._words = Counter(_word(_essence(answer)) for answer in answers)
        self._meanings = {word: meaning(word) for word in self._words}
        self._has_yes = "ok" in self._meanings.values()
        self._has_data = any(not outcome and word != "null" for word, outcome in self._meanings.items())

        numbers = {number for word in self._words if (number := integer(word)) is not None}
        self._has_tokens = (model, f) in (("fenced-mutex", "acquire"), ("task", "claim"), ("election", "campaign"))
        self._has_numbers = bool(numbers)
        self.written: set[str] = set()
        self._has_permits = model.startswith("semaphore")
        has_names = any(
            not outcome and word != "null" and integer(word) is None for word, outcome in self._meanings.items()
        )
        self._are_outcomes = (self._has_yes or self._has_numbers) and not has_names

        look_like_codes = numbers <= {-1, 0, 1} or numbers <= _HTTP
        self.may_be_terms = (
            f == "campaign" and look_like_codes and any(self._words[str(number)] > 1 for number in numbers)
        )
        self.are_codes = self.may_be_terms or (look_like_codes and not (self._has_tokens or self._has_permits))

    def outcome(self, answer: Any, asked: Any) -> str:
        """Return ok, fail or info; "" if the user must decide."""
        # The answer only echoes a compound argument, such as the [old new] of a cas.
        if isinstance(asked, list) and answer == asked:
            return "ok"
        essence = _essence(answer)
        word = _word(essence)
        usual_outcome = self._meanings[word]
        if self._f in GIVES:
            return self._outcome_of_giving(answer, asked, word)

        success_has_answer = self._has_yes or (self._has_data and not self._has_types)
        if word == "null" and not success_has_answer:
            return "ok"
        if users_choice := self._renames.outcome(word):
            return users_choice
        if self._f == "cas" and _is_replaced(answer, asked):
            if usual_outcome in ("fail", "info"):  # it may have returned the value that it replaced
                return "info"
            answers_tell_outcome = self._has_yes or (self._has_numbers and self.are_codes)
            may_be_outcome = answers_tell_outcome or word == "null"
            if self._has_types or not may_be_outcome:
                return "ok"
        if self._f in ("acquire", "lock", "campaign"):
            is_only_possible_grant = word in ("locked", "held") and len(self._words) == 1
            if self._has_types and is_only_possible_grant:
                return "ok"
            echoes_name = answer == asked and may_be_name(answer)
            if echoes_name and not self._are_outcomes:
                return self._renames.outcome(ANY_ANSWER)
        if usual_outcome or self._is_data(essence, is_echo=answer == asked):
            return usual_outcome or "ok"
        return "" if word == "null" else self._renames.outcome(ANY_ANSWER)

    def _outcome_of_giving(self, answer: Any, asked: Any, word: str) -> str:
        """Return the outcome of an operation such as a write, whose answer may be the former value or a version."""
        usual_outcome = self._meanings[word]
        looks_like_error = usual_outcome in ("fail", "info") and answer is not False and answer != asked
        if not looks_like_error:
            return "ok"
        if users_choice := self._renames.outcome(word):
            return users_choice
        is_former_value = type(answer) is str and answer in self.written
        if is_former_value:
            return "ok"
        return usual_outcome if isinstance(answer, dict) else ""

    def _is_data(self, answer: Any, is_echo: bool) -> bool:
        """Return whether an answer is a token, a name or the like, which a refusal would not have."""
        if answer in (None, ""):
            return False
        is_presumed_ok = self._has_types or is_echo
        if isinstance(answer, dict):
            if is_presumed_ok or token_in(answer):
                return True
            is_filled = bool(answer) and not any(value is False or value is None for value in answer.values())
            return is_filled and self._f != "cas"

        number = integer(answer)
        if number is not None:
            return self._is_numeric_data(number, is_echo)
        may_be_refusal = self._has_yes or _UNCLEAR.fullmatch(_word(answer))
        return is_presumed_ok and not may_be_refusal

    def _is_numeric_data(self, number: int, is_echo: bool) -> bool:
        """Return whether a number is a token, a count or a status code that a refusal would not have."""
        if self.may_be_terms or number < 0:
            return False
        is_token_or_echo = self._has_tokens or is_echo
        if number == 0:
            is_code = self.are_codes and not is_token_or_echo
            return self._has_types and not is_code
        if self.are_codes:
            is_http_success = 200 <= number < 300
            means_true = number == 1 and self._renames.outcome("0") != "ok"
            return is_http_success or means_true
        return self._has_types or is_token_or_echo or self._f not in ("cas", "claim")


def _ambiguous(records: Records, row: int, f: str, answer: Any) -> HistoryError:
    """Return the error that asks the user to say with --rename what an ambiguous answer means."""
    word = _word(_essence(answer))
    word = ANY_ANSWER if "," in word or not word or cut(word) != word else word
    fail, ok, info = (command_line(["--rename", f"{word}={outcome}"]) for outcome in ("fail", "ok", "info"))
    hint = f"if it was refused, add {fail}; if it succeeded, add {ok}; if nobody knows, add {info}"
    if word not in ("null", ANY_ANSWER) and f not in GIVES:
        hint += f". The name {ANY_ANSWER} stands for all other ambiguous answers"
    if f == "claim":
        hint += ". If the answer names the task, add --rename output=key"
    if f == "campaign" and integer(answer) is not None:
        hint += f". If the answer is the term, add {command_line(['--rename', f'{records.value_names[1]}=term'])}"
    shown = cut(json.dumps(answer, ensure_ascii=False))
    return records.place(row).error(f"the {f} returned {shown}, so it is unclear whether it took effect", hint)
