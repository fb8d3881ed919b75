"""A test of a Maelstrom program as one of many runs."""

from __future__ import annotations

from kingslayer.addons.maelstrom.faults import plan_faults
from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.processes import find_program
from kingslayer.addons.maelstrom.workloads import checkers_for
from kingslayer.harness.subjects import Launch, SubjectKind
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

    def entry_point(self, config: RunConfig) -> str:
        return str(config.subject_options["bin"])

    def respelled(self, config: RunConfig) -> RunConfig:
        return Options.of(config).config()


KIND = _Programs()
