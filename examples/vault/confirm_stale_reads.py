"""Shows without kingslayer that a Vault leader whose PostgreSQL goes silent answers with old values.

    python confirm_stale_reads.py VAULT POSTGRES_BIN

It starts PostgreSQL and two Vault servers on loopback addresses, and exits with 1 if it sees a stale read. The first
server reaches the database through a proxy, which then stops forwarding.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

DATABASE_PORT = 15432
PROXY_PORT = 15433
WATCH_S = 60
CONFIG = """
disable_mlock = true
api_addr = "http://127.0.0.{node}:18200"
listener "tcp" {{
  address = "127.0.0.{node}:18200"
  tls_disable = true
}}
storage "postgresql" {{
  connection_url = "postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable"
  ha_enabled = "true"
}}
"""
OFFLINE = {
    "CHECKPOINT_DISABLE": "1",
    "OPTOUT_LICENSE_REPORTING": "true",
    "AWS_EC2_METADATA_DISABLED": "true",
    "SNOWFLAKE_DISABLE_PLATFORM_DETECTION": "true",
    "DBUS_SESSION_BUS_ADDRESS": "disabled:",
}

is_silent = threading.Event()
headers: dict[str, str] = {}


def forward(source: socket.socket, target: socket.socket) -> None:
    """Pass on the data of one direction, until the proxy goes silent."""
    with suppress(OSError):
        while data := source.recv(65536):
            if not is_silent.is_set():
                target.sendall(data)


def proxy() -> None:
    """Connect each client to the database."""
    listener = socket.create_server(("127.0.0.1", PROXY_PORT))
    while True:
        client, _ = listener.accept()
        database = socket.create_connection(("127.0.0.1", DATABASE_PORT))
        for ends in ((client, database), (database, client)):
            threading.Thread(target=forward, args=ends, daemon=True).start()


def call(node: int, path: str, body: object = None) -> Any:
    """Return a server's answer, as soon as it gives one without an error."""
    data = None if body is None else json.dumps(body).encode()
    for _ in range(120):
        request = urllib.request.Request(f"http://127.0.0.{node}:18200/v1/{path}", data, headers)
        with suppress(OSError), urllib.request.urlopen(request, timeout=5) as response:  # noqa: S310
            return json.loads(response.read() or "null")
        time.sleep(0.5)
    sys.exit(f"server {node} did not answer {path}")


def start_database(programs: Path, folder: Path, cleanup: ExitStack) -> None:
    """Start PostgreSQL with Vault's tables."""
    user = "nobody" if os.getuid() == 0 else None  # PostgreSQL refuses to run as root
    data = folder / "data"
    control = [programs / "pg_ctl", "--silent", "--pgdata", data]
    options = f"-h 127.0.0.1 -p {DATABASE_PORT} -k ''"
    subprocess.run([*control, "init", "-o", "-U postgres -A trust -N"], check=True, user=user, cwd=folder)
    subprocess.run([*control, "start", "-o", options, "-l", data / "log"], check=True, user=user, cwd=folder)
    cleanup.callback(subprocess.run, [*control, "stop", "-m", "immediate"], user=user, cwd=folder)

    address = f"postgres://postgres@127.0.0.1:{DATABASE_PORT}/postgres"
    subprocess.run([programs / "psql", "-q", address, "-f", Path(__file__).with_name("schema.sql")], check=True)


def start_vault(vault: str, folder: Path, cleanup: ExitStack) -> None:
    """Start and unseal both servers. The first one leads."""
    for node, port in ((1, PROXY_PORT), (2, DATABASE_PORT)):
        config = folder / f"{node}.hcl"
        config.write_text(CONFIG.format(node=node, port=port))
        quiet = subprocess.DEVNULL
        command = [vault, "server", f"-config={config}"]
        server = cleanup.enter_context(subprocess.Popen(command, env=os.environ | OFFLINE, stdout=quiet, stderr=quiet))
        cleanup.callback(server.kill)

    secrets = call(1, "sys/init", {"secret_shares": 1, "secret_threshold": 1})
    headers["X-Vault-Token"] = secrets["root_token"]
    call(1, "sys/unseal", {"key": secrets["keys"][0]})
    call(1, "sys/mounts/kv", {"type": "kv"})
    call(2, "sys/unseal", {"key": secrets["keys"][0]})


def has_stale_reads() -> bool:
    """Change a key through the successor, and read it through the old leader."""
    call(1, "kv/a", {"value": "old"})
    call(1, "kv/a")
    is_silent.set()
    silent_s = time.monotonic()

    call(2, "sys/health")  # only the leader answers with 200
    call(2, "kv/a", {"value": "new"})
    while True:
        values = [call(node, "kv/a")["data"]["value"] for node in (1, 2)]
        age_s = time.monotonic() - silent_s
        print(f"after {age_s:.0f} s, the old leader answers {values[0]}, and its successor {values[1]}", flush=True)
        if values[0] == "new" or age_s > WATCH_S:
            return values[0] == "old"
        time.sleep(10)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        Path(name).chmod(0o777)
        start_database(Path(sys.argv[2]), Path(name), stack)
        threading.Thread(target=proxy, daemon=True).start()
        start_vault(sys.argv[1], Path(name), stack)
        is_wrong = has_stale_reads()
    print("STALE READS" if is_wrong else "fine")
    sys.exit(is_wrong)
