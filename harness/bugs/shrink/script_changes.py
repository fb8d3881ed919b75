"""The smaller forms of a script. Pure functions."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.history.scripts import Lines, ScriptMistake, faults_in, is_fault
from kingslayer.workloads.scripts.given import given_script
from kingslayer.workloads.scripts.script import LASTING, OF_EXPIRY, Milestone, Script, Ttl, parts_of, script, together
from kingslayer.workloads.scripts.source import ScriptSource

ALL_SUBSETS_MAX: Final = 10
"""Up to this many steps, each subset of them is a candidate. Longer scripts first lose runs of adjacent steps."""


def size(lines: Lines) -> tuple[int, int, int]:
    """Return the key that sorts simpler scripts first."""
    return len(faults_in(lines)), len(lines), sum(len(parts_of(line)) for line in lines)


def playable(lines: Lines, source: ScriptSource) -> Lines:
    """Return a workload's own script without the arguments and the steps that the service lacks."""
    while lines:
        try:
            given_script(lines, source)
        except ScriptMistake as mistake:
            position = mistake.position
            # A service that lacks a task's field ignores it, so only the field goes. Any other unsupported step is
            # never sent, so the whole line goes.
            without_fields = re.sub(r" (priority|deadline|retries)=\w+", "", lines[position])
            kept = () if without_fields == lines[position] else (without_fields,)
            lines = lines[:position] + kept + lines[position + 1 :]
        except UsageError:
            return ()
        else:
            break
    return lines


def smaller(lines: Lines, source: ScriptSource) -> list[Lines]:
    """Return the candidates that may replace a script.

    The smallest and the largest take turns: a small one may end the search, and a large one most likely advances it.
    """
    changed = dict.fromkeys((*_without_steps(lines), *_without_a_part(lines)))
    possible = [candidate for candidate in changed if _is_worth_playing(candidate, source)]
    whole = script(*lines)
    ordered = sorted(
        (candidate for candidate in possible if not _relies_on_outage(script(*candidate), whole)), key=size
    )
    from_both_ends = itertools.chain.from_iterable(zip(ordered, reversed(ordered), strict=True))
    return [*dict.fromkeys(from_both_ends)]


def outlasting(lines: Lines) -> Lines:
    """Return a script with medium instead of short TTLs before its first fault, so that the holds outlast the fault.

    A bug may need a hold that is valid at the recovery. A short one would miss it once the server recovers more slowly.
    A script that waits for an expiry before the fault stays as it is.
    """
    first_fault = next((position for position, line in enumerate(lines) if is_fault(line)), 0)
    before_fault = script(*lines[:first_fault])
    if before_fault.last_ttl is not Ttl.SHORT or before_fault.awaits(*OF_EXPIRY):
        return lines
    return (
        *(line.replace(f"ttl={Ttl.SHORT}", f"ttl={Ttl.MEDIUM}") for line in lines[:first_fault]),
        *lines[first_fault:],
    )


def _without_steps(lines: Lines) -> Iterator[Lines]:
    """Yield each proper subset of a short script's steps, or a long script without each run of adjacent steps."""
    if len(lines) <= ALL_SUBSETS_MAX:
        for count in range(1, len(lines)):
            yield from itertools.combinations(lines, count)
        return
    for start, stop in itertools.combinations(range(len(lines) + 1), 2):
        yield lines[:start] + lines[stop:]


def _without_a_part(lines: Lines) -> Iterator[Lines]:
    """Yield the script without one part of a step, for each step that has several parts and is no fault."""
    for position, line in enumerate(lines):
        parts = parts_of(line)
        if len(parts) > 1 and not is_fault(line):
            for kept in itertools.combinations(parts, len(parts) - 1):
                yield (*lines[:position], together(*kept), *lines[position + 1 :])


def _is_worth_playing(lines: Lines, source: ScriptSource) -> bool:
    """Return whether a script is valid, ends with a request, and does not wait for a long hold to expire."""
    try:
        steps = given_script(lines, source).steps
    except UsageError:
        return False
    awaited_ttls = [Script(steps[:position]).last_ttl for position, step in enumerate(steps) if step.awaits(*OF_EXPIRY)]
    return bool(steps[-1].requests) and Ttl.LONG not in awaited_ttls


def _relies_on_outage(candidate: Script, whole: Script) -> bool:
    """Return whether a candidate has lost a step that made the script independent of how long an outage takes.

    It might reproduce the bug today, and would pass on a server that only starts faster or more slowly.
    """
    if not candidate.awaits(Milestone.FAULT_BEGINS):
        return False
    has_lost_ttl = _has_lasting_hold(whole) and not _has_lasting_hold(candidate)
    has_lost_wait = whole.awaits(*OF_EXPIRY) and not candidate.awaits(*OF_EXPIRY)
    return has_lost_ttl or (has_lost_wait and candidate.awaits(Milestone.AGED))


def _has_lasting_hold(played: Script) -> bool:
    """Return whether a script requests one of the LASTING TTLs before its first fault."""
    before_fault = Script(tuple(itertools.takewhile(lambda step: not step.is_fault, played.steps)))
    return any(request.ttl in LASTING for request in before_fault.requests)
