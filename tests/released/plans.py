"""The schedules that seeds plan for each kind of subject, as data.

    python tests/released/plans.py > tests/released/COMMIT/plans.json

Each case starts a run as its user would. `planned` ends the run when it has its schedule.
"""

import asyncio
import json
import shlex
import socket
import sys
import tempfile
from contextlib import AsyncExitStack, chdir, contextmanager, suppress
from functools import partial
from pathlib import Path
from unittest.mock import patch

import msgspec
from click.testing import CliRunner

from kingslayer import JobQueue, Server, Workers

SEEDS = (1, 2, 987654)
LISTEN = "import socket, sys, time; s = socket.create_server(('127.0.0.1', int(sys.argv[1]))); time.sleep(60)"
SERVER = Server(command=[sys.executable, "-ISc", LISTEN, "{port}"])
PHASES = """\
[[phase]]
seconds = 10
interval = 2
overlap = 2
faults = { all = 1, pause = 2 }

[[fault]]
kind = "kill"
at = 12
lasts = 1
"""


class Planned(BaseException):
    """Ends a run. Its arguments are the configuration and the schedule."""


def planned(start):
    """Call `start`, and return what its run has planned. Only this function knows the internals."""
    from kingslayer.clusters.backends.docker import DockerBackend
    from kingslayer.harness.run.runner import Run
    from kingslayer.harness.subjects.cluster.session import Session

    def open_session(config, observer, **_):  # a cluster is planned before anything is installed or started
        prepared = Session.find(config).prepare(config, observer)
        raise Planned(prepared.config, prepared.schedule)

    async def record(run):  # a library is planned while it starts
        subject = run.subject
        async with AsyncExitStack() as stack:
            starting = asyncio.create_task(stack.enter_async_context(subject.running(run)))
            while not (subject.schedule.steps or starting.done()):
                await asyncio.sleep(0.005)
            starting.cancel()
            with suppress(asyncio.CancelledError):
                await starting
        raise Planned(subject.config, subject.schedule)

    with (
        patch.object(Session, "open", open_session),
        patch.object(Run, "record", record),
        patch.object(DockerBackend, "probe", lambda _: None),  # planning needs no engine
    ):
        try:
            start()
        except Planned as ended:
            return ended.args
    raise AssertionError("the run was not planned")


class Plain:
    """A library with the methods of each check. No run gets as far as calling them."""

    def __init__(self, worker, address=None):
        pass

    def acquire(self, *arguments):
        raise NotImplementedError

    release = submit = claim = complete = leader = acquire


class Async(Plain):
    """The same with async methods, which can be cancelled."""

    async def acquire(self, *arguments):
        raise NotImplementedError

    release = submit = claim = complete = leader = acquire


class Elector:
    """A library that elects by callbacks."""

    def __init__(self, worker, address=None):
        pass

    async def campaign(self, started, stopped):
        raise NotImplementedError


def command(words, seed):
    """Run a command of kingslayer."""
    from kingslayer.harness.cli.main import cli  # the processes of workers import this file, and need no commands

    Path("phases.toml").write_text(PHASES)
    CliRunner().invoke(cli, shlex.split(f"{words} --seed {seed}"), catch_exceptions=False, standalone_mode=False)


@contextmanager
def arguments(listens=False, **given):
    """Yield the arguments of a library's test. With `listens`, its server is only an address."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield given | ({"server": f"127.0.0.1:{listener.getsockname()[1]}"} if listens else {})


def workers(connect, check, faults, count=3, **given):
    """Return the case of a check of `Workers`."""

    def start(seed):
        with arguments(**given) as more:
            getattr(Workers(connect, faults=faults, count=count, seed=seed, **more), f"check_{check}")()

    return start


def jobs(faults, **given):
    """Return the case of a check of `JobQueue`."""

    def start(seed):
        with arguments(**given) as more:
            JobQueue(print, "sleep 60", faults=faults, seed=seed, **more).check("at least once")

    return start


COMMANDS = (
    "run memory --time-limit 30",
    "run memory --time-limit 5 --workload lease",
    "run memory --nemesis all --nodes 1 --time-limit 20",
    "run memory --nemesis kill,common --nodes 2 --time-limit 10 --interval 2",
    "run coordinator --backend simulated --nemesis all --nodes 3",
    "run coordinator --backend simulated --nemesis phases.toml --time-limit 15",
    "run coordinator --backend docker --nemesis connections --nodes 3 --time-limit 20 --interval 2",
    "run etcd --backend docker --nemesis all --time-limit 60 --interval 2",
    "run etcd --backend docker --nemesis crash-point,function-point,lag --nodes 3 --time-limit 20",
    "run etcd --backend docker --nemesis crash-point,kill --points rename --nodes 3 --time-limit 15",
    "run etcd:3.5.1 --backend docker --nemesis upgrade,rolling-restart,freeze --upgrade-to 3.5.2 --time-limit 40",
    "run zookeeper --backend docker --nemesis all --nodes 3",
    "run nats --backend docker --nemesis all --nodes 3",
    "run consul --backend docker --nemesis common,clock,packets --time-limit 30",
    "maelstrom test --bin /bin/cat -w echo --nemesis partition",
    "maelstrom test --bin /bin/cat -w echo --nemesis partition --node-count 2 --time-limit 5",
    "maelstrom test --bin /bin/cat -w broadcast --nemesis kill --node-count 3 --time-limit 20 --nemesis-interval 2",
    "maelstrom test --bin /bin/cat -w lin-kv --nemesis pause,kill --nodes a,b,c,d --nemesis-interval 5",
    "maelstrom test --bin /bin/cat -w g-set --nemesis partition,kill,pause --time-limit 30 --nemesis-interval 2",
    "maelstrom test --bin /bin/cat -w g-set --nemesis partition,pause --node-count 1 --time-limit 45",
)
CASES = {
    **{words: partial(command, words) for words in COMMANDS},
    "Workers, threads, all": workers(Async, "lock", "all", timeout=1),
    "Workers, threads, workers": workers(Async, "claims", "workers", time_limit=6),
    "Workers, threads, address, all": workers(Plain, "leader", "all", listens=True, timeout=2),
    "Workers, threads, address, connections": workers(Async, "lock", "connections", listens=True, time_limit=8),
    "Workers, threads, server, all": workers(Async, "claims", "all", count=8, server=SERVER, timeout=1.5),
    "Workers, threads, server, server": workers(Plain, "lock", "server", server=SERVER, timeout=1, interval=2),
    "Workers, threads, server, kill and pause": workers(Plain, "lock", "kill,pause", server=SERVER, time_limit=6),
    "Workers, threads, server, elector, all": workers(Elector, "leader", "all", server=SERVER, timeout=2),
    "Workers, processes, all": workers(Plain, "lock", "all", count=2, processes=True, timeout=3),
    "Workers, processes, workers": workers(Async, "claims", "workers", processes=True, timeout=2),
    "Workers, processes, elector, by name": workers(
        Elector, "leader", ["kill-worker", "pause-worker"], processes=True, timeout=4, deadline=1
    ),
    "Workers, processes, server, all": workers(Async, "lock", "all", processes=True, server=SERVER, timeout=1),
    "Workers, processes, server, pause and kill": workers(
        Plain, "leader", "pause,kill", processes=True, server=SERVER, interval=1.5, time_limit=10
    ),
    "JobQueue, all": jobs("all"),
    "JobQueue, workers": jobs("workers", count=2, time_limit=8),
    "JobQueue, by name": jobs(["stop-worker", "kill-worker"], interval=5),
    "JobQueue, address, all": jobs("all", listens=True, time_limit=20),
    "JobQueue, address, connections": jobs("connections", listens=True, interval=3),
    "JobQueue, server, all": jobs("all", server=SERVER),
    "JobQueue, server, server": jobs("server", server=SERVER, time_limit=12),
    "JobQueue, server, groups": jobs("kill,pause,stop-worker", server=SERVER, count=4, interval=1, time_limit=10),
}


def plan_of(case, seed):
    """Return what a seed decides about the faults of a case."""
    config, schedule = planned(partial(CASES[case], seed))
    found = {name: getattr(config, name) for name in ("nemesis", "interval_s", "time_limit_s")}
    return json.loads(msgspec.json.encode(found | {"steps": schedule.steps}))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        plans = [{"case": case, "seed": seed, "plan": plan_of(case, seed)} for case in CASES for seed in SEEDS]
    print("[\n" + ",\n".join(json.dumps(each, separators=(",", ":")) for each in plans) + "\n]")
