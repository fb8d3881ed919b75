"""The first calls on a described cluster tell a wrong description from a wrong server."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.clusters.systems.described.facet import AnsweredNo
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
        if self.data[key] != old:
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
