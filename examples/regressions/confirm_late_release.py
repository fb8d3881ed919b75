"""Shows without kingslayer that Nomad grants a lock twice after a release during the lock delay.

    python confirm_late_release.py NOMAD

It starts one server on the loopback address, and exits with 1 if it sees the double grant.
"""

import json
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

URL = "http://127.0.0.1:14646/v1/var"
CONFIG = """
bind_addr = "127.0.0.1"
disable_update_check = true
ports { http = 14646, rpc = 14647, serf = 14648 }
advertise { http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }
server { enabled = true, bootstrap_expect = 1 }
consul { auto_advertise = false, server_auto_join = false, client_auto_join = false }
"""


def call(who: str, verb: str, lock: dict[str, Any]) -> dict[str, Any] | None:
    """Send a request about the lock, and return the id of its grant; None if the server refuses."""
    request = urllib.request.Request(f"{URL}/x?lock-{verb}", json.dumps({"Lock": lock}).encode(), method="PUT")  # noqa: S310
    try:
        with urllib.request.urlopen(request) as response:  # noqa: S310
            granted = {"ID": (json.load(response).get("Lock") or {}).get("ID")}
    except urllib.error.HTTPError:
        granted = None
    print(f"{time.strftime('%X')} {who} {verb}: {'ok' if granted else 'refused'}", flush=True)
    return granted


def wait_until_ready() -> None:
    """Wait until the server lists its variables."""
    for _ in range(300):
        try:
            urllib.request.urlopen(f"{URL}s").close()  # noqa: S310
            return
        except OSError:
            time.sleep(0.1)
    sys.exit("Nomad did not start")


def is_granted_twice() -> bool:
    """Let A release during its lock delay, and see whether C gets the lock that B has for an hour."""
    while not (first := call("A", "acquire", {"TTL": "10s", "LockDelay": "5s"})):
        time.sleep(1)  # a new server first makes its keys
    time.sleep(21)  # Nomad doubles the time to live, so the lock delay lasts from 20 s to 25 s
    call("A", "release", first)
    second = call("B", "acquire", {"TTL": "1h"})
    time.sleep(5)
    return bool(second and call("C", "acquire", {"TTL": "1h"}))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "server.hcl").write_text(CONFIG)
        command = [sys.argv[1], "agent", "-config", f"{folder}/server.hcl", "-data-dir", f"{folder}/data"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                wait_until_ready()
                is_wrong = is_granted_twice()
            finally:
                server.kill()
    print("DOUBLE GRANT" if is_wrong else "fine")
    sys.exit(is_wrong)
