"""The test case that the shrinker works on: a run's settings, and a fault sequence that occurs once or repeats.

A step with `when` waits from `start_s` on for its moment, and then lasts `when.lasts_s`. Its targets may be roles:
LEADER, or MOMENT for the node on which the moment occurred. In the test of a library, workers take the place of nodes,
and LEADER is the one that holds the lock or task.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.harness.subjects import kind_of
from kingslayer.nemesis.schedule.write import fault_table, table
from kingslayer.nemesis.targets import LEADER, MOMENT
from kingslayer.options.config import RunConfig, Step
from kingslayer.reports.words import amount, listed
from kingslayer.text.short_forms import plain

FIRST_S: Final = 2.0
"""The fault-free warm-up time at the start of a trial run."""
REST_S: Final = 2.0
"""The default pause between two repetitions of a fault sequence, in which the cluster recovers."""
RUN_S: Final = 16.0
"""The target length of a trial run. It may double so that the faults can repeat EPISODES_FEW times."""
EPISODES_FEW: Final = 3
EPISODES_MAX: Final = 8
"""Repeating the faults within a run saves boots. But some bugs need a fresh cluster, so runs stay short."""
BOOT_S: Final = 5.0
"""The estimated overhead of a run, in addition to its time limit."""
FAULTS_FEW: Final = 3
"""An episode of at most this many faults is small: a reader can follow it, and one line can name them."""

_DESCRIBED_PARAMS: Final = ("action", "trouble", "site", "statements", "during", "call")
"""The parameters that appear in the one-line description of a fault."""


class Case(NamedTuple):
    """A candidate test case for shrinking: a run's settings, and its faults sorted by start time.

    Attributes:
        rest_s: the pause between repetitions of the faults; None if they occur only once. Each repetition is an
            episode: fault times are relative to its start, and "n1" stands for the leader at its start.
    """

    config: RunConfig
    steps: tuple[Step, ...]
    rest_s: float | None = None

    @classmethod
    def repeating(cls, config: RunConfig, steps: Iterable[Step], rest_s: float = REST_S) -> Case:
        """Return a test case that repeats this fault sequence as often as fits into a trial run, `rest_s` apart."""
        ordered = sorted(steps, key=lambda step: step.start_s)
        shift_s = ordered[0].start_s
        # The sequence starts at 0, and forgets in which episode of the original run its faults came.
        episode = (replace(at(step, step.start_s - shift_s, step.stop_s - shift_s), episode=0) for step in ordered)
        case = cls(config, tuple(episode), round(rest_s, 1))

        fitting = int(RUN_S / case.try_s)
        fitting_if_doubled = int((2 * RUN_S - FIRST_S) / case.try_s)
        episodes = max(1, fitting, min(EPISODES_FEW, fitting_if_doubled))
        return case.times(min(EPISODES_MAX, episodes))

    @property
    def is_repeated(self) -> bool:
        """Whether the fault sequence repeats within a run, rather than occurring once."""
        return self.rest_s is not None

    @property
    def try_s(self) -> float:
        """The duration of one attempt to trigger the anomaly.

        An attempt is one repetition of the faults plus the pause after it. If the faults do not repeat, it is the whole
        run including the boot.
        """
        if self.rest_s is None:
            return self.config.time_limit_s + BOOT_S
        return max(step.stop_s for step in self.steps) + self.rest_s

    @property
    def tries(self) -> int:
        """The number of attempts to trigger the anomaly in one run, that is, how often the fault sequence occurs."""
        if not self.is_repeated:
            return 1
        episodes = round((self.config.time_limit_s - FIRST_S) / self.try_s, 6)  # so that 2.9999999 counts as 3
        return max(1, int(episodes))

    def times(self, episodes: int) -> Case:
        """Return a copy whose time limit lets the fault sequence repeat `episodes` times."""
        return self.changed(time_limit_s=float(math.ceil(round(FIRST_S + episodes * self.try_s, 6))))

    def changed(self, **settings: Any) -> Case:
        """Return a copy with the given run settings replaced."""
        return self._replace(config=replace(self.config, **settings))

    def having(self, steps: Iterable[Step]) -> Case:
        """Return a copy with its faults replaced."""
        faults = tuple(steps)
        if faults and self.rest_s is not None:
            return Case.repeating(self.config, faults, self.rest_s)
        return Case(self.config, faults)

    def key(self) -> bytes:
        """Return a key for deduplication: two cases have the same key if they produce the same run."""
        # `fault` is only the number that a step had in its original schedule.
        return msgspec.json.encode((self.config, [replace(step, fault=0) for step in self.steps], self.rest_s))

    def schedule(self) -> str:
        """Return the case's faults as the text of a TOML schedule file."""
        parts = [fault_table(step) for step in self.steps]
        if self.rest_s is not None:
            head = "# These faults are one episode, which comes as often as it fits into the time limit.\n"
            if self._has_ranks:
                head += "# n1 is the node that leads when the episode begins.\n"
            parts.insert(0, head + table("[episode]", {"first": FIRST_S, "rest": self.rest_s}))
        return "\n".join(parts) or "# No fault is needed.\n"

    @property
    def _has_ranks(self) -> bool:
        """Whether the names of nodes stand for roles, with "n1" for the leader at the start of an episode."""
        kind = kind_of(self.config)
        return self.is_repeated and kind.has_leader and not kind.has_workers and self.config.nodes > 1

    def __str__(self) -> str:
        are_few = len(self.steps) <= FAULTS_FEW
        faults = ", ".join(map(self.name_of, self.steps)) if are_few else amount(len(self.steps), "fault")
        repeats = f", {self.tries} times" if self.tries > 1 else ""
        return f"{faults or 'no fault'}{repeats}; {self.sizes()}, {self.config.time_limit_s:g} s"

    def sizes(self) -> str:
        """Describe the case's size, such as "3 nodes, 20 clients"."""
        config = self.config
        if kind_of(config).has_workers:
            sizes = [amount(config.concurrency, "worker")]
        else:
            sizes = [amount(config.nodes, "node"), amount(config.concurrency, "client")]
        if "keys" in config.options:
            sizes.append(amount(int(config.options["keys"]), "key"))
        if config.beside:
            sizes.append(amount(1 + len(config.beside), "workload"))
        return ", ".join(sizes)

    def name_of(self, step: Step) -> str:
        """Return a short label for a fault, such as "pause (the leader)"."""
        aim = ": ".join(filter(None, (plain(step.params.get("shape")), self._targets_text(step))))
        return f"{step.kind} ({aim})" if aim else step.kind

    def sentence_of(self, step: Step) -> str:
        """Describe a fault and its timing, such as "at 0 s, for 3 s: disk (the leader), trouble full"."""
        start = f'at the moment "{step.when.moment}"' if step.when else f"at {step.start_s:g} s"
        details = (f"{name} {plain(step.params[name])}" for name in _DESCRIBED_PARAMS if name in step.params)
        return f"{start}, for {length_s(step):g} s: {', '.join((self.name_of(step), *details))}"

    def _targets_text(self, step: Step) -> str:
        """Describe the nodes that a fault hits, by their roles where possible. Empty if there is no choice."""
        params = step.params
        nodes = params.get("nodes") or ()
        if not nodes and params.get("shape") == "one":
            nodes = params.get("order", ())[:1]  # such a partition isolates the first node
        if params.get("target") == "all-but-leader":
            return "all but the leader"
        if len(nodes) >= self.config.nodes:
            return "all nodes" if len(nodes) > 1 else ""

        role_names = {LEADER: "the holder" if kind_of(self.config).has_workers else "the leader", MOMENT: "that node"}
        if self._has_ranks:  # the episode's first fault may have deposed the leader
            role_names["n1"] = "the old leader" if step.start_s else "the leader"
        return listed(role_names.get(node, node) for node in nodes) if nodes else ""


def length_s(step: Step) -> float:
    """Return how long a fault lasts."""
    return step.when.lasts_s if step.when else round(step.stop_s - step.start_s, 3)


def at(step: Step, start_s: float, stop_s: float) -> Step:
    """Return a copy of a scheduled fault with new start and stop times."""
    return replace(step, start_s=round(start_s, 3), stop_s=round(stop_s, 3))
