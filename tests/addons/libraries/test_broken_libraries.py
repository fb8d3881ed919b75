"""Broken locks and queues that need a rare situation to show, each beside its correct twin, in real time.

Each run has a new seed. `make soak TESTS=tests/addons/libraries/test_broken_libraries.py ROUNDS=10` prints the rates.
"""

import socket
import sys
from functools import partial
from pathlib import Path

import pytest

from kingslayer import ContractError, Inconclusive, Server, Workers
from tests import inner
from tests.addons.libraries import job_queue
from tests.addons.libraries.file_libraries import AsyncSweeping, Beating, Sweeping
from tests.addons.libraries.served_locks import SERVER, TIMEOUT_S, Lock
from tests.addons.libraries.test_shared_locks_and_periods import Shared, TwoSteps
from tests.addons.libraries.test_workers_evidence import Tokens, found
from tests.wording import gives

pytestmark = [pytest.mark.soak, pytest.mark.filterwarnings("ignore:the run is valid")]


@pytest.fixture(autouse=True)
def store_is_temporary(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def twins(bug, kind):
    """Run a test with a bug, for which it expects an anomaly, and without it."""
    return pytest.mark.parametrize(("bug", "expected"), [(bug, {kind}), ("", "valid")], ids=["broken", "correct"])


def verdict_of(check, bug):
    """Return the kinds of the anomalies if there is a bug, and else the verdict."""
    return found(check) if bug else check().verdict


@pytest.mark.parametrize("queue", [Sweeping, AsyncSweeping])
@twins("two steps", "lost task")
def test_a_kill_comes_at_a_request_that_few_calls_send(tmp_path, queue, bug, expected):
    """Expired tasks are put back in two steps."""
    workers = Workers(
        partial(queue, tmp_path, 0.5, bug), count=3, processes=True, faults="kill", timeout=0.5, patience=4
    )
    assert verdict_of(workers.check_claims, bug) == expected


@twins("stale", "stuck")
def test_a_pause_outlasts_a_lease_that_is_longer_than_the_timeout(tmp_path, bug, expected):
    """The bug needs a late release, and then the death of another holder."""
    lock = partial(Beating, tmp_path, 2, bug)
    workers = Workers(lock, count=4, processes=True, faults="all", timeout=1, patience=4, renews=not bug)
    assert verdict_of(workers.check_lock, bug) == expected


class Served:
    """A client of the server in tests/addons/libraries/job_queue.py."""

    def __init__(self, worker, address):
        self.ask = partial(job_queue.ask, address)

    def submit(self, task):
        self.ask(f"add {task}")

    def claim(self):
        return self.ask("take") or None

    def complete(self, task):
        self.ask(f"done {task}")


@twins("amnesic", "lost task")
def test_a_queue_has_a_backlog_when_its_server_is_killed(bug, expected):
    """The claims that the dead server refuses do not explain what it forgets."""
    server = Server(command=[sys.executable, job_queue.__file__, "serve", "{port}", "{folder}", bug or "leases"])
    workers = Workers(Served, server=server, faults="kill-server", count=3, timeout=0.4, time_limit=8, patience=3)
    assert verdict_of(workers.check_claims, bug) == expected


@twins("idle", "not renewed")
def test_a_lease_must_be_renewed(tmp_path, bug, expected):
    """The heartbeat names the wrong owner."""
    workers = Workers(partial(Beating, tmp_path, 0.5, bug), count=3, timeout=0.5, checks_owner=True, renews=True)
    assert verdict_of(workers.check_lock, bug) == expected


@twins("forgets", "stuck")
def test_a_cancelled_release_is_tried_again(bug, expected):
    """The object has dropped its token by then."""
    workers = Workers(partial(Tokens, {}, bool(bug)), count=3, faults="cancel", time_limit=4, patience=2)
    assert verdict_of(workers.check_lock, bug) == expected


@twins("two steps", "stuck")
def test_a_semaphore_must_keep_all_permits(bug, expected):
    """A cancelled request leaves one permit without an expiry."""
    options = {"timeout": 0.4, "checks_owner": True, "faults": "cancel", "time_limit": 4, "patience": 3}
    workers = Workers(partial(TwoSteps if bug else Shared, {}, ""), count=4, **options)
    assert verdict_of(partial(workers.check_semaphore, 2), bug) == expected


class Redirected(Lock):
    """Learns the server's own address through its relay, as from a Sentinel, and then goes there."""

    def __init__(self, port, worker, address):
        super().__init__(worker, address)
        self.port = port

    def acquire(self):
        if self.address[1] != self.port:
            self.ask("release somebody")
            self.address = self.address[0], self.port
        return super().acquire()


@pytest.mark.parametrize("is_redirected", [True, False], ids=["broken", "correct"])
def test_a_client_that_is_sent_to_another_address_does_not_pass(is_redirected):
    """No fault of connections can hit its lock."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    server = Server(f"127.0.0.1:{port}", command=[str(word).format(port=port, folder=".") for word in SERVER.command])
    options = {"timeout": TIMEOUT_S, "checks_owner": True, "faults": "lose-answer,lose-request", "time_limit": 6}
    workers = Workers(partial(Redirected, port) if is_redirected else Lock, server=server, count=3, **options)
    if is_redirected:
        with pytest.raises(ContractError, match="bypasses"):
            workers.check_lock()
    else:
        assert workers.check_lock().verdict == "valid"


@pytest.mark.parametrize("error", [ConnectionResetError, BlockingIOError])
def test_only_an_error_that_may_be_a_refusal_gets_that_advice(error):
    """An error of connections leaves the outcome unknown."""

    class Raising:
        def __init__(self, worker):
            self.release = print

        def acquire(self):
            raise error

    with pytest.raises(Inconclusive) as raised:
        Workers(Raising, count=2, time_limit=1, patience=1).check_lock()
    assert gives(raised.value, error.__name__)
    assert ("refusals" in str(raised.value)) == (error is BlockingIOError)


OPEN_LOCK = """
from types import SimpleNamespace
from kingslayer import Workers

def test_open():
    Workers(lambda _: SimpleNamespace(acquire=lambda: True, release=lambda: None), count=2, time_limit=1).check_lock()
"""


def test_shrink_works_in_the_folder_in_which_the_test_ran():
    """The test lies beside that folder."""
    for name in ("tests", "out"):
        Path(name).mkdir()
    Path("tests/test_open.py").write_text(OPEN_LOCK)
    assert inner.run([sys.executable, "-m", "pytest", "../tests/test_open.py"], cwd="out").returncode == 1
    shrink = [Path(sys.executable).with_name("kingslayer"), "shrink", "store/latest", "--minutes", "0.3"]
    assert inner.run(shrink, cwd="out").returncode == 0
