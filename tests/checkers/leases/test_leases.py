"""The checker of the leases below locks: each anomaly beside the most similar valid history, and a correct service."""

from __future__ import annotations

from random import Random

import pytest

from kingslayer.api.features import Features
from kingslayer.checkers.leases.holds import LOCKS, holds
from kingslayer.checkers.leases.lifetimes import LeaseReading, QuietPeriods, revival
from kingslayer.checkers.leases.lock_leases import LockLeases
from kingslayer.checkers.locks.checker import MutualExclusion
from kingslayer.history.verdict import Verdict
from tests.checkers.growth import assert_linear
from tests.checkers.histories import SECOND_NS
from tests.checkers.lock_histories import Locks
from tests.wording import gives

LATE_S = 3.0


def check(locks: Locks) -> Verdict:
    return LockLeases(late_s=LATE_S).check(locks.history())


def kinds(locks: Locks) -> list[str]:
    return [anomaly.kind for anomaly in check(locks).anomalies]


@pytest.mark.parametrize("f", ["extend", "is_held", "release"])
def test_an_end_within_the_ttl_is_a_loss(f: str, wording) -> None:
    """A lock is lost early if the service reports its end before the TTL is over, counted from the call of acquire."""
    verdict = check(Locks().grant(1, 1.0, 1.1).ask(1, f, 2.5, 2.9, held=False))
    (anomaly,) = verdict.anomalies
    assert (verdict.status, anomaly.kind, anomaly.key, anomaly.witness) == ("invalid", "lost early", "l", (0, 1, 2, 3))
    wording(anomaly.summary, "2.90", "l", "process 1", "token 1", 2, "1.00")
    assert kinds(Locks().grant(1, 1.0, 1.1).ask(1, f, 2.5, 3.0, held=False)) == []


def test_a_lease_that_is_found_again_was_denied() -> None:
    """If a later question finds the lock again, it was not lost. An earlier question proves nothing."""

    def told() -> Locks:
        return Locks().grant(1, 1.0, 1.1).ask(1, "is_held", 2.0, 2.2, held=False)

    assert kinds(told().ask(1, "is_held", 2.3, 2.9)) == ["denied"]
    assert kinds(told().ask(1, "extend", 2.3, 2.9)) == ["denied"]
    assert kinds(told().refused(2, 2.3, 2.9, 1)) == ["denied"]
    assert kinds(told().refused(2, 2.1, 2.9, 1)) == ["lost early"]


def test_an_acknowledged_extend_keeps_it_alive_and_others_do_not() -> None:
    """Only an acknowledged extend restarts the TTL, and it counts from its call."""
    extended = Locks().grant(1, 1.0, 1.1).ask(1, "extend", 2.5, 2.6)
    assert kinds(extended.ask(1, "is_held", 4.0, 4.4, held=False)) == ["lost early"]
    for outcome in ("info", "fail"):
        locks = Locks().grant(1, 1.0, 1.1).op(1, "extend", 2.5, 2.6, outcome)
        assert kinds(locks.ask(1, "is_held", 4.0, 4.4, held=False)) == []


@pytest.mark.parametrize("outcome", ["ok", "fail", "info"])
def test_a_released_lock_is_not_lost(outcome: str) -> None:
    """After a release, whatever its outcome, the lock may have ended."""
    locks = Locks().grant(1, 1.0, 1.1).op(1, "release", 1.2, 1.3, outcome, held=True)
    assert kinds(locks.ask(1, "is_held", 1.4, 1.5, held=False)) == []


def test_an_early_grant_is_not_a_double_grant(wording) -> None:
    """A grant within another client's hold is an early grant if its own TTL was over when it returned."""
    owner = Locks().grant(1, 1.0, 1.1, ttl=5)
    verdict = check(owner.grant(2, 2.0, 4.5, 2, ttl=2))
    assert [anomaly.kind for anomaly in verdict.anomalies] == ["early grant"]
    wording(
        verdict.anomalies[0].summary,
        "process 2",
        "token 2",
        "l",
        "2.00",
        "4.50",
        "process 1",
        "token 1",
        "1.10",
        5,
        "5.95",
    )
    assert kinds(Locks().grant(1, 1.0, 1.1, ttl=5).grant(2, 2.0, 6.0, 2, ttl=2)) == []
    assert kinds(Locks().grant(1, 1.0, 1.1, ttl=5).grant(2, 1.05, 4.5, 2, ttl=2)) == []
    third = Locks().grant(1, 1.0, 1.1, ttl=0.1).grant(2, 2.0, 2.1, 2, ttl=5).grant(3, 3.0, 5.5, 3, ttl=2)
    assert kinds(third) == ["early grant"]
    double = Locks().grant(1, 1.0, 1.1, ttl=5).grant(2, 2.0, 3.0, 2, ttl=2)
    assert (kinds(double), MutualExclusion().check(double.history()).status) == ([], "invalid")


def test_a_grant_with_an_expired_lease_is_early(wording) -> None:
    """A grant is early if the service itself reports its lease as expired."""
    verdict = check(Locks().op(1, "acquire", 1.0, 4.0, token=None, ttl_s=2, ended=True))
    assert [anomaly.kind for anomaly in verdict.anomalies] == ["early grant"]
    wording(verdict.anomalies[0].summary, "process 1", "l", "1.00", "4.00")
    assert kinds(Locks().op(1, "acquire", 1.0, 4.0, token=None, ttl_s=2)) == []


@pytest.mark.parametrize("seen", ["is_held", "extend", "refused"])
def test_a_lock_that_outlives_its_ttl_is_late(seen: str) -> None:
    """A lock is late if it still exists after its TTL and the bound, counted from the return of its last renewal."""
    for asked, expected in ((6.2, ["late expiry"]), (6.1, [])):
        locks = Locks().grant(1, 1.0, 1.1)
        if seen == "refused":
            locks.refused(2, asked, asked + 0.1, 1)
        else:
            locks.ask(1, seen, asked, asked + 0.1)
        assert kinds(locks) == expected


def test_an_uncertain_renewal_explains_a_late_lock() -> None:
    """An extend of unknown outcome may take effect at any time, and a slow one just before its reply."""
    assert kinds(Locks().grant(1, 1.0, 1.1).op(1, "extend", 1.2, 1.3, "info").refused(2, 60, 60.1, 1)) == []
    assert kinds(Locks().grant(1, 1.0, 1.1).op(1, "extend", 1.2).refused(2, 60, 60.1, 1)) == []
    assert kinds(Locks().grant(1, 1.0, 1.1).ask(1, "extend", 1.2, 5.0).refused(2, 9, 9.1, 1)) == []
    assert kinds(Locks().grant(1, 1.0, 1.1).op(1, "extend", 1.2, 1.3, "fail").refused(2, 9, 9.1, 1)) == ["late expiry"]
    assert kinds(Locks().grant(1, 1.0, 1.1).refused(2, 9, 9.1, 1).op(1, "extend", 20, 21, "info")) == ["late expiry"]


def test_faults_stalls_and_new_leaders_delay_the_end() -> None:
    """The TTL may start again after the last fault, the last stall of a machine, and the last new leader."""

    def late() -> Locks:
        return Locks().grant(1, 1.0, 1.1).refused(2, 9, 9.1, 1)

    assert kinds(late()) == ["late expiry"]
    assert kinds(late().fault(2, 8.5)) == []
    assert kinds(late().fault(2, 20)) == []
    assert kinds(late().fault(2, 3)) == ["late expiry"]
    assert kinds(late().fault(8.5, 9.5).refused(2, 15, 15.1, 1)) == ["late expiry"]
    assert kinds(late().fault(2, 8.5).fault(3, 3.5)) == []  # a short fault within a long one
    assert kinds(late().stall(2, 8.5)) == []
    assert kinds(late().stall(2, 3)) == ["late expiry"]
    assert kinds(late().term(0.1, 2).term(5.0, 3)) == []
    assert kinds(late().term(0.1, 2).term(5.0, 2)) == ["late expiry"]


def test_what_has_ended_does_not_come_back() -> None:
    """Nobody may find a lock after its end was reported or its release acknowledged."""
    gone = Locks().grant(1, 1.0, 1.1).ask(1, "is_held", 4.0, 4.1, held=False)
    assert kinds(gone.ask(1, "extend", 4.2, 4.3)) == ["revived"]
    released = Locks().grant(1, 1.0, 1.1).ask(1, "release", 1.2, 1.3)
    assert kinds(released.refused(2, 1.4, 1.5, 1)) == ["revived"]
    for outcome in ("info", "fail"):
        locks = Locks().grant(1, 1.0, 1.1).op(1, "release", 1.2, 1.3, outcome, held=True)
        assert kinds(locks.refused(2, 1.4, 1.5, 1)) == []
    assert kinds(Locks().grant(1, 1.0, 1.1).ask(1, "release", 1.2, 1.5).refused(2, 1.4, 1.6, 1)) == []


def test_a_token_of_two_grants_proves_nothing() -> None:
    """A refusal that names the token of two grants proves nothing about either."""
    locks = Locks().grant(1, 1.0, 1.1).ask(1, "release", 1.2, 1.3).grant(2, 2.0, 2.1, 1)
    assert kinds(locks.refused(3, 2.2, 2.3, 1)) == []
    locks = Locks().grant(1, 1.0, 1.1).grant(2, 4.0, 4.1, 1).ask(2, "release", 4.2, 4.3)
    assert kinds(locks.refused(3, 4.4, 4.5, 1)) == []


class Service:
    """A correct lock service with random delays, late ends of leases, and lost replies."""

    def __init__(self, random: Random, locks: Locks) -> None:
        self.random, self.locks = random, locks
        self.token, self.until, self.tardy = 0, 0.0, 0.0
        self.now = 0.0

    def call(self, process: int, f: str, token: int) -> tuple[str, int]:
        """Do one call of a client at the service's next instant; return its outcome and the token."""
        random = self.random
        at = self.now + random.uniform(0.001, 0.4)
        begin, end = self.now + random.random() * (at - self.now), at + random.choice((0.0, 0.01, 0.5))
        self.now = at
        stands = at < self.until + self.tardy
        outcome = random.choices(("ok", "info", "fail"), (8, 1, 1))[0]
        happened = outcome == "ok" or (outcome == "info" and random.random() < 0.5)
        value: dict[str, object] = {}
        if f == "try_acquire":
            if stands:
                value, outcome = {"observed": {"token": self.token}}, "fail" if outcome == "ok" else outcome
            elif happened:
                self.token += 1
                self._live(at)
                value = {"token": self.token, "ttl_s": 2.0}
        elif happened:
            held = stands and token == self.token
            value = {"held": held}
            if held and f == "extend":
                self._live(at)
            elif held and f == "release":
                self.until = self.tardy = 0.0
        if outcome == "info":
            value = {}
        self.locks.op(process, f, begin, end, outcome, **value)
        self.now = at
        return outcome, self.token

    def _live(self, at: float) -> None:
        self.until, self.tardy = at + 2.0 * self.random.uniform(0.995, 1.005), self.random.uniform(0, 0.9 * LATE_S)


def test_a_correct_service_is_never_accused() -> None:
    """Neither checker finds an anomaly, whatever a correct service answers and whichever replies are lost."""
    seen = set()
    for seed in range(300):
        random, locks = Random(seed), Locks()
        service = Service(random, locks)
        tokens: dict[int, int] = {}
        processes, free = [0, 1, 2, 3], 4
        for _ in range(40):
            place = random.randrange(4)
            process = processes[place]
            service.now += random.choice((0.0, 0.2, 1.5))
            f = random.choice(("extend", "is_held", "release")) if process in tokens else "try_acquire"
            service.now = max(service.now, locks.busy_until(process))
            outcome, token = service.call(process, f, tokens.get(process, 0))
            seen.add((f, outcome))
            if outcome == "info":
                processes[place], free = free, free + 1
            elif f == "try_acquire" and outcome == "ok":
                tokens[process] = token
            elif f == "release" and outcome == "ok":
                del tokens[process]
        history = locks.history()
        for checker in (MutualExclusion(), LockLeases(late_s=LATE_S)):
            verdict = checker.check(history)
            assert verdict.status == "valid", (seed, verdict.anomalies)
    assert len(seen) == 12


def test_the_work_grows_with_the_history() -> None:
    """The checker's work is linear for grants with refusals."""

    def history_of(size: int):
        locks = Locks()
        for number in range(size):
            at = float(number)
            locks.grant(number % 20, at, at + 0.1, number + 1).refused(21, at + 0.2, at + 0.25, number + 1)
            locks.ask(number % 20, "extend", at + 0.3, at + 0.4).ask(number % 20, "release", at + 0.5, at + 0.6)
        return locks.history()

    assert_linear(LockLeases(late_s=LATE_S), history_of)


def test_a_valid_verdict_claims_an_expiry_only_if_it_saw_one(wording) -> None:
    """Each kind of answer is counted. Expiries are not expected of locks that never end."""
    locks = Locks().grant(1, 1.0, 1.1).ask(1, "extend", 1.2, 1.3).ask(1, "is_held", 1.4, 1.5)
    released = check(locks.ask(1, "release", 1.6, 1.7))
    endless = LockLeases(late_s=LATE_S, features=Features(ends="never")).check(locks.history())
    expired = check(locks.grant(2, 2.0, 2.1, 2).ask(2, "is_held", 5.0, 5.1, held=False))
    assert released.situations == {"answers_about_a_lease": 3, "expiries": 0}
    assert endless.situations == {"answers_about_a_lease": 3}
    assert expired.situations == {"answers_about_a_lease": 4, "expiries": 1}
    assert endless.proved == released.proved != expired.proved
    wording([released.proved, expired.proved], "lock")


def test_only_a_late_expiry_names_the_settings_that_allow_it() -> None:
    assert gives(check(Locks().grant(1, 1.0, 1.1).refused(2, 9, 9.1, 1)).reasons, "lock_delay_s", "final_expiry")
    assert check(Locks().grant(1, 1.0, 1.1).ask(1, "is_held", 2.0, 2.1, held=False)).reasons == ()


@pytest.mark.parametrize(("f", "until_s"), [("is_held", 2.98), ("release", 2.5)])
def test_a_lost_lease_is_drawn_until_its_expiry_or_a_later_release(f: str, until_s: float) -> None:
    """The release that got the wrong answer does not end it."""
    locks = Locks().grant(1, 1.0, 1.1).ask(1, "release", 2.0, 2.1, held=False).ask(1, f, 2.5, 2.6, held=False)
    (anomaly,) = check(locks).anomalies
    assert [held.end_ns / SECOND_NS for held in anomaly.holds] == [until_s]
    assert [held.is_given_up for held in anomaly.holds] == [f == "release"]


@pytest.mark.parametrize(("held", "expected"), [(False, ["lost early"]), (True, [])])
def test_a_lock_that_never_expires_lasts_beyond_the_last_event(held: bool, expected: list[str]) -> None:
    locks = Locks().op(1, "acquire", 1.0, 1.1, token=1, ttl_s=None).ask(1, "is_held", 60, 60.1, held=held)
    verdict = LockLeases(late_s=LATE_S, features=Features(ends="never")).check(locks.history())
    assert [anomaly.kind for anomaly in verdict.anomalies] == expected


def test_an_expiry_is_final_by_default() -> None:
    events = Locks().grant(1, 1.0, 1.1).ask(1, "is_held", 4.0, 4.1, held=False).ask(1, "extend", 4.2, 4.3).history()
    (hold,) = holds(events, LOCKS)["l"]
    quiet = QuietPeriods(events)
    assert [finding.kind for finding in revival(LeaseReading(hold, quiet, 3 * SECOND_NS))] == ["revived"]
    assert [*revival(LeaseReading(hold, quiet, 3 * SECOND_NS, is_final=False))] == []
