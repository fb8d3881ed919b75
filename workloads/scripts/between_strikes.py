"""Gives each strike of a quorum walk a fresh, long hold, which only the present majority has stored."""

from __future__ import annotations

from typing import Final

from kingslayer.workloads.scripts.options import Mode
from kingslayer.workloads.scripts.play import Play
from kingslayer.workloads.scripts.player import Player
from kingslayer.workloads.scripts.source import UsualLoad
from kingslayer.workloads.scripts.times import now_s, until

DELAY_MAX_S: Final = 2.0
"""The longest delay of the next strike."""
NEXT_CLIENT_S: Final = 0.1
"""A client that has no hold after this time may be cut off, so another one tries as well."""


async def take_fresh_hold(player: Player) -> None:
    """Begin scripts while a part of the cluster serves, until one of them has a hold. They go on after the faults."""
    source = player.source
    script = source.fresh_hold()
    if script is None or player.given or source.mode is not Mode.FAULTS_UNDER_LOAD:
        return

    plays: list[Play] = []

    def has_hold() -> bool:
        # A script that has got its hold waits for the end of the fault.
        return any(play.is_parked and not play.is_done for play in plays)

    source.allow_usual_load(UsualLoad.PAUSED)
    end_s = now_s() + DELAY_MAX_S
    try:
        while player.stage.outage.is_on and now_s() < end_s and not has_hold():
            if play := await player.begin(script, within_s=0):
                plays.append(play)
            await until(has_hold, NEXT_CLIENT_S)
    finally:
        source.allow_usual_load(UsualLoad.FREE)
