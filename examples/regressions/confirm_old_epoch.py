"""A follower of ZooKeeper that is killed while it catches up with a new leader never starts again.

Run as root:  unshare -n python confirm_old_epoch.py before|after JAVA CLASSPATH

It needs kazoo, and strace, which kills the follower when it has logged what it missed: `before` it creates the file for
the new epoch, or `after` it has written that.
"""

import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from confirm_lost_join import MAIN, SETTINGS, configuration, member, until
from kazoo.client import KazooClient
from loop_disk import run

CALLS = {"before": "openat", "after": "fsync"}


def write(count):
    client = KazooClient("127.0.0.1:2181")
    client.start(60)
    for _ in range(count):
        client.create("/node", sequence=True)
    client.stop()


def serves(*numbers):
    return all("version=" in configuration(number) for number in numbers)


def main(when, java, classpath):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log = stack.enter_context((folder / "log").open("ab"))

        def start(number, *before):
            argv = [*before, java, "-Xmx128m", "-cp", classpath, MAIN, folder / f"{number}/zoo.cfg"]
            server = stack.enter_context(subprocess.Popen(argv, stdout=log, stderr=log))
            stack.callback(server.kill)
            return server

        run("ip", "link", "set", "lo", "up")
        for number in (1, 2, 3):
            (home := folder / str(number)).mkdir()
            (home / "myid").write_text(str(number))
            (home / "zoo.cfg").write_text("\n".join([*SETTINGS.split(), f"dataDir={home}", *map(member, (1, 2, 3))]))
        _, *others = map(start, (1, 2, 3))
        until(lambda: serves(1, 2, 3))
        write(3)
        for server in others:
            server.kill()
            server.wait()
        start(2)  # 1 and 2 begin a new epoch
        until(lambda: serves(1, 2))
        write(3)
        call = CALLS[when]
        file = folder / "3/version-2/currentEpoch.tmp"
        kills = ["-e", f"trace={call}", "-e", f"inject={call}:error=EIO:signal=KILL"]
        start(3, "strace", "-qq", "-f", "-o", "/dev/null", "-P", file, *kills).wait(120)
        third = start(3)
        until(lambda: third.poll() is not None or serves(3))
        is_old = b"is older than the last zxid" in (folder / "log").read_bytes()
        print("it serves again" if third.poll() is None else f"it has ended; its epoch is too old: {is_old}")


if __name__ == "__main__":
    main(*sys.argv[1:])
