"""Names the checks that do not apply, because the service lacks an optional part."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from kingslayer.api.features import Features
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.lock import LOCK
from kingslayer.primitives.operation import Role

_WITHOUT_CHECKS: Final = ("server_ids", "try_acquire")
"""The optional parts that promise nothing, so that no check is lost without them."""


@dataclass(frozen=True)
class Omissions:
    """Adds a check "not applicable" for each optional part that the service lacks.

    Detects: nothing.
    Cannot detect: a part that the service has, and that its description leaves out.
    Cost: one pass over the grants.
    Why it is sound: it neither accuses nor passes anything.
    """

    facet: str
    features: Features
    name = "optional parts"

    def check(self, history: History) -> Verdict:
        """Return a valid verdict, which proves nothing by itself."""
        features = self.features
        lacking = {name: what for name, what in features.lacking(self.facet).items() if name not in _WITHOUT_CHECKS}
        if features.ttl_s:  # a fixed timeout is checked like one that clients choose
            lacking.pop("timeouts", None)
        if not features.expires:
            lacking["expiry"] = "a hold ends after its time to live"
        if features.needs_connection:
            lacking["holds without a connection"] = "a hold outlasts its connection, and a restart of the server"
        elif self.facet != "tasks":  # for other holds, the checkers use this part only together with connections
            lacking.pop("owner_check", None)

        grants = (operation.answer for operation in history.operations(LOCK.with_role(Role.TAKE)))
        if self.facet == "lock" and all(grant.value.get("token") is None for grant in grants if grant):
            lacking["tokens"] = "fencing tokens grow"

        results = [
            checks.not_applicable(name, f"the service does not promise that {what}") for name, what in lacking.items()
        ]
        return Verdict(status="valid", checks=tuple(results))
