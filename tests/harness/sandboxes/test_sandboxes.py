"""A run in a sandbox, here a plain child process, is the same run as one in this process."""

from __future__ import annotations

import io
import os
import signal
import sys
import tarfile
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from kingslayer import UsageError
from kingslayer.api.errors import ClusterError, ImpossibleFault
from kingslayer.clusters.backends.in_process import MemoryBackend
from kingslayer.clusters.backends.programs import LocalProgram
from kingslayer.clusters.packages import answers, archives
from kingslayer.clusters.packages.shipment import ENTRY_BYTES_MAX
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.sandboxes import files, messages
from kingslayer.harness.sandboxes.sandbox import Sandbox
from kingslayer.history.causes import Cause
from kingslayer.options.config import RunConfig
from tests.clusters.systems.described.described import SERVER, described

SERVE = """
import os, sys, msgspec
from kingslayer.clusters.backends.in_process import MemoryBackend
from kingslayer.harness.cluster.sandboxed import inside
from kingslayer.harness.sandboxes import messages
from kingslayer.harness.sandboxes import sandbox
os.environ["TMPDIR"] = sys.argv[1]
job = msgspec.json.decode(sys.stdin.buffer.readline(), type=sandbox.SandboxJob)
def send(line):
    sys.stdout.buffer.write(line)
    sys.stdout.flush()
inside.serve(job, MemoryBackend("0"), send, lambda: sys.stdin.buffer.readline() == messages.KEEP)
"""
CONFIG = RunConfig(system="memory", nodes=3, nemesis=("kill",), time_limit_s=4, interval_s=1, rate=50, seed=3)


class ChildProcess(Sandbox):
    def __init__(self, code, folder):
        self.backend, self.argv = MemoryBackend("0"), [sys.executable, "-c", code, str(folder)]

    def describe(self):
        return "a child process"

    @asynccontextmanager
    async def started(self, job):
        program = await LocalProgram.start(self.argv)
        program.write(msgspec.json.encode(job) + b"\n")
        try:
            yield program
        finally:
            await program.close(30)


class Told(Quiet):
    def __init__(self):
        super().__init__()
        self.seconds = []

    def progress(self, progress):
        self.seconds.append(progress.seconds)


@pytest.fixture
def in_sandbox(tmp_path, monkeypatch):
    def run(config=CONFIG, code=SERVE, observer=None):
        monkeypatch.setattr(testbeds, "sandbox_of", lambda *_: ChildProcess(code, tmp_path))
        return testbeds.run(config, tmp_path / "store", observer, has_report=False)

    return run


def saying(*sent):
    return f"import os; input(); os.write(1, {b''.join(map(messages.encode, sent))!r})"


@pytest.mark.parametrize(("options", "verdict"), [({}, "valid"), ({"bug": "stale-reads"}, "invalid")])
def test_a_run_is_the_same_in_a_sandbox(in_sandbox, tmp_path, options, verdict):
    """Progress, verdict and every file arrive, and run.json names the caller's folder."""
    config, told_here, told_there = msgspec.structs.replace(CONFIG, options=options), Told(), Told()
    here = testbeds.run(config, tmp_path / "here", told_here, has_report=False)
    there = in_sandbox(config, observer=told_there)
    assert (there.summary.verdict, here.summary.verdict) == (verdict, verdict)
    assert told_there.seconds == told_here.seconds != []
    histories = [(each.folder.path / "history.jsonl").read_bytes() for each in (here, there)]
    assert histories[0] == histories[1]
    names = [{path.relative_to(each.folder.path) for path in each.folder.path.rglob("*")} for each in (here, there)]
    assert names[0] == names[1]
    assert there.folder.record().started == there.folder.path.name
    assert there.folder.path == (tmp_path / "store/latest").resolve()


def test_an_error_keeps_its_class_and_cause(in_sandbox):
    """The exit code and the summary are those of a local run."""
    sent = ImpossibleFault("no clock", "remove it", "clock")
    with pytest.raises(ImpossibleFault) as caught:
        in_sandbox(code=saying(messages.SandboxFailure.of(sent)))
    assert (str(caught.value), caught.value.cause, caught.value.family) == (str(sent), Cause.REFUSED, "clock")


def test_a_sandbox_that_dies_is_an_error_of_the_environment(in_sandbox):
    """The error quotes its last words, and nobody is accused."""
    with pytest.raises(ClusterError, match="kernel-panic"):
        in_sandbox(code="input(); raise SystemExit('kernel-panic')")


def test_a_file_stays_in_the_folder_of_its_run(in_sandbox, tmp_path):
    """A name that leads out of it is refused."""
    with pytest.raises(ClusterError):
        in_sandbox(code=saying(messages.Piece("../../outside", 0, b"x")))
    assert not list(tmp_path.rglob("outside"))


def test_ctrl_c_is_passed_on(in_sandbox):
    """The sandbox is told to stop, and is not killed."""
    failure = messages.encode(messages.SandboxFailure.of(ClusterError("was-told")))
    code = f"import os; input(); os.write(1, {messages.encode(messages.Said('up'))!r})\n"
    code += f"if input() == 'stop': os.write(1, {failure!r})"

    class Interrupting(Quiet):
        def phase(self, text):
            if text == "up":
                os.kill(os.getpid(), signal.SIGINT)

    with pytest.raises(ClusterError, match="was-told"):
        in_sandbox(code=code, observer=Interrupting())


def test_the_sandbox_gets_the_callers_answers(tmp_path, monkeypatch):
    """A function that was recorded is not called again for the same arguments."""
    calls = []
    ask = answers.answered_by_caller(lambda name: calls.append(name) or len(calls))
    with answers.recorded() as answered:
        ask("a")
    (tmp_path / "answers").write_bytes(answers.encode(answered))
    monkeypatch.setenv(answers.VARIABLE, str(tmp_path / "answers"))
    assert (ask("a"), ask("b"), calls) == (1, 2, ["a", "b"])


def test_a_description_travels_with_what_lies_beside_it(tmp_path, monkeypatch):
    """Hidden files, the store and large folders stay, but a file that the description names travels all the same."""
    for name in ("client.py", "lib/helper.py", ".env", "lib/.env", "store/old", "target/debug/client", "target/junk"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("x")
    os.truncate(tmp_path / "target/junk", ENTRY_BYTES_MAX + 1)
    text = f'[client]\nprogram = ["target/debug/client", "--at=1"]\n{SERVER}'
    config = RunConfig(system="kingslayer.toml")
    monkeypatch.chdir(tmp_path)
    packed = io.BytesIO()
    with pytest.raises(UsageError, match="local_files"):
        files.files_for(config, described(tmp_path, text), [], Path("store"))

    sent = files.files_for(config, described(tmp_path, text + 'local_files = ["*.env"]'), [], Path("store"))
    assert tmp_path / "lib/helper.py" in sent.of_servers
    archives.pack(map(str, sent.of_user), packed)
    packed.seek(0)
    with tarfile.open(fileobj=packed) as archive:
        names = {str(Path("/", each.name).relative_to(tmp_path)) for each in archive if each.isfile()}
    assert names == {"kingslayer.toml", "client.py", "lib/helper.py", "target/debug/client"}
