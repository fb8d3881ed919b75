"""`replay --bisect` on commits that lack the description or an operation, and with mistakes. No server is started."""

import asyncio
import subprocess
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kingslayer.api.errors import ContractError, Indefinite
from kingslayer.api.system_info import info_of
from kingslayer.clusters.systems.described import first_calls
from kingslayer.harness.bugs.cases import check_script
from kingslayer.harness.bugs.rates import Rate
from kingslayer.harness.bugs.replay import repeating
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.cli.main import run_command
from kingslayer.harness.cluster.registry import system_of
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.verdict import Summary

GOOD, SKIP, ABORT = 0, 125, 128
CASE = Path("service/regressions/a.case.toml")
OWN = Path("service/kingslayer.toml")
DESCRIPTION = """name = "locks"
server = { start = "python3 server.py", ready = 7000 }
[client]
port = 7000
[client.lock]
ttl_s = 60
try_acquire = { request = "POST /acquire/{key}", result = { id = "/id" }, no = 409 }
release = { request = "POST /release/{grant.id}", no = 409 }
"""
EXTEND = 'extend = { request = "POST /extend/{grant.id}", no = 409 }\n'


def git(*words):
    subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@example.org", *words], check=True)


def commit(files):
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    git("add", ".")
    git("commit", "--no-gpg-sign", "-m", "Change")


def boot_error():
    """Return the error of the first calls on a server that does not know `extend`."""
    client = AsyncMock()
    client.extend.side_effect = Indefinite("404")
    with pytest.raises(ContractError) as raised:
        asyncio.run(first_calls.require_answers("lock", lambda *_: client, [SimpleNamespace(name="n1")], "a.toml"))
    return raised.value.message


@pytest.fixture
def bisect(tmp_path, monkeypatch):
    """Return a function that commits a case, and replays it on the correct commit before, from the top folder."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(first_calls, "PATIENCE_S", 0)
    git("init")
    commit({Path("service/server.py"): ""})

    def replay(last_step="b: try_acquire", *, rest="", flags=(), can_extend=True):
        def until_decided(case, **_):
            check_script(case)
            repetition = Repetition(case, case.config, luck_max=0.01)
            if can_extend or "extend" not in info_of(system_of(case.config)).features_of("lock"):
                repetition.outcomes = [Outcome(case.config, Summary(verdict="valid"))] * 9
                repetition.rate = Rate(0, 9)
            else:
                repetition.add(Outcome(repetition.begin_run(), Summary(verdict="error", error=boot_error())))
            return repetition

        case = f'script = "a: try_acquire; {last_step}"\nfound = {{ hits = 9, tries = 9 }}\n{rest}'
        commit({OWN: DESCRIPTION + EXTEND, CASE: case})
        git("bisect", "start")
        git("checkout", "HEAD~")
        monkeypatch.setattr(repeating, "until_decided", until_decided)
        monkeypatch.setattr("sys.argv", ["kingslayer", "replay", "--bisect", *flags, str(CASE)])
        return run_command()

    return replay


def test_a_commit_without_the_description_borrows_it(bisect):
    assert bisect() == GOOD
    assert [path.name for path in OWN.parent.iterdir()] == ["server.py"]


@pytest.mark.parametrize(("step", "code"), [("b: try_acquire", GOOD), ("a: extend", SKIP)])
def test_an_operation_that_the_server_lacks_is_left_out_unless_the_case_uses_it(bisect, step, code):
    assert bisect(step, can_extend=False) == code


def test_a_step_that_only_the_old_description_lacks_skips_the_commit(bisect):
    commit({OWN: DESCRIPTION})
    assert bisect("a: extend") == SKIP


@pytest.mark.parametrize(
    "mistake",
    [
        {"flags": ["--job", "1"]},
        {"last_step": "b: try_acquire tll=long"},
        {"last_step": "b: release"},
        {"rest": 'run.system = "kingslyer.toml"'},
        {"rest": 'run.workload = "lokc"'},
    ],
    ids=str,
)
def test_a_mistake_in_the_command_or_the_case_ends_the_search(bisect, mistake):
    assert bisect(**mistake) == ABORT
