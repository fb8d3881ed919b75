"""Which lines of a node's log are anomalies."""

import asyncio
import errno
import re

import pytest

from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.coordinator.node import __main__ as command

WORDS = ["--node=1", "--members=127.0.0.1:1", "--data=unused"]


def anomalies(lines):
    """Return the lines that a run would report."""
    return [line for line in lines if re.search(Coordinator.log_patterns["unexpected error"], line)]


@pytest.mark.parametrize(
    ("error", "is_anomaly"),
    [
        (RuntimeError("dictionary changed size during iteration"), True),
        (RuntimeError("can't start new thread"), False),
        (OSError(errno.EBADF, "Bad file descriptor"), True),
        (OSError(errno.ENOMEM, "Cannot allocate memory"), False),
        (ImportError("libssl.so.3: failed to map segment from shared object"), False),
        (MemoryError(), False),
    ],
    ids=repr,
)
def test_an_error_in_a_callback_is_an_anomaly_unless_memory_is_lacking(monkeypatch, caplog, error, is_anomaly):
    """A fault limits the memory on purpose, perhaps just after a restart; any other exception is a mistake."""

    def fail():
        raise error

    async def work(*_):
        asyncio.get_running_loop().call_soon(fail)
        await asyncio.sleep(0)

    monkeypatch.setattr(command, "_serve", work)
    lines = []
    assert asyncio.run(command.serve(WORDS, {}, lines.append)) == 0
    assert len(anomalies(lines)) == is_anomaly
    assert "in fail" in caplog.text  # the traceback


def test_an_error_that_ends_the_node_is_an_anomaly(monkeypatch):
    """A fatal error is raised, too, so Python prints its traceback."""

    async def work(*_):
        raise KeyError(3)

    monkeypatch.setattr(command, "_serve", work)
    lines = []
    with pytest.raises(KeyError):
        asyncio.run(command.serve(WORDS, {}, lines.append))
    (line,) = anomalies(lines)
    assert line.endswith("KeyError: 3")


def test_what_python_prints_when_its_start_is_interrupted_is_no_anomaly():
    """KeyboardInterrupt can come in any line of any import."""
    assert not anomalies(
        [
            "AttributeError: module 'posix' has no attribute '__all__'",
            "RuntimeError: Error calling __set_name__ on 'cached_property' instance 'hostmask' in '_BaseNetwork'",
            "KeyboardInterrupt",
        ]
    )
