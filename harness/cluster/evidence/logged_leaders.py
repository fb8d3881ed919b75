"""Finds leader elections in the logs of a running cluster."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from kingslayer.api.errors import ContractError, HistoryError
from kingslayer.api.nodes import node_named
from kingslayer.api.protocols import Node
from kingslayer.formats.leader_lines import Elected, LeaderLines
from kingslayer.nemesis.schedule.log_tail import LogTail


class _Log(NamedTuple):
    """One log of a node, with the position up to which it was read, and its parser."""

    node: str
    tail: LogTail
    parser: LeaderLines


class LoggedLeaders:
    """Tails the nodes' logs for leader elections. The default patterns match the common Raft libraries.

    Args:
        ends: by (node, log), the size of the log at each restart of its server.
    """

    def __init__(
        self,
        nodes: Mapping[str, Node],
        logs: Sequence[str],
        patterns: Sequence[str] = (),
        ends: Mapping[tuple[str, str], Collection[int]] = {},
    ) -> None:
        try:
            compiled = [*map(re.compile, [patterns] if isinstance(patterns, str) else patterns)]
        except (re.error, TypeError) as error:
            raise ContractError(f"`leader_lines` is not a list of regular expressions: {error}", "correct it") from None
        self._nodes = nodes
        self._logs = [
            _Log(name, LogTail(node, log, ends=ends.get((name, log), ())), LeaderLines(f"{name}/{log}", name, compiled))
            for name, node in nodes.items()
            for log in logs
        ]

    async def read(self) -> list[Elected]:
        """Return the newly logged elections, sorted by term. Those with an unknown leader are skipped.

        Raises:
            ContractError: a pattern has matched a term that is not a number.
        """
        return self.leaders_in(await self.new_text())

    async def new_text(self) -> list[tuple[str, str]]:
        """Return (node name, text appended since the last call) for each log file."""
        texts = await asyncio.gather(*(log.tail.read() for log in self._logs))
        return [(log.node, text) for log, text in zip(self._logs, texts, strict=True)]

    def leaders_in(self, texts: Sequence[tuple[str, str]]) -> list[Elected]:
        """Parse the result of `new_text` into elections, sorted by term."""
        elections = []
        for log, (_, text) in zip(self._logs, texts, strict=True):
            try:
                for line in log.parser.read(text):
                    # Servers log ids of their own. One that names itself needs no translation into a node's name.
                    names_itself = line.leader == line.node
                    leader = log.node if names_itself else node_named(line.leader, self._nodes.values())
                    if leader:
                        elections.append(line._replace(leader=leader, node=log.node))
            except HistoryError as error:
                raise ContractError(f"`leader_lines`: {error.message}", error.hint) from None
        return sorted(elections, key=lambda line: line.term)
