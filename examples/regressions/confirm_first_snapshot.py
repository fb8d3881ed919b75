"""A new ZooKeeper that loses power soon after its first write never starts again.

Run as root:  unshare -mn python confirm_first_snapshot.py power|kill JAVA CLASSPATH

It needs kazoo.
"""

import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from confirm_lost_join import MAIN, configuration, configure, until
from kazoo.client import KazooClient
from loop_disk import cut_power, mount_new, run


def main(how, java, classpath):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        image = folder / "image"
        disk = folder / "disk"
        log = stack.enter_context((folder / "log").open("ab"))

        def start():
            command = [java, "-Xmx128m", "-cp", classpath, MAIN]
            servers = [subprocess.Popen([*command, disk / f"{n}/zoo.cfg"], stdout=log, stderr=log) for n in (1, 2)]
            for server in servers:
                stack.callback(stack.enter_context(server).kill)
            until(lambda: any(server.poll() for server in servers) or "version=" in configuration(1))
            return servers

        run("ip", "link", "set", "lo", "up")
        mount_new(stack, image, disk)
        for number in (1, 2):
            configure(disk / str(number), number)
        run("sync", "-f", disk)
        servers = start()
        client = KazooClient("127.0.0.1:2181")
        client.start(60)
        client.create("/acknowledged")
        client.stop()
        for server in servers:
            server.kill()
            server.wait()
        if how == "power":
            cut_power(image, disk)
        if any(server.poll() for server in start()):
            print(f"a server has ended; no snapshot: {b'No snapshot found' in (folder / 'log').read_bytes()}")
        else:
            print("they serve again")


if __name__ == "__main__":
    main(*sys.argv[1:])
