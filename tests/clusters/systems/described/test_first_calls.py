"""The first calls on a described cluster tell a wrong description from a wrong server."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import ContractError, NotLeader
from kingslayer.api.features import Features
from kingslayer.clusters.systems.described.facet import AnsweredNo, DescribedFacet
from kingslayer.clusters.systems.described.first_calls import require_answers
from tests import virtual_time


class Lagging:
    """A register whose first reads find nothing."""

    def __init__(self, misses):
        self.misses, self.data = misses, {}

    async def read(self, key):
        self.misses -= 1
        return None if self.misses >= 0 else self.data.get(key)

    async def write(self, key, value):
        self.data[key] = value

    async def cas(self, key, old, new):
        if self.data.get(key) != old:
            raise AnsweredNo("the value differs")
        self.data[key] = new

    async def close(self):
        pass

    open = close


@pytest.mark.parametrize(
    ("misses", "expected"), [(10, nullcontext()), (1000, pytest.raises(ContractError, match=r"register\.read"))]
)
def test_a_read_that_never_finds_a_key_is_a_mistake_of_the_description(misses, expected):
    """A misspelt address answers 404 for ever. Reads that only lag are for the run to judge."""
    with expected:
        virtual_time.run(require_answers("register", lambda *_: Lagging(misses), [SimpleNamespace(name="n1")], "file"))


class Deleting(Lagging):
    """The channel of a register whose delete takes effect after `lag_s` seconds."""

    def __init__(self, lag_s):
        super().__init__(0)
        self.lag_s = lag_s

    async def ask(self, method, arguments):
        return await getattr(self, method.name)(**arguments)

    async def delete(self, key):
        if self.lag_s is None:
            raise AnsweredNo("404")
        asyncio.get_running_loop().call_later(self.lag_s, self.data.pop, key)


@pytest.mark.parametrize(
    ("has", "lag_s", "expected"),
    [
        (["delete"], 1, nullcontext()),
        (["delete"], 1000, pytest.raises(ContractError, match="deleted")),
        (["delete"], None, pytest.raises(ContractError, match=r"register\.delete")),
        ([], None, nullcontext()),
    ],
)
def test_a_delete_that_removes_nothing_is_a_mistake_of_the_description(has, lag_s, expected):
    """Otherwise the run would accuse a correct server of stale reads, or would test no deletion at all."""
    facet = DescribedFacet("register", Deleting(lag_s), Features(has=has))
    with expected:
        virtual_time.run(require_answers("register", lambda *_: facet, [SimpleNamespace(name="n1")], "file"))


class Creating(Lagging):
    """A register that passes each cas from None to `create(data, key, new)`."""

    def __init__(self, create):
        super().__init__(0)
        self.create = create

    async def cas(self, key, old, new):
        if old is not None:
            await super().cas(key, old, new)
        elif not self.create(self.data, key, new):
            raise AnsweredNo("not created")


@pytest.mark.parametrize(
    ("create", "expected"),
    [
        (lambda data, key, new: key not in data and data.setdefault(key, new), nullcontext()),
        (lambda data, key, new: False, nullcontext()),
        (lambda data, key, new: data.update({key: new}) or True, pytest.raises(ContractError, match=r"register\.cas")),
        (lambda data, key, new: data.setdefault(key, str(new)), pytest.raises(ContractError, match="`create`")),
    ],
    ids=["correct", "unsupported", "unconditional", "as-text"],
)
def test_a_wrong_create_is_a_mistake_of_the_description(create, expected):
    """Otherwise the run would accuse a correct server of losing values."""
    with expected:
        virtual_time.run(require_answers("register", lambda *_: Creating(create), [SimpleNamespace(name="n1")], "file"))


@pytest.mark.parametrize(("works", "creates", "warnings"), [(True, True, 0), (False, True, 1), (False, False, 0)])
def test_a_refused_create_is_a_warning_unless_the_description_expects_it(works, creates, warnings, caplog):
    """A refused cas is no anomaly, so the run would pass in silence."""
    facet = Creating(lambda data, key, new: works and key not in data and data.setdefault(key, new))
    nodes = [SimpleNamespace(name="n1")]
    virtual_time.run(require_answers("register", lambda *_: facet, nodes, "file", creates=creates))
    assert caplog.text.count("not created") == warnings


def test_an_election_during_a_create_gives_no_warning(caplog):
    """A create that a deposed leader refuses is no sign of a mistake in the description."""

    def deposed(data, key, new):
        raise NotLeader

    virtual_time.run(require_answers("register", lambda *_: Creating(deposed), [SimpleNamespace(name="n1")], "file"))
    assert not caplog.records
