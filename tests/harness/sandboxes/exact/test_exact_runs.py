"""Runs in the emulator. Their times are virtual, so no test here depends on the load of this machine.

One test compares an exact run on this CPU with the stored one. It is skipped if this Python, Debian's packages or the
path of the cache give another history. An export has no such limit: set KINGSLAYER_EXACT_EXPORT to one from another
machine.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
from pathlib import Path

import msgspec
import pytest

from kingslayer.harness.bugs.replay import exact as replay
from kingslayer.harness.sandboxes.exact import emulator
from kingslayer.harness.session.pool import children
from kingslayer.nemesis.families import FAMILIES
from tests.addons.dask.dask_fleet import local_scheduler
from tests.clusters.systems.described.test_shared_services import FAULTS as OF_SERVICES
from tests.rates import NOTE
from tests.source import ROOT
from tests.support.real.judged import COMMAND
from tests.support.real.waiting import until_now

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3600)]
EXPORT = "KINGSLAYER_EXACT_EXPORT"
SHORT = ("--exact", "--time-limit", "2", "--concurrency", "5", "--rate", "30", "--nemesis", "kill", "--interval", "2")
DESCRIBED = str(ROOT / "examples/described/kingslayer.toml")
TINY = {"nodes": "1", "nemesis": "none", "time-limit": "1", "rate": "30", "concurrency": "3", "seed": "7"}
STORED = Path(__file__).with_name("exact_run.json")
FAULTS = {
    "access,packets,partition,pause,kill,clock,process": "etcd --interval 0.8 --time-limit 7",
    "disk,power,membership,admin,damage": "etcd --interval 1.5 --time-limit 9",
    "cut,delay-answer,lose-answer,lose-request,reset,silence,freeze": (
        "etcd --nodes 1 --client-processes 2 --interval 0.8 --time-limit 7"
    ),
    "crash-point,function-point,lag": "etcd --option settings=small --interval 2 --time-limit 8",
    "dns,move": "etcd --option by_name=on --interval 2 --time-limit 6",
    "grow": "etcd --nodes 1 --interval 2 --time-limit 4",
    "oversleep,idle": "etcd --interval 4 --time-limit 10",
    "rolling-restart,upgrade": "etcd:3.5.16 --upgrade-to 3.5.30 --interval 3 --time-limit 8",
}
"""All families of faults, in a few runs."""
SERVER = """
import ctypes, http.server, os, signal, sys

class Handler(http.server.BaseHTTPRequestHandler):
    values, writes = {}, []

    def do_GET(self):
        _, key, *new = self.path.split("/")
        if new:
            self.writes += new
            self.values[key] = new[0]
        if len(self.writes) == 8:
            try:
                ctypes.CDLL(LIBRARY) if sys.argv[2:] else os.kill(os.getpid(), signal.SIGILL)
            except OSError as error:
                sys.exit(str(error))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.values.get(key, "null").encode())

http.server.HTTPServer((sys.argv[1], 7000), Handler).serve_forever()
"""
SERVER_IN_C = r"""
#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

char keys[99][99], values[99][99];

int main(void) {
    struct sockaddr_in address = {AF_INET, htons(7000)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (void *)&address, sizeof address) || listen(listener, 9)) return 1;
    for (;;) {
        char request[999] = "", key[99] = "", value[99];
        int client = accept(listener, 0, 0), at = 0;
        read(client, request, sizeof request - 1);
        int is_write = sscanf(request, "GET /%98[^/ ]/%98s", key, value) == 2;
        while (*keys[at] && strcmp(keys[at], key)) at++;
        if (is_write) strcpy(keys[at], key), strcpy(values[at], value);
        char *text = *values[at] ? values[at] : "null";
        dprintf(client, "HTTP/1.0 200 OK\r\nContent-Length: %zu\r\n\r\n%s", strlen(text), text);
        close(client);
    }
}
"""
DESCRIPTION = """
server = {{ start = "python3 server.py {{ip}} {library}", ready = "GET /ready", files = {files} }}
client = {{ port = 7000, register = {{ read = "GET /{{key}}", write = "GET /{{key}}/{{value}}" }} }}
"""
NIGHT = """[[runs]]
systems = ["systems:InGuest"]
workloads = ["register"]
exact = true
nodes = 1
time_limit = 2
rate = 30
"""
SYSTEMS = """
import os, signal
from kingslayer.clusters.systems.etcd.system import Etcd

class InGuest(Etcd):
    async def boot(self, nodes):
        assert os.uname().nodename == "guest"
        await super().boot(nodes)

class Hanging(Etcd):
    async def boot(self, nodes):
        os.kill(os.getpid(), signal.SIGSTOP)
"""
IMPATIENT = "from kingslayer.harness.sandboxes.exact import emulator; emulator.SILENT_CPU_S = 30"


def command(folder: Path, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run kingslayer to a verdict. Others' servers may have bugs, so any verdict will do."""
    done = subprocess.run([COMMAND, *words], cwd=folder, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode in (0, 1), done.stderr
    return done


def run(folder: Path, system: str, seed: int) -> Path:
    """Do a short exact run, and return its folder."""
    return folder / json.loads(command(folder, "run", system, *SHORT, "--seed", str(seed), "--json").stdout)["store"]


def tiny(prefix: str = "--") -> list[str]:
    """Return the options of the smallest exact run."""
    return [f"{prefix}exact", *(f"{prefix}{name}={value}" for name, value in TINY.items())]


def history(run: Path) -> bytes:
    """Return the history of a run."""
    return (run / "history.jsonl").read_bytes()


@pytest.mark.parametrize("system", ["etcd", "nats", "redis", "zookeeper", DESCRIBED], ids=lambda name: name[-15:])
def test_a_seed_has_one_history(tmp_path, system):
    """A second run and a replay have it, too, and another seed has another one."""
    first = run(tmp_path, system, 1)
    assert history(run(tmp_path, system, 1)) == history(first)
    assert "identical" in command(tmp_path, "replay", str(first)).stdout
    assert history(tmp_path / "store/latest") == history(first) != history(run(tmp_path, system, 2))


@pytest.mark.parametrize("families", FAULTS)
def test_every_family_of_faults_works(tmp_path, families):
    """Each one is injected and verified."""
    assert set(",".join(FAULTS).split(",")) == FAMILIES.keys() - {"operate", *OF_SERVICES}
    words = f"run {FAULTS[families]} --exact --nemesis {families} --rate 20 --concurrency 4 --seed 1 --json".split()
    faults = json.loads(command(tmp_path, *words).stdout)["faults"]
    assert {fault["kind"] for fault in faults if fault["verified"]} == set(families.split(","))


@pytest.mark.parametrize(("seed", "has_bursts"), [(7, True), (9, False)])
def test_the_seed_chooses_whether_operations_come_in_bursts(tmp_path, seed, has_bursts):
    """With bursts, nearly all operations start early in a period of 100 ms."""
    command(tmp_path, "run", "etcd", *tiny(), "--concurrency=10", "--time-limit=2", f"--seed={seed}")
    events = map(json.loads, history(tmp_path / "store/latest").splitlines())
    starts = [each["time"] for each in events if each["type"] == "invoke" and isinstance(each["process"], int)]
    early = [start for start in starts if start % 100_000_000 < 20_000_000]
    assert (len(early) > 0.8 * len(starts)) == has_bursts


def test_a_campaign_on_dask_and_pytest_do_exact_runs(tmp_path):
    """The campaign has the history of the plain run. pytest derives another seed from the test's name."""
    assert "replay: kingslayer replay store/" in command(tmp_path, "run", "etcd", *tiny()).stdout
    with local_scheduler(tmp_path) as address:
        command(tmp_path, "campaign", "etcd", "--workload=register", *tiny(), "--scheduler", address)
    (tmp_path / "test_it.py").write_text("def test_it(run_workload):\n    run_workload('register')\n")
    options = [word.replace("-nodes=", "=") for word in tiny("--cluster-")]
    subprocess.run([sys.executable, "-m", "pytest", "--cluster-system=etcd", *options], cwd=tmp_path, check=True)
    plain, on_dask, in_pytest = sorted({path.parent.resolve() for path in tmp_path.rglob("exact.json")})
    assert history(plain) == history(on_dask) != history(in_pytest)


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ("run systems:InGuest --seeds 2", "1 of 2 seeds: 1 valid"),
        ("hunt systems:InGuest --workload register --for 5s --jobs 1", ": 1 valid."),
        ("campaign night.toml", ": 1 valid."),
    ],
)
def test_commands_of_many_runs_do_exact_ones(tmp_path, words, told):
    """Their system boots nowhere else."""
    (tmp_path / "night.toml").write_text(NIGHT)
    (tmp_path / "systems.py").write_text(SYSTEMS)
    done = command(tmp_path, *words.split(), *([] if "night" in words else tiny()))
    assert told in done.stdout + done.stderr


def test_shrink_builds_the_guest_and_leaves_an_exact_run(tmp_path):
    """With an empty cache, it says what it builds, and that takes nothing from the time of the search."""
    words = "run etcd:3.5.30 --nodes 3 --workload keyspace --option old_reads=in-writes --nemesis none --time-limit 3"
    assert command(tmp_path, *words.split(), "--seed=1").returncode == 1
    done = command(tmp_path, "shrink", "store/latest", "--exact", "--for=30s", XDG_CACHE_HOME=str(tmp_path / "empty"))
    assert done.stderr.index("booting the guest") < done.stderr.index("searching in the guest")
    assert "exact run: kingslayer replay store/" in done.stdout
    assert json.loads((tmp_path / "store/latest/verdict.json").read_text())["verdict"] == "invalid"
    assert (tmp_path / "store/latest/exact.json").exists()


def test_a_frozen_replay_hands_out_the_nodes(tmp_path):
    """Each node has its log among its files, and Go has printed the stacks of a server."""
    command(tmp_path, "replay", str(run(tmp_path, "etcd", 1)), "--until", "0.5")
    frozen = tmp_path / "store/latest/frozen"
    for node in ("n1", "n2", "n3"):
        with tarfile.open(frozen / node / "files.tar") as files:
            assert "server.log" in files.getnames()
    assert any("goroutine " in path.read_text() for path in frozen.glob("*/stacks.txt"))


@pytest.mark.skipif(not (shutil.which("cc") and shutil.which("gdb")), reason="it needs cc and gdb")
@pytest.mark.parametrize("flag", ["-pie", "-no-pie", "-static"])
def test_gdb_reads_the_core_of_a_frozen_server(tmp_path, flag):
    """The archive has all that it needs for a backtrace."""
    (tmp_path / "server.c").write_text(SERVER_IN_C)
    subprocess.run(["cc", "-g", flag, "server.c", "-o", "server"], cwd=tmp_path, check=True)
    description = DESCRIPTION.format(library="", files=[]).replace("python3 server.py", "./server")
    (tmp_path / "kingslayer.toml").write_text(description)
    command(tmp_path, "run", *tiny())
    command(tmp_path, "replay", "store/latest", "--until", "0.5")
    (archive,) = tmp_path.glob("store/latest/frozen/n1/core.*.tar")
    subprocess.run(["tar", "-xf", archive], cwd=tmp_path, check=True)
    argv = ["gdb", "-batch", "-x", "load.gdb", "-ex", "bt"]
    assert "in main () at server.c" in subprocess.check_output(argv, cwd=tmp_path / archive.stem, text=True)


def test_the_saved_guest_is_idle(tmp_path):
    """Otherwise a race in QEMU would decide the time at which it goes on, and two caches would give two histories."""
    command(tmp_path, "run", "etcd", *tiny())
    with emulator.restored(replay.read(tmp_path / "store/latest").inputs.parts, 1) as guest:
        assert "HLT=1" in guest.ask("human-monitor-command", **{"command-line": "info registers"})


def test_an_export_replays_with_an_empty_cache(tmp_path):
    """A replay without a cache boots the guest anew, so the boot is exact, too."""
    file = command(tmp_path, "export", str(run(tmp_path, "etcd", 1)), "--to", "exact").stdout.strip()
    assert "identical" in command(tmp_path, "replay", file, XDG_CACHE_HOME=str(tmp_path / "empty")).stdout


@pytest.fixture
def cpu(record_property):
    """Print the model of this CPU with the rates, for the manual's list of what was compared."""
    facts = dict(re.findall(r"(?m)^(.+?)\s*: (.*)", Path("/proc/cpuinfo").read_text()))
    model = f"{facts['model name']} (family {facts['cpu family']}, model {facts['model']})"  # a VM's name is vague
    record_property(NOTE, f"on {model}")
    return model


def test_the_stored_run_has_its_hash(tmp_path, cpu):
    """The commit of exact_run.json repeats it, and today's code replays it. Other inputs excuse another history."""
    stored = json.loads(STORED.read_text())
    archive = subprocess.run(["git", "archive", stored["commit"]], cwd=ROOT, capture_output=True)
    if archive.returncode:
        pytest.skip(f"this clone lacks the commit {stored['commit']}")
    subprocess.run(["tar", "-x"], cwd=tmp_path, input=archive.stdout, check=True)
    argv, env = [*children.COMMAND, *stored["command"].split()], os.environ | {"PYTHONPATH": str(tmp_path / "src")}
    subprocess.run(argv, cwd=tmp_path, env=env, check=True)
    made = json.loads((tmp_path / "store/latest/exact.json").read_text())
    inputs = {"qemu": made["qemu"], **made["parts"], "job": hashlib.sha256(made["job"].encode()).hexdigest()}
    digest = hashlib.sha256(history(tmp_path / "store/latest")).hexdigest()
    found = json.dumps(stored | {"cpu": cpu, "inputs": inputs, "history": digest}, indent=2)
    if digest != stored["history"] and (others := [name for name in inputs if inputs[name] != stored["inputs"][name]]):
        pytest.skip(f"these inputs differ here: {', '.join(others)}. To test with them, put into {STORED}:\n{found}")
    assert digest == stored["history"], found
    assert digest[:16] in command(tmp_path, "replay", "store/latest").stdout


@pytest.mark.skipif(EXPORT not in os.environ, reason=f"{EXPORT} names no export of another machine")
def test_an_export_of_another_machine_replays(tmp_path, cpu):
    """An export has all inputs but QEMU, so this works with any Python."""
    assert "identical" in command(tmp_path, "replay", os.path.abspath(os.environ[EXPORT])).stdout


@pytest.mark.parametrize(("has_library", "is_listed", "code"), [(False, False, 4), (True, False, 4), (True, True, 0)])
def test_a_server_that_needs_more_than_the_guest_has_is_not_accused(tmp_path, has_library, is_listed, code):
    """Its eighth write needs an instruction or a library. If the description lists that library, it is valid."""
    (library := tmp_path / "libany.so.1").symlink_to(msgspec._core.__file__)
    (folder := tmp_path / "project").mkdir()
    (folder / "server.py").write_text(SERVER.replace("LIBRARY", repr(str(library))))
    values = {"library": "library" * has_library, "files": [str(library)] * is_listed}
    (folder / "kingslayer.toml").write_text(DESCRIPTION.format(**values))
    done = subprocess.run([COMMAND, "run", *tiny()], cwd=folder, capture_output=True, text=True)
    assert (done.returncode, "emulated" in done.stdout) == (code, bool(code)), done.stdout + done.stderr


def emulator_of(process: subprocess.Popen[str]) -> str:
    """Return the process id of a run's QEMU."""
    (qemu,) = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    return qemu


def has_ended(pid: str) -> bool:
    """Return whether a process is gone, or is a zombie."""
    try:
        return not Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return True


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda number: number.name)
def test_a_signal_leaves_no_emulator(tmp_path, number):
    """A signal ends the emulator while the guest starts its nodes."""
    argv = [COMMAND, "run", "etcd", *SHORT]
    with subprocess.Popen(argv, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
        assert any(line.startswith("booting etcd") for line in process.stderr)
        qemu = emulator_of(process)
        process.send_signal(number)
        process.communicate()
    assert process.returncode == (130 if number == signal.SIGINT else -number)
    until_now(lambda: has_ended(qemu), "QEMU has ended")


def test_ctrl_c_checks_the_history_so_far(tmp_path):
    """The verdict says that the run was stopped, and the replay has the same beginning."""
    argv = [COMMAND, "run", "etcd", *tiny(), "--time-limit=100"]
    with subprocess.Popen(argv, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
        assert any(line.lstrip().startswith("2.0 s") for line in process.stderr)
        process.send_signal(signal.SIGINT)
        process.communicate()
    assert "the run was stopped early" in json.loads((tmp_path / "store/latest/verdict.json").read_text())["reasons"]
    assert "identical" in command(tmp_path, "replay", "store/latest", "--until=1").stdout


def test_a_guest_that_hangs_is_ended(tmp_path):
    """A guest that hangs is an error of one line, and no verdict."""
    command(tmp_path, "run", "etcd", *tiny())  # the first boot is silent for longer than this test's limit
    (folder := tmp_path / "project").mkdir()
    (folder / "systems.py").write_text(SYSTEMS + IMPATIENT)
    argv = [COMMAND, "run", "systems:Hanging", *tiny()]
    with subprocess.Popen(argv, cwd=folder, stderr=subprocess.PIPE, text=True) as process:
        assert any(line.startswith("booting systems") for line in process.stderr)
        qemu = emulator_of(process)
        said = process.stderr.read()
    assert (process.returncode, "stopped responding" in said, has_ended(qemu)) == (4, True, True), said
