"""A ZooKeeper server that is killed before a flush, restarts, and then loses power has a hole in its log.

Run as root:  unshare -mn python confirm_log_hole.py power|kill JAVA CLASSPATH [ensemble]

A standalone server never starts again. With `ensemble`, a new epoch begins right after the hole. The server then
starts, and serves without an acknowledged write.

It needs kazoo, and strace, which kills the server in place of a flush. With `kill`, the second crash is a mere kill.
"""

import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from confirm_lost_join import MAIN, SETTINGS, configuration, member, until
from confirm_old_epoch import serves
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from loop_disk import cut_power, mount_new, run

KILLS_AT_A_FLUSH = "strace -qq -f -o /dev/null -e trace=fdatasync -e inject=fdatasync:error=EIO:signal=KILL:when={}"


def write(count):
    client = KazooClient("127.0.0.1:2181")
    client.start(60)
    with suppress(KazooException):
        for _ in range(count):
            client.create("/node", sequence=True)
    client.stop()


def standalone(how, java, classpath):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        image = folder / "image"
        home = folder / "home"
        log = stack.enter_context((folder / "log").open("ab"))
        settings = f"dataDir={home} clientPort=2181 preAllocSize=4096 admin.enableServer=false 4lw.commands.whitelist=*"
        (folder / "zoo.cfg").write_text(settings.replace(" ", "\n"))

        def start():
            argv = [java, "-Xmx128m", "-cp", classpath, MAIN, folder / "zoo.cfg"]
            server = stack.enter_context(subprocess.Popen(argv, stdout=log, stderr=log))
            stack.callback(server.kill)
            until(lambda: server.poll() is not None or "clientPort" in configuration(1))
            return server

        run("ip", "link", "set", "lo", "up")
        mount_new(stack, image, home)
        server = start()
        run("sync", "-f", home)
        with subprocess.Popen([*KILLS_AT_A_FLUSH.format(5).split(), "-p", str(server.pid)]):
            write(100_000)
        server = start()
        write(3)
        server.kill()
        server.wait()
        if how == "power":
            cut_power(image, home)
        if start().poll() is None:
            print(f"it serves again; with other data: {b'digest mismatch' in (folder / 'log').read_bytes()}")
        else:
            print(f"it has ended; a hole in its log: {b'cached out of order' in (folder / 'log').read_bytes()}")


def connect(number):
    client = KazooClient(f"127.0.0.1:218{number}")
    client.start(60)
    return client


def has_node(number):
    client = connect(number)
    client.sync("/")
    is_there = client.exists("/acknowledged") is not None
    client.stop()
    return is_there


def kill(*servers):
    for server in servers:
        server.kill()
        server.wait()


def ensemble(how, java, classpath):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        image = folder / "image"
        home = folder / "1"
        log = stack.enter_context((folder / "log").open("ab"))

        def start(*numbers):
            servers = []
            for number in numbers:
                argv = [java, "-Xmx128m", "-cp", classpath, MAIN, folder / f"{number}/zoo.cfg"]
                servers.append(stack.enter_context(subprocess.Popen(argv, stdout=log, stderr=log)))
                stack.callback(servers[-1].kill)
            until(lambda: serves(*numbers))
            return servers

        run("ip", "link", "set", "lo", "up")
        mount_new(stack, image, home)
        for number in (1, 2, 3):
            (data := folder / str(number)).mkdir(exist_ok=True)
            (data / "myid").write_text(str(number))
            (data / "zoo.cfg").write_text("\n".join([*SETTINGS.split(), f"dataDir={data}", *map(member, (1, 2, 3))]))
        first, *others = start(1, 2, 3)  # the server with the lowest number follows
        client = connect(3)
        time.sleep(1)  # the first server has logged the new session
        run("sync", "-f", home)
        with subprocess.Popen([*KILLS_AT_A_FLUSH.format(1).split(), "-p", str(first.pid)]):
            time.sleep(1)  # strace has attached
            client.create("/acknowledged")
        kill(first, *others)  # so that write is the last one of its epoch
        client.stop()
        first, *others = start(1, 2, 3)
        write(3)
        kill(first)
        if how == "power":
            cut_power(image, home)
        start(1)
        print("the servers have the acknowledged node:", *map(has_node, (1, 2, 3)))
        print(f"a digest mismatch was logged: {b'First digest mismatch' in (folder / 'log').read_bytes()}")


if __name__ == "__main__":
    main = ensemble if sys.argv[4:] == ["ensemble"] else standalone
    main(*sys.argv[1:4])
