"""Steps of users' models that would pass every history are errors."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.checkers import Linearizable, ModelOp, model, nondeterministic
from kingslayer.history.history import History
from kingslayer.history.op import Op

HISTORY = History([Op(0, 0, 0, "invoke", "write", value=1), Op(1, 1, 0, "ok", "write", value=1)])


@pytest.mark.parametrize(
    ("after", "facts"),
    [
        (True, [True]),
        (False, [False]),
        ([1], ["[1]", "hashable"]),
        (({"a": 1},), ["hashable"]),
    ],
)
def test_a_step_that_returns_no_state_is_refused(after: Any, facts, wording) -> None:
    """True and False are answers and not states, and a list cannot be compared quickly."""

    def step(state: Any, op: ModelOp) -> Any:
        return after

    with wording.raises(ContractError, "register", *facts):
        Linearizable(model("register", 0, step)).check(HISTORY)


@pytest.mark.parametrize(("initial", "facts"), [(None, ["None"]), ([], ["[]", "hashable"])])
def test_an_initial_state_that_is_none_is_refused(initial: Any, facts, wording) -> None:
    """None means that an operation is impossible, so a correct history would be invalid."""
    for make in (model, nondeterministic):
        with wording.raises(ContractError, "register", *facts):
            make("register", initial, lambda state, op: op.value)


@pytest.mark.parametrize("after", [None, 1, [[1]]])
def test_steps_that_are_no_list_of_states_are_refused(after: Any, wording) -> None:
    """The error says what the function returned."""
    with wording.raises(ContractError, "register", after):
        Linearizable(nondeterministic("register", 0, lambda state, op: after)).check(HISTORY)


def test_a_register_may_hold_true() -> None:
    """A state that the operation gave is a state."""
    written = History([Op(0, 0, 0, "invoke", "write", value=True), Op(1, 1, 0, "ok", "write", value=True)])
    assert Linearizable(model("register", 0, lambda state, op: op.value)).check(written).status == "valid"
