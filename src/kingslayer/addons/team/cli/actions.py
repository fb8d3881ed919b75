"""What the commands `kingslayer team …` do that run other commands, or wait. main.py has their options."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import time
from asyncio.subprocess import PIPE
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from kingslayer.addons.team.cli.view import shortened, text_of
from kingslayer.addons.team.commands import commands
from kingslayer.addons.team.leaders.elections import POLL_S, replaced
from kingslayer.addons.team.leaders.leader_state import LeaderState
from kingslayer.addons.team.leaders.leaderships import LEADER, SUBTREE
from kingslayer.addons.team.leaders.leading import Leading, SteppedDownError
from kingslayer.addons.team.leases.keeping import LeaseLostError
from kingslayer.addons.team.service import places, service
from kingslayer.addons.team.service.places import AGENT, EPOCH, LEADS, VARIABLE, default_folder, leader_file
from kingslayer.addons.team.storage.calls import UnreachableError
from kingslayer.addons.team.tasks.claims import ClaimedTask
from kingslayer.addons.team.tasks.plans import blocked
from kingslayer.addons.team.team import Team, connect
from kingslayer.api.errors import UsageError
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say
from kingslayer.text.text_files import read_text

T = TypeVar("T")

WATCH_S: Final = 1.0
FAILURES_MAX: Final = 3
"""After this many failures in a row, of several tasks, an agent stops: probably its command is wrong."""
FAILURE_PAUSE_S: Final = 2.0
"""After a failure, an agent pauses, so that another one can try the task."""
RESPAWN_PAUSE_S: Final = 3.0
"""After a leader's command failed for the first time, so that another candidate can lead. Each time it is doubled."""
RESPAWN_PAUSE_MAX_S: Final = 60.0
RESPAWNS_MAX: Final = 20
"""After this many failures in a row, which take a quarter of an hour, a leader's command is not started again."""
SETTLED_S: Final = 600.0
"""A command that ran this long before it failed begins a new row."""
PAUSING_LEASE_MIN_S: Final = 1.0
"""Under a shorter lease, a command that pauses whenever the lease may have ended would hardly ever run."""
DECIDED_S: Final = 10.0
"""How long a command waits for the outcome of an election."""
NOT_NOW: Final = 75
"""The exit code EX_TEMPFAIL, with which a command postpones its task."""
LISTED_MAX: Final = 10


def on_team(address: str, use: Callable[[Team], Coroutine[Any, Any, T]], project: str = "", name: str = "") -> T:
    """Connect to a team, and return `use(team)`. Child processes inherit the team's address and project."""

    async def joined() -> T:
        place = places.find(address, project)
        async with connect(place.address, project=place.project, name=name) as team:
            os.environ.update({VARIABLE: place.address, places.PROJECT: place.project})
            try:
                return await use(team)
            except UnreachableError as error:
                raise await _explained(team, error) from None

    try:
        return _run(joined())
    except UnicodeEncodeError as error:
        raise UsageError(
            f"{error.object!r} is not valid UTF-8", "check that your terminal and your locale use UTF-8"
        ) from None


async def _explained(team: Team, error: UnreachableError) -> UnreachableError:
    """Return a better error if the service does not answer because it has no majority."""
    with suppress(UnreachableError):
        if not (health := await team.health()).has_majority:
            return UnreachableError(f"the team's service cannot answer: {health.summary}", health.advice)
    return error


async def work(
    team: Team, command: Sequence[str], can: Sequence[str], steal_min: float, *, once: bool, wait: bool
) -> int:
    """Do tasks with a command, and return the exit code. In the command of a leader, this does the leader's tasks."""
    results: list[bool] = []
    failed: list[str] = []  # the tasks of the last tries, since one succeeded
    async for task in team.work(can, wait=wait, steal_s=60 * steal_min):
        _tell(f"{team.me} does {task.id}: {shortened(text_of(task.payload))}")
        async with task:
            is_completed = await _do(task, command, team.me)

        # None means that the command has postponed the task.
        if is_completed is None and not once:
            await asyncio.sleep(task.pause_s)  # what stopped this command would stop the next one
            continue
        if is_completed is None:
            return NOT_NOW
        results.append(is_completed)
        if once:
            break
        failed = [] if is_completed else [*failed, task.id]
        is_command_suspect = len(failed) >= FAILURES_MAX and len({*failed}) > 1
        if is_command_suspect:
            _tell(f"{len(failed)} tries in a row failed, so this agent stops. Check the command that it runs")
            break
        if not is_completed:
            await asyncio.sleep(FAILURE_PAUSE_S)
    if results:
        _tell(f"{results.count(True)} of {len(results)} tries succeeded")
    if not (once and results):
        await _explain_remaining_tasks(team, can, has_worked=bool(results))
    return 0 if all(results) else 1


async def _explain_remaining_tasks(team: Team, can: Sequence[str], *, has_worked: bool) -> None:
    """Print why this agent leaves tasks undone: it lacks a capability, others have them, or they wait for tasks."""
    status = await team.summary()
    if not has_worked:
        lacking = {need for needs in status.needs.values() for need in needs} - {*can}
        reserved = {need for need in lacking if need.startswith((LEADER, SUBTREE))}
        hint = (
            f". Other tasks need an agent that can {', '.join(sorted(lacking - reserved))}: see --can"
            if lacking - reserved
            else ""
        )
        if reserved:
            hint += (
                f". Other tasks are reserved for {', '.join(sorted(reserved))}: "
                "to do them, run `work` under `kingslayer team lead`"
            )
        _tell(f"there is no task for this agent{hint}")
    if busy := [f"{task.id} ({task.agent})" for task in status.tasks[:LISTED_MAX]]:
        _tell(f"Others still work on {', '.join(busy)}. With --wait, this agent would take over if one of them dies")
    waiting = status.counts.get("waiting", 0)
    has_dead_ends = waiting and {"failed", "cancelled"} & status.counts.keys()
    if stuck := blocked(await team.tasks()) if has_dead_ends else {}:
        causes = ", ".join(sorted({*stuck.values()})[:LISTED_MAX])
        _tell(f"Tasks that wait for a failed or cancelled task ({causes}): {len(stuck)}. See `retry` and `edit`")
    if (waiting := waiting - len(stuck)) > 0:
        _tell(f"Tasks that wait for others: {waiting}. With --wait, this agent would do them when they are ready")


async def _do(task: ClaimedTask, command: Sequence[str], agent: str) -> bool | None:
    """Run the command for a task, and report its end. Return whether the task is completed; None if it is postponed."""
    text = text_of(task.payload).replace("\0", " ")
    variables = {
        "KINGSLAYER_TASK": text,
        "KINGSLAYER_TASK_ID": task.id,
        "KINGSLAYER_TASK_TYPE": task.type,
        "KINGSLAYER_TASK_AFTER": " ".join(task.after),
        places.NAME: agent,
        AGENT: agent,
    }
    words = [_with_task_text(word, text) for word in command]
    until_s = (lambda: task.until_s) if task.lease_s >= PAUSING_LEASE_MIN_S else (lambda: inf)
    running = asyncio.create_task(commands.run(words, variables, output=PIPE, until_s=until_s, pauses=True))
    losing = asyncio.create_task(task.lost.wait())
    try:
        await asyncio.wait([running, losing], return_when=asyncio.FIRST_COMPLETED)
    finally:
        losing.cancel()
        running.cancel()  # if it has not ended, the command ends now
        await commands.ended(running)

    if running.cancelled():
        _tell(f"{task.id}: ended the command, because {task.lost_to}")
        return False
    code, output, stdout = running.result()
    if code == NOT_NOW:
        is_accepted = await task.postpone(text=output)
    else:
        task.result = stdout or None
        is_accepted = await (task.fail(output or f"exit code {code}") if code else task.complete())
    outcome = f"failed with exit code {code}" if code else "completed"
    outcome = f"not now; it pauses for {task.pause_s:.0f} s" if task.is_postponed else outcome
    _tell(
        f"{task.id}: {outcome}"
        if is_accepted
        else f"{task.id}: the command's outcome does not count, because {task.lost_to}"
    )
    return None if task.is_postponed else is_accepted and not code


def _with_task_text(word: str, text: str) -> str:
    """Put a task's text into a word of a command. A space before a leading dash keeps it from becoming an option."""
    filled = word.replace(commands.TASK, text)
    return f" {filled}" if filled.startswith("-") and not word.startswith("-") else filled


async def lead(
    team: Team,
    name: str,
    command: Sequence[str],
    can: Sequence[str],
    lease_s: float,
    load_max: float,
    *,
    respawn: bool,
    load_file: Path | None = None,
) -> int:
    """Run a command whenever this agent leads, until the command ends by itself. Return its exit code.

    Raises:
        LeaseLostError: another agent was elected while this one stood still or was cut off.
    """
    background = [asyncio.create_task(_copy_state(team, name))]
    if load_file:
        background.append(asyncio.create_task(_report_load(team, load_file)))
    failures = 0
    try:
        while True:
            try:
                async with team.lead(name, lease_s, can, load_max) as leadership:
                    _tell(f"{team.me} leads {name} at epoch {leadership.epoch}")
                    began_s = time.monotonic()
                    code = await _run_leader(name, command, leadership, team.me)
                    if leadership.key.has_time() and not (code and respawn):
                        return code
                    # The command failed by itself, unless it was stopped because the lease was running out.
                    failed = leadership.key.has_time()
                    if failed:
                        if time.monotonic() - began_s >= SETTLED_S:
                            failures = 0
                        failures += 1
                        await leadership.tell(f"the command of {team.me} failed with exit code {code}")
                        if failures >= RESPAWNS_MAX:
                            _tell(
                                f"the command failed {failures} times in a row, so this agent stops. Check the command"
                            )
                            return code
                        _tell(f"the command failed with exit code {code}. Whoever leads next starts it again")
                if failed:
                    await asyncio.sleep(min(RESPAWN_PAUSE_S * 2 ** (failures - 1), RESPAWN_PAUSE_MAX_S))
                    continue
            except SteppedDownError as error:
                _tell(f"{error.message}. Waiting to lead again")
                continue
            except LeaseLostError:
                pass

            # The lease was lost, or was about to run out.
            await _end_if_replaced(team, name, leadership.epoch)
            _tell(
                f"{team.me} may no longer be the leader of {name}, and has stopped the command. Waiting to lead again"
            )
    finally:
        for job in background:
            job.cancel()
        await _update_state_file(team, name)


async def _run_leader(name: str, command: Sequence[str], leadership: Leading, agent: str) -> int:
    """Run the leader's command, at most until the lease ends, and return its exit code."""
    variables = {LEADS: name, EPOCH: str(leadership.epoch), "KINGSLAYER_NOTES": leadership.notes, AGENT: agent}
    variables[places.LEADS_IN] = places.find().label
    key = leadership.key
    ended = await commands.run(command, variables, stop_s=key.stop_s, until_s=lambda: key.until_s, is_talking=True)
    return ended.code


async def _end_if_replaced(team: Team, name: str, epoch: int) -> None:
    """Look who leads, as soon as the service answers.

    Raises:
        LeaseLostError: somebody else was elected since.
    """
    while True:
        with suppress(UnreachableError):
            state = await team.leader(name)
            if state.epoch > epoch:
                raise replaced(state, epoch)
            return


async def _report_load(team: Team, path: Path) -> None:
    """Keep reporting the number in a file as this agent's load."""
    if not path.is_file():
        _tell(f"{path} does not exist yet. Until it does, the machine's load counts")
    has_warned = False
    while True:
        try:
            if not path.is_file():
                await team.report_load(None)
            elif text := read_text(path, "").strip():  # the file is empty while a shell rewrites it
                await team.report_load(float(text))
                has_warned = False
        except (OSError, ValueError, UsageError):
            if not has_warned:
                _tell(f"{path} has no valid load, so the last one counts. Write a number such as 0.8 into it")
            has_warned = True
        await asyncio.sleep(WATCH_S)


async def _copy_state(team: Team, name: str) -> None:
    """Keep a copy of the election's state in a file, for people. No program reads it."""
    last = None
    while True:
        last = await _update_state_file(team, name, last)
        await asyncio.sleep(WATCH_S)


async def _update_state_file(team: Team, name: str, last: LeaderState | None = None) -> LeaderState | None:
    """Write the election's state to its file if it differs from `last`. Return the state, or `last` on an error."""
    with suppress(UnreachableError, OSError, TimeoutError):
        async with asyncio.timeout(WATCH_S):
            state = await team.leader(name)
        if state != last:
            places.write_private(
                leader_file(name, team.project), msgspec.json.format(msgspec.json.encode(state).decode())
            )
        return state
    return last


async def elect(team: Team, name: str, reason: str, needs: Sequence[str], to: str = "") -> None:
    """Ask for the best leader, and tell who leads then."""
    await team.elect(name, reason, needs, to)
    await _tell_outcome(team, name)
    able = {capability for agent in (await team.summary()).agents if name in agent.stands for capability in agent.can}
    if missing := [need for need in needs if need not in able]:
        say(f"No candidate can {', '.join(missing)}")


async def vote(team: Team, name: str, candidate: str) -> None:
    """Vote, and tell who leads then."""
    await team.vote(name, candidate)
    await _tell_outcome(team, name)


async def _tell_outcome(team: Team, name: str) -> None:
    """Wait a limited time for the election to be decided, and print who leads."""
    state = await team.leader(name)
    with suppress(TimeoutError):
        async with asyncio.timeout(max(DECIDED_S, 2 * (state.lease_s or 0))):
            # A wish is a pending request for another leader.
            while state.wish or state.agent is None:
                await asyncio.sleep(POLL_S)
                state = await team.leader(name)
    undecided = ", and has not made way yet" if state.wish else ""
    leader = f"{state.agent} leads {name} at epoch {state.epoch}{undecided}" if state.agent else f"nobody leads {name}"
    say(one_line(leader))


async def note(team: Team, text: str) -> None:
    """Leave notes for the next leader. Only the command of a leader can do that.

    Raises:
        UsageError: this is not a command of a leader.
        LeaseLostError: another agent leads now.
    """
    name = os.environ.get(LEADS)
    epoch = os.environ.get(EPOCH)
    if not name or not epoch or not epoch.isdecimal():
        raise UsageError(
            "only a leader can leave notes", "write notes from within the command that `kingslayer team lead` runs"
        )
    await team.note(name, int(epoch), text)


async def hold(team: Team, patterns: Sequence[str], lease_s: float, command: Sequence[str], wait_s: float = inf) -> int:
    """Run a command while this agent holds files, and return its exit code.

    Raises:
        HeldError: another agent still holds a file after `wait_s`.
        LeaseLostError: the command was ended, because another agent may hold the files soon.
    """
    async with team.hold(patterns, lease_s, wait_s=wait_s) as lease:
        _tell(f"{team.me} holds {', '.join(patterns)}")
        variables = {AGENT: team.me, places.HOLDS: f"{os.environ.get(places.HOLDS, '')} {lease.name}"}
        ended = await commands.run(
            command, variables, stop_s=lease.stop_s, until_s=lambda: lease.until_s, is_talking=True
        )
        if not lease.has_time():
            raise LeaseLostError(
                f"{team.me} may have lost its hold on {patterns[0]!r} because its lease was not renewed in time, "
                "so it has stopped the command"
            )
        return ended.code


def serve(ip: str, port: int | None, data: Path | None, join: str | None, *, is_alone: bool = False) -> None:
    """Run the service on this machine until Ctrl-C. `join` is None to join nothing, and "" to join $KINGSLAYER_TEAM."""
    folder = places.current_folder() / (data or default_folder())
    if join == "":
        if not os.environ.get(VARIABLE):
            raise UsageError(
                f"--join needs the variable {VARIABLE}, with the address of the service to join",
                "run the `export` line that `kingslayer team serve` printed on the first machine",
            )
        join = places.address_of(os.environ[VARIABLE])
    elif join and "@" in join:
        _tell(
            "warning: the address after --join contains a secret, which `ps` shows to all users. "
            f"Put the address into {VARIABLE}, and give --join without a value"
        )
    join = join or ""
    ip = ip or service.own_ip(folder, join)
    port = port or service.own_port(folder)

    def ready(address: str) -> None:
        say(f"The team's service runs at {ip}:{port}. Its data are in {one_line(str(folder))}")
        say("On this machine, all commands find it. Try this in another terminal:")
        say('    kingslayer team add "say hello"')
        if ip != service.LOOPBACK:
            say("On other machines, type this first. Keep it secret: whoever has it can give work to agents.")
            say(f"    export {VARIABLE}={address}")
            say("The service goes on if one of three machines fails. To add a machine, type there also:")
            say("    kingslayer team serve --join")
        elif other := service.address_for_others():
            say("Other machines cannot reach it. To let them, start it like this:")
            say(f"    kingslayer team serve --address {other}")
        if is_alone:
            say("This node is the only one, and the service has a new secret. Delete the folders of the lost nodes.")
        say("Ctrl-C ends it, and its data stay.")

    with suppress(KeyboardInterrupt):
        _run(service.serve(ip, port, folder, join, ready, is_alone=is_alone))


class _OneLine(logging.Formatter):
    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 (logging's name)
        return one_line(record.message)


def _run(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine. SIGTERM and SIGHUP are like Ctrl-C: everything that was started ends first."""
    handler = logging.StreamHandler()
    handler.setFormatter(_OneLine())
    logging.basicConfig(handlers=[handler], level=logging.INFO)

    async def interruptible() -> T:
        task = asyncio.current_task()
        assert task is not None
        for number in (signal.SIGTERM, signal.SIGHUP):
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)
        return await work

    try:
        return asyncio.run(interruptible())
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None


def _tell(text: str) -> None:
    """Print what happens, beside the output of commands."""
    say(one_line(text), err=True)
