"""Exact runs, as far as no emulator is needed. tests/sandboxes/exact/test_exact_runs.py has those that start one."""

from __future__ import annotations

import asyncio
import gzip
import io
import os
import tarfile
from importlib import import_module
from pathlib import Path

import msgspec
import pytest

from kingslayer.api.errors import ClusterError, HistoryError, InternalError, UsageError
from kingslayer.api.nodes import ServerEnd
from kingslayer.clusters.packages.binaries import sha256
from kingslayer.harness.bugs.replay import exact as replay
from kingslayer.harness.bugs.replay import export
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.testbeds import check_run
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.run.store import HISTORY, RUN, RunFolder
from kingslayer.harness.run.stored_paths import UnsafePath
from kingslayer.harness.sandboxes import messages
from kingslayer.harness.sandboxes.exact import backend, box, emulator, images, system_files
from kingslayer.harness.sandboxes.exact.emulator import GuestImages
from kingslayer.harness.sandboxes.exact.machine import GuestTraits
from kingslayer.harness.sandboxes.exact.place import EXACT, GuestProgram, Inputs
from kingslayer.harness.sandboxes.sandbox import SandboxJob
from kingslayer.history.op import Op
from kingslayer.options.config import RunConfig, RunRecord, pytest_words


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    """An empty cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def image(content: bytes) -> str:
    """Return the name of an image with this content, which is in the cache now."""

    def build(folder: Path) -> Path:
        (folder / "image").write_bytes(content)
        return folder / "image"

    return images.once("an image", {"": content}, build)


def lines(*values: int) -> list[bytes]:
    """Return the lines of a history with one write of each value, and its end."""
    events = [Op(at, at * 10**9, 0, "invoke", "write", value=value) for at, value in enumerate(values)]
    return [*map(msgspec.json.encode, [*events, Op(len(events), len(events) * 10**9, "run", "ok", "end")])]


def inputs(config: RunConfig) -> Inputs:
    """Return the inputs of a run with six small images."""
    job = msgspec.json.encode(SandboxJob(config, "/", "/cache", (), (), (), b"")).decode()
    parts = GuestImages(**{name: image(name.encode() * 1000) for name in GuestImages.__struct_fields__})
    return Inputs(qemu="10.0", parts=parts, machine=GuestTraits.of_seed(1), job=job)


def stored_run(store: Path, *, exact: bool = True) -> Path:
    """Return the folder of a run."""
    folder, config = RunFolder.create(store, "etcd"), RunConfig(system="etcd", exact=exact)
    folder.write_json(RUN, RunRecord(config=config, name="etcd", started="now"))
    folder.write_json(EXACT, inputs(config))
    folder.write(HISTORY, b"\n".join([*lines(1, 2, 3), b""]))
    return folder.path


def test_seeds_vary_every_trait_of_the_machine():
    """A seed always gives the same machine, and 30 seeds give several values of each trait."""
    machines = [msgspec.structs.astuple(GuestTraits.of_seed(seed)) for seed in range(30)]
    assert machines == [msgspec.structs.astuple(GuestTraits.of_seed(seed)) for seed in range(30)]
    assert all(len(set(values)) > 1 for values in zip(*machines, strict=True))


def test_defaults_suit_the_guest_unless_they_are_given():
    """The replay line, and that of pytest, have the option."""
    config = configure("etcd", {"exact": True})
    assert (config.nodes, config.rate, "--exact" in config.words()) == (3, 100, True)
    config = configure("etcd", {"exact": True, "nodes": 5, "rate": 500.0})
    assert (config.nodes, config.rate) == (5, 500)
    assert "--exact" not in " ".join(configure("etcd", {"exact": False}).words())
    assert pytest_words({"exact": True, "rate": 5.0}) == ["--cluster-exact", "--cluster-rate=5"]


@pytest.mark.parametrize(
    ("system", "values", "named"),
    [("etcd", {"backend": "docker"}, "docker"), ("etcd", {"hosts": "a,b,c"}, "--hosts"), ("memory", {}, "memory")],
)
def test_another_place_is_refused(system, values, named, wording):
    """Nothing is fetched before."""
    with wording.raises(UsageError, "--exact", named):
        check_run(configure(system, {"exact": True, **values}))


def test_the_host_needs_no_rights_for_any_fault(monkeypatch):
    """The guest has loop devices, whether or not this host has."""
    monkeypatch.setattr("kingslayer.clusters.backends.namespaces.has_loop_devices", lambda: False)
    check_run(configure("etcd", {"exact": True, "nemesis": ("power", "disk", "clock")}))


def test_too_little_memory_is_told(tmp_path, wording):
    """The error has both numbers."""
    (meminfo := tmp_path / "meminfo").write_text("MemTotal: 9000000 kB\nMemAvailable: 716800 kB\n")
    with wording.raises(ClusterError, "700", "1,500"):
        emulator.require_memory(meminfo)


def test_an_image_is_built_again_only_if_its_source_changes(tmp_path):
    """Its name follows its content, and `clean` removes it."""
    source, builds = tmp_path / "server", []

    def built() -> str:
        def build(folder: Path) -> Path:
            builds.append((folder / "image").write_bytes(source.read_bytes()))
            return folder / "image"

        return images.once("a server", {"/server": source}, build)

    source.write_text("one")
    first = built()
    assert (built(), len(builds)) == (first, 1)
    os.utime(source, (1, 1))
    assert (built(), len(builds)) == (first, 2)
    source.write_text("two")
    assert built() != first
    assert images.usage()[0] == 2
    assert images.clean()
    assert (images.usage(), images.cached(first), images.clean()) == ((0, 0), None, [])


def test_a_layer_has_the_files_of_its_links(tmp_path):
    """A link within a folder stays, one to another file becomes that file, and a broken one is left out."""
    (folder := tmp_path / "lib").mkdir()
    for path in (folder / "a", tmp_path / "outside"):
        path.touch()
    for name, target in {"inner": folder / "a", "outer": tmp_path / "outside", "broken": "/nowhere"}.items():
        (folder / name).symlink_to(target)
    expected = {"/x": folder, "/x/a": folder / "a", "/x/inner": images.SymbolicLink("a"), "/x/outer": folder / "outer"}
    assert images.tree(folder, "/x") == expected


def test_a_distribution_brings_what_it_requires():
    """Jinja needs MarkupSafe. What is not installed is left out."""
    tops = {path.split("/")[3] for path in system_files.installed(["Jinja2", "not-installed"])}
    assert {"jinja2", "markupsafe"} == {top for top in tops if "dist-info" not in top}


async def _read(program: GuestProgram, count: int) -> list[object]:
    return [messages.decode(await program.readline()) for _ in range(count)]


def test_the_box_gives_whole_lines_and_the_inputs(tmp_path):
    """A line that is written in two parts waits for the second one. exact.json follows the run's beginning."""
    begun, said = messages.Begun("/run"), messages.Said("x" * 5000)
    data = messages.encode(begun) + messages.encode(said)

    class EmulatedMachine:
        def check(self, said: int) -> None:
            os.pwrite(self.box.fileno(), data[4096:], box.MESSAGES_AT + 4096)

    guest, given = EmulatedMachine(), inputs(RunConfig(system="etcd"))
    with (tmp_path / "box").open("w+b") as guest.box:
        guest.box.truncate(2 * box.MESSAGES_AT)
        os.pwrite(guest.box.fileno(), data[:4096], box.MESSAGES_AT)
        first, piece, last = asyncio.run(_read(GuestProgram(guest, given), 3))
    assert (first, piece.name, msgspec.json.decode(piece.data, type=Inputs), last) == (begun, EXACT, given, said)


def test_only_equal_histories_are_identical(wording):
    """A frozen replay is compared with the beginning."""
    wording(replay.compare(lines(1, 2), lines(1, 2), is_same_qemu=True), "identical", 3)
    wording(replay.compare(lines(1, 2), lines(1, 2)[:2], is_same_qemu=True, until_s=1.5), "identical", 2, "1.5")
    with wording.raises(InternalError, "event 1"):
        replay.compare(lines(1, 2), lines(1, 3), is_same_qemu=True)


@pytest.mark.parametrize("again", [lines(1, 2)[:2], [*lines(1, 2), b"{}"], []])
def test_a_shorter_or_longer_replay_is_not_identical(again):
    """Its end is the first event that differs."""
    with pytest.raises(InternalError):
        replay.compare(lines(1, 2), again, is_same_qemu=True)


@pytest.mark.parametrize("again", [lines(1, 3)[:2], []])
def test_a_frozen_replay_must_have_the_same_beginning(again):
    """No events are no evidence."""
    with pytest.raises(InternalError):
        replay.compare(lines(1, 2), again, is_same_qemu=True, until_s=1.5)


def test_a_difference_with_a_known_cause_is_no_bug(wording):
    """Ctrl-C has ended the original, or QEMU is another one."""
    wording(replay.compare(lines(1, 2)[:2], lines(1, 2, 3), is_same_qemu=True), "identical", 2)
    with wording.raises(UsageError, "QEMU"):
        replay.compare(lines(1), lines(2), is_same_qemu=False)


def test_what_cannot_be_replayed_is_refused_before_a_guest_starts(tmp_path):
    """A replay refuses an inexact run, a time after its end, and an exact.json that names a file outside the cache."""
    with pytest.raises(UsageError):
        replay.read(stored_run(tmp_path, exact=False))
    stored = replay.read(path := stored_run(tmp_path))
    with pytest.raises(UsageError):
        replay.replay(stored, tmp_path, Quiet(), until_s=3.5)
    (path / EXACT).write_text((path / EXACT).read_text().replace(stored.inputs.parts.files, "../../secret-1"))
    with pytest.raises(HistoryError):
        replay.read(path)


def test_a_rebuilt_binary_is_noticed(tmp_path):
    """The same one is not, and neither is one that this host lacks."""
    (binary := tmp_path / "server").write_text("old")
    stored = replay.read(stored_run(tmp_path))
    config = RunConfig(system="etcd", exact=True, binary=str(binary))
    record = msgspec.structs.replace(stored.record, versions={"binary": sha256(binary)})
    stored = stored._replace(record=record, job=msgspec.structs.replace(stored.job, config=config))
    assert replay.changed(stored) == []
    binary.write_text("new")
    assert replay.changed(stored) == [str(binary)]
    binary.unlink()
    assert replay.changed(stored) == []


@pytest.mark.parametrize(
    ("code", "output"),
    [
        (-4, ""),
        (132, ""),
        (2, "SIGILL: illegal instruction"),
        (1, "libz.so.1: cannot open shared object file"),
    ],
)
def test_what_the_guest_lacks_accuses_no_server(code, output):
    """Any other end is left to the checker."""
    backend.vet_end(ServerEnd(0, -11, output="panic: it broke"))
    with pytest.raises(ClusterError):
        backend.vet_end(ServerEnd(0, code, output=output))


def test_an_export_fills_an_empty_cache(tmp_path):
    """An export has the history and every image."""
    original = replay.read(stored_run(tmp_path))
    file = export.export(original.folder.path, None)
    images.clean()
    (folder := tmp_path / "unpacked").mkdir()
    found = export.unpack(file, folder)
    assert (found.inputs, found.history) == (original.inputs, original.history)
    with images.opened(found.inputs.parts.servers) as opened:
        assert opened.read(images.size_of(found.inputs.parts.servers)) == b"servers" * 1000


def archive(name: str, kind: bytes = tarfile.REGTYPE) -> bytes:
    """Return a compressed archive with one empty member."""
    output, member = io.BytesIO(), tarfile.TarInfo(name)
    member.type = kind
    with tarfile.open(fileobj=output, mode="w:gz") as file:
        file.addfile(member)
    return output.getvalue()


DAMAGES = {
    "empty": lambda data: b"",
    "text": lambda data: b"hello\n",
    "cut off": lambda data: data[: len(data) // 2],
    "wrong sum": lambda data: data[:-8] + bytes(8),
    "other image": lambda data: gzip.compress(gzip.decompress(data).replace(b"serversservers", b"serversSERVERS")),
    "path": lambda data: archive("../escaped"),
    "link": lambda data: archive(RUN, tarfile.SYMTYPE),
    "incomplete": lambda data: archive(RUN),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_or_foreign_export_is_refused(damage, tmp_path):
    """No file is written outside of its folder, and the cache gets no wrong image."""
    original = replay.read(stored_run(tmp_path))
    file = export.export(original.folder.path, tmp_path / "export")
    file.write_bytes(DAMAGES[damage](file.read_bytes()))
    images.clean()
    (folder := tmp_path / "unpacked").mkdir()
    with pytest.raises(HistoryError):
        export.unpack(file, folder)
    assert not (tmp_path / "escaped").exists()
    assert {path.name for path in images.folder().iterdir()} <= {
        "lock",
        *msgspec.structs.astuple(original.inputs.parts),
    }


def with_job(run: Path, **fields: str | tuple[str, ...]) -> None:
    """Change the job of a stored run."""
    stored = replay.read(run)
    job = msgspec.json.encode(msgspec.structs.replace(stored.job, **fields)).decode()
    stored.folder.write_json(EXACT, msgspec.structs.replace(stored.inputs, job=job))


def test_an_export_names_the_files_of_the_user(tmp_path, caplog):
    """They may have secrets, also if only the nodes read them. A run without any gets no warning."""
    cached = str(tmp_path / "cache/kingslayer/etcd")
    with_job(run := stored_run(tmp_path), server_files=(cached,))
    export.export(run, None)
    assert "secrets" not in caplog.text
    with_job(run, user_files=("/project/private",), server_files=(cached, "/keys"), cache="/")
    export.export(run, None)
    (warning,) = (record.message for record in caplog.records if record.levelname == "WARNING")
    assert warning.endswith("secrets: /keys, /project/private")


def test_the_time_of_a_freeze_is_rounded(tmp_path):
    """Messages name the moment at which the guest would really stop."""
    with pytest.raises(UsageError, match=r"--until 3\.5 "):
        replay.replay(replay.read(stored_run(tmp_path)), tmp_path, Quiet(), until_s=3.54)


def test_lost_files_are_told_before_the_guest_is_rebuilt(tmp_path, monkeypatch):
    """Rebuilding it would take minutes, and could not help."""
    with_job(run := stored_run(tmp_path), user_files=(str(tmp_path / "gone"),))
    images.clean()
    monkeypatch.setattr(replay.place, "base", lambda: pytest.fail("the guest is rebuilt"))
    with pytest.raises(UsageError, match="your files"):
        replay.require_images(replay.read(run))


@pytest.mark.parametrize("field", ["server_files", "user_files"])
@pytest.mark.parametrize("name", ["run/link/../../notes.txt", "/run/../../notes.txt", "notes.txt", "/dev/zero", "/a\0"])
def test_a_job_with_an_unsafe_path_is_damaged(tmp_path, field, name):
    """A job with an unsafe path is refused before any file is copied."""
    with_job(run := stored_run(tmp_path), **{field: (name,)})
    with pytest.raises(HistoryError):
        export.export(run, None)


def test_no_file_of_a_layer_is_written_outside_of_it(tmp_path):
    """Neither `..` nor one of its own links leads out."""
    for number, files in enumerate(
        [{"../out": b""}, {"/a": images.SymbolicLink(str(tmp_path)), "/a/out": images.SymbolicLink("x")}]
    ):
        with pytest.raises(UnsafePath):
            images._stage(files, tmp_path / str(number))
    assert not os.path.lexists(tmp_path / "out")


def test_an_export_writes_through_no_link(tmp_path):
    """The run's folder may have a link with the name of the partial file."""
    (notes := tmp_path / "notes.txt").write_text("mine")
    ((run := stored_run(tmp_path)) / ".etcd.exact.tar.gz.partial").symlink_to(notes)
    assert export.export(run, None).name == "etcd.exact.tar.gz"
    assert notes.read_bytes() == b"mine"


def test_the_guest_starts_a_module_that_exists():
    """Its init script names the module in a string, which no other check follows."""
    module = import_module(system_files.MAIN)
    assert (module.__name__, callable(module.main)) == (system_files.MAIN, True)
