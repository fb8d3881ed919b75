"""A member of etcd panics when it gets two snapshots in a row. Run: python confirm_two_snapshots.py ETCD PAUSES

It needs only the standard library. A follower is paused until it needs a snapshot, and is defragmented while it catches
up, which makes it slow. The script prints after how many pauses it panicked.
"""

import itertools
import json
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

IPS = ["127.0.0.81", "127.0.0.82", "127.0.0.83"]
SHORT_LOG = ["--snapshot-count=10", "--experimental-snapshot-catchup-entries=10"]
PANIC = b"failed to open snapshot backend"
opener = build_opener(ProxyHandler({}))


def ask(ip, path, **body):
    with suppress(OSError), opener.open(f"http://{ip}:23790/v3/{path}", json.dumps(body).encode(), timeout=5) as answer:
        return json.loads(answer.readline())
    time.sleep(0.1)
    return {}


def put(ip):
    return ask(ip, "kv/put", key="YQ==", value="YQ==")


def for_a_while(work):
    end = time.monotonic() + 3
    while time.monotonic() < end:
        work()


def pause_once(servers):
    while not all(map(put, IPS)):
        pass
    told = {ip: ask(ip, "maintenance/status") for ip in IPS}
    slow = next(ip for ip, status in told.items() if status["header"]["member_id"] != status["leader"])
    other = next(ip for ip in IPS if ip != slow)
    servers[slow].send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(put, itertools.repeat(other, 700)))
        servers[slow].send_signal(signal.SIGCONT)
        pool.map(for_a_while, [lambda: put(other), *[lambda: ask(slow, "maintenance/defragment")] * 3])


def main(etcd, pauses):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers = {}
        log = stack.enter_context((folder / "log").open("ab"))
        for ip in IPS:
            flags = [f"--name={ip}", f"--data-dir={folder}/{ip}", *SHORT_LOG]
            flags += [f"--{name}-client-urls=http://{ip}:23790" for name in ("listen", "advertise")]
            flags += [f"--{name}-peer-urls=http://{ip}:23800" for name in ("listen", "initial-advertise")]
            flags += ["--initial-cluster=" + ",".join(f"{ip}=http://{ip}:23800" for ip in IPS)]
            servers[ip] = stack.enter_context(subprocess.Popen([etcd, *flags], stderr=log))
            stack.callback(servers[ip].kill)
        for count in range(1, int(pauses) + 1):
            pause_once(servers)
            if any(server.poll() is not None for server in servers.values()):
                is_it = PANIC in (folder / "log").read_bytes()
                sys.exit(f"a member ended after {count} pauses; by this panic: {is_it}")
        print(f"no panic in {pauses} pauses")


if __name__ == "__main__":
    main(*sys.argv[1:])
