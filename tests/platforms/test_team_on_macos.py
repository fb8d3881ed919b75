"""The promises of `kingslayer team` about a command's processes hold without /proc and prctl."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.addons.team.shell import Shell
from tests.addons.team.test_team_commands import (  # noqa: F401 (pytest collects them, with the fixture below)
    test_a_killed_agent_s_task_goes_to_another_one,
    test_children_do_not_outlive_their_supervisor,
    test_nobody_commits_what_another_agent_holds,
    test_the_command_of_a_silent_agent_is_paused,
)
from tests.platforms import environment

pytestmark = pytest.mark.soak


@pytest.fixture
def team(tmp_path: Path) -> Iterator[Shell]:
    """A shell on an imitated Mac where the service runs."""
    shell = Shell(tmp_path)
    shell.environment["PYTHONPATH"] = environment("macos")["PYTHONPATH"]
    try:
        shell.serve()
        yield shell
    finally:
        shell.close()
