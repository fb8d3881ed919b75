"""Containers as users have them. Their image holds only Debian's busybox. A web server is process 1, and not root."""

from __future__ import annotations

import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from kingslayer.clusters.packages.debian import Packages

IMAGE = "kingslayer-test-busybox:bookworm"
PORT = 8080


def docker(*words: str) -> str:
    """Run a command of Docker, and return its output."""
    done = subprocess.run(["docker", *words], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def ensure_image() -> None:
    """Build the image if it is missing."""
    if not docker("images", "--quiet", IMAGE):
        with tempfile.TemporaryDirectory() as folder:
            (package,) = Packages("bookworm", ["busybox-static"]).fetch(Path(folder))
            files = subprocess.check_output(["dpkg-deb", "--fsys-tarfile", package])
            subprocess.run(["docker", "import", "-", IMAGE], input=files, check=True, capture_output=True)


@contextmanager
def web_container(*options: str) -> Iterator[str]:
    """Run a web server with these options of `docker run`, and yield the container's name."""
    name = f"web-{secrets.token_hex(4)}"
    server = ["busybox", "httpd", "-f", "-p", str(PORT)]
    try:
        docker("run", "--detach", f"--name={name}", "--user=1000", "--cap-drop=ALL", *options, IMAGE, *server)
        yield name
    finally:
        docker("rm", "--force", name)


@contextmanager
def web_containers() -> Iterator[tuple[str, str, str]]:
    """Yield three containers on one network. The first two share a second one. All have a restart policy."""
    ensure_image()
    with ExitStack() as stack:
        front, back = (f"web-{secrets.token_hex(4)}" for _ in range(2))
        for network in (front, back):
            docker("network", "create", network)
            stack.callback(docker, "network", "rm", network)
        a, b, c = (stack.enter_context(web_container(f"--network={front}", "--restart=always")) for _ in range(3))
        for name in (a, b):
            docker("network", "connect", back, name)
        yield a, b, c
