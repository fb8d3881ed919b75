"""Files are held by one agent at a time, whatever patterns name them."""

from __future__ import annotations

import asyncio
import itertools
from fnmatch import fnmatchcase

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.addons.team.cli.view import status_lines
from kingslayer.addons.team.holds.holds import HeldError
from kingslayer.addons.team.holds.patterns import overlap, parts_of
from kingslayer.addons.team.leases.keeping import LeaseLostError
from kingslayer.addons.team.service.engines import Facets
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import UsageError
from tests.addons.team.in_memory import Link, agent, play
from tests.wording import gives

NAMES = ["".join(letters) for length in range(1, 6) for letters in itertools.product("ab", repeat=length)]
"""Two patterns of at most three characters have one of these names in common if they have any."""


@given(one=st.text("ab*?", min_size=1, max_size=3), other=st.text("ab*?", min_size=1, max_size=3))
def test_names_overlap_if_a_name_matches_both(one: str, other: str) -> None:
    """The answer is the same as that of trying all names."""
    if "**" not in (one, other):
        assert overlap((one,), (other,)) == any(fnmatchcase(name, one) and fnmatchcase(name, other) for name in NAMES)


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        ("src/auth/**", "src/auth/login.py", True),
        ("src/auth", "src/auth/login.py", True),
        ("src/auth/**", "src/author.py", False),
        ("**/*.py", "src/a.py", True),
        ("src/*.py", "src/*.md", False),
        ("src/*/test_*", "src/auth/*.py", True),
        ("./src//a", "src/a", True),
    ],
)
def test_paths_overlap(one: str, other: str, expected: bool) -> None:
    """A folder stands for all that is in it, and `**` for any folders."""
    assert overlap(parts_of(one), parts_of(other)) is expected
    assert overlap(parts_of(other), parts_of(one)) is expected


@pytest.mark.parametrize("pattern", ["", "/etc/passwd", "../other", "."])
def test_other_paths_are_refused(pattern: str, wording) -> None:
    """A hold is within the repository."""
    with wording.raises(UsageError, repr(pattern)):
        parts_of(pattern)


def test_one_agent_holds_a_file() -> None:
    """Of agents with overlapping patterns one works at a time; others do not wait for them."""

    async def scene(facets: Facets) -> None:
        holding: set[str] = set()
        most = 0

        async def work(team: Team, pattern: str) -> None:
            nonlocal most
            async with team.hold(pattern):
                holding.add(pattern)
                assert len(holding - {"docs"}) == 1 or pattern == "docs"
                most = max(most, len(holding))
                await asyncio.sleep(40)
                holding.remove(pattern)
            await team.close()

        patterns = ["src/**", "src/a.py", "**/a.py", "docs"]
        await asyncio.gather(*(work(agent(facets), pattern) for pattern in patterns))
        assert most == 2

    play(scene)


def test_who_is_cut_off_stops_before_another_one_holds_the_file() -> None:
    """A hold ends like a leadership."""

    async def scene(facets: Facets) -> None:
        link = Link(facets["leases"][0]())
        first, second = agent({**facets, "leases": [lambda: link]}), agent(facets)
        is_working = False

        async def work() -> None:
            nonlocal is_working
            async with first.hold("src"):
                link.is_cut = is_working = True
                try:
                    await asyncio.sleep(1000)
                finally:
                    is_working = False

        working = asyncio.create_task(work())
        while not link.is_cut:
            await asyncio.sleep(0.1)
        async with second.hold("src/a.py"):
            assert not is_working
            with pytest.raises(LeaseLostError):
                await working
        await first.close()
        await second.close()

    play(scene)


def test_a_hold_of_several_patterns_covers_only_their_files() -> None:
    """Each pattern keeps other agents out, and the rest of their common folder stays free."""

    async def scene(facets: Facets) -> None:
        holder, other = agent(facets), agent(facets)
        async with holder.hold(["src/auth", "src/db"]):
            async with other.hold("src/ui", wait_s=0):
                pass
            with pytest.raises(HeldError):
                async with other.hold("src/db/a.py", wait_s=0):
                    pass

    play(scene)


def test_the_status_shows_an_agent_whose_command_waits_for_files() -> None:
    """The command's process acts under the agent's name, and neither replaces nor removes the agent's entry."""

    async def scene(facets: Facets) -> None:
        ann, command = agent(facets, name="ann"), agent(facets, name="ann", is_nested=True)
        ann.appear(["rust"])

        async def hold() -> None:
            async with command.hold("src/a.py"):
                pass
            await command.close()

        async with agent(facets).hold("src"):
            holding = asyncio.create_task(hold())
            await asyncio.sleep(1)
            (line,) = [line for line in status_lines(await ann.summary()) if line.startswith("  ann")]
            assert gives(line, "src/a.py", "rust")
        await holding
        assert [(each.can, each.wants) for each in await ann.agents() if each.name == "ann"] == [(("rust",), ())]

    play(scene)
