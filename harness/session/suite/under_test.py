"""The system that a session of the suite tests, with the session's options and the plan that follows from them."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.cluster.boot_in_child import try_boot
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.cluster.judging.promised import promises_of
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.commits import commit_of, short
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.session.record import SessionRecord
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.plan import Draw, SuiteOptions, SuitePlan, plan_suite
from kingslayer.harness.session.suite.scope import scope_of
from kingslayer.options.config import RunConfig, pytest_words
from kingslayer.primitives.registry import own_sentences
from kingslayer.reports.words import amount
from kingslayer.text.printable import visible

OPEN_VIEW: Final = "has_open_view"
OWN_STATE: Final = "has_own_state"


class UnderTest:
    """One system on one backend.

    Args:
        asked: the configuration as the user has given it.
        values: the options that the user gave, by key. Without "nemesis", the suite uses every possible family
            that the system survives.
        matrix, only: as for Catalog.

    Attributes:
        config: the configuration from which every run starts.
        given: the options that the command for repeating a test must have.
        selection, reruns: as in SuiteOptions.
    """

    def __init__(
        self,
        testbed: Testbed,
        asked: RunConfig,
        values: Mapping[str, Any],
        *,
        matrix: bool = False,
        only: Sequence[str] = (),
    ) -> None:
        self.testbed = testbed
        self.asked = asked
        self.config = testbed.fill(asked)
        self.given = _replay_options(asked, values, matrix=matrix)
        self.interval_s = values.get("interval")
        self.catalog = Catalog(testbed, self.config, user_chose_faults="nemesis" in values, matrix=matrix, only=only)
        self.selection = ""
        self.reruns: Mapping[str, Draw] = {}

    @functools.cached_property
    def plan(self) -> SuitePlan:
        """The plan of the suite. It is made when the suite is collected, because the seed may change until then."""
        has_own_state = not self.catalog.has_scenarios or self.has_own_state
        defaults = RunDefaults(self.config, self.interval_s)
        asked = SuiteOptions(defaults, self.selection, self.reruns, has_own_state)
        return plan_suite(self.catalog, asked)

    @functools.cached_property
    def has_own_state(self) -> bool:
        """False if the nodes are declared stateless, or if they have no leader and are seen to keep no data."""
        if topology_of(self.system).is_stateless:
            return False
        can_probe_for_data = topology_of(self.system).has_plain_replicas and self.can_run_in_child
        if not can_probe_for_data:
            return True
        return try_boot(self.config, self.config.backend, "looking whether the nodes keep data").may_keep_data

    @property
    def system(self) -> System:
        """The system under test."""
        return self.testbed.system

    @property
    def has_usual_load(self) -> bool:
        """Whether the user has left the faults, the load and the workloads' options to the suite."""
        workload_options = {key for name in self.catalog.workloads for key in workloads.find(name)({}).options}
        is_load_adaptive = {"time_limit", "rate", "concurrency"} <= {*self.asked.adapts}
        return self.catalog.has_scenarios and is_load_adaptive and workload_options.isdisjoint(self.asked.options)

    @property
    def name(self) -> str:
        """What a description calls its system; empty if that is only the name of its file."""
        is_named = info_of(self.system).is_described and self.system.name != Path(self.config.system).stem
        return self.system.name if is_named else ""

    @property
    def cuts_network(self) -> bool:
        """Whether starting the cluster moves pytest into a network namespace, without access to the outside network."""
        return self.has_machines and self.testbed.backend.name == "netns"

    @property
    def can_run_side_by_side(self) -> bool:
        """Whether the suite can run several real clusters in parallel, in separate processes."""
        return self.testbed.can_reuse(self.config) and not is_virtual(self.config)

    @property
    def has_machines(self) -> bool:
        """Whether tests share one cluster that pytest can reach. False if each run has its own container or VM."""
        return self.testbed.sandbox is None

    @property
    def is_class(self) -> bool:
        """Whether the system is a Python class of the user's. It may depend on this process, such as on a fixture."""
        return is_users(self.system) and not info_of(self.system).is_described

    @property
    def can_run_in_child(self) -> bool:
        """Whether a child process can do a run on real nodes just as pytest's process would."""
        has_local_nodes = self.has_machines and self.testbed.backend.name in ("netns", "docker")
        return has_local_nodes and not self.is_class

    def chosen_for_workers(self) -> dict[str, Any]:
        """Return the options that the workers of pytest-xdist must not choose again."""
        chosen: dict[str, Any] = {"seed": self.config.seed}
        if self.testbed.why_backend:  # kingslayer made the choice, which may have cost a trial boot
            chosen["backend"] = self.config.backend
        if self.config.has_open_view:
            chosen[OPEN_VIEW] = True
        if self.catalog.has_scenarios:
            chosen[OWN_STATE] = self.has_own_state
        return chosen

    def use_seed(self, seed: int) -> None:
        """Replace the session's seed, before any test is collected."""
        self.config = replace(self.config, seed=seed)
        self.asked = replace(self.asked, seed=seed)

    def seed_of(self, test: str) -> int:
        """Return a test's base seed: the session's seed, or the one with which the test last failed if it is rerun."""
        return self.reruns.get(test, Draw(self.config.seed)).seed

    def header(self) -> str:
        """Return the system, the backend and the seed."""
        config = self.config
        backend = self.testbed.describe()
        nodes = amount(config.nodes, "node")
        header = f"{self.name or config.system} {config.version}, {nodes}, {backend}, seed {config.seed}"
        if commit := commit_of(config):
            header += f", commit {visible(short(commit))}"
        if self.testbed.why_backend:
            header += f"\nbackend: {visible(self.testbed.why_backend)}"
        return header

    def empty_record(self, known: Sequence[Known] = ()) -> SessionRecord:
        """Return the record of the session before its first test."""
        impossible = self.catalog.impossible
        promises = promises_of(self.system, self.config, self.catalog.workloads, impossible)
        return SessionRecord(
            system=self.name or self.config.system_and_version(),
            header=visible(self.header()),
            scope=scope_of(self.system, impossible, self.config.nodes),
            promises=promises,
            own_promises=own_sentences(promises),
            known=tuple(known),
        )


def _replay_options(config: RunConfig, values: Mapping[str, Any], *, matrix: bool) -> list[str]:
    """Return the options that the command for replaying a test must repeat."""
    # The command has the first three anyway. An option that the run adapts would be fixed if the command named it.
    implied = ("nodes", "backend", "seed", *config.adapts)
    words = [*pytest_words({key: value for key, value in values.items() if key not in implied})]
    if matrix:
        words.append("--cluster-matrix")
    return words
