"""One failed write to its log can keep etcd from ever starting again. Run: python confirm_failed_write.py ETCD TRIES

It needs strace, which fails one write with EIO. Snapshots are frequent, so that two threads write to the log.
"""

import json
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

CLIENTS = "http://127.0.0.84:23790"
PEERS = "http://127.0.0.84:23800"
opener = build_opener(ProxyHandler({}))


def put():
    with suppress(OSError), opener.open(f"{CLIENTS}/v3/kv/put", json.dumps({"key": "YQ=="}).encode(), timeout=2):
        return True
    time.sleep(0.05)
    return False


def start(stack, etcd, folder):
    """Return a server that serves, or has ended."""
    flags = [f"--data-dir={folder}/data", "--snapshot-count=2", f"--listen-peer-urls={PEERS}"]
    flags += [f"--{name}-client-urls={CLIENTS}" for name in ("listen", "advertise")]
    log = stack.enter_context((folder / "log").open("wb"))
    server = stack.enter_context(subprocess.Popen([etcd, *flags], stderr=log))
    stack.callback(server.kill)
    while server.poll() is None and not put():
        pass
    return server


def write_until_it_ends(server):
    while server.poll() is None:
        put()


def try_once(etcd):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = start(stack, etcd, folder)
        (wal,) = folder.glob("data/member/wal/*.wal")
        failing = ["-P", wal, "-e", "trace=write", "-e", "inject=write:error=EIO:when=20", "-o", folder / "trace"]
        with subprocess.Popen(["strace", "-qq", "-f", "-p", str(server.pid), *failing]), ThreadPoolExecutor(4) as pool:
            pool.map(write_until_it_ends, [server] * 4)
        failed = (folder / "trace").read_text().count("(INJECTED)")
        serves = start(stack, etcd, folder).poll() is None
        is_corrupt = b"crc mismatch" in (folder / "log").read_bytes()
        print(f"failed writes: {failed}; serves again: {serves}; crc mismatch: {is_corrupt}", flush=True)


if __name__ == "__main__":
    for _ in range(int(sys.argv[2])):
        try_once(sys.argv[1])
