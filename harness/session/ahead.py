"""Lets runs start ahead of the tests that wait for them. pytest takes one test at a time, but a run mostly waits."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from kingslayer.api.errors import ClusterError
from kingslayer.harness.request import Request
from kingslayer.harness.session.attempts import Attempts
from kingslayer.harness.session.journal import key_of
from kingslayer.harness.session.pool.pool import Pool
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.source import Source


class Ahead:
    """One call of `Session.run`, which goes on whenever somebody waits for one of its requests."""

    def __init__(self, session: Session, source: Source, pool: Pool) -> None:
        self.source = source
        self.pool = pool
        self._session = session
        self._running = session.run(source, pool)
        self._ended: dict[bytes, Attempts] = {}

    def __iter__(self) -> Iterator[Attempts]:
        """Yield the requests as they end."""
        return self._running

    def wait_for(self, request: Request) -> Attempts:
        """Return the attempts at a request, once no further one will come."""
        key = key_of(request.config)
        while key not in self._ended:
            recorded = self._session.attempts_at(request)
            ended = next(self._running, None) if recorded.due else None
            if ended is None:
                return recorded
            self._ended[key_of(ended.request.config)] = ended
        return self._ended[key]

    def cancel(self, request: Request) -> None:
        """Make `wait_for` return soon."""
        self._session.cancel(request, self.pool)

    def close(self) -> None:
        """End the runs under way, and let the journal have what they have found."""
        self.pool.stop()
        with suppress(ClusterError):  # the workers are lost
            for _ in self._running:
                pass
