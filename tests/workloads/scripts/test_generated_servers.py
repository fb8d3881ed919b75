"""The suite fails the wrong servers that the specifications generate, and passes the correct ones."""

from random import Random

import pytest

from tests.support.generated.cases import FULLEST, case, cases, is_forbidden
from tests.support.generated.servers import outcome, run

CORRECT, OTHERS = cases()
SUBTLE = [
    "lock, smallest: release VALID yes NONE",
    "lock, smallest: renew EXPIRED yes GRANT",
    "lock, smallest: renew TAKEN no GRANT",
    "election, smallest: release VALID yes NONE",
    "election, smallest: renew FREE yes NONE",
    "election, smallest: renew TAKEN no GRANT",
    "tasks, template: fail VALID yes NONE",
    "tasks, template: complete FAILED no COMPLETE",
    "tasks, template: complete WAITING yes NONE",
    "tasks, template: heartbeat EXPIRED no RENEW",
    "tasks, template: heartbeat WAITING no RENEW",
    "tasks, unrefusing: fail TAKEN yes GIVE_BACK",
    "tasks, unrefusing: heartbeat TAKEN yes RENEW",
    "tasks, fullest: status EXPIRED gone NONE",
    "tasks, fullest: heartbeat DEAD no RENEW",
]
"""Each of these needs a script of its own. `python -m benchmarks.generated` runs all servers."""


@pytest.mark.parametrize("name", SUBTLE)
def test_a_wrong_server_fails(name):
    """The suite and a random walk through the specification agree that it is wrong."""
    assert outcome(OTHERS[name])[0] in ("invalid", "unknown")
    assert is_forbidden(OTHERS[name])


@pytest.mark.parametrize(
    "name", sorted({*(name for name in CORRECT if "lenient" in name), *Random(1).sample([*CORRECT], 8)})
)
def test_a_correct_server_passes(name):
    """A lenient one uses many freedoms at once."""
    assert outcome(CORRECT[name]) == ("valid", "")
    assert not is_forbidden(CORRECT[name], walks=50)


@pytest.mark.parametrize("facet", ["lock", "election", "leases"])
def test_a_renewal_that_removes_the_expiry_fails_the_life_cycles(facet):
    """A `SET` without `EX` does that."""
    assert run(case(facet, FULLEST[facet], {"renew VALID": ("yes", "PERSIST")})).verdict in ("invalid", "unknown")


def test_an_expired_leadership_may_be_renewed_after_observers_saw_no_leader():
    """Elections do not promise a final expiry."""
    assert outcome(CORRECT["election, fullest: renew EXPIRED yes GRANT"], seed=2) == ("valid", "")
