"""What a description leaves open about its set-up, and which anomalies that could explain."""

from __future__ import annotations

from typing import Final

import msgspec

from kingslayer.history.kinds import about

HIDDEN_FILE: Final = "hidden file"
MISSING_SERVICE: Final = "missing service"
OLD_DATA: Final = "old data"
REFUSED_WRITE: Final = "refused write"


class Doubt(msgspec.Struct, frozen=True):
    """One way in which the tested cluster may differ from the one that the user means.

    Attributes:
        text: what is open, and the line of the description that settles it.
        kind: HIDDEN_FILE, MISSING_SERVICE, OLD_DATA or REFUSED_WRITE; "" if it explains no anomaly.
    """

    text: str
    kind: str = ""

    def explains(self, anomaly_kind: str) -> bool:
        """Return whether a correct server could show this kind of anomaly because of the doubt."""
        if self.kind in (HIDDEN_FILE, REFUSED_WRITE):
            return True  # the file may have been the settings, the data, or a lock that the nodes share
        return self.kind in about(anomaly_kind).doubts

    @property
    def is_always_shown(self) -> bool:
        """Whether the user should hear of it even without an anomaly. Most mounted folders hold no old data."""
        return self.kind != OLD_DATA
