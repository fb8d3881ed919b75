"""An ephemeral grant may end only if its session has a cause to."""

import pytest

from kingslayer import Operation, Primitive
from kingslayer.api.features import FULL
from kingslayer.checkers.own import sessions
from kingslayer.primitives.signatures import NUMBER
from kingslayer.units import SECOND_NS
from kingslayer.workloads.own.keys import OwnKeys
from tests.addons.libraries.recipes import mutex
from tests.checkers.own.sent import Sent, status_of


def take(grant, at_s, outcome="ok", process=None):
    return Sent("take", at_s, outcome, {NUMBER: grant}, grant, process=process)


TAKEN_OVER = (take(1, 10), take(2, 20))


@pytest.mark.parametrize(
    ("at_s", "outcome", "status"), [(30, "fail", "invalid"), (30, "info", "invalid"), (15, "info", "valid")]
)
def test_a_grant_lasts_until_the_last_request_of_its_client(at_s, outcome, status):
    assert status_of(mutex, *TAKEN_OVER, take(3, at_s, outcome, process=0)) == status


@pytest.mark.parametrize(("at_s", "status"), [(5, "invalid"), (15, "valid"), (25, "invalid")])
def test_only_a_disturbance_during_the_hold_explains_its_end(at_s, status, monkeypatch):
    monkeypatch.setattr(sessions, "disturbed_periods", lambda history: [(at_s * SECOND_NS, (at_s + 1) * SECOND_NS)])
    assert status_of(mutex, *TAKEN_OVER, take(3, 30, "fail", process=0)) == status


def test_no_other_instance_repeats_the_lost_request_of_an_owner():
    def follow_ups(*, ephemeral):
        keys = OwnKeys(Primitive("group", {"join": Operation("key", "owner", ephemeral=ephemeral)}), FULL, ttl_s=1)
        key = keys.new("k")
        return [call.f for call in keys.after_loss(keys.call("join", key, "a"), key)]

    assert (follow_ups(ephemeral=False), follow_ups(ephemeral=True)) == (["join"], [])
