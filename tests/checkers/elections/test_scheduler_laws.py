"""The laws for the logs of a simulated scheduler: a correct one is never invalid, and a mistake is never valid."""

from __future__ import annotations

import math
import uuid
from collections import defaultdict
from functools import lru_cache
from itertools import count, product
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import Phase, assume, given, settings
from hypothesis import strategies as st

from kingslayer.api.stated_work import StatedWork
from kingslayer.checkers.elections.work import SingleWorker
from kingslayer.history.op import WORK
from tests.checkers.elections.test_work import LOOK_S, with_effects
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, history
from tests.seeds import examples

LEASE_S = 2.0
WATCH_S = 5.0
FAULTS = {
    "kill": ("kills", "restarts"),
    "pause": ("pauses", "loses-lease"),
    "service-cut": ("cuts-links", "loses-service"),
}
MISTAKES = ("ignores its loss", "runs its missed rounds", "repeats old jobs", "has two loops")


class Scheduler(NamedTuple):
    """n1 leads until a fault, and n2 takes over when the lease ends.

    Attributes:
        pool: a round has up to this many jobs.
        claimed: the rounds that a leader claims ahead, and finishes after its loss.
        flush_s: its lines arrive in such intervals.
        holds_output: they do not arrive while it is cut off.
        retries: the successor repeats the old leader's last round.
    """

    ids: str
    period_s: float
    pool: int
    claimed: int
    flush_s: float
    holds_output: bool
    retries: bool
    fault: str
    fault_s: float
    seed: int
    mistake: str = ""

    @property
    def batch(self):
        return self.claimed * self.pool + (self.pool if self.retries else 0)

    @property
    def heal_s(self):
        """An episode lasts until the old leader has had time to notice, to finish its batch, and to take its turns."""
        return self.fault_s + LEASE_S + WATCH_S + (self.batch + 3) * max(0.5, self.period_s)

    def starts(self):
        """Return (time, node, job) for each start of a job."""
        random = Random(self.seed)
        end_s = self.heal_s + self.heal_s - self.fault_s
        rounds_s = [step * self.period_s for step in range(1, int(end_s / self.period_s))]
        size = {at_s: random.randint((self.pool + 1) // 2, self.pool) for at_s in rounds_s}
        numbers = defaultdict(lambda: count(1), store=count(100))

        def round_of(node, due_s, at_s=None):
            names = {
                "due time": lambda task: f"task{task}@{1_800_000_000 + due_s}",
                "sequence": lambda _: str(next(numbers["store"])),
                "own count": lambda _: str(next(numbers[node])),
                "uuid": lambda _: str(uuid.UUID(int=random.getrandbits(128))),
            }
            return [(due_s if at_s is None else at_s, node, names[self.ids](task)) for task in range(size[due_s])]

        # A leader that is cut off trusts its lease until that ends.
        takeover_s = self.fault_s + LEASE_S
        stop_s = takeover_s if self.fault == "service-cut" else self.fault_s
        back_s = {"kill": math.inf, "pause": self.heal_s, "service-cut": takeover_s}[self.fault]
        led = [round_of("n1", at_s) for at_s in rounds_s if at_s < stop_s]
        starts = [start for jobs in led for start in jobs]

        later_s = [at_s for at_s in rounds_s if at_s >= takeover_s]
        for number, due_s in enumerate(later_s[: self.claimed]):
            starts += round_of("n1", due_s, back_s + (number + 0.5) * self.period_s)
        later_s = later_s[self.claimed :] if self.ids == "due time" else later_s

        repeated = led[-1:] if self.retries and self.ids != "own count" else []
        if self.mistake == "repeats old jobs":
            repeated = led
        starts += [(takeover_s, "n2", job) for jobs in repeated for _, _, job in jobs]

        for due_s in later_s:
            starts += round_of("n2", due_s)
            if self.mistake == "ignores its loss" and due_s >= back_s:
                starts += round_of("n1", due_s, due_s + self.period_s / 2)
            if self.mistake == "runs its missed rounds" and due_s < back_s:
                starts += round_of("n1", due_s, back_s + LOOK_S)
        if self.mistake == "has two loops":
            starts *= 2
        return sorted(start for start in starts if start[0] < end_s)

    @lru_cache(2)  # noqa: B019
    def history(self, *, names_jobs):
        looks = defaultdict(list)
        for at_s, node, job in self.starts():
            is_held = self.holds_output and node == "n1" and self.fault_s < at_s < self.heal_s
            arrival_s = self.heal_s if is_held else math.ceil(at_s / self.flush_s) * self.flush_s
            is_frozen = node == "n1" and self.fault == "pause" and self.fault_s < arrival_s < self.heal_s
            is_lost = node == "n1" and self.fault == "kill" and arrival_s > self.fault_s
            if not is_lost:
                looks[math.floor((self.heal_s if is_frozen else arrival_s) / LOOK_S) + 1, node].append(job)

        work = []
        for (look, node), jobs in sorted(looks.items()):
            value = {"since_ns": round((look - 1) * LOOK_S * SECOND_NS), "line": "started", "lines": len(jobs)}
            value |= {"jobs": jobs} if names_jobs else {}
            work.append(Did(WORK, None, None, "ok", value, NO_CALL, look * LOOK_S, f"{WORK}:{node}", node))
        return history([work, with_effects(self.fault, self.fault_s, self.heal_s, *FAULTS[self.fault])])

    def verdict(self, facts):
        """Judge the log with a description that has these true facts."""
        stated = StatedWork(
            batch=self.batch if "batch" in facts else None,
            buffered=self.holds_output if "buffered" in facts else None,
        )
        job_s = self.period_s + self.flush_s + LOOK_S if "job_s" in facts else None
        checker = SingleWorker(job_s=job_s, stated=stated, has_lease="lease" in facts)
        return checker.check(self.history(names_jobs="job" in facts))

    def descriptions(self):
        """Yield each true description. Without `job`, a line is work that only the leader may do."""
        for has in product((False, True), repeat=5):
            facts = {fact for fact, is_given in zip(FACTS, has, strict=True) if is_given}
            hides_batch = self.claimed and not facts & {"job", "batch"}
            if not hides_batch:
                yield facts


FACTS = ("lease", "job", "job_s", "batch", "buffered")
schedulers = st.builds(
    Scheduler,
    ids=st.sampled_from(["due time", "sequence", "own count", "uuid"]),
    period_s=st.sampled_from([0.25, 0.5, 1.0]),
    pool=st.integers(1, 6),
    claimed=st.sampled_from([0, 0, 1, 3, 8]),
    flush_s=st.sampled_from([0.01, 0.2, 0.5]),
    holds_output=st.booleans(),
    retries=st.booleans(),
    fault=st.sampled_from([*FAULTS]),
    fault_s=st.floats(10, 12).map(lambda seconds: round(seconds, 2)),
    seed=st.integers(0, 1000),
    mistake=st.just(""),
)
LAWS = settings(max_examples=examples(30), deadline=None, phases=[Phase.generate])


@LAWS
@given(schedulers)
def test_a_correct_scheduler_is_never_invalid_and_all_facts_make_it_valid(scheduler):
    for facts in scheduler.descriptions():
        verdict = scheduler.verdict(facts)
        assert verdict.status != "invalid", (facts, verdict.anomalies)
        assert verdict.status == "valid" or any(key in verdict.reasons[0] for key in ("`", "[lease]")), verdict

    all_facts = {*FACTS} - ({"job"} if scheduler.ids == "own count" else set())
    assert scheduler.verdict(all_facts).status == "valid"


@LAWS
@pytest.mark.parametrize("mistake", MISTAKES)
@given(schedulers)
def test_a_mistake_is_never_valid_whichever_true_facts_are_added(mistake, scheduler):
    scheduler = scheduler._replace(mistake=mistake)
    shows_only_in_names = mistake in ("repeats old jobs", "has two loops")
    if mistake == "runs its missed rounds":
        scheduler = scheduler._replace(fault="pause")
    if mistake == "ignores its loss" and scheduler.fault == "kill":
        scheduler = scheduler._replace(fault="service-cut")
    assume(scheduler.claimed < 8 or mistake == "ignores its loss")  # or else the extra jobs may be part of one batch

    for facts in scheduler.descriptions():
        if "job" in facts or not shows_only_in_names:
            assert scheduler.verdict(facts).status != "valid", facts
    assert scheduler.verdict({*FACTS}).status == "invalid" or scheduler.ids == "own count"
