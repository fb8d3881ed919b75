"""Agents of several releases share the team's records."""

from __future__ import annotations

import pytest

from kingslayer.team.versions import NewerError, UnreadableError
from tests.unit.team.in_memory import agent, play


def test_unknown_members_survive_a_change():
    """What a later release added to an election, and to one of its events, is still there after the next leader."""

    async def scene(facets):
        register, team = facets["register"][0](), agent(facets)
        event = {"at_s": 1.0, "epoch": 1, "text": "a leads", "mood": "good"}
        await register.write("team/leader/x", {"name": "x", "epoch": 1, "zone": "east", "events": [event]})
        async with team.lead("x") as leadership:
            assert leadership.epoch == 2
        stored = await register.read("team/leader/x")
        assert (stored["version"], stored["zone"], stored["events"][0]) == (1, "east", event)
        await team.close()

    play(scene)


@pytest.mark.parametrize(
    ("record", "kind", "message"),
    [({"version": 2, "name": 7}, NewerError, "is newer than this"), ({"name": 7}, UnreadableError, "is malformed")],
)
def test_a_record_that_cannot_be_read_stays_as_it_is(record, kind, message):
    """A later format is called newer, and only a wrong one is called malformed."""

    async def scene(facets):
        register, team = facets["register"][0](), agent(facets)
        await register.write("team/leader/x", record)
        with pytest.raises(kind, match=message):
            await team.elect("x", "why not")
        assert await register.read("team/leader/x") == record
        await team.close()

    play(scene)
