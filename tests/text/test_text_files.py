"""Text and settings files are read as people save them, and refused clearly past a limit."""

import bz2
import codecs
import gzip
import io
import lzma
import tarfile
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import UsageError
from kingslayer.options.settings_files import read_json, read_toml
from kingslayer.text.text_files import read_pieces, read_text, read_utf8

TEXT = 'name = "Zo\u00eb \U0001f600"\nnodes = 3\n'
SAVED = {
    "utf-8": TEXT.encode(),
    "mark": TEXT.encode("utf-8-sig"),
    "joined files": b"".join(line.encode("utf-8-sig") for line in TEXT.splitlines(keepends=True)),
    "PowerShell": TEXT.replace("\n", "\r\n").encode("utf-16"),
    "utf-16-be": codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
    "utf-16-le without a mark": TEXT.encode("utf-16-le"),
    "utf-16-be without a mark": TEXT.encode("utf-16-be"),
    "carriage returns": TEXT.replace("\n", "\r").encode(),
    "gzip": gzip.compress(TEXT.encode("utf-16")),
    "bzip2": bz2.compress(TEXT.encode()),
    "xz": lzma.compress(TEXT.encode(), preset=0),
}


@pytest.mark.parametrize("form", SAVED)
def test_each_form_gives_the_same_text(tmp_path, form):
    """Encoding, compression and line ends do not change the text."""
    (tmp_path / "file").write_bytes(SAVED[form])
    assert read_text(tmp_path / "file") == TEXT


@pytest.mark.parametrize(
    ("data", "facts"),
    [
        (SAVED["gzip"][:-12], ["file"]),
        (SAVED["xz"][:20] + b"x" * 40, ["file"]),
        (SAVED["PowerShell"][:-1], ["UTF-16"]),
        (b"a = 1\n# caf\xe9\n", ["2:6", "UTF-8"]),
        (b"PK\x03\x04\x14\0\0\0", ["archive"]),
        (b"a = " + b"[" * 2000 + b"]" * 2000, [100]),
        (b"a" + b".a" * 150 + b" = 1", [100]),
        (b"a = " + b"9" * 5000, ["4,000"]),
        (b"a = 0x" + b"f" * 5000, ["4,000"]),
        (b"a = 1e999", ["a"]),
        ("a = \u201cb\u201d".encode(), ["U+201C"]),
        (TEXT.encode("utf-32"), ["UTF-8", "UTF-16"]),
        (b"\x28\xb5\x2f\xfd", ["gzip"]),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_bad_file_is_refused_with_its_reason(tmp_path, data, facts, wording):
    """A damaged file, or one past a limit, is a usage error that says why."""
    (tmp_path / "file").write_bytes(data)
    with wording.raises(UsageError, *facts):
        read_toml(tmp_path / "file", dict[str, Any])


def test_a_log_may_begin_with_a_hole_but_be_no_archive(tmp_path):
    """logrotate's copytruncate leaves zeros before the first line. A tar archive has them after a name."""
    (tmp_path / "file").write_bytes(bytes(100) + b"line\n")
    assert "".join(read_pieces(tmp_path / "file", UsageError)).endswith("line\n")
    (tmp_path / "file").write_bytes(gzip.compress(tarfile.TarInfo("n1.log").tobuf()))
    with pytest.raises(UsageError):
        next(read_pieces(tmp_path / "file", UsageError))


@pytest.mark.skipif(not Path("/proc/loadavg").exists(), reason="this machine has no /proc")
def test_a_file_without_a_size_is_read():
    """A file in /proc has the size 0, and cannot seek to its end."""
    assert read_text(Path("/proc/loadavg")).endswith("\n")


def test_a_repeated_member_is_refused(tmp_path, wording):
    """JSON does not drop one of two members with the same name."""
    (tmp_path / "file").write_text('{"a": 1, "a": 2}')
    with wording.raises(UsageError, '"a"'):
        read_json(tmp_path / "file", dict[str, Any])


def test_the_limit_holds_after_decompression_and_for_devices(tmp_path, wording):
    """No more than the limit is read, whatever the file is."""
    (tmp_path / "plain").write_bytes(b"x" * 2048)
    (tmp_path / "packed").write_bytes(gzip.compress(b"x" * 2048))
    assert len(read_utf8(tmp_path / "packed", 2048, UsageError)) == 2048
    for path in (tmp_path / "plain", tmp_path / "packed", Path("/dev/urandom")):
        with wording.raises(UsageError, "1 KiB"):
            read_utf8(path, 1024, UsageError)
    with wording.raises(UsageError, "/dev/zero"):
        read_text(Path("/dev/zero"))


def test_a_line_without_end_is_refused_at_the_limit_of_a_line(monkeypatch, wording):
    """A stream is not read up to the limit of a whole file."""
    monkeypatch.setattr("kingslayer.text.text_files.EVENT_BYTES_MAX", 1024)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"x" * 2048)))
    with wording.raises(UsageError, "1 KiB"):
        read_utf8(Path("-"), 1 << 20, UsageError)


@given(st.sampled_from([*SAVED.values(), b'{"a": [1, "\\ud83d\\ude00"]}']), st.integers(0, 60), st.binary(max_size=3))
def test_any_damage_gives_content_or_a_refusal(tmp_path_factory, data, at, other):
    """A damaged file of settings is read, or refused with a message that names it."""
    path = tmp_path_factory.getbasetemp() / "damaged-settings"
    path.write_bytes(data[:at] + other + data[at + 2 :])
    for read in (read_toml, read_json):
        try:
            said = f"{path} has {read(path, dict[str, Any])}"
        except UsageError as error:
            said = error.message
        assert said.startswith(str(path))
