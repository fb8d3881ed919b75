"""A Consul server that restarts during a partition, and then leads, ends the sessions of its healthy peers.

Run as root:  unshare -n python confirm_reaped_node.py partition|none CONSUL

It needs iptables. The third server has the shortest election timeout, so it leads before and after its restart. With
`none`, it restarts without a partition.
"""

import json
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

IPS = {1: "127.0.0.81", 2: "127.0.0.82", 3: "127.0.0.83"}
PARTITION = ["INPUT", "--destination", "127.0.0.80/30", "--jump", "REJECT"]
opener = build_opener(ProxyHandler({}))


def ask(number, path, body=None):
    """Return a server's answer. Errors are retried, because the server may be starting, or have no leader."""
    data, method = (None, "GET") if body is None else (json.dumps(body).encode(), "PUT")
    for _ in range(300):
        request = Request(f"http://127.0.0.1:850{number}/v1/{path}", data, method=method)
        with suppress(OSError), opener.open(request, timeout=10) as answer:
            return json.load(answer)
        time.sleep(0.1)
    sys.exit(f"server {number} does not answer")


def wait_until_third_leads():
    end = time.monotonic() + 30
    while ask(3, "agent/self")["Stats"]["raft"]["state"] != "Leader":
        if time.monotonic() > end:
            sys.exit("another server leads; try again")
        time.sleep(0.1)
    time.sleep(2)  # a new leader compares the catalog with the members that it knows by gossip


def main(fault, consul):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log = stack.enter_context((folder / "log").open("ab"))

        def start(number):
            flags = ["-server", f"-node=n{number}", f"-data-dir={folder}/{number}"]
            flags += [f"-bind={IPS[number]}", f"-http-port=850{number}", "-dns-port=-1", "-serf-wan-port=-1"]
            flags += [f"-retry-join={ip}" for other, ip in IPS.items() if other != number]
            flags += ["-hcl", f"performance {{ raft_multiplier = {1 if number == 3 else 10} }}"]
            flags += ["-bootstrap-expect=3"] if number == 3 else []  # so that it can win the first election
            flags += ["-hcl", "disable_update_check = true"]
            server = stack.enter_context(subprocess.Popen([consul, "agent", *flags], stdout=log, stderr=log))
            stack.callback(server.kill)
            ask(number, "agent/self")
            return server

        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        *_, third = map(start, IPS)
        wait_until_third_leads()
        session = ask(1, "session/create", {"TTL": "600s", "Checks": []})["ID"]
        assert ask(1, f"kv/lock?acquire={session}", "mine")
        if fault == "partition":
            subprocess.run(["iptables", "--append", *PARTITION], check=True)
        third.kill()
        third.wait()
        start(3)
        time.sleep(0.5)  # its first attempt to join the gossip is over
        if fault == "partition":
            subprocess.run(["iptables", "--delete", *PARTITION], check=True)
        wait_until_third_leads()
        is_alive = bool(ask(3, f"session/info/{session}?consistent"))
        is_held = "Session" in ask(3, "kv/lock?consistent")[0]
        is_reaped = b"reason=reaped" in (folder / "log").read_bytes()
        print(f"the session of n1 is alive: {is_alive}; its lock is held: {is_held}; a peer was reaped: {is_reaped}")


if __name__ == "__main__":
    main(*sys.argv[1:])
