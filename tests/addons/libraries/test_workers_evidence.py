"""Broken locks and queues that need a rare situation to show, each beside its correct twin."""

import asyncio
import time
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from kingslayer import AnomalyFound, Inconclusive, UsageError, Workers
from kingslayer.addons.libraries.shared import progress
from kingslayer.harness.run.observer import Progress
from kingslayer.harness.run.store import RunFolder
from tests.wording import gives

InVirtualTime = partial(Workers, virtual_time=True, count=3, seed=1)


@pytest.fixture(autouse=True)
def store_is_temporary(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def found(check):
    """Return the kinds of the anomalies of a check."""
    with pytest.raises(AnomalyFound):
        check()
    return {each.kind for each in RunFolder(Path("store/latest").resolve()).summary().anomalies}


class Leases:
    """Leases in memory on a lock and on tasks. Each is renewed so many times."""

    def __init__(self, renewals, lease_s=0.5, checks_owner=True):
        self.renewals, self.lease_s, self.checks_owner = renewals, lease_s, checks_owner
        self.leases = {"lock": (None, 0.0)}

    def connect(self, worker):
        beats = []

        async def renew(key):
            for _ in range(self.renewals):
                await asyncio.sleep(self.lease_s / 4)
                if self.leases.get(key, [None])[0] == worker:
                    self.leases[key] = worker, time.monotonic() + self.lease_s

        def take(keys):
            for key in (key for key in keys if self.leases[key][1] < time.monotonic()):
                self.leases[key] = worker, time.monotonic() + self.lease_s
                beats.append(asyncio.create_task(renew(key)))
                return key
            return None

        def close():
            while beats:
                beats.pop().cancel()

        def give(key):
            close()
            if is_owner := self.leases.get(key, [None])[0] == worker or not self.checks_owner:
                del self.leases[key]
                self.leases.setdefault("lock", (None, 0.0))
            return is_owner

        return SimpleNamespace(
            acquire=lambda: bool(take(["lock"])),
            release=partial(give, "lock"),
            submit=lambda task: self.leases.update({task: (None, 0.0)}),
            claim=lambda: take([key for key in self.leases if key != "lock"]),
            complete=give,
            close=close,
        )


@pytest.mark.parametrize("check", [Workers.check_lock, Workers.check_claims])
def test_a_lease_must_be_renewed_again_and_again(check):
    """One that is never renewed, or only twice, is found."""
    workers = partial(InVirtualTime, timeout=0.5, checks_owner=True, renews=True, time_limit=2, patience=2)
    assert check(workers(Leases(10**6).connect)).verdict == "valid"
    for renewals in (0, 2):
        assert found(partial(check, workers(Leases(renewals).connect))) == {"not renewed"}


def test_renewal_needs_a_timeout():
    """The error names both arguments."""
    with pytest.raises(UsageError, match=r"renews.*timeout"):
        Workers(Leases(0).connect, renews=True).check_lock()


def test_a_slow_holder_outlasts_a_lease_that_is_longer_than_the_timeout():
    """Only then does its release meet the next holder. If that never happens, a warning says so."""
    workers = partial(InVirtualTime, timeout=0.2, checks_owner=True, time_limit=2)
    assert workers(Leases(0, 0.5).connect).check_lock().verdict == "valid"
    assert found(workers(Leases(0, 0.5, checks_owner=False).connect).check_lock) == {"double grant"}
    with pytest.warns(UserWarning, match="checks_owner"):
        workers(Leases(10**6, 0.5).connect).check_lock()


class Tokens:
    """An async lock without expiry. With `forgets`, a release drops its token before it has the answer."""

    def __init__(self, server, forgets, worker):
        self.server, self.forgets, self.token = server, forgets, None

    async def acquire(self):
        await asyncio.sleep(0.001)
        if is_free := not self.server:
            self.token = self.server["lock"] = object()
        return is_free

    async def release(self):
        token, self.token = self.token, None if self.forgets else self.token
        await asyncio.sleep(0.001)
        return token is not None and self.server.get("lock") is token and bool(self.server.pop("lock"))


def test_a_cancelled_release_is_tried_again():
    """A lock whose object has dropped its token by then is stuck."""
    workers = partial(InVirtualTime, faults="cancel", time_limit=4, patience=2)
    assert workers(partial(Tokens, {}, False)).check_lock().verdict == "valid"
    assert found(workers(partial(Tokens, {}, True)).check_lock) == {"stuck"}


def test_a_release_that_took_effect_is_not_repeated_without_checks_owner():
    """This lock counts releases, so a second one would let two workers in for ever."""
    free = [True]

    async def acquire():
        return bool(free and free.pop())

    async def release():
        free.append(True)
        await asyncio.sleep(0.001)

    summary = InVirtualTime(
        lambda _: SimpleNamespace(acquire=acquire, release=release), faults="cancel", time_limit=4
    ).check_lock()
    assert (len(summary.faults), free) == (3, [True])


def test_a_call_that_is_refused_is_cancelled_too():
    """No fault is left out because the lock is never free."""
    with pytest.raises(Inconclusive):
        InVirtualTime(partial(Tokens, {"lock": 1}, False), faults="cancel", time_limit=3, patience=1).check_lock()
    assert not RunFolder(Path("store/latest").resolve()).history().missed


def test_a_stored_schedule_names_the_places_that_were_hit():
    """A replay waits for them. The result names the others."""
    summary = InVirtualTime(partial(Tokens, {}, False), faults="cancel", time_limit=1.5, interval=1).check_lock()
    (step,) = RunFolder(Path(summary.store)).record().schedule.steps
    (other,) = {"acquire", "release"} - {step.params["site"].split()[0]}
    assert [f"{other} at" in reason for reason in summary.reasons] == [True]


def test_no_advice_to_refuse_errors_of_connections():
    """Such an error leaves the outcome unknown."""

    def acquire():
        raise ConnectionResetError(104, "Connection reset by peer")

    with pytest.raises(Inconclusive) as raised:
        InVirtualTime(lambda _: SimpleNamespace(acquire=acquire, release=print), time_limit=1, patience=1).check_lock()
    assert gives(raised.value, "ConnectionResetError", "mostly")
    assert "refusals" not in str(raised.value)


def test_a_remark_names_the_method_of_the_class():
    """The operation has another name."""

    async def campaign(started, stopped):
        raise ValueError("no")

    with pytest.raises(Inconclusive, match=r"campaign\s+raised"):
        InVirtualTime(lambda _: SimpleNamespace(campaign=campaign), time_limit=1, patience=1).check_leader()


def test_a_long_run_shows_its_progress(monkeypatch, capsys):
    """Without a terminal, a line goes to stderr every ten seconds."""
    times = iter([0, 9, 10, 10, 19])
    monkeypatch.setattr(progress, "_real_s", lambda: next(times))
    monkeypatch.setattr(progress, "TERMINAL", "missing/tty")
    lines = progress.ProgressLines("Lock-lock")
    for second in (9, 10, 19):
        lines.progress(Progress(second, 52, {"invoke": 1204}, ["cancel"]))
    assert capsys.readouterr().err == "kingslayer: Lock-lock: 10 of 52 s, 1,204 calls, now cancel\n"
