"""The operations of a lock, an election or a lease, by their roles in a script."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from kingslayer.history.op import Call


@dataclass(frozen=True, kw_only=True)
class HoldOperations:
    """The names of a service's operations. Each is empty if the service lacks it.

    Attributes:
        take, wait: ask for a key. `wait` blocks while the key is held, and may be the only such operation.
        check: asks whether a grant is valid.
        look: lets any client see who has a key.
        calls: returns the calls that get a hold, from the operation, the key and the time to live.
        is_contended: other clients can ask for the same key. Otherwise the hold belongs to no client, as a lease.
        names_grants: requests say which grant they are about, except those in `unnamed`.
        is_portable: any client can send a request about a grant.
        renews_longer: a renewal can ask for a longer time to live.
    """

    take: str
    wait: str = ""
    renew: str
    check: str = ""
    look: str = ""
    end: str
    calls: Callable[[str, str, float], Sequence[Call]]
    is_contended: bool = True
    names_grants: bool
    unnamed: Sequence[str] = ()
    is_portable: bool
    renews_longer: bool = False

    @property
    def blocks(self) -> bool:
        """Whether every request for a held key waits."""
        return self.take == self.wait

    @property
    def of_holder(self) -> list[str]:
        """The operations about a grant."""
        return [f for f in (self.renew, self.end, self.check) if f]

    @property
    def named(self) -> list[str]:
        """The operations that say which grant they are about, so that they may be sent after the grant has ended."""
        return [f for f in self.of_holder if self.names_grants and f not in self.unnamed]

    @property
    def arguments(self) -> dict[str, tuple[str, ...]]:
        """The operations that the service has, each with the names of its arguments in a script."""
        arguments: dict[str, tuple[str, ...]] = {self.take: ("ttl",), self.wait: ("ttl",), self.look: ()}
        arguments |= dict.fromkeys(self.of_holder, ("grant",))
        if self.renews_longer:
            arguments[self.renew] = ("grant", "ttl")
        return {f: names for f, names in arguments.items() if f}

    def rival(self, actor: str, words: str = "") -> str:
        """Return the line in which an actor competes for the key; "" for a lease, which has no rivals."""
        return line(actor, self.take, words) if self.is_contended else ""

    def probes(self, words: str = "") -> list[str]:
        """Return the lines by which an outsider sees whether a key is held."""
        return [line("any", self.look, words), self.rival("any", words)]

    def quick_probes(self, words: str = "") -> list[str]:
        """Return the probes, but only the query if the service has one and a rival's request would block."""
        return [line("any", self.look, words)] if self.blocks and self.look else self.probes(words)


def line(actor: str, f: str, words: str = "") -> str:
    """Return the line of a request; an empty one if the service lacks the operation."""
    return f"{actor}: {f} {words}".strip() if f else ""
