"""Bugs in what a node promises: to other nodes before it is on the disk, and to clients before it is committed."""

from __future__ import annotations

from kingslayer.coordinator.machine.outcome import DONE, outcome
from kingslayer.coordinator.node.parts import Messages
from kingslayer.coordinator.node.writes import ClientAnswer, WriteBatch, Writes
from kingslayer.coordinator.raft.contract import Effects
from kingslayer.coordinator.raft.messages import AppendReply, Message, VoteReply


def votes_at_once(effects: Effects) -> tuple[Messages, Messages]:
    """Send votes before fsync, so that a restarted node can vote again in the same term.

    Reported for PySyncObj (issues 84 and 202).
    """
    return _at_once(effects, VoteReply)


def entries_at_once(effects: Effects) -> tuple[Messages, Messages]:
    """Acknowledge entries before fsync, so that a power cut loses acknowledged entries.

    Reported for tikv (issue 994) and yugabyte-db (issue 32875).
    """
    return _at_once(effects, AppendReply)


def _at_once(effects: Effects, kind: type[Message]) -> tuple[Messages, Messages]:
    """Return the messages to send at once and those to send after fsync. Promises of this kind wrongly do not wait."""
    premature = [promise for promise in effects.promises if isinstance(promise[1], kind)]
    return [*effects.now, *premature], [promise for promise in effects.promises if not isinstance(promise[1], kind)]


class AnswerByIndex(Writes):
    """Whoever waits for entry 57 is answered when any entry 57 is committed. Reported for redpanda (PR 3003)."""

    def outlived(self, term: int) -> list[ClientAnswer]:
        return [(client, outcome(DONE, revision=0)) for client, _ in super().outlived(term)]


class ForwardedTwice(Writes):
    """A new leader gets what the old one did not answer, and may have both. Reported for curvine (issue 676)."""

    def take(self, term: int) -> WriteBatch | None:
        sent_in_earlier_terms = [number for number, (sent_term, _) in self._sent.items() if sent_term < term]
        for number in sent_in_earlier_terms:
            self._new[number] = self._sent.pop(number)[1]
        return super().take(term)
