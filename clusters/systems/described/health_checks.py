"""The health check of a container, from its image and its Compose file, with Docker's times."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from kingslayer.api.errors import ClusterError
from kingslayer.api.nodes import Node

if TYPE_CHECKING:
    from kingslayer.clusters.backends.remote_node import RemoteNode

INTERVAL_MAX_S: Final = 30.0
"""Docker's default. A longer interval would use up the time limit of a boot."""
_UNITS_S: Final = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_IN_IMAGE: Final = {
    "test": "Test",
    "interval": "Interval",
    "timeout": "Timeout",
    "retries": "Retries",
    "start_period": "StartPeriod",
    "start_interval": "StartInterval",
}


class HealthCheck(NamedTuple):
    """A command that succeeds in a healthy container, and when Docker runs it."""

    argv: Sequence[str]
    interval_s: float
    timeout_s: float
    retries: int
    start_period_s: float
    start_interval_s: float

    def pause_s(self, age_s: float) -> float:
        """Return how long Docker waits before the next check of a starting container of this age."""
        return min(self.start_interval_s if age_s < self.start_period_s else self.interval_s, INTERVAL_MAX_S)

    async def require(self, node: Node) -> None:
        """Run the check once, beside the node's server.

        Raises:
            OSError: it fails.
        """
        try:
            code, output = await cast("RemoteNode", node).run_in_image(self.argv, timeout_s=self.timeout_s)
        except ClusterError as error:
            code = 1
            output = error.message
        if code:
            raise OSError(f"its health check fails: {output.strip() or f'exit code {code}'}")


def health_check(of_image: Mapping[str, Any], of_service: Mapping[str, Any]) -> HealthCheck | None:
    """Merge an image's HEALTHCHECK with a service's `healthcheck`. Return None if there is no check."""

    def seconds(key: str, default_s: float) -> float:
        return _seconds(of_service.get(key)) or _seconds(of_image.get(_IN_IMAGE[key])) or default_s

    test, retries = (of_service.get(key) or of_image.get(_IN_IMAGE[key]) for key in ("test", "retries"))
    if isinstance(test, str):
        test = ["CMD-SHELL", test]

    kind, *words = test or ["NONE"]
    if of_service.get("disable") or kind == "NONE":
        return None

    # The defaults are Docker's.
    return HealthCheck(
        argv=["/bin/sh", "-c", *words] if kind == "CMD-SHELL" else words,
        interval_s=seconds("interval", 30.0),
        timeout_s=seconds("timeout", 30.0),
        retries=int(retries or 3),
        start_period_s=seconds("start_period", 0.0),
        start_interval_s=seconds("start_interval", 5.0),
    )


def _seconds(duration: str | int | None) -> float:
    """Convert a duration such as "1m30s", or a number of nanoseconds."""
    if not isinstance(duration, str):
        return (duration or 0) / 1e9
    return sum(float(number) * _UNITS_S[unit] for number, unit in re.findall(r"([\d.]+)([nuµm]?s|m|h)", duration))
