"""A secret reaches the server, and nothing that a user uploads or commits."""

import gzip

import pytest

from tests.support.real.ordinary_user import as_user, edit, new_system
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

SECRET = "MadeUp4711"
LEAKS = """
        token = self.headers["Authorization"]
        assert token == "Bearer MadeUp" + "4711"
        print(token, flush=True)
        open(f"{FOLDER}/tokens", "w").write(token)
        request = """


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("API_TOKEN", SECRET)
    folder = new_system(tmp_path, "--kind=lock")
    edit(folder / "kingslayer.toml", "[options]", '[secrets]\napi_token = "API_TOKEN"\n[options]')
    edit(folder / "kingslayer.toml", "[client]", '[client]\nheaders = { Authorization = "Bearer {api_token}" }')
    return folder


def test_a_secret_reaches_no_report_junit_file_or_case(folder):
    """The server logs it, stores it, and quotes it in each refusal."""
    edit(folder / "mine_server.py", "\n        request = ", LEAKS)
    edit(folder / "mine_server.py", "json.dumps(answer)", "json.dumps(answer or token)")
    words = ("--cluster=1", "--cluster-seed=1", "--cluster-option=bug=anyone-releases", "--junitxml=junit.xml")
    done = as_user(folder, "pytest", *words, "--showlocals", "-k", "life_cycles", has_docker=False)
    assert "INVALID" in done.stdout
    assert SECRET not in done.stdout

    as_user(folder, "kingslayer", "triage", "store/latest", "--yes")
    assert [*folder.glob("regressions/*.toml")]
    for file in filter(lambda path: path.is_file(), folder.rglob("*")):
        content = gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()
        assert SECRET.encode() not in content, file


def test_a_failed_boot_masks_the_command_line(folder):
    edit(folder / "kingslayer.toml", "{bug}", "{bug} --token={api_token}")
    done = as_user(folder, "kingslayer", "try", "--nodes=1", has_docker=False)
    assert "--token=***" in done.stdout
    assert SECRET not in done.stdout


@pytest.mark.parametrize("value", ["", "short"])
def test_a_missing_or_short_secret_is_refused(folder, monkeypatch, value):
    monkeypatch.setenv("API_TOKEN", value)
    done = as_user(folder, "kingslayer", "run", has_docker=False)
    assert done.returncode == 2
    assert gives(done.stdout, "[secrets]", "API_TOKEN")
