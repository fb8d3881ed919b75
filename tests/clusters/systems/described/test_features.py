"""A description shows its optional parts by its requests, and a wrong statement about them is refused."""

import asyncio
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from kingslayer import Features, RunConfig, SystemInfo
from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.features import facts_of
from kingslayer.api.optional_parts import OPTIONAL_PARTS
from kingslayer.clusters.systems.described.system import system_class
from kingslayer.harness.cluster.driving.features import features_of
from kingslayer.promises.facts import WHOLE_PROTOCOL
from kingslayer.workloads.data.queue import QueueWorkload
from tests.clusters.systems.described.described import described
from tests.wording import gives

ROOT = Path(__file__).parents[4]
PAGE = (ROOT / "docs/reference/features.md").read_text()
LOCK = '[client.lock]\nacquire = "POST /{key}/{client}"\nrelease = "DELETE /{grant.key}"\n'


def features(folder, client):
    """Return the features of the only facet of a description."""
    header = "" if "[client]" in client else "[client]\nport = 1\n"
    (folder / "s.toml").write_text(f'[server]\nstart = "true"\nready = 1\n{header}{client}')
    (found,) = system_class(str(folder / "s.toml"))().info.features.values()
    return found


@pytest.mark.parametrize(
    ("acquire", "extend", "unit", "renews_longer"),
    [
        ("{ttl_ms}", "{ttl_ms}", "ms", True),
        ("{ttl_ms}", "{ttl_s}", None, True),
        ("{ttl_s}", "", None, False),
        ("", "", "none", False),
    ],
)
def test_the_requests_show_which_times_a_script_may_ask_for(tmp_path, acquire, extend, unit, renews_longer):
    requests = f'try_acquire = "POST /{{key}}/{{client}}/{acquire}"\nextend = "PUT /{{grant.key}}/{extend}"\n'
    found = features(tmp_path, LOCK + requests + 'is_held = { request = "GET /{grant.key}", no = 404 }\n')
    assert (found.ttl_unit, "longer_renewals" in found.promises) == (unit, renews_longer)


def test_the_samples_of_the_manual_have_their_parts(tmp_path):
    """The page also names every part."""
    assert [features(tmp_path, block).has for block in re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)] == [
        ["try_acquire", "owner_check"], *[["try_acquire", "extend", "owner_check"]] * 2, ["timeouts", "owner_check"],
    ]  # fmt: skip
    assert all(
        f"`{name}`" in PAGE
        for optional in OPTIONAL_PARTS.values()
        for name in (*optional.parts, *optional.default_promises, *optional.further_promises)
    )


@pytest.mark.parametrize(("name", "promises"), [("{grant.id}", ["named_grants"]), ("{client}", [])])
def test_requests_that_name_their_grant_promise_that(tmp_path, name, promises):
    """A request that names only its client cannot be about a former grant."""
    acquire = 'acquire = { request = "POST /{key}/{client}/{ttl_s}", result = { id = "/id" } }'
    release = f'release = {{ request = "DELETE /{{grant.key}}/{name}", no = 409 }}'
    assert [*features(tmp_path, f"[client.lock]\n{acquire}\n{release}").promises] == [*promises, "portable_grants"]


@pytest.mark.parametrize(
    ("facet", "stated"),
    [
        ("lock", {"promises": ["unique_ids"]}),
        ("leases", {"promises": ["named_grants"]}),
        ("tasks", {"promises": "unique_ids"}),
        ("tasks", {"promises": ["exact_retries"], "has": []}),
        ("tasks", {"promises": ["named_grants"], "has": []}),
        ("tasks", {"lock_delay_s": 5}),
        ("lock", {"lock_delay_s": -1}),
    ],
)
def test_a_promise_that_does_not_fit_is_refused(facet, stated):
    """The message begins with its key."""
    assert Features(**stated).mistake(facet).startswith(next(iter(stated)))


def test_a_description_of_the_whole_protocol_keeps_every_check(tmp_path):
    """Its requests need not send a priority or a deadline."""
    claim = '{ request = "POST /", result = { task = "/t", worker = "/w", epoch = "/e" } }'
    lines = [f"{name} = {claim}" for name in ("claim", "offer", "steal")]
    lines += [f'{name} = {{ request = "POST /", result = "/x" }}' for name in ("submit", "complete", "fail", "status")]
    found = features(tmp_path, "\n".join(["[client.tasks]", *lines]))
    assert facts_of("tasks", found) >= {WHOLE_PROTOCOL, "lasting_status", "steal"}


@pytest.mark.parametrize(
    ("line", "facts"),
    [
        ("", ["how long"]),
        ('ends = "socket"', ["ends", "socket"]),
        ('ends = ["never", "connection"]', ["ends", "never"]),
        ('ends = "never"\nttl_s = 1', ["ttl_s"]),
        ("ttl_s = -1", ["ttl_s"]),
        ("ttl = 1", ["ttl", "ttl_s"]),
        ('ttl_s = 1\nhas = ["extend"]', ["extend"]),
        ('ttl_s = 1\nhas = "extend"', ["has"]),
        ('ttl_s = 1\nwithout = ["epochs"]', ["without", "epochs"]),
        ('ttl_s = 1\ndelivery = "at-most-once"', ["delivery"]),
    ],
)
def test_a_wrong_statement_names_its_key(tmp_path, line, facts):
    """No server is started."""
    with pytest.raises(UsageError) as raised:
        features(tmp_path, LOCK + line)
    assert gives(f"{raised.value.message} {raised.value.hint}", "[client.lock]", *facts)


@pytest.mark.parametrize("stated", [{"locks": Features()}, {"lock": {"has": []}}, {"lock": Features(has="extend")}])
def test_wrong_features_in_python_are_an_error(stated):
    """They are not ignored."""
    with pytest.raises(ContractError):
        SystemInfo(features=stated).features_of("lock")


def test_the_queue_of_a_program_may_keep_a_value_for_its_connection(tmp_path):
    """RabbitMQ does, so a client that stayed connected after a lost answer would make the value look lost."""
    system = described(tmp_path, '[client]\nprogram = "true"\nfacets = ["queue"]')
    found = features_of(SimpleNamespace(info=system.info), RunConfig(system="x"), QueueWorkload({}))
    assert asyncio.run(found).needs_connection


@pytest.mark.parametrize(
    "client", [f"{LOCK}ttl_s = 2\n", '[client]\nprogram = "x"\nfacets = ["lock"]\n[client.lock]\n']
)
def test_a_described_lock_promises_a_final_expiry_only_if_it_says_so(tmp_path, client):
    promise = 'promises = ["final_expiry"]\n'
    assert "final_expiry" not in features(tmp_path, client)
    assert "final_expiry" in features(tmp_path, client + promise)
    with pytest.raises(UsageError, match="without"):
        features(tmp_path, f'{client}{promise}without = ["final_expiry"]')
