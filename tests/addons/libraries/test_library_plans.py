"""What a run of a library plans, without a clock: its faults, and the modules and holds of its workers."""

import asyncio
import math
import sys
from collections import Counter
from itertools import islice
from random import Random
from types import ModuleType, SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from kingslayer.addons.libraries.library.board import ScriptBoard
from kingslayer.addons.libraries.library.client import FunctionClient
from kingslayer.addons.libraries.library.outages import Outages
from kingslayer.addons.libraries.library.processes import LibraryProcess, _own_modules
from kingslayer.addons.libraries.library.promises import Promises
from kingslayer.addons.libraries.library.work import OUTAGE_WAITS_MAX, ROUND_S, WorkerScripts
from kingslayer.addons.libraries.shared.faults import FIRST_POINTS, groups, planned
from kingslayer.api.errors import Definite, Indefinite
from kingslayer.history.op import Call
from kingslayer.options.config import RunConfig

FAMILIES = ["pause-worker", "kill-worker", *groups()["connections"]]


@pytest.mark.parametrize("seed", range(10))
def test_each_fault_gets_its_turns(seed):
    """A pause comes at each first point, however many families there are, and the earlier faults stay as they were."""
    config = RunConfig(system="Lock", seed=seed, time_limit_s=20, interval_s=2.6, nemesis=tuple(FAMILIES))
    (same, short), (longer, full) = (planned(config, ["w1", "w2"], 1.3, may_go_on=it) for it in (False, True))
    assert Counter(step.kind for step in full.steps) == {name: 3 if "worker" in name else 1 for name in FAMILIES}
    pauses = [step.params for step in full.steps if step.kind == "pause-worker"]
    assert {(each["call"], each["request"]) for each in pauses} == {*FIRST_POINTS}
    assert full.steps[: len(short.steps)] == short.steps
    assert [step.fault for step in full.steps] == [*range(len(full.steps))]
    assert same.time_limit_s == 20 < full.steps[-1].stop_s <= longer.time_limit_s


def test_a_worker_lets_a_library_make_its_own_modules(monkeypatch):
    """An empty package in place of `six.moves` would break the import of each library that uses six."""
    files = {"lib": "/site-packages/lib.py", "lib.moves": None, "mine": None, "mine.test": "/mine/test.py"}
    for name, file in files.items():
        monkeypatch.setitem(sys.modules, name, ModuleType(name))
        sys.modules[name].__file__ = file
    assert _own_modules().keys() & files == {"mine", "mine.test"}


class Clock:
    """Runs one script in virtual time."""

    now_s = 0.0

    def calls(self, script, answer):
        """Yield the name of each call. `answer` gives its outcome."""
        outcome = None
        while True:
            try:
                step = script.send(outcome)
            except StopIteration:
                return
            if isinstance(step, Call):
                yield step.f
                outcome = answer(step.f)
            else:
                self.now_s, outcome = self.now_s + step + 1e-9, None


def test_a_hold_outlasts_the_pause_of_another_worker():
    """The second half of the paused worker's release meets a holder, and others ask afterwards."""
    clock, promises = Clock(), Promises(1, True, 20, 10)
    work = WorkerScripts(
        ScriptBoard("r"), (), promises, lambda: clock.now_s, lambda: 0, [], is_paused=lambda: clock.now_s < 0.5
    )
    calls = clock.calls(work.lock("w1", Random(1)), lambda _: "ok")
    assert (next(calls), next(calls)) == ("acquire", "release")
    assert 0.5 + 3 * ROUND_S < clock.now_s < promises.timeout


def test_a_holder_dies_while_the_worker_with_a_refused_release_lives():
    """One worker with a refused release is spared until the lock has passed on, because it may still renew."""
    clock, board = Clock(), ScriptBoard("r")
    work = WorkerScripts(
        board, (), Promises(1, False, 20, 10), lambda: clock.now_s, lambda: 0, [], awaits_rare_site=object
    )

    def turn(slot):
        return [*islice(clock.calls(work.lock(slot, Random(1)), lambda _: "ok"), 2)][-1], board.spared

    board.release_refused("w1")
    board.release_refused("w2")
    assert (turn("w1"), turn("w2"), turn("w3")[1]) == (("release", "w1"), ("die", "w1"), None)
    board.release_refused("w3")
    assert board.spared is None


@pytest.mark.parametrize(("has_ended", "outcome"), [(True, Definite), (False, Indefinite)])
def test_a_call_is_not_sent_if_its_new_worker_is_killed_at_its_start(has_ended, outcome):
    """An unknown outcome that belongs to no worker's life would excuse a stuck lock for ever."""
    worker = Mock(LibraryProcess, has_ended=has_ended, open=AsyncMock(side_effect=Indefinite("no answer")))
    slot = Mock(is_hit=False, take=AsyncMock(return_value=worker))
    client = FunctionClient(Mock(board=ScriptBoard("r"), server=None), slot)
    with pytest.raises(outcome):
        asyncio.run(client.invoke(Call("acquire")))


def test_an_outage_lasts_until_the_server_is_seen_to_serve():
    """The history gets each change, and the workers get the time of the first good look."""
    board, events, answers = ScriptBoard("r"), [], [True, False, False, True, True]
    recorder = SimpleNamespace(now_ns=lambda: (5 - len(answers)) * 1e9, record=lambda *event: events.append(event[-1]))
    outages = Outages(lambda: asyncio.sleep(0, answers.pop(0)), board, recorder)
    while answers:
        asyncio.run(outages.look())
    assert (events, board.outage_s) == ([False, True], 4)


@pytest.mark.parametrize(("outage_s", "since_s"), [(0, 5), (12, 12), (math.inf, 5 + OUTAGE_WAITS_MAX * 10)])
def test_workers_wait_again_after_an_outage(outage_s, since_s):
    """A stuck lock still shows. A server that never serves again does not keep the run from ending."""
    clock, board = Clock(), ScriptBoard("r")

    def answer(call):
        board.outage_s = min(clock.now_s, outage_s)
        return "fail"

    work = WorkerScripts(board, (), Promises(None, False, 5, 10), lambda: clock.now_s, lambda: math.inf, [])
    assert {*clock.calls(work.lock("w1", Random(1)), answer)} == {"acquire"}
    assert since_s + 10 < clock.now_s < since_s + 14


def test_an_elector_that_has_resigned_lives_until_it_has_a_successor():
    """Its death would end a lease that the library wrongly goes on renewing."""
    clock, board, asked = Clock(), ScriptBoard("r"), []

    def answer(call):
        asked.append(call)
        return "fail" if "resign" in asked[:-1] else "ok"

    work = WorkerScripts(board, ("resign",), Promises(1, False, 60, 10, 1), lambda: clock.now_s, lambda: math.inf, [])
    calls = clock.calls(work.elector("w1", Random(1)), answer)
    assert Counter(islice(calls, 200)) == {"lead": 199, "resign": 1}
    board.holder = "w2"
    assert next(calls) == "die"


def test_the_slot_of_the_last_leader_is_still_watched():
    """Its new worker may be the successor. If nobody asked it, the history would show no leader, and so `stuck`."""
    clock = Clock()
    work = WorkerScripts(ScriptBoard("r"), (), Promises(1, False, 0, 10, 1), lambda: clock.now_s, lambda: math.inf, [])
    calls = [*clock.calls(work.elector("w1", Random(1)), lambda _: "ok")]
    assert (calls.count("die"), calls[-1]) == (1, "lead")


def test_a_leader_outlasts_the_leases_from_before_the_last_heal():
    """A leader may lead on an old lease, and then a second leader comes when that lease expires."""
    clock, promises = Clock(), Promises(2, False, 5, 10, 2)
    work = WorkerScripts(
        ScriptBoard("r"), (), promises, lambda: clock.now_s, lambda: 1 if clock.now_s < 5 else math.inf, []
    )
    assert [*islice(clock.calls(work.elector("w2", Random(1)), lambda _: "ok"), 2)] == ["lead", "lead"]
    assert {*clock.calls(work.elector("w1", Random(1)), lambda _: "ok" if clock.now_s > 5 else "fail")} == {"lead"}
    assert 5 + 1.5 * promises.timeout < clock.now_s < 5 + 2 * promises.timeout


def test_an_elector_stays_for_some_polls_after_a_heal():
    """Its predecessor may have been paused, and still believe that it leads."""
    clock, promises = Clock(), Promises(1, False, 60, 10, 1)
    work = WorkerScripts(
        ScriptBoard("r"), (), promises, lambda: clock.now_s, lambda: 1 if clock.now_s < 5 else math.inf, []
    )
    assert "die" in clock.calls(work.elector("w1", Random(1)), lambda _: "ok")
    assert 5.5 < clock.now_s < 6
