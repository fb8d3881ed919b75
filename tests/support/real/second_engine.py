"""A second Docker engine in namespaces of its own, as Docker Desktop's is in a virtual machine. It needs root.

It has no network, and sees empty folders in place of the caller's. Only its socket is shared.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages import images

START: Final = """
own=$1; shift
mount -t tmpfs none /run
mkdir /run/own && mount --bind "$own" /run/own
for hidden; do test ! -d "$hidden" || mount -t tmpfs none "$hidden"; done
cd /run/own && echo '{}' > daemon.json
hostname second-engine && ip link set lo up
dockerd --config-file daemon.json --data-root /run/own/data --host unix:///run/own/docker.sock \
    --cgroup-parent "/$(basename "$own")" </dev/null >log 2>&1 &
read -r _ || true
kill $! && wait
rm -rf /run/own/* 2>/dev/null || true  # the engine leaves its empty data folder mounted
find /sys/fs/cgroup -depth -type d -path "*/$(basename "$own")*" -delete
"""
"""The first process of the namespaces. When its input ends, it ends, and so do all of the engine's processes."""
NAMESPACES: Final = ("unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc")
START_LIMIT_S: Final = 90


def is_possible() -> bool:
    """Return whether this user can start an engine."""
    return os.getuid() == 0 and shutil.which("dockerd") is not None


@contextmanager
def second_engine() -> Iterator[str]:
    """Start an engine with a copy of the image of the nodes, and give its DOCKER_HOST. It ends with this process."""
    images.ensure()
    hidden = [Path.cwd(), Path(sys.prefix), cache_folder(), Path.home(), tempfile.gettempdir(), "/etc/docker"]
    with tempfile.TemporaryDirectory(prefix="kingslayer-engine-") as own:
        host = f"unix://{own}/docker.sock"
        argv = [*NAMESPACES, "sh", "-ec", START, "sh", own, *map(str, hidden)]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, cwd="/", start_new_session=True) as engine:
            deadline = time.monotonic() + START_LIMIT_S
            while subprocess.run(["docker", "--host", host, "version"], capture_output=True).returncode:
                assert engine.poll() is None, "the namespaces have ended"
                assert time.monotonic() < deadline, Path(own, "log").read_text()
                time.sleep(0.2)
            with subprocess.Popen(["docker", "save", images.node_tag()], stdout=subprocess.PIPE) as save:
                subprocess.run(["docker", "--host", host, "load"], stdin=save.stdout, check=True, capture_output=True)
            yield host
