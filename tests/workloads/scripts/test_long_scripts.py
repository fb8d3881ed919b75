"""The option `script_length`."""

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.history.op import SCRIPT
from tests.nemesis.test_walks import play


@pytest.mark.parametrize("workload", ["lock", "election", "lease", "task-claim"])
@pytest.mark.parametrize(("cycles", "nemesis"), [("all", ()), ("faults-under-load", ("pause",))])
def test_long_scripts_accuse_no_correct_server(tmp_path, workload, cycles, nemesis):
    """Without the option, no script of these runs has 20 lines."""
    options = {"cycles": cycles, "script_length": "8"}
    result = play(tmp_path, "memory", workload=workload, nemesis=nemesis, options=options, time_limit=8.0, rate=200.0)
    assert result.summary.verdict == "valid"
    assert max(len(op.value["lines"]) for op in result.history.non_client_events if op.f == SCRIPT) >= 20


def test_a_wrong_length_is_refused(tmp_path):
    """The error names the option."""
    with pytest.raises(UsageError, match="script_length"):
        play(tmp_path, "memory", workload="lock", nemesis=(), options={"cycles": "all", "script_length": "0"})
