"""A lock's owner that keeps its id when Jepsen gives its client a new process."""

import json

import pytest

from kingslayer.api.errors import HistoryError
from tests.wording import gives

LOCK = "lock --ttl 10s --time-unit ns"
BY_OWNER = f"{LOCK} --rename value.owner=process"
BEFORE = [(0, "acquire", "ok", "a", 1), (0, "release", "info", None, None)]
RENUMBERED = [*BEFORE, (2, "acquire", "ok", "a", 1), (2, "release", "ok", "a", None), (1, "acquire", "ok", "b", 2)]


def events(operations):
    """Only a success names its owner."""
    yield {"process": "nemesis", "type": "info", "f": "start", "time": 0}
    for at, (process, f, outcome, owner, token) in enumerate(operations, 1):
        value = owner and {"owner": owner} | ({"token": token} if token else {})
        yield {"process": process, "type": "invoke", "f": f, "value": None, "time": at * 10**8}
        yield {"process": process, "type": outcome, "f": f, "value": value, "time": at * 10**8 + 10**6}


def edn(value):
    if not isinstance(value, dict):
        return "nil" if value is None else json.dumps(value)
    keywords = {name: f":{item}" for name, item in value.items() if name in ("type", "f") or item == "nemesis"}
    return "{" + ", ".join(f":{name} {keywords.get(name) or edn(item)}" for name, item in value.items()) + "}"


@pytest.fixture(params=[(edn, "history.edn"), (json.dumps, "history.jsonl")], ids=["edn", "json"])
def verdict(request, result):
    write, name = request.param
    return lambda options, operations: result(options, "\n".join(map(write, events(operations))), names=[name])


def test_a_renumbered_owner_is_not_accused_and_the_hint_settles_it(verdict):
    with pytest.raises(HistoryError) as raised:
        verdict(LOCK, RENUMBERED)
    assert gives(raised.value.hint, "--rename value.owner=process")
    assert verdict(BY_OWNER, RENUMBERED) == "valid"


@pytest.mark.parametrize("options", [LOCK, BY_OWNER])
def test_another_owner_with_the_same_token_is_accused(verdict, options):
    assert verdict(options, [*BEFORE, (2, "acquire", "ok", "c", 1)]) == "broken fencing"


def test_two_owners_at_once_are_accused_also_after_a_renumbering(verdict):
    never_succeeds = (3, "acquire", "fail", None, None)
    assert verdict(BY_OWNER, [*RENUMBERED, never_succeeds, (2, "acquire", "ok", "a", 3)]) == "double grant"


def test_a_process_may_have_a_new_owner_for_each_grant(verdict):
    first = [(0, "acquire", "ok", "a", 1), (0, "release", "ok", "a", None)]
    assert verdict(BY_OWNER, [*first, (0, "acquire", "ok", "b", 2), (0, "release", "ok", "b", None)]) == "valid"
