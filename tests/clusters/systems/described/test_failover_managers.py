"""Servers that only elect a leader: keepalived, and a manager with a planted mistake."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from kingslayer.api.errors import UsageError
from tests.clusters.systems.described.test_described import kingslayer, write
from tests.source import ROOT
from tests.support.real.judged import judged, scheduled, verified
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]
WITH_KEEPALIVED = pytest.mark.skipif(
    not (Path("/usr/sbin/keepalived").exists() or os.environ.get("CI")), reason="keepalived is not installed"
)
KEEPALIVED = (ROOT / "examples/keepalived/kingslayer.toml").read_text()
SMALL = ("--backend", "netns", "--rate", "50", "--concurrency", "3", "--seed", "1")
LEADER = {"target": "leader", "nodes": ["leader"], "otherwise": "n1"}
SPLIT = {
    "kind": "partition",
    "start_s": 1,
    "stop_s": 7,
    "params": {"shape": "isolate-leader", "order": ["n1", "n2", "n3"]},
}


def kinds(run) -> set[str]:
    return {anomaly["kind"] for anomaly in run.summary["anomalies"]}


@WITH_KEEPALIVED
def test_keepalived_has_a_successor_for_a_killed_leader(tmp_path):
    """Its description has no client, and its roles come from its log."""
    kill = scheduled(tmp_path, {"kind": "kill", "start_s": 1, "stop_s": 5, "params": LEADER})
    run = judged(tmp_path, write(tmp_path, KEEPALIVED), "--nodes", "3", *SMALL, *kill, limit_s=6, shows=verified(1))
    assert [check["counts"] for check in run.summary["checks"] if check["name"] == "succession"] == [{"successors": 1}]


@WITH_KEEPALIVED
def test_keepalived_has_two_leaders_in_a_partition(tmp_path):
    """VRRP has no quorum, so a description that promises exclusive leadership is broken."""
    file = write(tmp_path, f"exclusive_s = 1\n{KEEPALIVED}")
    run = judged(tmp_path, file, "--nodes", "3", *SMALL, *scheduled(tmp_path, SPLIT), limit_s=8, verdicts=["invalid"])
    assert kinds(run) == {"two nodes lead at once"}


MANAGER = """
import json, socket, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
ip, first, bug = sys.argv[1:]
leader = first
def watch():
    global leader
    has_met = False
    while not time.sleep(0.1):
        try:
            socket.create_connection((first, 7000), 0.3).close()
            leader, has_met = first, True
        except OSError:
            if has_met and bug == "same-term" and leader != ip:
                leader = ip
                print("leads term 1", flush=True)
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_GET(self):
        body = json.dumps({"leads": leader == ip, "term": 1}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
if ip == first:
    print("leads term 1", flush=True)
threading.Thread(target=watch, daemon=True).start()
ThreadingHTTPServer((ip, 7000), Handler).serve_forever()
"""
BY_STATUS = '[status]\nrequest = "GET :7000/"\nrole = "/leads"\nterm = "/term"\natomic = true'
BY_LOG = "ready = 7000\nleader_lines = ['leads term (?P<term>\\d+)']"


def manager(folder: Path, bug: str, roles: str) -> str:
    """Describe a manager whose first node leads."""
    (folder / "manager.py").write_text(MANAGER)
    return write(folder, f'failover_s = 0.5\n[server]\nstart = "python3 ./manager.py {{ip}} {{first}} {bug}"\n{roles}')


@pytest.mark.parametrize("roles", [BY_STATUS, BY_LOG], ids=["status", "log"])
def test_two_leaders_of_one_term_are_found(roles, tmp_path):
    """[status] or `leader_lines` is enough for a run."""
    split = scheduled(tmp_path, SPLIT | {"stop_s": 3})
    run = judged(
        tmp_path, manager(tmp_path, "same-term", roles), "--nodes", "3", *SMALL, *split, limit_s=4, verdicts=["invalid"]
    )
    assert kinds(run) == {"two leaders in one term"}


def test_a_manager_that_never_fails_over_is_not_valid(tmp_path):
    """Its leader comes back after the kill, but no successor came. `try` finds no mistake in the description."""
    file = manager(tmp_path, "none", BY_STATUS)
    kill = scheduled(tmp_path, {"kind": "kill", "start_s": 1, "stop_s": 8, "params": LEADER})
    run = judged(tmp_path, file, "--nodes", "3", *SMALL, *kill, limit_s=9, verdicts=["invalid"])
    assert kinds(run) == {"no successor"}
    assert kingslayer(tmp_path, "try").returncode == 0


def test_roles_from_logs_need_no_client_processes(tmp_path):
    """The run is refused before the boot. A warning says what `leader_lines` alone cannot show."""
    done = kingslayer(tmp_path, "run", manager(tmp_path, "none", BY_LOG), *SMALL, "--client-processes", "2")
    assert done.returncode == UsageError.exit_code
    assert gives(done.stdout + done.stderr, "--client-processes", "follower_lines")
