"""Whole runs over stores with several members."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from benchmarks.generated.controls import OVER_STORE
from tests.clusters.systems.described.test_described import write
from tests.clusters.systems.described.test_shared_services import POSTGRES, PROGRAMS, WITH_POSTGRES, over
from tests.source import ROOT
from tests.support.real.judged import judged, latest, scheduled, verified

pytestmark = [pytest.mark.real, pytest.mark.netns]

SMALL = ("--backend", "netns", "--nodes", "2", "--rate", "30", "--seed", "1")
LEADER = {"group": "db", "target": "leader"}
FAULTS = {
    "kill": LEADER,
    "pause": LEADER,
    "partition": {"group": "db", "shape": "isolate-leader", "order": ["n1", "n2"], "zones": True},
}


def of_leader(folder: Path, *kinds: str, lasts_s: float = 1.5) -> tuple[str, str]:
    """Return the option for these faults of the store's leader, one after the other."""
    starts_s = (1 + number * (lasts_s + 1) for number in range(len(kinds)))
    steps = (
        {"kind": kind, "params": FAULTS[kind], "start_s": start_s, "stop_s": start_s + lasts_s}
        for kind, start_s in zip(kinds, starts_s, strict=True)
    )
    return scheduled(folder, *steps, waits=True)


@WITH_POSTGRES
def test_postgres_fails_over_again_and_again_and_loses_no_commit(tmp_path):
    """The members take turns. A kill closes the connections, and the other faults silence them."""
    shutil.copy(ROOT / "tests/support/real/replica.py", tmp_path)
    file = over(tmp_path, f"{POSTGRES}\nnodes = 2")
    words = (file, *SMALL, "--workload", "register", "--concurrency", "4", *of_leader(tmp_path, *FAULTS))
    judged(tmp_path, *words, limit_s=10, shows=verified(3))

    evidence = [fault.params["evidence"] for fault in latest(tmp_path).history().faults]
    assert [found["promoted"] for found in evidence] == ["db2", "db1", "db2"]
    assert [bool(found["silenced"]) for found in evidence] == [False, True, True]


@WITH_POSTGRES
def test_the_failover_shares_no_setting_and_no_standby_with_the_application(tmp_path, monkeypatch):
    """The application follows the primary's log without flushing it, and has defaults that would stop our own SQL."""
    defaults = ["default_transaction_isolation = serializable", "default_transaction_read_only = on"]
    defaults += ["statement_timeout = 1", "search_path = app, pg_catalog", "role = pg_read_all_stats"]
    (tmp_path / "migrate.sql").write_text(
        "create schema app; create function app.pg_is_in_recovery() returns bool as 'select true' language sql;\n"
        + "".join(f"alter role postgres set {default};\n" for default in defaults)
    )
    (tmp_path / "follower.sh").write_text(
        f"mkdir -p wal; while :; do env -i {PROGRAMS}/pg_receivewal -h $1 -U postgres -D wal -n; sleep 0.1; done &\n"
        'while [ "$2" = n1 ]; do echo working; sleep 0.3; done; wait\n'
    )
    migrate = f"env -i {PROGRAMS}/psql -h {{db}} -U postgres -v ON_ERROR_STOP=1 -f migrate.sql"
    server = '[server]\nstart = "sh ./follower.sh {db} {name}"\nwork_lines = ["^working"]'
    file = write(tmp_path, f'[services.db]\nsystem = "postgres"\nnodes = 2\nmigrate = "{migrate}"\n{server}')
    monkeypatch.setenv("PGSSLMODE", "require")
    monkeypatch.setenv("PGDATABASE", "shop")
    judged(tmp_path, file, *SMALL, *of_leader(tmp_path, "kill", "kill"), limit_s=8, shows=verified(2))

    logs = "".join(path.read_text() for path in latest(tmp_path).path.glob("nodes/db[12]/server.log"))
    synchronous = re.findall(r'standby "(\w+)" is now a synchronous', logs)
    assert synchronous
    assert "pg_receivewal" not in synchronous


@pytest.mark.soak
@WITH_POSTGRES
def test_the_keepalives_of_postgres_pass_its_front(tmp_path):
    """The primary ends the session of a leader that is cut off, so the other node gets the advisory lock."""
    shutil.copy(OVER_STORE / "lock_leader.py", tmp_path)
    options = "options = { tcp_keepalives_idle = 1, tcp_keepalives_interval = 1, tcp_user_timeout = 3000 }"
    server = '[server]\nstart = "python3 ./lock_leader.py {db} checks"\nwork_lines = ["^working"]'
    file = write(tmp_path, f'[services.db]\nsystem = "postgres"\nnodes = 2\n{options}\n{server}')
    leader = {"target": "leader", "nodes": ["leader"], "otherwise": "n1"}
    cut = scheduled(tmp_path, {"kind": "service-cut", "start_s": 1, "stop_s": 10, "params": leader})
    judged(tmp_path, file, *SMALL, *cut, limit_s=11, shows=verified(1))

    history = latest(tmp_path).history()
    (fault,) = history.faults
    assert len({op.node for op in history.non_client_events if op.f == "work" and op.time < fault.heal_ns}) == 2


@WITH_POSTGRES
def test_a_leader_that_trusts_its_advisory_lock_is_invalid_after_a_failover(tmp_path):
    shutil.copy(OVER_STORE / "lock_leader.py", tmp_path)
    server = '[server]\nstart = "python3 ./lock_leader.py {db} trusts"\nwork_lines = ["^working"]'
    file = write(tmp_path, f'[services.db]\nsystem = "postgres"\nnodes = 2\n{server}')
    judged(tmp_path, file, *SMALL, *of_leader(tmp_path, "kill", lasts_s=9), limit_s=10.5, verdicts=["invalid"])
