"""The store: folders that never collide, files that are whole or not there."""

from __future__ import annotations

import os
import threading
from pathlib import Path

import pytest

from kingslayer.addons.histories.check import load
from kingslayer.api.errors import ClusterError, HistoryError
from kingslayer.harness.run.store import HISTORY, REPORT, RUN, VERDICT, RunFolder
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig, RunRecord
from tests.wording import gives

RECORD = RunRecord(config=RunConfig(system="memory", options={"bug": "x"}), name="n", started="s", nodes={"n1": "ip"})


def test_many_runs_at_once_get_folders_of_their_own(tmp_path: Path) -> None:
    """Runs that begin in the same millisecond do not share a folder; latest points to one of them."""
    found: list[Path] = []

    def create() -> None:
        for _ in range(10):
            found.append(RunFolder.create(tmp_path / "store", "same").path)

    threads = [threading.Thread(target=create) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(set(found)) == 80
    assert (tmp_path / "store" / "latest").resolve() in [path.resolve() for path in found]


def test_latest_points_to_the_newest(tmp_path: Path) -> None:
    """store/latest is replaced by every run, and holds wherever the store is moved to."""
    for name in "ab":
        folder = RunFolder.create(tmp_path / "store", name)
    (tmp_path / "store").rename(tmp_path / "moved")
    assert (tmp_path / "moved" / "latest").resolve() == tmp_path / "moved" / folder.path.relative_to(tmp_path / "store")


def test_what_is_written_is_read_back(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "run")
    assert (folder.record(), folder.summary(), folder.logs(10)) == (None, None, {})
    folder.write_json(RUN, RECORD)
    folder.write_json(VERDICT, Summary(verdict="valid"))
    folder.write("nodes/n1/server.log", b"0123456789 the end\xff")
    assert (folder.record(), folder.summary()) == (RECORD, Summary(verdict="valid"))
    assert folder.logs(9) == {"n1": {"server.log": " the end\ufffd"}}
    assert sorted(path.name for path in folder.path.iterdir()) == ["nodes", RUN, VERDICT]


@pytest.mark.parametrize("data", [b"", b"{", b"[]", b'{"verdict": "fine"}', b"\xff"])
def test_a_corrupt_file_is_named(tmp_path: Path, data: bytes) -> None:
    """The error names the file, and says that the history may be intact."""
    folder = RunFolder.create(tmp_path, "run")
    folder.write(RUN, data)
    folder.write(VERDICT, data)
    for name, read in ((RUN, folder.record), (VERDICT, folder.summary)):
        with pytest.raises(HistoryError) as caught:
            read()
        assert gives(caught.value, "read")
        assert str(folder.path / name) in caught.value.message


def test_a_store_that_cannot_be_written(tmp_path: Path) -> None:
    """A store below a file is a ClusterError with what to do, and so is a file below a file."""
    (tmp_path / "file").write_text("")
    with pytest.raises(ClusterError) as caught:
        RunFolder.create(tmp_path / "file" / "store", "run")
    assert gives(caught.value, tmp_path / "file", "write")
    assert "--store" in caught.value.hint
    folder = RunFolder.create(tmp_path, "run")
    folder.write("nodes", "a file")
    with pytest.raises(ClusterError) as caught:
        folder.write("nodes/n1/log", "text")
    assert gives(caught.value, folder.path, "write")


def test_a_failed_write_leaves_the_old_file(tmp_path: Path) -> None:
    """A file that cannot be replaced stays whole, and no partial one is left beside it."""
    folder = RunFolder.create(tmp_path, "run")
    (folder.path / RUN).mkdir()
    (folder.path / RUN / "x").write_text("")
    with pytest.raises(ClusterError):
        folder.write(RUN, b"new")
    assert [path.name for path in folder.path.iterdir()] == [RUN]


@pytest.mark.parametrize("kind", ["link", "fifo"])
def test_only_regular_files_are_read(tmp_path: Path, kind: str, wording) -> None:
    """A link in a folder of somebody else's leads to no other file, and nobody waits for what a FIFO never says."""
    (tmp_path / "secret").write_text('{"verdict": "valid"}')
    folder = RunFolder(tmp_path / "run")
    (folder.path / "nodes" / "n1").mkdir(parents=True)
    for name in (RUN, VERDICT, HISTORY, "nodes/n1/server.log"):
        path = folder.path / name
        path.symlink_to(tmp_path / "secret") if kind == "link" else os.mkfifo(path)
    for read in (folder.record, folder.summary, folder.history):
        with wording.raises(HistoryError, tmp_path):
            read()
    assert folder.logs(100) == {}


def test_a_link_in_place_of_a_folder_is_not_followed(tmp_path: Path) -> None:
    (tmp_path / "logs" / "n1").mkdir(parents=True)
    (tmp_path / "logs" / "n1" / "secret").write_text("x")
    for name, target in (("nodes", "logs"), ("nodes/n1", "logs/n1")):
        folder = RunFolder(tmp_path / name.replace("/", "-"))
        (folder.path / name).parent.mkdir(parents=True)
        (folder.path / name).symlink_to(tmp_path / target)
        assert folder.logs(100) == {}


def test_a_link_in_place_of_a_new_file_is_replaced(tmp_path: Path) -> None:
    """The file behind it stays as it is."""
    (tmp_path / "other").write_text("whole")
    folder = RunFolder.create(tmp_path, "run")
    for name in (REPORT, f".{REPORT}.partial"):
        (folder.path / name).symlink_to(tmp_path / "other")
    folder.write(REPORT, "new")
    assert ((folder.path / REPORT).read_text(), (tmp_path / "other").read_text()) == ("new", "whole")


def test_a_fifo_without_a_writer_is_empty(tmp_path: Path, wording) -> None:
    """A pipe is read like a file, but nothing waits for a writer that may never come."""
    os.mkfifo(tmp_path / "history")
    with wording.raises(HistoryError, tmp_path):
        load(tmp_path / "history", lambda text: None, "auto")


def test_a_version_does_not_lead_out_of_the_store(tmp_path: Path) -> None:
    """A run lies two levels below the store, whatever its name has in it."""
    for name in ("Own-feature/fast-register", "Own-x/../../outside-register", ".."):
        assert RunFolder.create(tmp_path, name).path.resolve().parent.parent == tmp_path.resolve()
