"""What `kingslayer team` shows, as lines of text."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from kingslayer.addons.team.leaders.leaderships import LEADER, SUBTREE
from kingslayer.addons.team.service.node_health import Health
from kingslayer.addons.team.storage.records import DEFAULT_PROJECT
from kingslayer.addons.team.tasks.board import TaskInfo
from kingslayer.addons.team.tasks.cards import STATES
from kingslayer.addons.team.team import TeamStatus

DAY_S: Final = 86_400
TEXT_CHARS: Final = 60
WIDE_CHARS: Final = 90
EVENTS: Final = 5
"""This many events of each election are shown."""


def status_lines(status: TeamStatus) -> Iterator[str]:
    """Yield who leads, how the tasks stand, and who is here."""
    if status.project != DEFAULT_PROJECT:
        yield f"{'project':<12}{status.project}"
    if status.health and not (status.health.healthy and status.health.member_count == 1):
        yield f"{'service':<12}{status.health.summary}"
    for leader in status.leaders:
        who = f"{leader.agent}, epoch {leader.epoch}" if leader.agent else "nobody leads"
        yield f"{leader.name:<11} {who}{_since(leader.since_s, status.at_s)}"
        for event in leader.events[-EVENTS:]:
            yield f"{'':12}{time.strftime('%H:%M:%S', time.localtime(event.at_s))}  {shortened(event.text, WIDE_CHARS)}"

    yield f"{'tasks':<12}{counted(status.counts) or 'none'}"
    leader_capabilities = {LEADER + leader.name for leader in status.leaders if leader.agent}
    capability_sets = [{*agent.can, *leader_capabilities} for agent in status.agents]
    for name, needs in status.needs.items():
        is_doable = any({need for need in needs if not need.startswith(SUBTREE)} <= can for can in capability_sets)
        if not is_doable:
            yield f"{'':12}{name} waits for an agent that can {', '.join(needs)}"
    for task in status.tasks:
        if task.state == "claimed" and all(agent.name != task.agent for agent in status.agents):
            yield f"{'':12}{task.id} is claimed by {task.agent}{_since(task.since_s, status.at_s)}"

    yield f"{'agents':<12}{len(status.agents) or 'none'}"
    for agent in status.agents:
        leads = {leader.name for leader in status.leaders if leader.agent == agent.name}
        doing = [f"{'leads' if name in leads else 'waits to lead'} {name}" for name in agent.stands]
        doing += [
            f"{task.id}{_since(task.since_s, status.at_s)}"
            for task in status.tasks
            if task.state == "claimed" and task.agent == agent.name
        ]
        doing += [f"holds {', '.join(hold.patterns)}" for hold in status.holds if hold.agent == agent.name]
        doing += [f"waits to hold {', '.join(agent.wants)}"] if agent.wants else []
        traits = [f"can {', '.join(agent.can)}"] if agent.can else []
        traits += [f"load {agent.load:.1f}"]
        yield f"  {agent.name}  {', '.join(doing) or 'idle'}  ({'; '.join(traits)})"


def counted(counts: Mapping[str, int]) -> str:
    """Return how many tasks have each state."""
    return ", ".join(f"{counts[state]} {state}" for state in STATES if counts.get(state))


def health_lines(health: Health) -> Iterator[str]:
    """Yield a summary, and a line for each node."""
    yield health.summary
    for member in health.members:
        if member.name == health.leader:
            state = "leads"
        elif member.healthy:
            state = "up"
        else:
            state = "down"
        seen = "" if member.healthy or member.last_seen_s is None else f", last seen {member.last_seen_s:.0f} s ago"
        load = f", {member.load:g} requests per second" if member.healthy and member.load is not None else ""
        yield f"  node {member.id}  {member.name}  {state}{seen}{load}"


def task_lines(tasks: Sequence[TaskInfo], now_s: float, states: Collection[str] = ()) -> Iterator[str]:
    """Yield a line for each task, or for those in some states, and one more for who has it or what went wrong."""
    width = max([6, *(len(task.id) + 1 for task in tasks)])
    state_of = {task.id: task.state for task in tasks}
    for task in (task for task in tasks if not states or task.state in states):
        needs = f"  (needs {', '.join(task.needs)})" if task.needs else ""
        yield f"{task.id:<{width}}{task.state:<11}{shortened(text_of(task.payload))}{needs}"
        if detail := _detail(task, now_s):
            stuck = state_of.get(task.waits_for) in ("failed", "cancelled")
            yield f"{'':{width + 11}}{detail}{f', which is {state_of[task.waits_for]}' if stuck else ''}"


def one_task_lines(task: TaskInfo, now_s: float) -> Iterator[str]:
    """Yield all that is known of a task."""
    yield f"{task.id} is {', '.join(filter(None, [task.state, _detail(task, now_s)]))}"
    facts = {
        "type": task.type,
        "added": _date_and_time(task.created_s),
        "deadline": _date_and_time(task.deadline_s),
        "timeout": task.timeout_s and f"{task.timeout_s:g} s",
        "priority": task.priority,
        "affinity": task.affinity,
        **{name: ", ".join(getattr(task, name)) for name in ("after", "needs", "preferred", "excluded")},
    }
    yield from (f"{name:<11}{fact}" for name, fact in facts.items() if fact)
    yield from ("", *_lines(text_of(task.payload)), *([""] if task.events else []))
    for event in task.events:
        why = _last_line(event.text)
        colon = ": " if event.by and why else ""
        yield f"{_date_and_time(event.at_s)}  {event.what:<11}{event.by}{colon}{why}".rstrip()
    if task.text and task.state != "cancelled":
        yield from ("", "Last failure:", *_lines(task.text))
    if task.result is not None:
        yield from ("", "Result:", *_lines(text_of(task.result)))


def _lines(text: str) -> list[str]:
    return text.rstrip("\n").split("\n")


def _last_line(text: str) -> str:
    return shortened((text.strip().splitlines() or [""])[-1], WIDE_CHARS)


def _detail(task: TaskInfo, now_s: float) -> str:
    """Return the remark on a task's state: who has the task, what it waits for, or why it failed."""
    if task.state == "claimed":
        return f"by {task.agent}{_since(task.since_s, now_s)}"
    if task.state == "waiting":
        return f"after {task.waits_for}"
    if task.state == "cancelled":
        return task.text
    why = _last_line(task.text) or "no output"
    last_event = next((event.what for event in reversed(task.events) if event.what != "edited"), "")
    if task.state == "failed" and last_event in ("set aside", "expired"):
        return f"{last_event}: {why}"
    details = []
    if task.failures > 0 and task.state != "completed":
        details.append(f"failed {task.failures} of {task.tries} times: {why}")
    if task.not_before_s:
        details.append(f"paused for {task.not_before_s - now_s:.0f} s")
    if task.is_stopping:
        details.append("its last agent has not stopped yet")
    return "; ".join(details)


def _date_and_time(at_s: float | None) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_s)) if at_s else ""


def text_of(payload: Any) -> str:
    """Return a task's work as text."""
    return payload if isinstance(payload, str) else msgspec.json.encode(payload).decode()


def shortened(text: str, chars: int = TEXT_CHARS) -> str:
    """Return the first line of a text, or as much of it as fits."""
    first, *more = text.splitlines() or [""]
    return f"{first[:chars]}…" if more or len(first) > chars else first


def _since(at_s: float | None, now_s: float) -> str:
    """Return a time of day; with the date if it was not within the last day."""
    if at_s is None:
        return ""
    return time.strftime(
        ", since %H:%M" if abs(now_s - at_s) < DAY_S else ", since %Y-%m-%d %H:%M", time.localtime(at_s)
    )
