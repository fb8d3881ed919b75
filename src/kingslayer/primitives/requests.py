"""The history as a user's promise reads it, and what the promise says about it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal, Self

EXPIRE: Final = "expire"
"""The request that a step function gets when a time to live runs out. No client sends it."""
_TICK_S: Final = 0.001
"""Many servers count time in milliseconds."""


class UnknownResult(BaseException):
    """A promise has asked for the result of a request whose answer was lost. It passes through `except Exception`."""


@dataclass(frozen=True, eq=False, kw_only=True)
class Request:
    """One request of a client, with its answer.

    Attributes:
        f: the name of its operation.
        key: the key or task that it is about; None for a claim that got none.
        grant: a number for the grant that it asks for, renews or ends; otherwise None.
        begin_s, end_s: it took effect between these times, if at all. An unknown outcome never ends.
        outcome: "failed" is an error that certainly had no effect. Only `Requests.errors` returns such requests.
        error: why it got neither a yes nor a no, such as "timed out"; otherwise empty.
        near_fault: whether a fault, a stall of the machine or an election may have disturbed it.
    """

    f: str
    key: Any
    arguments: Mapping[str, Any]
    outcome: Literal["ok", "refused", "unknown", "failed"]
    grant: int | None
    node: str
    begin_s: float
    end_s: float
    error: str = ""
    near_fault: bool = False
    _result: Any = field(default=UnknownResult, repr=False)

    @property
    def ok(self) -> bool:
        """Whether the server has said yes."""
        return self.outcome == "ok"

    @property
    def result(self) -> Any:
        """What it has returned, as JSON; None if it was refused. A request of unknown outcome has no result."""
        if self._result is UnknownResult:
            raise UnknownResult(f"the outcome of this `{self.f}` is unknown, so it has no result")
        return self._result

    def precedes(self, other: Request) -> bool:
        """Return whether it was answered before another request was sent. Of concurrent requests, neither precedes."""
        return self.end_s < other.begin_s

    def since(self, earlier: Request) -> tuple[float, float]:
        """Return the least and the most seconds that a server's clock can count from an earlier request to this one."""
        from kingslayer.contract.expiry import CLOCKS_AGREE  # it imports numpy, which `--help` must not

        least_s = max(0.0, self.begin_s - earlier.end_s - _TICK_S) * (1 - CLOCKS_AGREE)
        most_s = max(0.0, self.end_s - earlier.begin_s + _TICK_S) * (1 + CLOCKS_AGREE)
        return least_s, most_s

    def __repr__(self) -> str:
        return f"<{self.f} at {self.begin_s:.3f} s>"


class Fields(dict[str, Any]):
    """A struct in a result. Both `result.id` and `result["id"]` give a field."""

    def __getattribute__(self, name: str) -> Any:
        return self[name] if name in self else super().__getattribute__(name)  # a field `items` wins over the method


class Requests(tuple[Request, ...]):
    """Requests in the order in which they were sent. Each method takes names of operations; none stands for all."""

    _operations: Collection[str]
    _with_failed: list[Request]

    def __new__(cls, requests: Iterable[Request] = (), operations: Collection[str] = ()) -> Self:
        """Collect requests. If `operations` are given, the methods refuse any other name."""
        requests = [*requests]
        collected = super().__new__(cls, (request for request in requests if request.outcome != "failed"))
        collected._with_failed = requests
        collected._operations = operations
        return collected

    def ok(self, *fs: str) -> Requests:
        """Return those that certainly took effect."""
        return self._with(fs, "ok")

    def possible(self, *fs: str) -> Requests:
        """Return those that took effect, or may have."""
        return self._with(fs, "ok", "unknown")

    def refused(self, *fs: str) -> Requests:
        """Return those to which the server has said no."""
        return self._with(fs, "refused")

    def errors(self, *fs: str) -> list[Request]:
        """Return those that got neither a yes nor a no, whether or not they may have taken effect."""
        return self._with(fs, "unknown", "failed")._with_failed  # noqa: SLF001 - of this class

    def by_key(self) -> dict[Any, Requests]:
        """Return the requests of each key."""
        groups = defaultdict(list)
        for request in self._with_failed:
            groups[request.key].append(request)
        by_key = {key: Requests(group, self._operations) for key, group in groups.items()}
        return {key: requests for key, requests in by_key.items() if requests}

    def _with(self, fs: tuple[str, ...], *outcomes: str) -> Requests:
        for f in fs:
            if self._operations and f not in self._operations:
                raise ValueError(f"the operation {f!r} is not one of {', '.join(self._operations)}")

        named = (request for request in self._with_failed if not fs or request.f in fs)
        return Requests((request for request in named if request.outcome in outcomes), self._operations)


@dataclass(frozen=True)
class Kept:
    """Evidence for a promise: after `earlier`, a wrong server could have answered `answer` differently."""

    earlier: Request
    answer: Request


class Broken:
    """A breach of a promise: a sentence, and the requests that prove it, with the wrong answer last."""

    def __init__(self, sentence: str, request: Request, /, *others: Request) -> None:
        self.sentence = sentence
        self.requests = (request, *others)
