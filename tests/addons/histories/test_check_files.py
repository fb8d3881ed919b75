"""The commands check and export on files: several at once, formats, exit codes, JSON."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.wording import gives

STALE = """{:process 0 :type :invoke :f :write :value 1}{:process 0 :type :ok :f :write :value 1}
{:process 0 :type :invoke :f :write :value 2}{:process 0 :type :ok :f :write :value 2}
{:process 1 :type :invoke :f :read}{:process 1 :type :ok :f :read :value 1}"""
FINE = STALE.replace(":read :value 1", ":read :value 2")


def kingslayer(*words: object) -> subprocess.CompletedProcess[str]:
    """Run the command as a user does."""
    argv = [sys.executable, "-c", "from kingslayer.harness.cli.main import main; main()", *map(str, words)]
    return subprocess.run(argv, capture_output=True, text=True, timeout=60)


def files(folder: Path) -> tuple[Path, Path]:
    """Write a valid and an invalid history."""
    (folder / "fine.edn").write_text(FINE)
    (folder / "stale.edn").write_text(STALE)
    return folder / "fine.edn", folder / "stale.edn"


def test_several_files_are_one_result(tmp_path: Path) -> None:
    """The worst verdict wins, each file has its own, and anomalies name the file they are in."""
    fine, stale = files(tmp_path)
    done = kingslayer("check", fine, stale, "--model", "register", "--json")
    found = json.loads(done.stdout)
    assert (done.returncode, found["verdict"]) == (1, "invalid")
    assert found["files"] == {str(fine): "valid", str(stale): "invalid"}
    assert [anomaly["file"] for anomaly in found["anomalies"]] == [str(stale)]
    assert found["ops"] == {"invoke": 6, "ok": 6, "fail": 0, "info": 0}


def test_one_file_is_as_ever(tmp_path: Path) -> None:
    """A single file's result names no file, and a small history alone is no failed run."""
    fine, _ = files(tmp_path)
    done = kingslayer("check", fine, "--model", "register", "--json")
    found = json.loads(done.stdout)
    assert (done.returncode, found["verdict"]) == (0, "valid")
    assert "files" not in found


def test_people_see_each_file(tmp_path: Path) -> None:
    """Without --json, every file is named above its verdict."""
    fine, stale = files(tmp_path)
    done = kingslayer("check", fine, stale, "--model", "register")
    assert done.returncode == 1
    assert f"{fine}\nVALID" in done.stdout
    assert f"{stale}\nINVALID" in done.stdout


def test_a_malformed_file_ends_the_command(tmp_path: Path) -> None:
    """One file that cannot be read is a usage error, with one JSON object that says which."""
    fine, stale = files(tmp_path)
    stale.write_text(STALE[:-9])
    done = kingslayer("check", fine, stale, "--model", "register", "--json")
    assert done.returncode == 2
    assert f"{stale}:3:" in json.loads(done.stdout)["error"]
    assert "Traceback" not in done.stderr


def test_export_and_check_again(tmp_path: Path) -> None:
    """An export gets the verdict of what it was made of; a history is not overwritten by its own export."""
    _, stale = files(tmp_path)
    out = tmp_path / "out.edn"
    done = kingslayer("export", stale, "--to", "jepsen-edn", "--output", out)
    assert (done.returncode, done.stdout) == (0, f"{out}\n")
    assert kingslayer("check", out, "--model", "register").returncode == 1
    assert kingslayer("export", stale, "--to", "jepsen-edn").returncode == 2
    assert stale.read_text() == STALE


def test_a_report_of_a_file(tmp_path: Path) -> None:
    """--report writes the page for one history, and never over the history."""
    fine, stale = files(tmp_path)
    page = tmp_path / "new" / "stale.html"
    done = kingslayer("check", stale, "--model", "register", "--report", page)
    assert done.returncode == 1
    assert done.stderr == f"report: {page}\n"
    assert "stale read" in page.read_text()
    text = re.sub("<[^>]+>", "", page.read_text())
    assert f"kingslayer check {stale} --model register --report {page}" in text  # to be copied
    for words in ((fine, stale, "--report", page), (fine, "--report", fine)):
        refused = kingslayer("check", *words, "--model", "register")
        assert refused.returncode == 2
        assert "--report" in refused.stderr
    assert fine.read_text() == FINE


@pytest.mark.parametrize(("words", "output"), [("", "| true"), ("--json", "| true"), ("", "> /dev/full")])
def test_the_exit_code_is_the_verdicts_whoever_reads(tmp_path: Path, output: str, words: str) -> None:
    """A reader that ends early, or a full disk, does not turn a pass into an anomaly, or an anomaly into a pass."""
    fine, stale = files(tmp_path)
    for path, code in ((fine, 0), (stale, 1)):
        command = "from kingslayer.harness.cli.main import main; main()"
        shell = (
            f'"{sys.executable}" -c "{command}" check {path} --model register {words} {output}; exit ${{PIPESTATUS[0]}}'
        )
        done = subprocess.run(["bash", "-c", shell], capture_output=True, text=True, timeout=60)
        assert done.returncode == code, done.stderr
        assert "Traceback" not in done.stderr


def test_a_report_that_cannot_be_written_does_not_change_the_verdict(tmp_path: Path) -> None:
    """The anomaly is printed, the exit code is 1, and a warning says what is missing."""
    _, stale = files(tmp_path)
    done = kingslayer("check", stale, "--model", "register", "--report", "/proc/nothing/report.html")
    assert (done.returncode, "INVALID" in done.stdout) == (1, True)
    assert gives(done.stderr, "warning", "report")


def test_a_short_check_loads_no_slow_module(tmp_path):
    """Each of these takes longer to import than a thousand operations take to check."""
    path = tmp_path / "history.edn"
    done = [("write", 1, 1), ("read", "nil", 1)]
    events = [(kind, f, value) for f, asked, told in done for kind, value in (("invoke", asked), ("ok", told))]
    path.write_text("".join(f"{{:process 0 :type :{kind} :f :{f} :value {value}}}\n" for kind, f, value in events))
    command = Path(sys.executable).with_name("kingslayer")
    words = [sys.executable, "-X", "importtime", command, "check", path, "-m", "register"]
    said = subprocess.run(words, capture_output=True, text=True, check=True).stderr
    loaded = {line.rpartition("|")[2].strip() for line in said.splitlines()}
    assert loaded & {"numpy", "asyncio", "numpy.ma", "hashlib", "kingslayer.team"} == {"numpy"}
