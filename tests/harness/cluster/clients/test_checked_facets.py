"""The errors for results of a wrong type."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.harness.cluster.clients.checked_facets import CheckedFacet, methods


def test_the_expected_type_has_no_internal_module_in_its_name():
    """Users import Leadership from kingslayer."""

    async def wrong(*_):
        return 7

    facet = CheckedFacet("election", SimpleNamespace(**dict.fromkeys(("open", "close", *methods("election")), wrong)))
    with pytest.raises(ContractError, match=r"type Leadership \| None"):
        asyncio.run(facet.leader("e"))
