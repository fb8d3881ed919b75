"""What tests, benchmarks and pictures of the pages need: stored runs, the server, and a browser."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from kingslayer.addons.histories import check
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.run.store import HISTORY, RUN, VERDICT, RunFolder
from kingslayer.harness.stored_runs import report
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig, RunRecord
from tests.harness.silent import Silent

if TYPE_CHECKING:
    from playwright.sync_api import Browser

COMMAND = str(Path(sys.executable).with_name("kingslayer"))
CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
NODES = {f"n{number}": f"10.0.0.{number}" for number in range(1, 6)}


class Server(NamedTuple):
    """A running `kingslayer serve`."""

    url: str
    token: str
    pid: int
    printed: str

    def of(self, folder: RunFolder) -> str:
        """Return the address of a run."""
        return f"{self.url}/runs/{'/'.join(folder.path.parts[-2:])}/"


@contextmanager
def serving(store: Path, *options: str) -> Iterator[Server]:
    """Run the server. It must end at Ctrl-C without a complaint, and it ends if this process is killed."""
    argv = ["setpriv", "--pdeathsig", "KILL", COMMAND, "serve", str(store), "--port", "0", *options]
    with tempfile.TemporaryDirectory() as cache, tempfile.TemporaryFile() as errors:
        environment = os.environ | {"XDG_CACHE_HOME": cache}
        with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=errors, text=True, env=environment) as child:
            try:
                assert child.stdout is not None
                printed = child.stdout.readline() + child.stdout.readline()
                url, token = printed.split()[1].split("/?token=")
                yield Server(url, token, child.pid, printed)
            finally:
                child.send_signal(signal.SIGINT)
        errors.seek(0)
        assert (child.returncode, errors.read().decode()) == (0, "")


@contextmanager
def chromium() -> Iterator[Browser]:
    """Run the Chromium of this machine."""
    from playwright.sync_api import sync_playwright

    assert CHROMIUM, "install Chromium, for example with `apt-get install chromium`"
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox", "--disable-gpu"])


def simulated(store: Path, bug: str = "", **given: Any) -> RunFolder:
    """Do a run in virtual time."""
    usual: dict[str, Any] = {
        "system": "memory",
        "nemesis": ("partition", "kill"),
        "time_limit_s": 6,
        "interval_s": 2,
        "rate": 150,
    }
    config = RunConfig(backend="simulated", options={"bug": bug} if bug else {}, **(usual | given))
    return testbeds.run(config, store, Silent()).folder


def begun(store: Path, name: str, started: str = "20260101T000000.000", **given: Any) -> RunFolder:
    """Return the folder of a run that has only its run.json."""
    folder = RunFolder(store / name / started)
    folder.write_json(RUN, RunRecord(config=RunConfig(system=name, **given), name=name, started=started, nodes=NODES))
    return folder


def many(store: Path, count: int, tests: int) -> None:
    """Store runs without histories. Each tenth one is an error."""
    for number in range(count):
        folder = begun(store, f"system{number % tests}", f"20260101T000000.{number:06}", seed=number)
        folder.write_json(VERDICT, Summary(verdict="valid") if number % 10 else Summary(verdict="error", error="full"))


def long_run(store: Path, count: int) -> RunFolder:
    """Store a run of writes and reads, 200 on each key, with one stale read in the middle. `count` is even."""
    folder = begun(store, "long")
    with (folder.path / HISTORY).open("w") as file:
        for number in range(count):
            f, value = ("read", number - 1 - 2 * (number == count // 2 + 51)) if number % 2 else ("write", number)
            for index, kind in ((2 * number, "invoke"), (2 * number + 1, "ok")):
                shown = "" if (f, kind) == ("read", "invoke") else f',"value":{value}'
                when = f'"index":{index},"time":{index * 500_000 + index * 7919 % 400_000},"process":{number % 20}'
                file.write(
                    f'{{{when},"type":"{kind}","f":"{f}","node":"n{number % 5 + 1}","key":"k{number // 200}"{shown}}}\n'
                )
    folder.write_json(VERDICT, check.check(folder.path, "", None, print)[0])
    report(folder.path, print)
    return folder
