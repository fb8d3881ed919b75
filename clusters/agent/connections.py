"""Caches which of a server's descriptors are sockets or pipes, so that most writes need no lookup in /proc.

Seccomp cannot tell a socket from a file, and most writes of a server are to sockets. The agent does not notice when a
descriptor is closed and reused for a file. So a cache entry is trusted only for a small fraction of the connection's
age. A stale entry means that a few writes are not counted as visits; it never causes a call to be held.
"""

from __future__ import annotations

import functools

TRUST_SHARE = 0.1
TRUST_S_MAX = 0.2
KNOWN_MAX = 10_000


class ServerSockets:
    """The sockets and pipes to which the processes of one server have written.

    Attributes:
        until_s: by process and descriptor, when the cache entry expires.
    """

    def __init__(self) -> None:
        self.until_s: dict[tuple[int, int], float] = {}
        self.process_of = functools.lru_cache(KNOWN_MAX)(process_of)
        self._first: dict[tuple[int, int], tuple[str, float]] = {}  # its name, and when that was first seen

    def note(self, thread: int, descriptor: int, name: str, now_s: float) -> None:
        """Cache a descriptor that is a connection. Its name, such as "socket:[712]", tells it from earlier ones."""
        if len(self._first) >= KNOWN_MAX:
            self._first.clear()
            self.until_s.clear()
        key = self.process_of(thread), descriptor
        if key not in self._first or self._first[key][0] != name:
            self._first[key] = name, now_s
        first_seen_s = self._first[key][1]
        age_s = now_s - first_seen_s
        # The agent does not notice when a descriptor is reused, so the entry lasts for only a share of its age.
        self.until_s[key] = now_s + min(TRUST_S_MAX, TRUST_SHARE * age_s)


def process_of(thread: int) -> int:
    """Return the process of a thread; the thread itself if it has ended."""
    try:
        with open(f"/proc/{thread}/status", "rb") as status:
            return next(int(line.split()[1]) for line in status if line.startswith(b"Tgid:"))
    except OSError:
        return thread
