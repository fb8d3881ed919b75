"""A standalone ZooKeeper that is killed before a flush, restarts, and then loses power never starts again.

Run as root:  unshare -mn python confirm_log_hole.py power|kill JAVA CLASSPATH

It needs kazoo, and strace, which kills the server in place of a flush. With `kill`, the second crash is a mere kill.
"""

import subprocess
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from confirm_lost_join import MAIN, configuration, until
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from loop_disk import cut_power, mount_new, run

KILLS_AT_A_FLUSH = "strace -qq -f -o /dev/null -e trace=fdatasync -e inject=fdatasync:error=EIO:signal=KILL:when=5"


def write(count):
    client = KazooClient("127.0.0.1:2181")
    client.start(60)
    with suppress(KazooException):
        for _ in range(count):
            client.create("/node", sequence=True)
    client.stop()


def main(how, java, classpath):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        image, home, log = folder / "image", folder / "home", stack.enter_context((folder / "log").open("ab"))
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
        with subprocess.Popen([*KILLS_AT_A_FLUSH.split(), "-p", str(server.pid)]):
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


if __name__ == "__main__":
    main(*sys.argv[1:])
