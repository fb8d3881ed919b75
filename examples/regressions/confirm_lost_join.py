"""A server of ZooKeeper that loses power right after it has joined never starts again.

Run as root:  unshare -mn python confirm_lost_join.py power|kill JAVA CLASSPATH

It needs kazoo. The third server has a file system of its own, which is shut down without writing its journal.
"""

import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from kazoo.client import KazooClient
from loop_disk import cut_power, mount_new, run

MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
SETTINGS = "tickTime=1000 initLimit=10 syncLimit=5 reconfigEnabled=true skipACL=yes preAllocSize=4096"
SETTINGS += " admin.enableServer=false 4lw.commands.whitelist=conf"


def member(number):
    return f"server.{number}=127.0.0.1:288{number}:388{number}:participant;127.0.0.1:218{number}"


def configuration(number):
    with suppress(OSError), socket.create_connection(("127.0.0.1", 2180 + number), 2) as connection:
        connection.sendall(b"conf")
        return connection.makefile().read()
    return ""


def until(is_there):
    end = time.monotonic() + 60
    while not is_there():
        if time.monotonic() > end:
            sys.exit("a server takes too long")
        time.sleep(0.05)


def configure(home, number):
    (home / "data").mkdir(parents=True)
    (home / "data/myid").write_text(str(number))
    members = map(member, range(1, max(number, 2) + 1))
    (home / "zoo.cfg").write_text("\n".join([*SETTINGS.split(), f"dataDir={home}/data", *members, ""]))


def main(how, java, classpath):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        image = folder / "image"
        home = folder / "3"
        log = stack.enter_context((folder / "log").open("ab"))

        def start(number):
            argv = [java, "-Xmx128m", "-cp", classpath, MAIN, folder / f"{number}/zoo.cfg"]
            server = stack.enter_context(subprocess.Popen(argv, stdout=log, stderr=log))
            stack.callback(server.kill)
            return server

        run("ip", "link", "set", "lo", "up")
        mount_new(stack, image, home)
        for number in (1, 2, 3):
            configure(folder / str(number), number)
        run("sync", "-f", home)
        *_, third = map(start, (1, 2, 3))
        until(lambda: "version=" in configuration(3))
        client = KazooClient("127.0.0.1:2181")
        client.start()
        client.reconfig(member(3), None, None)
        client.stop()
        until(lambda: "server.3=" in configuration(3))
        time.sleep(0.2)
        third.kill()
        third.wait()
        if how == "power":
            cut_power(image, home)
        third = start(3)
        until(lambda: third.poll() is not None or "version=" in configuration(3))
        is_lost = b"not in the peer list" in (folder / "log").read_bytes()
        print("it serves again" if third.poll() is None else f"it has ended; not in the peer list: {is_lost}")


if __name__ == "__main__":
    main(*sys.argv[1:])
