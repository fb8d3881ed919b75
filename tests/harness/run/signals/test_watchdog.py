"""Signals and the watchdog of the event loop, with short limits: whatever a user's code does, a run ends."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Coroutine
from typing import Any

import pytest

from kingslayer.api.errors import ClientError, ContractError
from kingslayer.harness.run.signals import interrupt, watchdog
from kingslayer.harness.run.signals.computing import interruptible
from kingslayer.harness.run.signals.hooks import limited
from kingslayer.harness.run.signals.interrupt import Interrupted, certainly, run, stopped_by_signals
from kingslayer.harness.run.signals.stop import Stop
from tests.wording import gives

LONG_S = 30.0
BLOCKED_S = 0.05


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Look often."""
    monkeypatch.setattr(watchdog, "TICK_S", 0.005)
    monkeypatch.setattr(watchdog, "BLOCKED_AFTER_STOP_S", 0.02)


def watched(work: Coroutine[Any, Any, Any], stop: Stop | None = None, blocked_s: float = LONG_S) -> Any:
    """Run `work` as a run does."""

    async def whole() -> Any:
        with stopped_by_signals(stop or Stop(), lambda text: None, blocked_s):
            return await work

    return run(whole())


async def block() -> None:
    """Block the event loop, and catch what a careless client would catch."""
    try:
        time.sleep(LONG_S)
    except Exception:
        time.sleep(LONG_S)


def test_code_that_blocks_the_loop_ends_the_run() -> None:
    """The error names the function and the line."""
    start_s = time.monotonic()
    with pytest.raises(ContractError) as caught:
        watched(block(), blocked_s=BLOCKED_S)
    assert gives(caught.value, "block", "0 s", "test_watchdog.py", "loop")
    assert gives(caught.value.hint, "time.sleep(LONG_S)")
    assert time.monotonic() - start_s < LONG_S / 2


def test_other_code_may_take_its_time() -> None:
    """Short blocks, a check of a history, and code that is not the user's are left alone."""

    async def work() -> str:
        for _ in range(10):
            time.sleep(allowed_s / 20)
            await asyncio.sleep(0)
        with interruptible():
            time.sleep(1.5 * allowed_s)
        await asyncio.sleep(0)
        asyncio.get_running_loop().call_soon(time.sleep, 1.5 * allowed_s)
        await asyncio.sleep(0.01)
        return "done"

    allowed_s = 0.2
    assert watched(work(), blocked_s=allowed_s) == "done"


def test_a_signal_stops_code_that_blocks_the_loop() -> None:
    """The run goes on to its verdict. The handlers of signals are as before."""
    before = [signal.getsignal(number) for number in (*watchdog.STOPPING, watchdog.BREAK)]
    stop = Stop()

    async def work() -> str:
        client = asyncio.create_task(block())
        os.kill(os.getpid(), signal.SIGTERM)
        await stop.wait()
        await asyncio.wait({client})
        return "verdict"

    assert watched(work(), stop) == "verdict"
    assert [signal.getsignal(number) for number in (*watchdog.STOPPING, watchdog.BREAK)] == before


def test_a_second_signal_cancels_the_run() -> None:
    """Nobody waits for a heal that hangs."""

    async def work() -> None:
        for _ in range(2):
            os.kill(os.getpid(), signal.SIGINT)
            await asyncio.sleep(0.02)
        await asyncio.sleep(LONG_S)

    with pytest.raises(Interrupted):
        watched(work())


def test_a_run_that_does_not_end_after_a_signal_is_cancelled(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its time for a verdict is limited, also while a history is checked."""
    monkeypatch.setattr(watchdog, "VERDICT_S", 0.05)

    async def work(computes: bool) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        await asyncio.sleep(0.02)
        if computes:
            with interruptible():
                time.sleep(LONG_S)
        await asyncio.sleep(LONG_S)

    with pytest.raises(Interrupted):
        watched(work(computes=False))
    with pytest.raises(KeyboardInterrupt):
        watched(work(computes=True))


@pytest.mark.parametrize(("verdict", "code"), [(None, 130), (0, 130), (1, 1)])
def test_a_process_that_cannot_end_is_ended(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], verdict: int | None, code: int
) -> None:
    """If nothing can interrupt the code, another process removes what is left. The exit code is never 0."""
    stop = Stop()
    stop.exit_code = verdict
    monkeypatch.setattr(watchdog, "QUIT_S", 0.05)
    ended: list[Any] = []
    monkeypatch.setattr("subprocess.Popen", lambda argv, **_: ended.append(argv[-1]))
    monkeypatch.setattr("os._exit", ended.append)

    async def work() -> None:
        os.kill(os.getpid(), signal.SIGINT)
        while len(ended) < 2:
            await asyncio.sleep(0.01)

    watched(work(), stop)
    assert ended[:2] == [str(os.getpid()), code]
    assert gives(capfd.readouterr().err, "time") == (verdict is None)


def test_a_task_that_calls_exit_ends_alone() -> None:
    """The loop runs on. In a System's method it is an exception like others."""

    async def leave() -> None:
        sys.exit(0)

    async def work() -> str:
        task = asyncio.create_task(leave())
        await asyncio.wait({task})
        assert isinstance(task.exception(), SystemExit)
        with pytest.raises(ClientError) as caught:
            await limited(LONG_S, leave)
        assert gives(caught.value, "SystemExit: 0", "test_watchdog.py")
        return "verdict"

    assert run(work()) == "verdict"


def test_tasks_that_never_end_are_left_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """The result comes through. The command must know of them, because Python would wait for them."""
    monkeypatch.setattr(interrupt, "END_S", 0.02)
    monkeypatch.setattr(interrupt, "left", [])
    release: list[bool] = []

    async def stubborn() -> None:
        while not release:
            try:
                await asyncio.sleep(LONG_S)
            except asyncio.CancelledError:
                continue

    async def work() -> str:
        asyncio.create_task(stubborn())  # noqa: RUF006 - the loop keeps it
        await asyncio.sleep(0)
        return "result"

    assert run(work()) == "result"
    (task,) = interrupt.left
    release.append(True)
    task.get_coro().close()
    setattr(task, "_log_destroy_pending", False)  # noqa: B010 - else asyncio complains at the end


def test_machines_are_removed_whatever_happens() -> None:
    """A second signal does not cancel the removal."""
    removed: list[bool] = []

    async def remove() -> None:
        await asyncio.sleep(0.02)
        removed.append(True)

    async def work() -> None:
        task = asyncio.create_task(certainly(remove()))
        await asyncio.sleep(0)
        task.cancel()
        await task

    run(work())
    assert removed == [True]
