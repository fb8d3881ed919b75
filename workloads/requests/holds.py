"""A test's requests about locks, elections and leases."""

# ruff: noqa: SLF001 - the public methods of a client are only the operations that a test can send

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, ClassVar, Final

from kingslayer.api.errors import UsageError
from kingslayer.api.facet_values import Grant, Leadership
from kingslayer.history.op import AGAIN, FORMER, Call
from kingslayer.primitives import roles
from kingslayer.workloads.requests.base import (
    CLOSED_LIBRARY,
    Answer,
    Granted,
    Memory,
    Requests,
    UntilAnswered,
    is_answered,
)
from kingslayer.workloads.workload import LAST

CONTESTED: Final = "after-test"


class HoldRequests(Requests):
    """What locks and elections have in common."""

    _end: ClassVar[str]

    def _is_of_load(self, key: Any) -> bool:
        return not self._memory.has_one_key and super()._is_of_load(key)

    def _take_as_rival(self, key: str, ttl_s: float) -> Answer:
        raise NotImplementedError

    def _ask_about(self, granted: Granted, ttl_s: float, until: UntilAnswered) -> None:
        """Ask for the key of another client's grant. If that was given back, the key may be refused for a moment."""
        if taken := until(partial(self._take_as_rival, granted.key, ttl_s), bool if granted.is_ended else _is_sent):
            self._ask(self._end, taken.value)

    def _ask(self, f: str, given: Any, ttl_s: float | None = None) -> Answer:
        """Send a request about a hold, also about one that has ended or was replaced."""
        granted = self._granted(given)
        value = self._mark_of(granted)
        if value is None and ttl_s is not None:
            granted_s, longest_s = granted.details
            if ttl_s < longest_s:
                what = f"the checkers assume that no renewal shortens a lock, and this one had ttl_s={longest_s:g}"
                raise UsageError(what, "extend it for at least that time, or release it")
            granted.details = granted_s, ttl_s
            value = None if ttl_s == granted_s else {"ttl_s": ttl_s}

        sent = self._send_as_holder(granted, Call(f, granted.key, value))
        if f in roles.HOLD_ENDS and sent.outcome == "ok":
            granted.is_ended = True
        return sent.answer_about_hold()

    def _mark_of(self, granted: Granted) -> dict[str, Any] | None:
        """Return how the history names a grant that is not its holder's current one."""
        of_holder = [
            other for other in self._memory.grants if (other.process, other.key) == (granted.process, granted.key)
        ]
        if granted is of_holder[-1]:
            return AGAIN if granted.is_ended else None
        if granted is not of_holder[-2] or of_holder[-1].is_ended:
            raise UsageError("a client remembers only its last two grants of a key", "use a new client for each grant")
        return FORMER


class LockRequests(HoldRequests):
    """Locks with a time to live. Nothing renews a test's lock but its own requests."""

    _keys_of_load = rf"(l|hot)\d+(-\d+)?|{LAST}"
    _end = "release"

    def acquire(self, key: str, ttl_s: float) -> Answer:
        """Wait for the lock until the request times out. The answer's value is a Grant."""
        return self._take("acquire", key, ttl_s)

    def try_acquire(self, key: str, ttl_s: float) -> Answer:
        """Take the lock if it is free. The answer's value is a Grant."""
        return self._take("try_acquire", key, ttl_s)

    def extend(self, grant: Grant, ttl_s: float) -> Answer:
        """Let the grant live for `ttl_s` from now. That must not be less than before."""
        return self._ask("extend", grant, self._memory.features.allowed_ttl_s(ttl_s))

    def release(self, grant: Grant) -> Answer:
        """Give the lock back."""
        return self._ask("release", grant)

    def is_held(self, grant: Grant) -> Answer:
        """Ask whether the grant is still valid."""
        return self._ask("is_held", grant)

    def _take_as_rival(self, key: str, ttl_s: float) -> Answer:
        return self._take("try_acquire" if "try_acquire" in self._memory.features else "acquire", key, ttl_s)

    def _take(self, f: str, key: str, ttl_s: float) -> Answer:
        allowed_s = self._memory.features.allowed_ttl_s(ttl_s)
        sent = self._send(f, self._free(key), {"ttl_s": allowed_s})
        return self._remember(sent, sent.returned, key, details=(allowed_s, allowed_s))


class ElectionRequests(HoldRequests):
    """Elections with one leader at a time."""

    _keys_of_load = rf"e\d+(-\d+)?|{LAST}"
    _end = "resign"

    def campaign(self, election: str, candidate: str, ttl_s: float) -> Answer:
        """Wait to be elected until the request times out. The answer's value is a Leadership."""
        sent = self._send(
            "campaign", self._free(election), {"id": candidate, "ttl_s": self._memory.features.allowed_ttl_s(ttl_s)}
        )
        return self._remember(sent, sent.returned, election)

    def renew(self, election: str, leadership: Leadership) -> Answer:
        """Keep the leadership for another time to live."""
        return self._ask("renew", leadership)

    def resign(self, election: str, leadership: Leadership) -> Answer:
        """Step down."""
        return self._ask("resign", leadership)

    def leader(self, election: str) -> Answer:
        """Ask who leads. The answer's value is a Leadership, or None."""
        sent = self._send("leader", election)
        return sent.answer(sent.returned)

    def _take_as_rival(self, key: str, ttl_s: float) -> Answer:
        return self.campaign(key, f"{CONTESTED}{self._channel.process}", ttl_s)

    def _ask_about(self, granted: Granted, ttl_s: float, until: UntilAnswered) -> None:
        if granted.is_ended or "leader" not in self._memory.features:
            super()._ask_about(granted, ttl_s, until)
        else:
            until(partial(self.leader, granted.key), is_answered)


class LeaseRequests(Requests):
    """Leases, each with at most one key. Any client can use a lease, by its id or by the Lease itself."""

    def grant(self, ttl_s: float) -> Answer:
        """Ask for a new lease. The answer's value is a Lease."""
        names = self._memory.names
        name = f"own{len(names)}"
        names[name, "lease"] = name
        sent = self._send("grant", name, {"ttl_s": self._memory.features.allowed_ttl_s(ttl_s)})
        return self._remember(sent, sent.returned, name)

    def keep_alive(self, lease: Any) -> Answer:
        """Let the lease live for its whole time again."""
        return self._send("keep_alive", self._name_of(lease)).answer_about_hold()

    def revoke(self, lease: Any) -> Answer:
        """End the lease, and remove its key."""
        return self._send("revoke", self._name_of(lease)).answer_about_hold()

    def attach(self, key: str, value: Any, lease: Any) -> Answer:
        """Set a key that is removed when the lease ends. On the servers, the key is named after its lease."""
        name = self._name_of(lease)
        names = self._memory.names
        has_key = any(other == name for other_key, other in names.items() if isinstance(other_key, str))
        if (key in names or has_key) and names.get(key) != name:
            raise UsageError("in a test, each lease has one key, and each key one lease", "grant another lease")
        names[key] = name
        return self._send("attach", name, value).answer()

    def read(self, key: str) -> Answer:
        """Read a key that was attached. The answer's value is None if the key is gone."""
        if key not in self._memory.names:
            raise UsageError(f"the test has not attached the key {key!r} to a lease")
        sent = self._send("read", self._memory.names[key])
        return sent.answer(sent.recorded)

    def _name_of(self, lease: Any) -> str:
        by_id = (granted.given for granted in self._memory.grants if granted.given.id == lease)
        return str(self._granted(next(by_id, lease)).key)


def _is_sent(answer: Answer) -> bool:
    """Return whether a request may have reached the service. A request that waits for a hold is never refused."""
    return answer.outcome != "fail" or answer.refused


def ask_about_holds(memory: Memory, new_client: Callable[[], HoldRequests], ttl_s: float, until: UntilAnswered) -> None:
    """Let a rival ask for each key of the test. Only a library of the test's own knows where it keeps its keys."""
    latest = {granted.key: granted for granted in memory.grants}
    for granted in latest.values():
        channel = granted.channel
        if not channel.is_own_library:
            with suppress(UsageError):  # the service may lack the operation that gives the key back
                new_client()._ask_about(granted, ttl_s, until)
        elif not granted.is_ended and hasattr(channel.through, "is_held"):
            with suppress(UsageError, *CLOSED_LIBRARY):
                until(partial(LockRequests(channel, memory).is_held, granted.given), is_answered)


def ask_about_leases(memory: Memory, client: LeaseRequests, until: UntilAnswered) -> None:
    """Read the key of each lease of the test, or renew a lease that has none."""
    keys = {name: key for key, name in memory.names.items() if isinstance(key, str)}
    for granted in [granted for granted in memory.grants if not granted.channel.is_own_library]:
        with suppress(UsageError):  # the service may lack the operation
            if granted.key in keys:
                until(partial(client.read, keys[granted.key]), is_answered)
            else:
                until(partial(client.keep_alive, granted.given), is_answered)


def end_open_holds(memory: Memory, requests: type[HoldRequests]) -> None:
    """Give back what the test still holds, as far as that works. The run's end cannot wait out a long time."""
    latest = {(granted.process, granted.key): granted for granted in memory.grants}
    for granted in latest.values():
        if not (granted.is_ended or granted.channel.is_own_library):
            with suppress(UsageError):  # the service may lack the operation
                holder = requests(granted.channel, memory)
                holder._ask(holder._end, granted.given)


def compete(
    holder: HoldRequests,
    rival: HoldRequests,
    ttl_s: float,
    start: Callable[[Callable[[], Answer]], Callable[[], Answer]],
) -> None:
    """Let one client ask for a new key while another holds it. `start` sends a request without waiting."""
    with suppress(UsageError):  # the service may lack an operation
        if held := holder._take_as_rival(CONTESTED, ttl_s):
            answer = start(partial(rival._take_as_rival, CONTESTED, ttl_s))
            holder._ask(holder._end, held.value)
            if later := answer():
                rival._ask(rival._end, later.value)
