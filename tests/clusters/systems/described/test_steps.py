"""The steps of a description, such as `ready` and `migrate`."""

from __future__ import annotations

import asyncio
import sys

import pytest

from kingslayer.clusters.systems.described.steps import step_of
from tests.clusters.systems.described.described import described


def test_a_failed_command_shows_both_ends_of_a_long_error(tmp_path):
    """A traceback names its cause last. The message stays one short line."""
    system = described(tmp_path, '[client]\nspeaks = "etcd"')
    program = "print('progress ' * 500); raise SystemExit('Traceback' + '\\n frame' * 500 + ' no table')"
    step = step_of([sys.executable, "-c", program], system.description, "migrate")

    with pytest.raises(OSError, match=r"^[^\n]*exit code 1: Traceback[^\n]*no table[^\n]*$") as raised:
        asyncio.run(step({}))
    assert len(str(raised.value)) < 1000
