"""The first program of a node's container. It is passed to the node's Python as text, so it imports nothing of ours.

It prints the node's address, waits for the harness, and becomes the agent, with named pipes as stdin and stdout.
"""

from __future__ import annotations

import json
import os
import shutil
import socket
import sys
import threading
from collections.abc import Iterable

VOLUME = "/kingslayer"
"""It has each file of the servers below its absolute path."""
PIPES = f"{VOLUME}/.pipes"


def link(paths: Iterable[str]) -> None:
    """Make each absolute path a symlink into the volume. Like a mount, a link hides what the image has there."""
    for path in sorted(paths):
        if os.path.realpath(path).startswith(f"{VOLUME}/"):  # a folder above it is linked
            continue
        if os.path.isdir(path) and not os.path.islink(path):
            shutil.rmtree(path)
        elif os.path.lexists(path):
            os.unlink(path)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        os.symlink(VOLUME + path, path)


def own_address() -> str:
    """Return the address that the engine gave this container."""
    return socket.gethostbyname(socket.gethostname())


def main(name: str, *paths: str) -> None:
    """Become the agent of a node. Until then, the end of stdin means that the caller is gone."""
    caller_stdin = os.dup(0)
    threading.Thread(target=lambda: os.read(caller_stdin, 1) or os._exit(1), daemon=True).start()
    link(paths)
    os.write(1, f"{own_address()}\n".encode())

    # Make the named pipes stdin and stdout. Opening them blocks until the harness opens their other ends.
    os.dup2(os.open(f"{PIPES}/{name}.in", os.O_RDONLY), 0)
    os.dup2(os.open(f"{PIPES}/{name}.out", os.O_WRONLY), 1)
    with open(f"{PIPES}/{name}.argv") as file:
        argv = json.load(file)
    os.execvp(argv[0], argv)  # noqa: S606 - the harness's own loader


if __name__ == "__main__":
    main(*sys.argv[1:])
