"""Enumerates the races of a hold, which are each pair of its requests in each standing; and its reuse and crowds.

A pair is sent through one node and through several, while a rival asks for the key. Races repeat on fresh keys for
about six seconds, so a slow server gets fewer. With `portable_grants`, a second client sends a request about the
holder's grant, marked `twin_of`. Only the effect of that request is judged, and not its answer.

In a crowd, up to 130 holds last while others expire, and five clients wait for one lock. Then up to 300 holds are
abandoned together. A service may refuse some, and may free them in batches, but each must come back.
"""

from __future__ import annotations

import itertools
from typing import Final

from kingslayer.checkers.locks.specification import GrantState
from kingslayer.checkers.races import CROWD, HEALTHY_CROWD, RACE, REUSE
from kingslayer.workloads.holds.operations import HoldOperations, line
from kingslayer.workloads.scripts.script import Script, script, together
from kingslayer.workloads.scripts.source import CROWD_SIZE, HEALTHY_CROWD_SIZE

WAITERS: Final = 5
"""How many requests wait for one key. Each release must wake the next one."""


def of_valid_holds(operations: HoldOperations) -> list[Script]:
    """Return the races with a rightful holder, and the race for a key that the service has never seen."""
    scripts = [_probed(operations, lines) for lines in _races(operations, GrantState.VALID)]
    if operations.is_contended:
        scripts.append(_probed(operations, [together(*map(operations.rival, "abc"))]))
    return scripts


def of_released_holds(operations: HoldOperations) -> list[Script]:
    """Return the races after a release."""
    return [_probed(operations, lines) for lines in _races(operations, GrantState.FREE)] if operations.end else []


def that_wait(operations: HoldOperations, *, expires: bool) -> list[Script]:
    """Return the races after an expiry, and those after which a rival waits to see that the key becomes free."""
    if not expires:
        return []
    after_expiry = [*_races(operations, GrantState.TAKEN), *_races(operations, GrantState.EXPIRED)]
    scripts = [_probed(operations, lines) for lines in after_expiry]
    if operations.is_contended:
        # A renewal that has revived a released hold blocks the key for longer than a correct service may.
        with_release = [
            lines for lines in _races(operations, GrantState.VALID) if line("a", operations.end) in lines[-1]
        ]
        scripts += [script(*lines, operations.rival("c", "until granted"), prefix=RACE) for lines in with_release]
    return scripts


def returns(operations: HoldOperations, *, expires: bool) -> list[Script]:
    """Return the scripts in which a key is granted again: after its expiry, or to the client that has released it."""
    take = line("a", operations.take)
    scripts = []
    if expires and operations.is_contended:
        scripts.append(script(take, "wait until expiring", operations.rival("any", "until granted")))
    elif expires:
        scripts.append(script(take, "wait until overdue", line("a", operations.check or operations.renew)))

    # A client releases its key and takes it again. Requests about the old grant must not affect the new one.
    stale_fs = operations.named if operations.is_contended else ()
    for f in stale_fs:
        reuse = [take, line("a", operations.end), line("a", f), operations.rival("a", "until granted")]
        keep = together("wait until settled", line("a", operations.renew, "meanwhile"), *operations.probes("meanwhile"))
        scripts.append(script(*reuse, line("a", f, "grant=former"), keep, prefix=REUSE))
    return scripts


def healthy_crowd(operations: HoldOperations, *, is_released: bool = False) -> Script:
    """Return a crowd that lasts while other holds expire. It finds reapers that look only at the oldest holds."""
    handover = [line("a", operations.end), line("any", operations.look), operations.rival("any", "until granted")]
    return script(
        line("a", operations.take, "ttl=long"),
        "wait until the others end",
        *(handover if is_released and operations.end else ()),
        prefix=HEALTHY_CROWD,
        keys=HEALTHY_CROWD_SIZE,
    )


def crowds(operations: HoldOperations, *, expires: bool, holds_many: bool) -> list[Script]:
    """Return a crowd of waiters, and a crowd of holds that end together."""
    take = line("a", operations.take)
    scripts = []
    if operations.wait and operations.end:
        waiters = [line("any", operations.wait, "patiently")] * WAITERS
        scripts.append(script(take, together(*waiters, line("a", operations.end, "later")), operations.rival("any")))
    if holds_many:
        # A service with a limited table may have evicted some holds. A burst of renewals makes them expire together.
        probe = "" if operations.blocks or operations.renew else operations.rival("any")
        ending = [line("a", operations.renew), "wait until expired"] if expires else [line("a", operations.end)]
        successor = operations.rival("any", "until granted")
        scripts.append(script(take, probe, *ending, successor, prefix=CROWD, keys=CROWD_SIZE))
    return scripts


def _probed(operations: HoldOperations, lines: list[str]) -> Script:
    """Return a race with the probes that show whether it has wrongly freed the key."""
    rival = "" if operations.blocks else operations.rival("any")
    # Without a release at the end, a renewal shows whether the service knows its holder.
    renewals = [] if operations.end else [line(actor, operations.renew) for actor in "abc"]
    return script(*lines, rival, line("any", operations.look), *renewals, prefix=RACE)


def _races(operations: HoldOperations, state: GrantState) -> list[list[str]]:
    """Return the lines of each race in a state of the grant: those that reach the state, and then the racing step."""
    if state is GrantState.TAKEN and not operations.is_contended:
        return []
    setup = {
        GrantState.VALID: [],
        GrantState.FREE: [line("a", operations.end)],
        GrantState.EXPIRED: ["wait until returned +0.05"],
        GrantState.TAKEN: ["wait until expiring", operations.rival("b", "until granted")],
    }[state]
    return [[line("a", operations.take), *setup, race] for race in _racing_steps(operations, state)]


def _racing_steps(operations: HoldOperations, state: GrantState) -> list[str]:
    """Return what the first holder, a second client and a rival send at once."""
    # After a release, a request is possible only if it says which grant it is about.
    fs = operations.named if state is GrantState.FREE else operations.of_holder
    # The second client needs a grant: its own as the successor, or else that of the holder, as a twin.
    is_successor = state is GrantState.TAKEN
    pairs = [(f, "") for f in fs]
    if is_successor or operations.is_portable:
        changes = {operations.renew, operations.end}  # mere questions need no race with each other
        pairs = [pair for pair in itertools.product(fs, fs) if changes.intersection(pair)]

    steps = []
    for first_f, second_f in pairs:
        owners_f = second_f if is_successor else first_f
        stays_held = state in (GrantState.VALID, GrantState.TAKEN) and owners_f != operations.end
        rival = operations.rival("c", "meanwhile")
        if operations.blocks:  # a request for a key that stays held would only time out
            rival = "" if stays_held else operations.rival("c")
        steps.append(together(line("a", first_f), line("b", second_f, "" if is_successor else "grant=a"), rival))
    if operations.is_contended and state in (GrantState.FREE, GrantState.EXPIRED):
        steps.append(together(*map(operations.rival, "bc")))
    return steps
