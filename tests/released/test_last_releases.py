"""Users' projects on the last two releases and on this code: no red one turns green, and no correct one is red."""

import shutil
import subprocess

import pytest

from tests.source import ROOT
from tests.support.real.judged import COMMAND
from tests.support.real.ordinary_user import WITHOUT_ROOT
from tests.support.real.user_projects import DECLARING, PROJECTS, WITH_KNOWN_BUGS, environment

pytestmark = [pytest.mark.soak, pytest.mark.docker, pytest.mark.netns]

RELEASES = {"0.10.0": "deba26af", "0.11.0": "9db09674"}
TRIAGES_MAX = 5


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
@pytest.mark.parametrize("name", PROJECTS | DECLARING)
def test_an_upgrade_hides_no_bug_and_accuses_nobody(name, prefix, sources, tmp_path):
    """Each release must reach a verdict, so that the project really is one of its users'."""
    project = (PROJECTS | DECLARING)[name]
    folder = project.write(tmp_path)
    earlier = {}
    for version, source in sources.items():
        if tuple(map(int, version.split("."))) < project.since:
            continue
        copy = shutil.copytree(folder, tmp_path / version)
        earlier[version] = project.play(copy, prefix, source)
        assert earlier[version] in ("green", "invalid"), earlier[version]
        assert f'"kingslayer": "{version}"' in (copy / "store/latest/run.json").read_text()

    now = project.play(folder, prefix)
    print(name, earlier, now)
    assert now == ("green" if project.is_correct else "invalid"), earlier


@pytest.mark.parametrize("version", RELEASES)
@pytest.mark.parametrize("name", WITH_KNOWN_BUGS)
def test_the_cases_of_a_release_keep_a_project_green(name, version, sources, tmp_path):
    """The release's own `triage` marks what its sessions find, until one of them is green."""
    project = WITH_KNOWN_BUGS[name]
    folder = project.write(tmp_path)
    triage = [COMMAND, "triage", "--yes", "--ticket=T-1", "store/latest-session"]
    for _ in range(TRIAGES_MAX):
        earlier = project.play(folder, source=sources[version])
        if earlier != "invalid":
            break
        subprocess.run(triage, cwd=folder, env=environment(sources[version]), check=True)

    assert earlier == "green"
    assert any((folder / "regressions").iterdir())
    assert project.play(folder) == "green"
