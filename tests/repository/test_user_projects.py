"""No default hides a user's bug, or accuses a safe design. The soak compares these projects with earlier releases."""

import pytest

from tests.support.real.ordinary_user import WITHOUT_ROOT
from tests.support.real.user_projects import PROJECTS

pytestmark = [pytest.mark.real, pytest.mark.docker, pytest.mark.netns]


@pytest.mark.parametrize("name", ["no fsync beside traces", "renewal by owner", "bug in settings"])
def test_a_project_gets_its_verdict_without_root(name, tmp_path):
    project = PROJECTS[name]
    assert project.play(project.write(tmp_path), WITHOUT_ROOT) == ("green" if project.is_correct else "invalid")
