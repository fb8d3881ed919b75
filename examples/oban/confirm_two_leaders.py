"""Shows without kingslayer that two nodes of Oban for Python do the leader's work side by side.

    python confirm_two_leaders.py VENV POSTGRES_BIN MODE

It starts PostgreSQL and two nodes, and exits with 1 if both nodes keep pruning, which only the leader may do.
VENV is a virtual environment with `oban[cli]`. MODE is one of:

    hang      the first node's election query hangs, while its other queries work
    error     that query fails
    none      no fault, as a control
    defaults  no fault, and Oban's own election interval of 30 s, which the other modes shorten to 3 s
"""

import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

MODES = ("hang", "error", "none", "defaults")
FAULTS = {"hang": "PERFORM pg_sleep(600)", "error": "RAISE 'refused'"}
TRIGGER = """
CREATE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {action}; RETURN NEW; END $$;
CREATE TRIGGER fault BEFORE INSERT OR UPDATE ON oban_leaders
FOR EACH ROW WHEN (NEW.node = 'first') EXECUTE FUNCTION fault()
"""
WORK_LINE = "oban.pruner.prune.stop"
START_TIMEOUT_S = 60
WINDOW_S = 10
WINDOWS = 6
# A leader prunes once a second. A takeover with a late action stays far below this count in one of the nodes.
STEADY_PRUNES = 8


def start_database(programs: Path, folder: Path, cleanup: ExitStack) -> str:
    """Start PostgreSQL on a free port, and return its address."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]

    user = "nobody" if os.getuid() == 0 else None  # PostgreSQL refuses to run as root
    data = folder / "data"
    control = [programs / "pg_ctl", "--silent", "--pgdata", data]
    options = f"-h 127.0.0.1 -p {port} -k '' -F"
    subprocess.run([*control, "init", "-o", "-U postgres -A trust -N"], check=True, user=user, cwd=folder)
    subprocess.run([*control, "start", "-o", options, "-l", data / "log"], check=True, user=user, cwd=folder)
    cleanup.callback(subprocess.run, [*control, "stop", "-m", "immediate"], user=user, cwd=folder)
    return f"postgresql://postgres@127.0.0.1:{port}/postgres"


def start_node(oban: list[Path], address: str, log: Path, cleanup: ExitStack) -> None:
    """Start a node that has the name of its log, and wait until it has held its first election."""
    command = [*oban, "start", "--dsn", address, "--queues", "default:1", "--node", log.stem, "--log-level", "DEBUG"]
    with log.open("w") as output:
        node = cleanup.enter_context(subprocess.Popen(command, cwd=log.parent, stdout=output, stderr=output))
    cleanup.callback(node.kill)

    deadline_s = time.monotonic() + START_TIMEOUT_S
    while "Oban started" not in log.read_text():
        if node.poll() is not None or time.monotonic() > deadline_s:
            raise RuntimeError(f"the {log.stem} node did not start:\n{log.read_text()}")
        time.sleep(0.2)


def query(programs: Path, address: str, statement: str) -> str:
    """Return the output of an SQL statement."""
    return subprocess.check_output([programs / "psql", "-Atq", address, "-c", statement], text=True).strip()


def prunes(log: Path) -> int:
    """Return how often a node has pruned so far."""
    return log.read_text().count(WORK_LINE)


def has_two_leaders(first_log: Path, second_log: Path) -> bool:
    """Print the work of both nodes in each window, and return whether both worked steadily in the last one."""
    for window in range(1, WINDOWS + 1):
        first_before, second_before = prunes(first_log), prunes(second_log)
        time.sleep(WINDOW_S)
        first = prunes(first_log) - first_before
        second = prunes(second_log) - second_before
        print(f"up to {window * WINDOW_S} s, the first node pruned {first} times, and the second {second}", flush=True)
    return min(first, second) >= STEADY_PRUNES


def confirm(venv: Path, programs: Path, mode: str, folder: Path, cleanup: ExitStack) -> bool:
    """Start both nodes, inject the fault of the mode, and return whether both nodes lead."""
    address = start_database(programs, folder, cleanup)
    subprocess.run([venv / "bin/oban", "install", "--dsn", address], check=True, cwd=folder)
    (folder / "oban.toml").write_text("pruner.interval = 1.0")

    oban = [venv / "bin/python", Path(__file__).resolve().with_name("short_lease.py")]
    if mode == "defaults":
        oban = [venv / "bin/oban"]

    first_log, second_log = folder / "first.log", folder / "second.log"
    start_node(oban, address, first_log, cleanup)
    if mode == "defaults":
        print("the first lease lasts", query(programs, address, "SELECT expires_at - elected_at FROM oban_leaders"))
        time.sleep(4)  # a node that starts within 3 s of a renewal finds a live lease at each of its elections
    start_node(oban, address, second_log, cleanup)

    if mode in FAULTS:
        query(programs, address, TRIGGER.format(action=FAULTS[mode]))
    return has_two_leaders(first_log, second_log)


if __name__ == "__main__":
    if len(sys.argv) != 4 or sys.argv[3] not in MODES:
        print(__doc__, file=sys.stderr)
        sys.exit(2)

    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        Path(name).chmod(0o777)
        is_wrong = confirm(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), sys.argv[3], Path(name), stack)
    print("TWO LEADERS" if is_wrong else "fine")
    sys.exit(is_wrong)
