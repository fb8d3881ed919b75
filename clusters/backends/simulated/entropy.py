"""Random bytes for the clients of a simulation. They run in the harness, and may call `secrets` or `uuid.uuid4`."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from threading import get_ident


@contextmanager
def seeded_urandom(source: random.Random) -> Iterator[None]:
    """Inside the block, `os.urandom` draws from `source` in this thread. Other threads keep the real one."""
    real = os.urandom
    harness_thread = get_ident()

    def urandom(count: int, /) -> bytes:
        return source.randbytes(count) if get_ident() == harness_thread else real(count)

    with ExitStack() as stack:
        for module, name in ((os, "urandom"), (random, "_urandom")):  # `secrets` calls the second one
            stack.callback(setattr, module, name, getattr(module, name))
            setattr(module, name, urandom)
        yield
