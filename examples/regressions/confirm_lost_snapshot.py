"""A member of etcd that loses power right after it has installed a snapshot serves old data as linearizable.

Run as root:  unshare -mn python confirm_lost_snapshot.py power|kill ETCD

The third member has a file system of its own, which is shut down without writing its journal. Afterwards that member
becomes the leader, and never revokes a lease of the snapshot. Then it sends a snapshot to the first member, which does
the same for the second.
"""

import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from confirm_two_snapshots import IPS, SHORT_LOG, ask, put
from loop_disk import cut_power, mount_new, run

LEASE_S = 10
LOCK = "bG9jaw=="


def has_lock(ip):
    while not (answer := ask(ip, "kv/range", key=LOCK)):
        pass
    return "kvs" in answer


def revision(ip):
    while not (answer := ask(ip, "kv/range", key="YQ==")):
        pass
    return answer["kvs"][0]["mod_revision"] if "kvs" in answer else "none"


def make_leader(successor):
    status = ask(successor, "maintenance/status")
    while status["leader"] != status["header"]["member_id"]:
        for ip in IPS:  # only the leader accepts this request
            ask(ip, "maintenance/transfer-leadership", targetID=status["header"]["member_id"])
        status = ask(successor, "maintenance/status")


def main(how, etcd):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        first = IPS[0]
        third = IPS[2]
        image = folder / "image"
        home = folder / third
        log = stack.enter_context((folder / "log").open("ab"))

        def start(ip):
            flags = [f"--name={ip}", f"--data-dir={folder}/{ip}/data", *SHORT_LOG]
            flags += [f"--{name}-client-urls=http://{ip}:23790" for name in ("listen", "advertise")]
            flags += [f"--{name}-peer-urls=http://{ip}:23800" for name in ("listen", "initial-advertise")]
            flags += ["--initial-cluster=" + ",".join(f"{ip}=http://{ip}:23800" for ip in IPS)]
            server = stack.enter_context(subprocess.Popen([etcd, *flags], stderr=log))
            stack.callback(server.kill)
            return server

        run("ip", "link", "set", "lo", "up")
        mount_new(stack, image, home, "500M")
        *others, server = map(start, IPS)
        while not put(third):
            pass
        server.kill()
        server.wait()
        while not (lease := ask(first, "lease/grant", TTL=LEASE_S)):
            pass
        ask(first, "kv/put", key=LOCK, value="YQ==", lease=lease["ID"])
        for _ in range(50):
            put(first)
        run("sync", "-f", home)
        server = start(third)
        while b"closed old backend file" not in (folder / "log").read_bytes():
            time.sleep(0.01)
        server.kill()
        server.wait()
        if how == "power":
            cut_power(image, home)
        start(third)
        print("linearizable reads of one key give the revisions", *map(revision, IPS))
        make_leader(third)
        time.sleep(4 * LEASE_S)
        print(f"after {4 * LEASE_S} s, they have the key of a lease of {LEASE_S} s:", *map(has_lock, IPS))
        # A leader keeps its log for 30 s after it has sent a snapshot, so each snapshot gets a sender of its own.
        for sender, ip, server in zip((third, first), IPS, others, strict=False):
            make_leader(sender)
            server.kill()
            server.wait()
            for _ in range(50):
                ask(sender, "kv/put", key="Yg==", value="YQ==")  # another key
            start(ip)
            revision(ip)  # it has caught up
        print("after two more snapshots, they give", *map(revision, IPS))
        print("the hashes agree:", len({ask(ip, "maintenance/hashkv")["hash"] for ip in IPS}) == 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
