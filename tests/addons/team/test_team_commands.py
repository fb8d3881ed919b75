"""The commands `kingslayer team …`, as people type them: real processes, and a real node of the coordinator."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import textwrap
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from kingslayer.clusters.agent.processes import thread_states
from tests.addons.team.shell import PATIENCE_S, Shell, reached
from tests.source import ROOT
from tests.support.local.local_node import LocalNode
from tests.wording import gives


def says(shell: Shell, name: str, text: str) -> bool:
    """Say whether a file has a text."""
    return text in shell.read(name)


def has_ended(pid: str) -> bool:
    """Say whether there is no such process."""
    with suppress(ProcessLookupError):
        os.kill(int(pid), 0)
        return False
    return True


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """A shell on a machine where nobody has started a team."""
    made = Shell(tmp_path)
    yield made
    made.close()


@pytest.fixture
def team(shell: Shell) -> Shell:
    """A shell on a machine where the service runs."""
    shell.serve()
    return shell


def test_two_agents_share_tasks(team: Shell) -> None:
    """Each task is done once, its text is one argument, and the line for other machines finds the same team."""
    texts = ["one", "two; $(echo 2)", "'three' \"3\"", "four *", "five"]
    ids = [team.run("add", text).out.strip() for text in texts]
    assert ids == ["T-1", "T-2", "T-3", "T-4", "T-5"]
    (address,) = re.findall(r"export KINGSLAYER_TEAM=(coordinator://\w+@\S+)", team.read("serve"))
    command = ("work", "--", "sh", "-c", 'echo "$1" >> done; sleep 0.3', "sh", "{task}")
    first = team.start(*command)
    team.environment |= {"KINGSLAYER_TEAM": address, "XDG_DATA_HOME": str(team.folder / "elsewhere")}
    second = team.start(*command)
    assert [first.wait(PATIENCE_S), second.wait(PATIENCE_S)] == [0, 0]
    assert sorted(team.read("done").splitlines()) == sorted(texts)
    assert {task["state"] for task in team.tasks().values()} == {"completed"}


def test_a_killed_agent_s_task_goes_to_another_one(team: Shell) -> None:
    """Its command ends with it, and the data survive that the service is killed, too."""
    team.run("add", "x", "--lease", "1")
    agent = team.start("work", "--", "sh", "-c", "echo $$ > pid; sleep 100")
    pid = reached(lambda: team.read("pid").strip())
    agent.kill()
    reached(lambda: has_ended(pid))
    team.close()
    team.serve()
    assert team.run("work", "--wait", "--once", "--", "true").code == 0
    assert team.tasks()["x"]["state"] == "completed"


def test_the_command_of_a_silent_agent_is_paused(team: Shell) -> None:
    """The command stands still when the lease may have ended, and goes on if the agent gets the task back."""
    team.run("add", "x", "--lease", "2")
    agent = team.start("work", "--", "sh", "-c", "mkfifo go; sh -c 'echo $$ > pid; read x < go'; echo late")
    pid = int(reached(lambda: team.read("pid").strip()))
    agent.send_signal(signal.SIGSTOP)
    try:
        reached(lambda: thread_states(pid) == ["T"])
    finally:
        agent.send_signal(signal.SIGCONT)
    reached(lambda: thread_states(pid) == ["S"])
    (team.folder / "go").write_text("\n")
    assert agent.wait(PATIENCE_S) == 0
    assert "T-1: completed" in team.read("output")


def test_an_interrupted_agent_gives_its_task_back(team: Shell) -> None:
    """The command gets time to stop, and another agent can begin at once."""
    team.run("add", "x")
    agent = team.start("work", "--", "sh", "-c", "trap 'echo stopped > end; exit' TERM; echo > begun; sleep 100 & wait")
    reached(lambda: team.read("begun"))
    agent.terminate()
    assert agent.wait(PATIENCE_S) == 130
    assert team.read("end") == "stopped\n"
    assert team.tasks()["x"]["state"] == "ready"


def test_failures_and_cancelled_tasks(team: Shell) -> None:
    """A task that failed three times stays failed, with the end of its output, and a cancelled one ends its command."""
    team.run("add", "x")
    said = team.run("work", "--", "sh", "-c", "echo to no avail >&2; exit 3")
    assert (said.code, said.err.count("to no avail")) == (1, 3)
    assert gives(team.run("tasks").out, "failed", "3 of 3", "to no avail")
    for text in ("poison", "a", "b"):
        team.run("add", text)
    assert "2 of 5" in team.run("work", "--", "test", "{task}", "!=", "poison").err
    assert team.run("retry", "T-1").out == "T-1 is ready again\n"
    agent = team.start("work", "--", "sh", "-c", "echo $$ > pid; sleep 100")
    pid = reached(lambda: team.read("pid").strip())
    assert team.run("cancel", "T-1").code == 0
    assert agent.wait(PATIENCE_S) == 1
    assert has_ended(pid)
    assert gives(team.read("output"), "ended", "cancelled")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_one_machine_leads_at_a_time(team: Shell, number: int) -> None:
    """Whatever happens to a leader, its command has ended before the next one's begins, at a greater epoch."""
    command = "echo $KINGSLAYER_EPOCH $$ >> epochs; sleep 100"
    agents = [team.start("lead", "boss", "--lease", "2", "--", "sh", "-c", command)]
    epoch, pid = reached(lambda: team.read("epochs")).split()
    command = f"kill -0 {pid} 2> /dev/null || echo $KINGSLAYER_EPOCH > next; exit 7"
    agents.append(team.start("lead", "boss", "--lease", "2", "--", "sh", "-c", command))
    status = json.loads(team.run("--json").out)
    assert [leader["epoch"] for leader in status["leaders"]] == [int(epoch)]
    agents[0].send_signal(number)
    assert agents[1].wait(PATIENCE_S) == 7
    assert int(team.read("next")) > int(epoch)
    agents[0].send_signal(signal.SIGCONT)


def test_a_leader_makes_way_and_leaves_notes(team: Shell) -> None:
    """A leader does its tasks. On request, a candidate that can do more takes over, and has its notes."""
    work = "kingslayer team note 'ask Ann'; kingslayer team work --wait -- sh -c 'echo $KINGSLAYER_TASK >> asked'"
    team.start("lead", "boss", "--lease", "2", "--", "sh", "-c", work)
    team.run("add", "why?", "--needs", "leader:boss")
    reached(lambda: team.read("asked") == "why?\n")
    better = team.start(
        "lead", "boss", "--lease", "2", "--can", "go", "--", "sh", "-c", "echo $KINGSLAYER_NOTES > notes"
    )
    reached(lambda: "epoch 1. Waiting" in team.read("output"))
    said = team.run("elect", "boss", "--needs", "go", "--reason", "a parser in Go")
    assert (said.code, "at epoch 1" in said.out) == (0, False)
    assert better.wait(PATIENCE_S) == 0
    assert team.read("notes") == "ask Ann\n"
    assert gives(team.read("output"), "a parser in Go", "Waiting")
    reached(lambda: "leads boss at epoch 3\n" in team.read("output"))
    assert team.run("note", "x").code == 2
    (copy,) = team.folder.glob("kingslayer/team/leaders/boss.json")
    reached(lambda: json.loads(copy.read_text())["epoch"] == 3)


def test_a_leader_that_fails_is_started_again(team: Shell) -> None:
    """A restarted leader gets a new epoch. At the end, its exit code counts."""
    command = "echo $KINGSLAYER_EPOCH >> epochs; test $(wc -l < epochs) = 2"
    assert team.run("lead", "boss", "--respawn", "--", "sh", "-c", command).code == 0
    assert team.read("epochs") == "1\n2\n"
    assert gives(team.run().out, "failed", "code 1")


def test_a_command_can_use_the_terminal(team: Shell) -> None:
    """Whoever holds files or leads can talk to a person."""
    for words in ("hold src", "lead boss"):
        command = f"kingslayer team {words} -- sh -c 'read x; echo got \\$x; tty'"
        assert team.type(f'script -qec "{command}" /dev/null <<< hello\ntrue\ntrue', "typed").wait(PATIENCE_S) == 0
    assert team.read("typed").count("got hello") == 2
    assert "not a tty" not in team.read("typed")


def test_one_agent_changes_a_file_at_a_time(team: Shell) -> None:
    """An agent waits for the files of another one, and does not for others."""
    first = team.start("hold", "src/auth/**", "--", "sh", "-c", "echo > begun; until test -e go; do sleep 0.1; done")
    reached(lambda: team.read("begun"))
    second = team.start("hold", "src/*/login.py", "--", "sh", "-c", "echo late >> order; exit 5")
    reached(lambda: "holds src/auth/**. Waiting" in team.read("output"))
    assert team.run("hold", "docs", "--", "sh", "-c", "echo early >> order").code == 0
    assert team.run("hold", "docs", "true", "--").code == 2
    (team.folder / "go").touch()
    assert [first.wait(PATIENCE_S), second.wait(PATIENCE_S)] == [0, 5]
    assert team.read("order") == "early\nlate\n"


def test_nobody_commits_what_another_agent_holds(team: Shell) -> None:
    """The git hook refuses such a commit, and lets the holder and other files through."""
    commit = "git -c user.name=x -c user.email=x@x commit -qm x"
    assert team.type("git init -q .\nkingslayer team guard\nkingslayer team guard\n").wait(PATIENCE_S) == 0
    holder = f"echo > begun; until test -e go; do sleep 0.1; done; git add src; {commit}"
    first = team.start("hold", "src/**", "--", "sh", "-c", holder)
    reached(lambda: team.read("begun"))
    (team.folder / "src").mkdir()
    (team.folder / "src/a.py").touch()
    (team.folder / "b.py").touch()
    assert team.type(f"git add src\n{commit}\n", "refused").wait(PATIENCE_S) == 1
    assert gives(team.read("refused"), "src/**", "src/a.py")
    assert team.type(f"git reset -q\ngit add b.py\n{commit}\n").wait(PATIENCE_S) == 0
    (team.folder / "go").touch()
    assert first.wait(PATIENCE_S) == 0


def test_the_service_survives_a_machine(team: Shell) -> None:
    """Two more nodes join by the printed lines, which pass no secret. Any one can be killed, and comes back."""
    (address,) = re.findall(r"export KINGSLAYER_TEAM=(\S+)", team.read("serve"))
    assert "    kingslayer team serve --join\n" in team.read("serve")
    team.run("add", "x")
    others = {}
    for port in ("7410", "7420"):
        team.environment |= {"XDG_DATA_HOME": str(team.folder / port), "KINGSLAYER_TEAM": address}
        others[port] = team.serve("--port", port, "--join")
    team.environment["KINGSLAYER_TEAM"] = ""
    assert list(team.tasks()) == ["x"]
    others["7410"].kill()
    reached(lambda: team.run("add", "y").code == 0)
    team.environment["XDG_DATA_HOME"] = str(team.folder / "7410")
    team.serve("--port", "7410")
    assert list(team.tasks()) == ["x", "y"]


def test_a_node_keeps_its_address(shell: Shell) -> None:
    """A restarted node listens where it did before. As long as it is alone, another address can be given."""
    for number, words in enumerate((["--address", "127.0.0.9"], [], ["--address", "127.0.0.8"], [])):
        node = shell.start("serve", "--port", "7470", *words, output=f"serve{number}")
        reached(partial(says, shell, f"serve{number}", "Ctrl-C ends it"))
        assert f"runs at 127.0.0.{9 - number // 2}:7470" in shell.read(f"serve{number}")
        assert shell.run("add", "x").code == 0
        node.terminate()
        node.wait(PATIENCE_S)


ERRORS = [
    (("add", "x", "--lease", "nan", "--on", "etcd://127.0.0.1:1"), 2, ["--lease", "nan"]),
    (("work", "--can", "leader:x", "--", "true"), 2, ["leader"]),
    (("add", "x"), 2, ["no team"]),
    (("--on", "here", "tasks"), 2, ["'here'", "address"]),
    (("tasks", "--on", "etcd://127.0.0.1:x"), 2, ["address"]),
    (("--on", "coordinator://secret@127.0.0.1:1"), 4, ["coordinator://127.0.0.1:1"]),
    (("add", " "), 2, ["task", "text"]),
    (("work", "no-such-program"), 2, ["no-such-program"]),
    (("--watch", "tasks"), 2, ["--watch"]),
    (("serve", "--address", "192.0.2.77"), 2, ["192.0.2.77:7400"]),
    (("serve", "--address", "mill"), 2, ["mill", "IPv4"]),
    (("serve", "--data", "/proc/x"), 2, ["/proc/x"]),
]


@pytest.mark.parametrize(("words", "code", "facts"), ERRORS, ids=[" ".join(error[0]) for error in ERRORS])
def test_errors_say_what_is_wrong(shell: Shell, words: tuple[str, ...], code: int, facts) -> None:
    """A mistake is told without a traceback, and without the secret."""
    said = shell.run(*words)
    assert (said.code, said.out) == (code, "")
    assert gives(said.err, *facts)
    assert "Traceback" not in said.err


def test_the_commands_of_the_page_work(shell: Shell) -> None:
    """The first steps of docs/addons/team.md, word by word, lead to two agents that have shared five tasks."""
    steps = (ROOT / "docs/addons/team.md").read_text().split("## Start in five minutes\n")[1].split("\n## ")[0]
    _, serve, add, work, look, _ = (textwrap.dedent(block) for block in re.findall(r"(?:^    .*\n)+", steps, re.M))
    serve = serve.replace("serve", f"serve --address {LocalNode(shell.folder, 128).ip}")
    shell.type(serve, "serve")
    reached(lambda: "Ctrl-C ends it" in shell.read("serve"))
    assert shell.type(add).wait(PATIENCE_S) == 0
    agents = [shell.type(work, "work") for _ in "12"]
    assert [agent.wait(PATIENCE_S) for agent in agents] == [0, 0]
    assert sorted(re.findall("done: Write a haiku about (.*)", shell.read("work"))) == [
        "clocks", "leaders", "leases", "locks", "sleep",
    ]  # fmt: skip
    assert shell.type(look, "look").wait(PATIENCE_S) == 0
    assert "tasks       5 completed\n" in shell.read("look")


def test_results_go_from_task_to_task(team: Shell) -> None:
    """A list becomes tasks, no text becomes an option, 75 uses no try, and a later task reads a result."""
    (team.folder / "plan.md").write_bytes(b"\xef\xbb\xbf- [x] old\r\n- --version\r\n")
    assert team.run("add", "--each", "--file", "plan.md", "--tries", "1", "--pause", "0.1").out == "T-1\n"
    team.run("add", "--id", "next", "--after", "T-1", "--", "- a\n- b")
    script = """test -e again || { touch again; exit 75; }
        test -z "$KINGSLAYER_TASK_AFTER" || kingslayer team show --result $KINGSLAYER_TASK_AFTER; echo "[$1]" """
    assert team.run("work", "--", "sh", "-c", script, "sh", "{task}").code == 0
    assert team.run("show", "next").out.endswith("Result:\n[ --version]\n[ - a\n- b]\n")


def test_a_running_agent_claims_and_ends_tasks(team: Shell) -> None:
    """Its claim outlasts the command, and only its own name can end it."""
    team.run("add", "x")
    assert team.run("claim").out == "T-1\nx\n"
    assert team.run("done", "T-1", "--as", "bob").code == 1
    assert team.run("done", "T-1", "-hello").out == "T-1 is completed\n"


@pytest.mark.parametrize("victims", ["both", pytest.param("supervisor", marks=pytest.mark.soak)])
def test_children_do_not_outlive_their_supervisor(team: Shell, victims: str) -> None:
    """After kill -9, those in a session of their own and those without the environment end, too."""
    children = "setsid sh -c 'echo $$ >> pids; exec sleep 100' & env -i /bin/sh -c 'echo $$ >> pids; exec sleep 100'"
    agent = team.start("lead", "boss", "--", "sh", "-c", f"echo $PPID > supervisor; {children}; true")
    reached(lambda: team.read("pids").count("\n") == 2)
    if victims == "both":
        agent.send_signal(signal.SIGSTOP)
    os.kill(int(team.read("supervisor")), signal.SIGKILL)
    if victims == "both":
        agent.kill()
    reached(lambda: all(set(thread_states(int(pid))) <= {"Z"} for pid in team.read("pids").split()))


@pytest.mark.soak
def test_each_repository_finds_its_own_team(shell: Shell) -> None:
    """A later service takes no tasks from an earlier one, `init` separates two teams, and a folder is served once."""

    def run(place: str, line: str) -> str:
        (shell.folder / "said").unlink(missing_ok=True)
        assert shell.type(f"cd {place}\n{line}\n", "said").wait(PATIENCE_S) == 0, shell.read("said")
        return shell.read("said")

    ip = LocalNode(shell.folder, 128).ip
    for name, port in ("a", 7410), ("b", 7420):
        run(".", f"git init -q {name}")
        shell.type(
            f"cd {name}\n\nexec kingslayer team serve --address {ip} --port {port} --data ../{name}.d", f"{name}.log"
        )
        reached(partial(says, shell, f"{name}.log", "Ctrl-C ends it"))
    assert gives(shell.run("serve", "--data", "a.d", "--port", "7430").err, "a.d", "already")
    run(".", "git init -q c")
    run("c", "kingslayer team init")
    assert [run(place, f"kingslayer team add {place}") for place in "abc"] == ["T-1\n"] * 3
    assert [*shell.tasks()] == ["b"]
    assert shell.run("show", "T-1", "--on", "a.d", "--json").out.startswith('{"id":"T-1","payload":"a"')
    run("c", "kingslayer team --on ../a.d guard")
    hold = (
        "kingslayer team hold src -- kingslayer team hold docs x -- git -c user.name=x -c user.email=x@x commit -qm x"
    )
    run("c", f"touch src docs; git add .; {hold}")
    run("c", "echo x > src; kingslayer team hold src -- sh -c 'touch held; until test -e go; do sleep 0.1; done' &")
    reached((shell.folder / "c/held").exists)
    refused = run("c", "! git -c user.name=x -c user.email=x@x commit -am x && true")
    (shell.folder / "c/go").touch()
    assert "holds src" in refused
    (shell.folder / "gitconfig").write_text(f"[core]\nhooksPath = {shell.folder}/hooks\n")
    shell.environment["GIT_CONFIG_GLOBAL"] = str(shell.folder / "gitconfig")
    assert gives(run("a", "! kingslayer team guard && true"), "core.hooksPath")


@pytest.mark.soak
def test_a_restored_folder_repeats_no_epoch(team: Shell) -> None:
    """A restart keeps counting, and a copy of the folder goes on above all epochs that it lacks."""
    lead, data = ("lead", "boss", "--", "sh", "-c", "echo $KINGSLAYER_EPOCH"), team.folder / "kingslayer/team"
    team.close()
    shutil.copytree(data, team.folder / "copy")
    team.serve()
    assert team.run(*lead).out == "1\n"
    assert "agent" not in json.loads((data / "leaders/boss.json").read_text())
    team.close()
    shutil.rmtree(data)
    (team.folder / "copy").rename(data)
    team.serve()
    assert int(team.run(*lead).out) > 1


def test_a_node_with_an_old_secret_is_not_told_to_go_on_alone(team: Shell) -> None:
    """After the other node went on alone, `serve` and the commands give the real reason."""
    address = team.read("kingslayer/team/service").strip()
    team.serve("--port", "7410", "--data", "lost", "--join", address)
    reached(lambda: "," in team.read("lost/service"))
    team.close()
    team.serve("--alone")
    team.start("serve", "--data", "lost", output="returned")
    reached(lambda: "another secret" in team.read("returned"))
    assert "--alone" not in team.read("returned")
    assert json.loads(team.run("health", "--json", "--on", "lost").out)["refusal"]


@pytest.mark.soak
def test_nodes_that_are_lost_for_good(team: Shell) -> None:
    """The status names a node that is down and a missing majority; the last node goes on alone, with all tasks."""
    (address,) = re.findall(r"export KINGSLAYER_TEAM=(\S+)", team.read("serve"))
    team.run("add", "x")
    nodes = [team.serve("--port", port, "--data", port, "--join", address) for port in ("7410", "7420")]
    reached(lambda: team.run("health").out.startswith("3 of 3 nodes up\n"))
    nodes[1].kill()
    reached(lambda: "2 of 3 nodes up; node 3 (" in team.run().out)
    assert gives(team.run("remove-node", "2").err, 2, "majority")
    assert team.run("remove-node", "3").code == 0
    team.close()
    node = team.start("serve", "--data", "7410", output="without")
    reached(lambda: "there is no majority" in team.read("without"))
    assert "1 of 2" in team.run("tasks").err
    node.terminate()
    node.wait(PATIENCE_S)
    team.serve("--data", "7410", "--alone")
    assert team.run("export", "backup").code == 0
    assert gives(team.run("export", "backup").err, "backup", "--force")
    assert team.run("export", "backup", "--force").code == 0
    assert team.run("import", "backup", "--project", "copy").out == "Imported 1 task\n"
    team.close()
    team.serve("--data", "7410")
    assert [*team.tasks()] == ["x"]
