"""Users' projects on the last two releases and on this code: no red one turns green, and no correct one is red."""

import shutil
import subprocess

import pytest

from tests.real.ordinary_user import WITHOUT_ROOT
from tests.real.user_projects import PROJECTS
from tests.source import ROOT

pytestmark = [pytest.mark.docker, pytest.mark.netns]

RELEASES = {"0.5.0": "1ca0d290", "0.6.0": "48dc91f9"}


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    """The source of each release, from this repository's history. It runs without compiled kernels."""
    found = {}
    for version, commit in RELEASES.items():
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True)
        if archive.returncode:
            pytest.skip(f"this clone lacks {commit}; run `git fetch --unshallow`")
        folder = tmp_path_factory.mktemp(version)
        subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)
        found[version] = folder / "src"
    return found


@pytest.mark.parametrize("prefix", [[], WITHOUT_ROOT], ids=["as this user", "without root"])
@pytest.mark.parametrize("name", PROJECTS)
def test_an_upgrade_hides_no_bug_and_accuses_nobody(name, prefix, sources, tmp_path):
    """Each release must reach a verdict, so that the project really is one of its users'."""
    project = PROJECTS[name]
    folder = project.write(tmp_path)
    earlier = {}
    for version, source in sources.items():
        copy = shutil.copytree(folder, tmp_path / version)
        earlier[version] = project.play(copy, prefix, source)
        assert earlier[version] in ("green", "invalid"), earlier[version]
        assert f'"kingslayer": "{version}"' in (copy / "store/latest/run.json").read_text()

    now = project.play(folder, prefix)
    print(name, earlier, now)
    assert now == ("green" if project.is_correct else "invalid"), earlier
