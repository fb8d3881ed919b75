"""A paused leader of etcd revokes leases that were renewed in time. Run: python confirm_paused_leader.py ETCD PAUSES

It needs only the standard library. For each pause it prints how many leases were lost, and whether the old leader
logged that it skipped the check of its leadership.
"""

import json
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

IPS = ["127.0.0.81", "127.0.0.82", "127.0.0.83"]
LEASES = 24
TTL_S = 3
PAUSE_S = 5
SKIPPED = b"skip checking leadership"
opener = build_opener(ProxyHandler({}))


def ask(ip, path, **body):
    with opener.open(f"http://{ip}:23790/v3/{path}", json.dumps(body).encode(), timeout=0.5) as answer:
        return json.loads(answer.readline())


def find_leader():
    for _ in range(100):
        with suppress(OSError):
            statuses = {ip: ask(ip, "maintenance/status") for ip in IPS}
            leaders = [ip for ip, status in statuses.items() if status["header"]["member_id"] == status.get("leader")]
            if len(leaders) == 1:
                return leaders[0]
        time.sleep(0.2)
    sys.exit("no leader")


def renew(ip, renewed, seconds):
    """Renew all leases for a while. Return those that were gone before their time to live was over."""
    lost = set()
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(OSError, KeyError):
            for lease in list(renewed):
                asked = time.monotonic()
                if ask(ip, "lease/keepalive", ID=lease)["result"].get("TTL"):
                    renewed[lease] = asked
                elif time.monotonic() - renewed.pop(lease) < TTL_S:
                    lost.add(lease)
        time.sleep(0.3)
    return lost


def pause_once(servers, folder):
    leader = find_leader()
    other = next(ip for ip in IPS if ip != leader)
    log = folder / f"{leader}.log"
    renewed = {ask(leader, "lease/grant", TTL=TTL_S)["ID"]: time.monotonic() for _ in range(LEASES)}
    servers[leader].send_signal(signal.SIGSTOP)
    renew(other, renewed, PAUSE_S)
    logged = log.stat().st_size
    servers[leader].send_signal(signal.SIGCONT)
    lost = renew(other, renewed, 1.5)
    print(f"lost {len(lost)} of {LEASES}; skipped the check: {SKIPPED in log.read_bytes()[logged:]}", flush=True)
    for lease in renewed:
        with suppress(OSError):
            ask(other, "lease/revoke", ID=lease)


def main(etcd, pauses):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers = {}
        for ip in IPS:
            flags = [f"--name={ip}", f"--data-dir={folder}/{ip}", "--log-level=debug"]
            flags += [f"--{name}-client-urls=http://{ip}:23790" for name in ("listen", "advertise")]
            flags += [f"--{name}-peer-urls=http://{ip}:23800" for name in ("listen", "initial-advertise")]
            flags += ["--initial-cluster=" + ",".join(f"{ip}=http://{ip}:23800" for ip in IPS)]
            log = stack.enter_context((folder / f"{ip}.log").open("wb"))
            servers[ip] = stack.enter_context(subprocess.Popen([etcd, *flags], stderr=log))
            stack.callback(servers[ip].kill)
        for _ in range(int(pauses)):
            with suppress(OSError):  # the leader has just changed
                pause_once(servers, folder)


if __name__ == "__main__":
    main(*sys.argv[1:])
