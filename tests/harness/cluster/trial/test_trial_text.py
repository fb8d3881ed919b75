"""What `kingslayer try` prints."""

from kingslayer.harness.cli.trial import describe
from kingslayer.harness.cluster.trial.calls import TrialCalls


def test_the_output_of_a_crashed_client_keeps_its_lines():
    """A stack trace stays readable."""
    calls = TrialCalls("register")
    calls.require("read", False, "ended. Its stderr:\npanic: no\n    at main.rs:7")
    assert describe(calls)[-2:] == ["         panic: no", "             at main.rs:7"]
