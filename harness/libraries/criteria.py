"""What the run of a library's workers is judged by."""

from __future__ import annotations

import msgspec

from kingslayer.checkers.every_run.stats import Stats
from kingslayer.checkers.locks.holders import HOLDS_MIN, OneHolder
from kingslayer.checkers.tasks.delivery import Delivery, Succession
from kingslayer.config import RunRecord
from kingslayer.errors import HistoryError
from kingslayer.harness.libraries.work import TIMEOUTS_MIN
from kingslayer.harness.run.judge import Criteria


class Promises(msgspec.Struct, frozen=True):
    """The arguments of `Workers` that the checkers need. They are the settings in run.json."""

    timeout: float | None
    checks_owner: bool
    time_limit: float
    patience: float

    @property
    def tested_timeout_s(self) -> float | None:
        """The timeout, if the run is long enough to let holds expire."""
        return self.timeout if self.timeout and TIMEOUTS_MIN * self.timeout <= self.time_limit else None

    @property
    def wait_s(self) -> float:
        """How long workers may have to ask for something that is free."""
        return self.patience + (self.tested_timeout_s or 0)


def criteria(record: RunRecord) -> Criteria:
    """Return the checkers of exclusion and of progress.

    Raises:
        HistoryError: the settings of the record are damaged.
    """
    try:
        promises = msgspec.convert(record.settings, Promises)
    except msgspec.ValidationError as error:
        raise HistoryError(f"the settings in run.json are damaged: {error}") from None
    wait_s, expires = promises.wait_s, bool(promises.tested_timeout_s)
    progress = Delivery(wait_s) if record.config.workload == "claims" else Succession(wait_s, expires)
    untested = f"expiry was not tested: that needs a time_limit of {TIMEOUTS_MIN} timeouts"
    return Criteria(
        lambda: [OneHolder(promises.timeout, promises.checks_owner), progress],
        Stats(min_ok_ratio=0, often=HOLDS_MIN),  # most calls lose their race
        [untested] if promises.timeout and not expires else [],
    )
