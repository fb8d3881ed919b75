"""A test of a Maelstrom program as one of many runs."""

from __future__ import annotations

from kingslayer.harness.subjects.kinds import Launch, SubjectKind
from kingslayer.harness.subjects.maelstrom.faults import plan_faults
from kingslayer.harness.subjects.maelstrom.options import Options
from kingslayer.harness.subjects.maelstrom.processes import find_program
from kingslayer.harness.subjects.maelstrom.workloads import checkers_for
from kingslayer.options.config import RunConfig


class _Programs(SubjectKind):
    has_leader = False

    def check(self, config: RunConfig) -> None:
        options = Options.of(config)
        find_program(options.bin)
        checkers_for(options)
        plan_faults(config, options.names)

    def launch(self, config: RunConfig) -> Launch:
        return "command"

    def node_names(self, config: RunConfig) -> list[str]:
        return Options.of(config).names

    def respelled(self, config: RunConfig) -> RunConfig:
        return Options.of(config).config()


KIND = _Programs()
