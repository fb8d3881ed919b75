"""Client programs, which are shell scripts here: the protocol, and programs that break it."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kingslayer.api.errors import ClientError, ContractError, Definite, Indefinite, NotLeader
from kingslayer.api.facets import Change, Committed, ElectionEvent, Entry, Grant, Leadership, Range, Task
from kingslayer.clusters.systems.described import first_calls, program
from kingslayer.clusters.systems.described.methods import methods_of
from kingslayer.generator.base import Context
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.worker import Worker
from kingslayer.history.failures import was_held_back
from kingslayer.history.history import History
from kingslayer.history.op import Call
from kingslayer.primitives.catalog import BUILT_IN
from tests.clusters.systems.described.described import NODES, described
from tests.source import ROOT
from tests.support.real.waiting import until_now
from tests.wording import gives

OK = {"type": "ok"}
OPENS = """echo $$ >> pids; read -r line; echo '{"type": "ok"}'; read -r line\n"""
PREPARED = """while read -r line; do printf '%s\\n' "$line" >> heard; read -r it <&3; echo "$it"; done 3< answers"""


def factory(folder: Path, facet: str, script: str):
    """Return what makes the facet of a program."""
    (folder / "client").write_text(script)
    return described(folder, f"[client]\nprogram = 'sh client'\nfacets = ['{facet}']").facets[facet]


def use(folder: Path, facet: str, script: str, calls):
    """Return the result of `calls(client)` on an open client."""

    async def main():
        client = factory(folder, facet, script)(NODES[0], {})
        try:
            await client.open()
            return await calls(client)
        finally:
            await client.close()

    return asyncio.run(main())


def converse(folder: Path, facet: str, calls, *answers):
    """Return the result of `calls(client)` on a program with these answers, and the requests after `open`."""
    (folder / "answers").write_text("".join(f"{json.dumps(answer)}\n" for answer in (OK, *answers)))
    result = use(folder, facet, PREPARED, calls)
    return result, [json.loads(line) for line in (folder / "heard").read_text().splitlines()][1:]


def living(folder: Path) -> list[str]:
    """Return the processes that have written their ids, and have not ended."""
    pids = (folder / "pids").read_text().split()
    states = subprocess.run(["ps", "-o", "pid=,state=", *pids], capture_output=True, text=True).stdout.splitlines()
    return [line for line in states if not line.endswith("Z")]


@pytest.mark.parametrize(
    ("answer", "kind", "members"),
    [
        ({"type": "no", "observed": None}, Definite, {"observed": None}),
        ({"type": "fail", "error": "full"}, Definite, {"error": "full"}),
        ({"type": "not_leader", "leader": "n2:1"}, NotLeader, {"leader": "n2:1"}),
        ({"type": "info"}, Indefinite, {}),
        ({"type": "unsupported"}, ContractError, {}),
        ({"type": "ok", "value": False}, ContractError, {}),
    ],
)
def test_each_answer_has_its_outcome(answer, kind, members, tmp_path):
    """The type of an answer decides the error, which has what the answer told."""
    with pytest.raises(kind) as raised:
        converse(tmp_path, "register", lambda client: client.cas("k", 1, 2), answer)
    assert members.items() <= vars(raised.value).items()


def test_a_read_without_a_value_is_no_missing_key(tmp_path, wording):
    """A program that forgets the value is at fault itself. As None, the answer would accuse the server."""
    with wording.raises(ContractError, "read", "value"):
        converse(tmp_path, "register", lambda client: client.read("k"), OK)


@pytest.mark.parametrize("command", ["sh client", "sh client {folder}"])
def test_a_failing_status_names_the_program(command, tmp_path, monkeypatch, wording):
    """The description has no request to correct. A program that gets {folder} may have looked for a socket there."""
    monkeypatch.setattr("kingslayer.clusters.systems.described.system.PATIENCE_S", 0)
    monkeypatch.setattr(program.ProgramChannel, "open", AsyncMock(side_effect=Definite("no such socket")))
    system = described(tmp_path, f"[client]\nprogram = '{command}'\n[status]")

    with wording.raises(ContractError, "[status]", "n1", "no such socket", command):
        asyncio.run(system._smoke_test_optional_tables(NODES[:1]))


def test_a_result_of_a_wrong_type_is_unknown(tmp_path, wording):
    """The program may have passed on an odd answer of the server."""
    with wording.raises(ClientError, "watch.revision", "soon"):
        converse(tmp_path, "watch", lambda client: client.revision(), OK | {"value": "soon"})


def test_a_failed_open_is_sent_again(tmp_path):
    """The clients of a dead node share one process, and do not start one for each try."""
    (tmp_path / "answers").write_text('{"type": "fail"}\n{"type": "ok"}\n')

    async def main():
        make = factory(tmp_path, "register", PREPARED)
        with pytest.raises(Definite):
            await make(NODES[0], {}).open()
        await (client := make(NODES[0], {})).open()
        await client.close()

    asyncio.run(main())


def test_arguments_and_results_have_their_types(tmp_path):
    """Arguments go by name, and a result becomes the struct of its method."""
    answer = {"type": "ok", "value": {"revision": 5, "parts": [["range", "a", "b", [["a", [1], 4]]]]}}
    result, heard = converse(tmp_path, "keyspace", lambda client: client.commit([Range("a", "b")]), answer)
    assert result == Committed(5, [Range("a", "b", [Entry("a", [1], 4)])])
    assert heard == [{"facet": "keyspace", "f": "commit", "parts": [["range", "a", "b", []]]}]


def test_acquire_is_built_from_tries(tmp_path):
    """A program without `acquire` is asked to try until it gets the lock."""
    answers = {"type": "unsupported"}, {"type": "no"}, {"type": "ok", "value": {"id": 1}}
    grant, heard = converse(tmp_path, "lock", lambda client: client.acquire("l", 1), *answers)
    assert (grant, [each["f"] for each in heard]) == (Grant("l", 1), ["acquire", "try_acquire", "try_acquire"])


def test_streams(tmp_path):
    """Items are fetched with `next`, and an election without `watch` is watched by asking for the leader."""
    items = OK, {"type": "ok", "value": []}, {"type": "ok", "value": [{"key": "a", "revision": 2, "value": 1}]}
    change, heard = converse(tmp_path, "watch", lambda client: anext(client.watch("a")), *items)
    assert (change, heard[0]["start"], heard[2]["f"]) == (Change("a", 2, 1), None, "next")
    answers = {"type": "unsupported"}, {"type": "ok", "value": {"id": "c", "term": 1}}
    event, _ = converse(tmp_path, "election", lambda client: anext(client.watch("e")), *answers)
    assert event == ElectionEvent("elected", Leadership("c", 1))


def test_a_late_answer_is_not_taken_for_the_next_one(tmp_path):
    """After a call was cancelled, the next call gets its own answer."""

    async def calls(client):
        first = asyncio.create_task(client.read("a"))
        await asyncio.sleep(0)
        first.cancel()
        return await client.read("b")

    assert converse(tmp_path, "register", calls, OK | {"value": "a"}, OK | {"value": "b"})[0] == "b"


@pytest.mark.parametrize(
    ("script", "facts"),
    [
        ("echo 'it broke' >&2; exit 3", ["code 3", "it broke"]),
        ("LC_ALL=C cat missing.txt", ["missing.txt", "`files`"]),
        ("kill -SEGV $$", ["signal 11"]),
        ("sleep 600 & echo $! >> pids; exit 0", ["code 0"]),
        ("exec >&-; sleep 600", ["closed", "stdout"]),
        ("echo connecting...; sleep 600", ["connecting..."]),
        ("""echo '{"type": "okay"}'; sleep 600""", ["okay"]),
        ("""echo '{"type": "ok", "valeu": 1}'; sleep 600""", ["valeu"]),
        ("""printf '{"type": "ok"}\\n{"type": "ok"}\\n'; sleep 600""", ["without", "request"]),
        ("cat /dev/zero", ["16 MiB"]),
    ],
)
def test_a_broken_program_is_named_and_ended(script, facts, tmp_path):
    """A program that breaks the protocol is an error with its file and the cause, and no process of it stays."""
    with pytest.raises(ContractError) as caught:
        use(tmp_path, "watch", OPENS + script, lambda client: client.revision())
    assert gives(caught.value, "kingslayer.toml", "client program", *facts)
    until_now(lambda: not living(tmp_path), "the program ends", 30)


def test_a_program_that_hangs_is_named_and_ended(tmp_path, monkeypatch, wording):
    """A program that does not answer on the new cluster is an error, and ends with the event loop."""
    monkeypatch.setattr(first_calls, "OPEN_S", 0.3)
    (tmp_path / "pids").write_text("4194304\n")
    make = factory(tmp_path, "register", "echo $$ >> pids; sleep 600")
    with wording.raises(ContractError, "my.toml", "register.open"):
        asyncio.run(first_calls.require_answers("register", make, NODES, "my.toml"))
    until_now(lambda: not living(tmp_path), "the program ends", 30)


def test_a_slow_start_is_not_wasted(tmp_path):
    """The next client takes over the program of a client that has given up waiting for it."""

    async def main():
        make = factory(tmp_path, "register", f"until [ -e go ]; do sleep 0.01; done; {OPENS}")
        impatient, next_one = make(NODES[0], {}), make(NODES[0], {})
        opening = asyncio.create_task(impatient.open())
        await asyncio.sleep(0)
        opening.cancel()
        await asyncio.wait([opening])
        await impatient.close()
        (tmp_path / "go").touch()
        await next_one.open()
        assert len(asyncio.all_tasks()) == 2
        await next_one.close()

    asyncio.run(main())
    assert len((tmp_path / "pids").read_text().split()) == 1


def test_a_program_dies_with_its_harness(tmp_path):
    """After kill -9 of the harness, a program that reads nothing any more is gone, too."""
    code = (
        f"import pathlib, time; from {__name__} import OPENS, use\n"
        f"script = OPENS.replace('; read -r line\\n', '; exec sleep 600')\n"
        f"use(pathlib.Path({str(tmp_path)!r}), 'register', script, lambda _: print(flush=True) or time.sleep(600))"
    )
    with subprocess.Popen([sys.executable, "-c", code], cwd=ROOT, stdout=subprocess.PIPE) as harness:
        harness.stdout.readline()
        assert living(tmp_path)
        os.kill(harness.pid, signal.SIGKILL)
    until_now(lambda: not living(tmp_path), "the program ends", 30)


def test_the_page_has_every_request():
    """The page of the protocol lists each method of each facet with the names of its arguments."""
    rows = (ROOT / "docs/reference/client-programs.md").read_text().splitlines()
    for facet in BUILT_IN:
        (row,) = (row for row in rows if row.startswith(f"|`{facet}`|"))
        requests = {f"{name}({','.join(method.arguments)})" for name, method in methods_of(facet).items()}
        assert set(re.findall(r"`(\w+\([\w,]*\))`", row)) == requests


def test_programs_start_one_per_cpu(tmp_path, monkeypatch):
    """Each one takes a while to load, and would end if another one were loading."""
    monkeypatch.setattr(program, "cpu_count", lambda: 1)
    monkeypatch.setattr(program, "time", SimpleNamespace(monotonic=lambda: 0.0))  # no start counts as overdue
    make = factory(tmp_path, "register", f"mkdir loading || exit 1; sleep 0.1; rmdir loading; {OPENS}")

    async def main():
        clients = [make(NODES[0], {}) for _ in range(4)]
        await asyncio.gather(*(client.open() for client in clients))
        await asyncio.gather(*(client.close() for client in clients))

    asyncio.run(main())


def test_a_submit_has_one_timeout(tmp_path):
    """A program may read it from the task or from the request."""
    task = Task("t", timeout_s=3.0)
    (tmp_path / "client").write_text(PREPARED)
    (tmp_path / "answers").write_text(f"{json.dumps(OK)}\n" * 2)
    text = "[client]\nprogram = 'sh client'\nfacets = ['tasks']\n[client.tasks]\nhas = ['timeouts']"

    async def main():
        client = described(tmp_path, text).facets["tasks"](NODES[0], {})
        await client.open()
        await client.submit(task)
        await client.close()

    asyncio.run(main())
    heard = json.loads((tmp_path / "heard").read_text().splitlines()[-1])
    assert (heard["ttl_s"], heard["task"]["timeout_s"], heard["task"]["retries_max"]) == (3, 3, 0)


LATE = """echo $$ >> pids
while read -r line; do
  echo "$line" >> heard
  case $line in *slow*) until [ -e go ]; do sleep 0.01; done; value=1;; *) value=2;; esac
  echo '{"type": "ok", "value": '$value'}'
done"""


async def after_a_timeout(folder: Path, facet: str, keys: str, slow_call):
    """Close a client whose call has timed out, and return what makes the next one."""
    (folder / "client").write_text(LATE)
    make = described(folder, f"[client]\nprogram = 'sh client'\nfacets = ['{facet}']\n{keys}").facets[facet]
    client = make(NODES[0], {})
    await client.open()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(slow_call(client), 0.05)
    await client.close()
    return make


@pytest.mark.parametrize(("keys", "processes"), [("", 2), ("reuse = true", 1)])
def test_a_reusable_program_outlives_a_timeout(keys, processes, tmp_path, monkeypatch):
    """The program is opened again, and the next client does not get the late answer."""
    monkeypatch.setattr(program, "LATE_S", 999)

    async def main():
        make = await after_a_timeout(tmp_path, "register", keys, lambda client: client.read("slow"))
        (tmp_path / "go").touch()
        client = make(NODES[0], {})
        await client.open()
        assert await client.read("k") == 2
        await client.close()

    asyncio.run(main())
    assert len((tmp_path / "pids").read_text().split()) == processes
    assert (tmp_path / "heard").read_text().count('"open"') == 2


ANSWERS = """echo $$ >> pids
while read -r line; do
  echo "$line" >> heard
  case $line in
    *follower*) echo '{"type": "not_leader"}';;
    *unknown*) echo '{"type": "info"}';;
    *) echo '{"type": "ok", "value": {"id": "1"}}';;
  esac
done"""
REUSES = "reuse = true\n[client.lock]\nhas = []\nends = 'ttl'"


def new_run(folder: Path, keys: str = REUSES):
    """Return the facets of a new System, as each run has one."""
    (folder / "client").write_text(ANSWERS)
    return described(folder, f"[client]\nprogram = 'sh client'\nfacets = ['register', 'lock']\n{keys}").facets


async def serve(make, call, clients=1):
    """Open some clients at once, let each make one call, and close them."""
    opened = [make(NODES[0], {}) for _ in range(clients)]
    for client in opened:
        await client.open()
    for client in opened:
        with suppress(NotLeader, Indefinite):
            await call(client)
        await client.close()


def starts(folder: Path) -> int:
    return len((folder / "pids").read_text().split())


@pytest.mark.parametrize(
    ("keys", "facet", "call", "processes"),
    [
        pytest.param(REUSES, "register", lambda client: client.read("k"), 1, id="read"),
        pytest.param("", "register", lambda client: client.read("k"), 2, id="without reuse"),
        pytest.param(REUSES, "lock", lambda client: client.acquire("follower", 1), 1, id="redirected"),
        pytest.param(REUSES, "lock", lambda client: client.acquire("k", 1), 2, id="granted"),
    ],
)
def test_a_reusable_program_serves_the_next_client_unless_it_may_hold_something(keys, facet, call, processes, tmp_path):
    async def main():
        make = new_run(tmp_path, keys)[facet]
        await serve(make, call)
        await serve(make, call)

    asyncio.run(main())
    assert starts(tmp_path) == processes
    assert (tmp_path / "heard").read_text().count('"open"') == 2
    assert living(tmp_path) == []


@pytest.mark.parametrize(("key", "processes"), [("k", 3 + 1), ("unknown", 3 + 3)])
def test_the_next_run_starts_one_program_and_takes_over_those_with_known_outcomes(key, processes, tmp_path):
    async def main():
        for _ in range(2):
            await serve(new_run(tmp_path)["register"], lambda client: client.read(key), clients=3)

    asyncio.run(main())
    assert starts(tmp_path) == processes
    assert (tmp_path / "heard").read_text().count('"open"') == 6
    assert living(tmp_path) == []


def test_a_full_pool_keeps_no_further_program(tmp_path, monkeypatch):
    monkeypatch.setattr(program, "IDLE_MAX", 2)

    async def main():
        await serve(new_run(tmp_path)["register"], lambda client: client.read("k"), clients=3)
        assert len(living(tmp_path)) == 2

    asyncio.run(main())


def test_a_reusable_program_that_never_answers_is_replaced(tmp_path, monkeypatch):
    """A request that hangs must not make a healthy server look stuck."""
    monkeypatch.setattr(program, "LATE_S", 0.01)

    async def main():
        make = await after_a_timeout(tmp_path, "register", "reuse = true", lambda client: client.read("slow"))
        client = make(NODES[0], {})
        with pytest.raises(Indefinite):
            await client.open()
        await client.open()
        assert await client.read("k") == 2
        await client.close()

    asyncio.run(main())


@pytest.mark.parametrize("ends", ["", "ends = 'connection'"])
def test_a_program_whose_connection_may_hold_locks_is_not_reused(ends, tmp_path):
    """The checkers expect that the locks of a closed client are freed."""

    async def main():
        keys = f"reuse = true\n[client.lock]\nhas = []\n{ends}"
        await after_a_timeout(tmp_path, "lock", keys, lambda client: client.acquire("slow", 1))
        assert living(tmp_path) == []

    asyncio.run(main())


@pytest.mark.parametrize("is_cut_off", [False, True], ids=["replaced", "timed out"])
def test_an_operation_that_waits_for_a_busy_program_is_held_back(is_cut_off, tmp_path, monkeypatch):
    """The node's first late program is replaced long before the others would be."""
    monkeypatch.setattr(program, "LATE_S", 9999)
    monkeypatch.setattr(program, "PROBE_SHARE", 1e-5)
    recorder = Recorder(tmp_path / "history.jsonl", time.monotonic_ns)

    async def main():
        make = await after_a_timeout(tmp_path, "register", "reuse = true", lambda client: client.read("slow"))
        worker = Worker(Context(0, 0, 1, 1), None, lambda _: make(NODES[0], {}), recorder, 1.0)
        worker.bind()
        if is_cut_off:
            asyncio.get_running_loop().call_later(0.01, worker.cut_off, 0)
        assert await worker.perform(Call("read", "k")) == "fail"
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})  # until the program is gone

    asyncio.run(main())
    recorder.close()
    end = History.load(tmp_path / "history.jsonl").events[-1]
    assert was_held_back(end)
    assert gives(end.error, "busy")


def test_a_reused_program_that_fails_again_after_an_open_is_replaced(tmp_path, monkeypatch):
    """It may ignore `open`. While no program reaches the node, only one at a time is replaced."""
    monkeypatch.setattr(program, "LATE_S", 9999)

    async def main():
        make = new_run(tmp_path)["register"]
        counts = []
        for _ in range(5):
            await serve(make, lambda client: client.read("unknown"))
            counts.append(starts(tmp_path))
        return counts

    assert asyncio.run(main()) == [1, 1, 2, 2, 2]
