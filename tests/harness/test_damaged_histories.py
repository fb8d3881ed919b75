"""Damaged histories in the folder of a run: never a verdict, always an error that names the line."""

from __future__ import annotations

import contextlib
from pathlib import Path
from random import Random

import pytest

from kingslayer.addons.histories.check import check
from kingslayer.api.errors import HistoryError
from kingslayer.options.config import RunConfig
from tests.harness import virtual_runs
from tests.wording import gives

Lines = list[bytes]


@pytest.fixture(scope="module")
def lines(tmp_path_factory: pytest.TempPathFactory) -> Lines:
    """The history of a correct run."""
    folder = tmp_path_factory.mktemp("run")
    virtual_runs.run(RunConfig(system="memory", seed=1, time_limit_s=4.0, rate=60.0), folder)
    return (folder / "correct-1.jsonl").read_bytes().splitlines(keepends=True)


def checked(folder: Path, lines: Lines) -> str:
    """Check the folder of a run with this history; return the error's message without the file's name."""
    path = folder / "history.jsonl"
    path.write_bytes(b"".join(lines))
    with pytest.raises(HistoryError) as caught:
        check(folder, "cas-register", None, lambda text: None)
    assert caught.value.hint
    return caught.value.message.removeprefix(str(path))


def test_missing_lines(lines: Lines, tmp_path: Path, wording) -> None:
    """Lines are missing at the beginning, or in the middle."""
    wording(checked(tmp_path, lines[7:]), ":1:", 7, 0)
    gap = lines[:100] + lines[150:]
    wording(checked(tmp_path, gap), ":101:", 150, 100)


def test_joined_files(lines: Lines, tmp_path: Path, wording) -> None:
    """A file was joined to itself."""
    wording(checked(tmp_path, lines + lines), f":{len(lines) + 1}:", 0, len(lines) - 1, varies=r"\d{3,}")


def test_lines_out_of_order(lines: Lines, tmp_path: Path, wording) -> None:
    """Two lines changed places."""
    swapped = [*lines[:50], lines[51], lines[50], *lines[52:]]
    wording(checked(tmp_path, swapped), ":52:", 50, 51)


def test_a_time_that_goes_back(lines: Lines, tmp_path: Path) -> None:
    """The clock of a run is monotonic."""
    earlier = lines[60].replace(b'"time":', b'"time":-')
    assert gives(checked(tmp_path, [*lines[:60], earlier, *lines[61:]]), ":61:", "time")


def test_a_misspelt_member(lines: Lines, tmp_path: Path, wording) -> None:
    """A read without its value would have seen null. So a copy of the file outside of the folder is refused, too."""
    at = next(at for at, line in enumerate(lines) if b'"ok","f":"read"' in line and b'"value"' in line)
    lines = [*lines[:at], lines[at].replace(b'"value"', b'"vclue"'), *lines[at + 1 :]]
    wording(checked(tmp_path, lines), f":{at + 1}:", "vclue")
    with pytest.raises(HistoryError, match=f"history.jsonl:{at + 1}: .*vclue"):
        check(tmp_path / "history.jsonl", "cas-register", None, lambda text: None)


def damaged(lines: Lines, random: Random) -> Lines:
    """Return the lines with one part of the file missing, repeated, moved, reversed or cut."""
    start, end, to = sorted(random.choices(range(len(lines) + 1), k=3))
    before, part, rest = lines[:start], lines[start:end], lines[end:]
    return random.choice(
        [
            before + rest,
            before + part + part + rest,
            before + rest[: to - end] + part + rest[to - end :],
            before + part[::-1] + rest,
            [*before, *(line[: random.randrange(len(line))] for line in part[:1]), *part[1:], *rest],
        ]
    )


def test_any_damage(lines: Lines, tmp_path: Path) -> None:
    """Whatever part of a correct run's history is damaged, nobody is accused, and only the whole history is valid."""
    random = Random(14)
    path = tmp_path / "history.jsonl"
    for _ in range(150):
        found = damaged(lines, random)
        path.write_bytes(b"".join(found))
        with contextlib.suppress(HistoryError):
            summary, _ = check(tmp_path, "cas-register", None, lambda text: None)
            is_whole = [*map(bytes.rstrip, found)] == [*map(bytes.rstrip, lines)]  # a lost line break loses no event
            assert summary.verdict == ("valid" if is_whole else "unknown"), found
