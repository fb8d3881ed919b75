"""An instance of a user's class as a client: its keys, its results, and its end."""

import asyncio
import threading
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest

from kingslayer import ContractError, Definite, Operation, Primitive, Role, UsageError, Workers
from kingslayer.addons.libraries.library.instance import WorkerRecipe
from kingslayer.addons.libraries.recipes.client import InstanceFacet
from kingslayer.addons.libraries.recipes.system import system_class
from kingslayer.history.op import Call
from kingslayer.primitives.signatures import signatures_of
from kingslayer.workloads.own.client import OwnClient
from tests.addons.libraries.recipes import Lock, counter


def test_an_instance_whose_constructor_returns_too_late_is_closed():
    may_return = threading.Event()
    closed = threading.Event()

    class Slow:
        def __init__(self):
            may_return.wait()

        def close(self):
            closed.set()

    async def give_up():
        facet = InstanceFacet(WorkerRecipe(Slow), counter, "", None)
        for step in (facet.open, facet.close):
            with suppress(TimeoutError):
                await asyncio.wait_for(step(), 0.05)

    asyncio.run(give_up())
    may_return.set()
    assert closed.wait(10)


async def add_through(facet, primitive):
    await facet.open()
    try:
        return await OwnClient(facet, signatures_of(primitive)).invoke(Call("add", "k1"))
    finally:
        await facet.close()


def result_of(method, **operation):
    primitive = Primitive("probe", {"add": Operation("key", **operation)})
    facet = InstanceFacet(WorkerRecipe(lambda: SimpleNamespace(add=method)), primitive, "_run", None)
    return asyncio.run(add_through(facet, primitive))


def test_only_a_grant_keeps_the_suffix_of_its_key():
    assert result_of(lambda key: {key: (f"/{key}/1",)}, returns=dict) == {"k1": ["/k1/1"]}
    assert result_of(lambda key: key, returns=str, role=Role.TAKE) == "k1_run"


def test_zero_refuses_only_a_request_about_a_grant_that_has_no_result():
    assert result_of(lambda key: 0) is None
    assert result_of(lambda key: 0, returns=int, role=Role.TAKE) == 0
    with pytest.raises(Definite):
        result_of(lambda key: 0, role=Role.END)


def test_a_result_without_a_json_form_is_a_mistake():
    with pytest.raises(ContractError, match="add"):
        result_of(lambda key: object(), returns=object)


def test_a_constructor_with_other_arguments_is_refused_before_the_run():
    with pytest.raises(UsageError, match="address"):
        system_class(Workers(Lock), [counter], __name__)


@patch.dict("os.environ")
def test_clients_that_never_boot_get_new_keys_in_each_run():
    keys = []

    def add(key):
        keys.append(key)
        return 1

    system = system_class(Workers(lambda worker: SimpleNamespace(add=add)), [counter], __name__)
    for _ in range(2):
        asyncio.run(system().boot([AsyncMock()]))
        for _ in range(2):
            asyncio.run(add_through(system().facets["counter"](None, {}), counter))
    assert keys[0] == keys[1] != keys[2] == keys[3]
