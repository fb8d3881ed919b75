"""The workload `watch`: its operations and its client."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from typing import Any

import pytest
from msgspec import UNSET

from kingslayer.api.errors import ContractError, Definite, Indefinite, UsageError
from kingslayer.api.facets import FROM_NOW, Change
from kingslayer.history.op import Call
from kingslayer.workloads.data.watch import KEPT, PADDING, PREFIXES, WatchWorkload
from tests.workloads.data.test_register import asked


class Scripted:
    """A watch that delivers `changes` and then waits or fails. It records its calls."""

    def __init__(self, changes: Sequence[Change] = (), failure: Exception | None = None) -> None:
        self.changes, self.failure = changes, failure
        self.late: Sequence[Change] = ()
        self.calls: list[tuple[Any, ...]] = []

    async def open(self) -> None: ...

    async def close(self) -> None: ...

    async def put(self, key: str, value: Any) -> int:
        self.calls.append(("put", key, value))
        return 7

    async def delete(self, key: str) -> int | None:
        self.calls.append(("delete", key))
        return None

    async def revision(self) -> int:
        self.calls.append(("revision",))
        return 100

    async def compact(self, revision: int) -> None:
        self.calls.append(("compact", revision))
        if self.failure:
            raise self.failure

    async def watch(self, prefix: str, start: int | None = None) -> AsyncIterator[Change]:
        self.calls.append(("watch", prefix, start))
        for change in self.changes:
            yield change
        if self.failure:
            raise self.failure
        await asyncio.Event().wait()

    async def cancel(self) -> Sequence[Change]:
        self.calls.append(("cancel",))
        return self.late


def done(facet: Scripted, call: Call, workload: WatchWorkload | None = None) -> Any:
    """Do one call of a client."""
    return asyncio.run((workload or WatchWorkload({})).client(facet).invoke(call))


CHANGES = (Change("a/1", 8, 3), Change("a/2", 9))
WATCH = Call("watch", "a/", {"start": 8, "seconds": 0.01})


def test_each_operation_is_one_call_and_tells_what_the_checker_needs(wording) -> None:
    """Writes return their revision, and a watch returns all changes in order."""
    facet = Scripted(CHANGES)
    assert done(facet, Call("put", "a/1", 3)) == {"value": 3, "revision": 7}
    assert done(facet, Call("delete", "a/1")) == {"revision": None}
    assert done(facet, Call("revision")) == 100
    assert done(facet, Call("compact", None, 5)) == 5
    assert done(facet, WATCH) == {"changes": [[8, "a/1", 3], [9, "a/2", None]]}
    assert facet.calls == [
        ("put", "a/1", 3), ("delete", "a/1"), ("revision",), ("compact", 5), ("watch", "a/", 8), ("cancel",),
    ]  # fmt: skip
    with wording.raises(ContractError, "read"):
        done(facet, Call("read"))


def test_what_comes_after_the_cancel_is_told_apart() -> None:
    """A change after the cancellation is recorded as "late"."""
    facet = Scripted(CHANGES[:1])
    facet.late = CHANGES[1:]
    assert done(facet, WATCH) == {"changes": [[8, "a/1", 3]], "late": [[9, "a/2", None]]}


def test_progress_notifications_are_recorded_with_their_place() -> None:
    """They come from a facet of their own."""

    class Notifying(Scripted):
        watch_with_progress = Scripted.watch

    workload = WatchWorkload({"progress": "yes"})
    found = done(Notifying((7, CHANGES[0], 8)), WATCH, workload)
    assert (workload.facets, found) == (("progress",), {"changes": [[8, "a/1", 3]], "progress": [[0, 7], [1, 8]]})


def test_each_prefix_is_watched_from_a_compacted_revision() -> None:
    """These are the first watches after a compaction, and the later ones start at random again."""
    workload = WatchWorkload({})
    done(Scripted(), Call("compact", None, 55), workload)
    starts = [(call.key, call.value["start"]) for _, call in asked(workload.generator(), 100) if call.f == "watch"]
    assert set(starts[: len(PREFIXES)]) == {(prefix, 55) for prefix in PREFIXES}
    assert len({start for _, start in starts}) > 3


def test_slow_watches_start_at_random_after_a_compaction() -> None:
    """Otherwise few of them would be up to date when they stop reading."""
    workload = WatchWorkload({"watches": "slow"})
    done(Scripted(), Call("compact", None, 55), workload)
    starts = [call.value["start"] for _, call in asked(workload.generator(), 500) if call.f == "watch"]
    assert set(starts[: len(PREFIXES)]) - {55}


@pytest.mark.parametrize(
    ("deletions", "expected"), [((20, 50, 40, 90), {50, 100 - KEPT}), ((20, 30, 90), {100 - KEPT})]
)
def test_some_compactions_are_at_a_deletion(deletions, expected) -> None:
    """A compaction aims at the newest deletion that is old enough and lies after the previous compaction."""

    class Deleting(Scripted):
        async def delete(self, key):
            return revision

    workload = WatchWorkload({})
    for revision in deletions:
        assert done(Deleting(), Call("delete", "a/1"), workload) == {"revision": revision}
    done(Scripted(), Call("revision"), workload)
    done(Scripted(), Call("compact", None, 30), workload)
    assert {call.value for _, call in asked(workload.generator(), 2000) if call.f == "compact"} == expected


def test_writes_in_bursts_are_compacted_to_the_newest_revision() -> None:
    """Many of them are deletions, and mostly a rest follows the compaction."""
    workload = WatchWorkload({"compactions": "newest"})
    done(Scripted(), Call("revision"), workload)
    calls = [call for _, call in asked(workload.generator(), 2000)]
    count = Counter(call.f for call in calls)
    assert {call.value for call in calls if call.f == "compact"} == {100}
    assert count["delete"] > count["put"] / 2 > count["compact"] > 20
    rests = [{call.f for call in calls[at + 1 : at + 11]} for at, call in enumerate(calls) if call.f == "compact"]
    assert rests.count({"watch"}) > len(rests) / 2


@pytest.mark.parametrize("watches", ["long", "slow"])
def test_watches_are_short_until_one_has_succeeded(watches) -> None:
    """The first fault waits for that success, and must come while the other watches are open."""
    workload = WatchWorkload({"watches": watches})

    def durations():
        return [call.value["seconds"] for _, call in asked(workload.generator(), 500) if call.f == "watch"]

    with pytest.raises(Definite):
        done(Scripted((), Definite("refused")), WATCH, workload)
    assert max(durations()) < 1
    done(Scripted(), WATCH, workload)
    assert min(durations()) > 1


def test_long_watches_run_beside_writes_and_end_when_nothing_is_written(
    monkeypatch: pytest.MonkeyPatch, wording
) -> None:
    """Some begin far ahead. Nothing is compacted, so the other option is refused."""
    workload = WatchWorkload({"watches": "long"})
    done(Scripted(), WATCH, workload)
    calls = [call for _, call in asked(workload.generator(), 2000)]
    assert {call.f for call in calls} == {"put", "delete", "watch"}
    watches = [call.value for call in calls if call.f == "watch"]
    assert max(each["start"] or 0 for each in watches) > 1000
    monkeypatch.setattr("kingslayer.workloads.data.watch.IDLE_S", 0.001)
    found = done(Scripted(CHANGES[:1]), Call("watch", "a/", watches[0] | {"seconds": 1e6}), workload)
    assert found == {"changes": [[8, "a/1", 3]]}
    with wording.raises(UsageError, "watches=long"):
        WatchWorkload({"watches": "long", "compactions": "newest"})


def test_a_slow_watch_stops_reading_and_only_intact_padding_is_left_out() -> None:
    """A damaged value stays as it came, so the checker sees that nobody wrote it."""
    workload = WatchWorkload({"watches": "slow"})
    done(Scripted(), WATCH, workload)
    watch = next(call for _, call in asked(workload.generator(), 200) if call.f == "watch")
    assert 0 < watch.value["stall_s"] < watch.value["seconds"]
    facet = Scripted([Change("a/1", 8, [3, PADDING]), Change("a/1", 9, [4, "."])])
    assert done(facet, Call("put", "a/1", 3), workload) == {"value": 3, "revision": 7}
    assert facet.calls == [("put", "a/1", [3, PADDING])]
    for stall_s, changes in ((1e6, [[8, "a/1", 3]]), (0, [[8, "a/1", 3], [9, "a/1", [4, "."]]])):
        call = Call("watch", "a/", {"start": 1, "seconds": 0.01, "stall_s": stall_s})
        assert done(facet, call, workload) == {"changes": changes}


def test_a_stream_that_breaks_leaves_what_it_had_delivered() -> None:
    """A watch that fails before its first change is a failure, and keeps what was observed."""
    broken = Scripted(CHANGES, Definite("connection lost"))
    assert done(broken, WATCH) == {"changes": [[8, "a/1", 3], [9, "a/2", None]], "ended": "connection lost"}
    with pytest.raises(Definite) as caught:
        done(Scripted((), Definite("compacted", observed=12)), WATCH)
    assert caught.value.observed == 12
    with pytest.raises(Indefinite):
        done(Scripted((), Indefinite("lost")), WATCH)


def test_a_final_watch_must_come_to_the_newest_revision(wording) -> None:
    """The final watch ends with the change that it waits for. Without that change it fails, and is tried again."""
    until = Call("watch", "a/", {"start": 8, "seconds": 0.01, "until": 9})
    assert done(Scripted(CHANGES, Definite("not come to")), until)["changes"][-1][0] == 9
    with wording.raises(Definite, "revision 9"):
        done(Scripted(CHANGES[:1]), until)


def test_the_mix_has_every_start() -> None:
    """Half of the operations are writes. Watches start now, earlier, later, and where one ended."""
    workload = WatchWorkload({})
    done(Scripted(), Call("revision"), workload)
    done(Scripted(CHANGES), WATCH, workload)
    calls = [call for _, call in asked(workload.generator(), 4000)]
    count = Counter(call.f for call in calls)
    assert count["put"] + count["delete"] == pytest.approx(2000, abs=150)
    assert count["watch"] == pytest.approx(1800, abs=150)
    assert min(count["compact"], count["revision"]) > 10
    starts = {call.value["start"] for call in calls if call.f == "watch" and call.key == "a/"}
    assert {None, 10} < starts
    numbers = starts - {None}
    assert min(numbers) < 100 < max(numbers)
    values = [call.value for call in calls if call.f == "put"]
    assert len(set(values)) == len(values)


def test_the_final_watches_are_of_every_prefix_from_the_first_revision_that_is_kept() -> None:
    """The final watch starts at the first stored revision, and waits for the newest write of its prefix, if any."""
    workload = WatchWorkload({})
    done(Scripted(), Call("put", "a/1", 3), workload)
    with pytest.raises(Definite):
        done(Scripted((), Definite("compacted", observed=5)), WATCH, workload)
    final = [call for _, call in asked(workload.final(), 100)]
    assert sorted(call.key for call in final) == sorted(PREFIXES)
    asked_for = {call.key: call.value for call in final}
    assert asked_for["a/"]["start"] == 5
    assert asked_for["a/"]["until"] == 7
    assert "until" not in asked_for["b/"]


def test_where_watches_only_begin_now_no_other_start_is_asked_for_again() -> None:
    """If the service stores no changes, watches always begin now, and nothing is compacted."""
    workload = WatchWorkload({})
    client = workload.client(Scripted())
    asyncio.run(client.invoke(Call("put", "a/1", 1)))
    asyncio.run(client.invoke(Call("revision")))
    assert {call.value["start"] is None for _, call in asked(workload.generator(), 500) if call.f == "watch"} == {
        True,
        False,
    }
    with pytest.raises(Definite):
        done(Scripted(failure=Definite("watches begin now", observed=FROM_NOW)), WATCH, workload)
    after = [call for _, call in asked(workload.generator(), 1000)]
    assert {call.value["start"] for call in after if call.f == "watch"} == {None}
    assert {call.f for call in after} == {"put", "delete", "watch", "revision"}
    last = [workload._final_watch(prefix) for prefix in PREFIXES]
    assert [call.value["start"] for call in last] == [None] * 3
    assert all("until" not in call.value for call in last)


@pytest.mark.parametrize("refused", [WATCH, Call("compact", None, 5)], ids=["watch", "compact"])
def test_a_service_that_drops_changes_by_itself_is_asked_for_no_compaction(refused: Call) -> None:
    """Either refusal tells it. The final watches still start near the end, so they have few changes to catch up on."""
    workload = WatchWorkload({})
    done(Scripted(), Call("revision"), workload)
    with pytest.raises(Definite):
        done(Scripted(failure=Definite("too old", observed={"from": 3})), refused, workload)
    assert workload._final_watch("a/").value["start"] == 3
    assert "compact" not in {call.f for _, call in asked(workload.generator(), 1000)}
    assert workload._final_watch("a/").value["start"] == 100 - KEPT


def test_a_value_that_is_not_told_is_left_out() -> None:
    """A deletion is recorded with null, and a change without a known value has no third element."""
    facet = Scripted((Change("a/1", 8, UNSET), Change("a/2", 9)))
    facet.late = (Change("a/1", 10, UNSET),)
    assert done(facet, WATCH) == {"changes": [[8, "a/1"], [9, "a/2", None]], "late": [[10, "a/1"]]}
