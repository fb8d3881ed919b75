"""Transactions on ordered keys, against real servers: all of them do the same."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from kingslayer.api.errors import Definite
from kingslayer.api.facet_values import OldRange
from kingslayer.api.facets import Compare, Delete, Entry, Put, Range
from kingslayer.api.protocols import System
from tests.support.local.local_node import LocalNode, opened
from tests.support.local.registers import REGISTERS

TTL_S = 1.0


@pytest.fixture(params=["etcd", "coordinator", "consul", "zookeeper"])
def served(request: pytest.FixtureRequest) -> tuple[System, LocalNode]:
    """A system, and a real server of it."""
    return REGISTERS[request.param].system(), request.getfixturevalue(request.param)


def test_a_transaction_sees_and_changes_keys_at_one_revision(served: tuple[System, LocalNode], key: str) -> None:
    """Its parts see what earlier ones did. A failed comparison changes nothing."""
    first, second, end = f"{key}/1", f"{key}/2", f"{key}/3"

    async def main() -> None:
        async with opened(*served, "keyspace", 2) as (one, other):
            before = await one.commit([Range(first, end), Put(first, {"a": None}), Put(second, 2), Range(first, end)])
            both = [Entry(first, {"a": None}, before.revision), Entry(second, 2, before.revision)]
            assert [[*part.entries] for part in before.parts if isinstance(part, Range)] == [[], both]
            assert [*(await other.commit([Range(second, end)])).parts[0].entries] == both[1:]

            for wrong in (0, before.revision - 1):
                with pytest.raises(Definite):
                    await other.commit([Put(second, 3), Compare(first, wrong)])
            after = await other.commit([Compare(end, 0), Compare(first, before.revision), Delete(first, second)])
            assert after.revision > before.revision
            assert [*after.parts[2].entries] == both[:1]
            seen = await one.commit([Delete("", first), Range(first, end)])
            assert seen.revision == after.revision
            assert [*seen.parts[1].entries] == both[1:]

    asyncio.run(main())


def test_etcd_reads_old_revisions_until_they_are_compacted(etcd: LocalNode, key: str) -> None:
    """A refusal is definite. After the compaction, a digest still tells two states apart, and can go back to one."""
    system: Any = REGISTERS["etcd"].system()

    async def main() -> None:
        async with opened(system, etcd, "revisions") as (facet,):
            first, second = [(await facet.commit([Put(key, value)])).revision for value in (1, 2)]
            old = OldRange(key, f"{key}!", first)
            done, (seen,) = await facet.commit_with([Range(key, f"{key}!")], [old])
            assert [*done.parts[0].entries, *seen.entries] == [Entry(key, 2, second), Entry(key, 1, first)]
            await facet.compact(second)
            for revision in (first, 1 << 40):
                with pytest.raises(Definite, match="required revision"):
                    await facet.commit_with([Put(key, 3)], [OldRange(key, f"{key}!", revision)])
            await facet.commit([Put(key, 4)])
            before = await system.digest(etcd, None)
            await facet.commit([Put(key, 5)])
            assert await system.digest(etcd, before.at) == before
            assert (await system.digest(etcd, None)).digest != before.digest

    asyncio.run(main())


def test_a_key_with_a_time_to_live_vanishes(served: tuple[System, LocalNode], key: str) -> None:
    """A key with a time to live can take the place of a key that stays, and the other way round."""

    async def main() -> None:
        async with opened(*served, "keyspace") as (facet,):
            both = Range(key, f"{key}/z")
            await facet.commit([Put(f"{key}/1", 1), Put(f"{key}/2", 1, TTL_S)])
            await facet.commit([Put(f"{key}/1", 2, TTL_S), Put(f"{key}/2", 2)])
            async with asyncio.timeout(10 * TTL_S):
                while len(left := (await facet.commit([both])).parts[0].entries) == 2:
                    await asyncio.sleep(0.1)
            assert [(entry.key, entry.value) for entry in left] == [(f"{key}/2", 2)]

    asyncio.run(main())
