"""A user's class as the built-in lock, election or tasks: what its methods imply, and what their results mean."""

import asyncio

import pytest

from kingslayer import Claim, ContractError, Definite, Features, Grant, Indefinite, Task, UsageError, Workers
from kingslayer.addons.libraries.library.instance import WorkerRecipe
from kingslayer.addons.libraries.recipes.built_in import use_of
from kingslayer.addons.libraries.recipes.channel import InstanceChannel
from kingslayer.addons.libraries.recipes.system import primitives_in, system_class
from kingslayer.api.facet_values import TRIAL_PREFIX
from kingslayer.clusters.systems.described.facet import DescribedFacet
from kingslayer.primitives.registry import resolve
from tests.addons.libraries import recipes
from tests.addons.libraries.built_in_recipes import Election, Lock, Queue

SUFFIX = "_00000a"
GRANT = Grant("k", "id")


def variant(base, **methods):
    return type(base.__name__, (base,), methods)


def promised(library, facet, **declared):
    use = use_of(Workers(library, features={facet: Features(**declared)}), facet)
    return {row.name for row in resolve(facet, use.features).rows}


def answer(library, facet, f, *arguments):
    async def call():
        recipe = WorkerRecipe(lambda: library("w"), (BlockingIOError,))
        use = use_of(Workers(library), facet)
        client = DescribedFacet(facet, InstanceChannel(recipe, use, SUFFIX, None), use.features)
        await client.open()
        try:
            return await getattr(client, f)(*arguments)
        finally:
            await client.close()

    return asyncio.run(call())


def raising(error):
    def method(self):
        raise error

    return method


@pytest.mark.parametrize(
    ("library", "facet", "promise", "declared"),
    [
        (Lock, "lock", "lock.final_expiry", {"promises": ["final_expiry"]}),
        (Election, "election", "election.terms", {"has": ["terms"]}),
        (Queue, "tasks", "tasks.owner_check", {"has": ["owner_check"]}),
    ],
)
def test_a_promise_that_no_method_shows_must_be_declared(library, facet, promise, declared):
    assert promise not in promised(library, facet)
    assert promise in promised(library, facet, **declared)


def test_only_the_methods_of_the_class_are_parts():
    assert use_of(Workers(Lock), "lock").features.has == ["try_acquire", "extend"]


@pytest.mark.parametrize(
    ("workers", "primitive", "named"),
    [
        (Workers(Lock), "register", "cannot check 'register'"),
        (Workers(Lock), Lock, "cannot check <class"),
        (Workers(Lock), "election", "no method campaign"),
        (Workers(variant(Lock, release=None)), "lock", "no method release"),
        (Workers(lambda worker: Lock(worker)), "lock", "is a function"),
        (Workers(variant(Lock, try_acquire=lambda self, name, ttl_s: True)), "lock", "argument: 'name'"),
        (Workers(variant(Lock, try_acquire=lambda self, ttl_s: True)), "lock", "the argument `key`"),
        (Workers(variant(Lock, try_acquire=lambda self, key: True)), "lock", "how long a hold lasts"),
        (Workers(Lock, features={"lock": Features(has=["is_held"])}), "lock", "no method is_held"),
        (Workers(Lock, features={"lock": Features(has="owner_check")}), "lock", "expected a list"),
        (Workers(Lock, features={"lokc": Features()}), "lock", "lokc"),
        (Workers(Queue, features={"tasks": Features(has=["claim_by_name"])}), "tasks", "the argument `task`"),
    ],
)
def test_a_class_that_does_not_fit_is_refused_before_the_run(workers, primitive, named):
    with pytest.raises(UsageError, match=named):
        system_class(workers, [primitive], __name__)


def test_methods_choose_a_built_in_primitive_only_if_the_module_has_none_that_fits():
    both = Workers(variant(Lock, add=lambda self, key: 1))
    assert primitives_in({}, both) == ["lock"]
    assert primitives_in({"counter": recipes.counter}, both) == [recipes.counter]


@pytest.mark.parametrize(
    ("method", "is_held"),
    [(lambda self: None, True), (lambda self: 0, False), (raising(BlockingIOError()), False)],
)
def test_a_release_succeeds_unless_it_refuses(method, is_held):
    assert answer(variant(Lock, release=method), "lock", "release", GRANT) is is_held


@pytest.mark.parametrize(("error", "meaning"), [(ConnectionResetError(), Indefinite), (Definite("down"), Definite)])
def test_an_error_never_says_that_a_lock_has_ended(error, meaning):
    with pytest.raises(meaning):
        answer(variant(Lock, release=raising(error)), "lock", "release", GRANT)


def test_a_grant_has_the_key_that_the_instance_knows():
    grant = answer(variant(Lock, try_acquire=lambda self, key, ttl_s: True), "lock", "try_acquire", "k", 1)
    assert grant.key == f"k{SUFFIX}"


def test_a_handle_in_place_of_a_grant_is_a_mistake():
    with pytest.raises(ContractError, match="try_acquire returned"):
        answer(variant(Lock, try_acquire=lambda self, key, ttl_s: object()), "lock", "try_acquire", "k", 1)


@pytest.mark.parametrize(
    ("returned", "recorded"), [(f"t1{SUFFIX}", "t1"), ("t1_00000b", f"{TRIAL_PREFIX}t1_00000b"), ("junk", "junk")]
)
def test_only_a_task_of_an_earlier_run_is_set_aside(returned, recorded):
    reported = []
    library = variant(Queue, claim=lambda self: returned, complete=lambda self, claim: reported.append(claim))
    claim = answer(library, "tasks", "claim", "w", [], None)
    answer(library, "tasks", "complete", claim, 1)
    assert (claim.task, reported) == (recorded, [Claim(returned, "w")])


def test_a_task_has_the_suffix_in_its_id_and_its_payload():
    tasks = []
    answer(variant(Queue, submit=lambda self, task: tasks.append(task)), "tasks", "submit", Task("t", payload="t"))
    assert tasks == [Task(f"t{SUFFIX}", payload=f"t{SUFFIX}")]
