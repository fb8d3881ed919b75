"""What the run of a library's workers is judged by."""

from __future__ import annotations

from kingslayer.checkers.elections.belief import OneBeliever
from kingslayer.checkers.every_run.stats import Stats
from kingslayer.checkers.locks.holders import HOLDS_MIN, OneHolder
from kingslayer.checkers.locks.outcomes import Outcomes
from kingslayer.checkers.locks.reach import Reach
from kingslayer.checkers.locks.renewals import Renewal
from kingslayer.checkers.tasks.delivery import Delivery, Succession
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.subjects.library.promises import TIMEOUTS_MIN, Promises
from kingslayer.options.config import RunRecord


def reach(promises: Promises) -> Reach:
    """Return the checker that says what was not reached."""
    expires = bool(promises.tested_timeout_s) and promises.deadline is None
    return Reach(expires, gives_late=promises.checks_owner and not promises.renews)


def criteria(record: RunRecord) -> Criteria:
    """Return the checkers of exclusion and of progress."""
    promises = record.settings_as(Promises)
    wait_s, expires, deadline_s = promises.wait_s, bool(promises.tested_timeout_s), promises.deadline
    exclusion = OneHolder(promises.timeout, promises.checks_owner) if deadline_s is None else OneBeliever(deadline_s)
    succession = Succession(wait_s, expires, lasts_for_ever=promises.timeout is None)
    progress = Delivery(wait_s, expires) if record.config.workload == "claims" else succession
    untested = f"expiry was not tested: that needs a time_limit of {TIMEOUTS_MIN} timeouts"
    renewal = [Renewal(promises.timeout, promises.checks_owner)] if promises.renews and promises.timeout else []
    return Criteria(
        lambda: [exclusion, *renewal, progress, Outcomes(promises.patience), reach(promises)],
        Stats(min_ok_ratio=0, often=HOLDS_MIN),  # most calls lose their race
        [untested] if promises.timeout and not expires else [],
    )
