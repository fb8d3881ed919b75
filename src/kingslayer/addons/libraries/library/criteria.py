"""What the run of a library's workers is judged by."""

from __future__ import annotations

from kingslayer.addons.libraries.checkers.belief import OneBeliever
from kingslayer.addons.libraries.checkers.delivery import Delivery, NextHolder
from kingslayer.addons.libraries.checkers.holders import HOLDS_MIN, OneHolder
from kingslayer.addons.libraries.checkers.outcomes import Outcomes
from kingslayer.addons.libraries.checkers.permits import AllPermits
from kingslayer.addons.libraries.checkers.reach import Reach
from kingslayer.addons.libraries.checkers.renewals import Renewal
from kingslayer.addons.libraries.checkers.shared import AtMostHolders, ReadersOrWriter
from kingslayer.addons.libraries.library.promises import TIMEOUTS_MIN, Promises
from kingslayer.api.protocols import Checker
from kingslayer.checkers.every_run.stats import Stats
from kingslayer.harness.run.judge import Criteria
from kingslayer.options.config import RunRecord


def _exclusion(promises: Promises) -> Checker:
    """Return the checker of mutual exclusion: for an elector, a read-write lock, a semaphore, or a single holder."""
    if promises.deadline is not None:  # only an elector has a deadline
        return OneBeliever(promises.deadline)
    if promises.permits is None:
        return ReadersOrWriter(promises.timeout, promises.checks_owner)
    if promises.is_shared:
        return AtMostHolders(promises.permits, promises.timeout, promises.checks_owner)
    return OneHolder(promises.timeout, promises.checks_owner)


def reach(promises: Promises) -> Reach:
    """Return the checker that reports the situations that the run did not reach."""
    is_not_elector = promises.deadline is None
    tests_expiry = bool(promises.tested_timeout_s) and is_not_elector and not promises.is_shared
    return Reach(tests_expiry, gives_late=promises.checks_owner and not promises.renews)


def criteria(record: RunRecord) -> Criteria:
    """Return the checkers of exclusion and of progress."""
    promises = record.settings_as(Promises)
    wait_s = promises.wait_s
    tests_expiry = bool(promises.tested_timeout_s)
    succession = NextHolder(wait_s, tests_expiry, lasts_for_ever=promises.timeout is None, is_shared=promises.is_shared)
    progress = Delivery(wait_s, tests_expiry) if record.config.workload == "claims" else succession
    expiry_remark = f"expiry was not tested: that needs a time_limit of at least {TIMEOUTS_MIN} times the timeout"
    renewal_checkers = (
        [Renewal(promises.timeout, promises.checks_owner)] if promises.renews and promises.timeout else []
    )
    permit_checkers = [AllPermits(promises.permits, succession)] if promises.permits and promises.is_shared else []
    return Criteria(
        lambda: [
            _exclusion(promises),
            *renewal_checkers,
            progress,
            *permit_checkers,
            Outcomes(promises.patience),
            reach(promises),
        ],
        Stats(min_ok_ratio=0, often=HOLDS_MIN),  # most calls lose their race
        [expiry_remark] if promises.timeout and not tests_expiry else [],
    )
