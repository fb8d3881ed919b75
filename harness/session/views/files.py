"""Writes the files that show a result."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.record import newest_session, read_record
from kingslayer.harness.session.result import SessionResult, result_of
from kingslayer.harness.session.views.junit import junit
from kingslayer.harness.session.views.markdown import markdown
from kingslayer.harness.session.views.page import page_of
from kingslayer.harness.session.views.phrases import CHAT_ITEMS_MAX
from kingslayer.harness.session.views.terminal import night_lines
from kingslayer.reports.results import ResultsPage
from kingslayer.text.quoting import chat_line

JSON: Final = "results.json"
HTML: Final = "results.html"
MARKDOWN: Final = "summary.md"
COMBINED: Final = Path("all-sessions")


def write(folder: Path, result: SessionResult) -> Path:
    """Write the page and the Markdown, and return the page's path. A night or a hunt also gets JSON, text and JUnit.

    Raises:
        ClusterError: a file cannot be written.
    """
    files = RunFolder(folder)
    if not result.has_tests:
        files.write_json(JSON, result.findings())
        files.write("summary.txt", "".join(f"{chat_line(line)}\n" for line in night_lines(result, CHAT_ITEMS_MAX)))
        files.write("junit.xml", junit(result))
    files.write(MARKDOWN, markdown(result))
    return files.write(HTML, page_of(folder, result).html())


def write_campaign_page(store: Path, result: SessionResult) -> Path:
    """Write a campaign's page once more at the top of the store, where scripts look for it. Return its path."""
    name = f"campaign-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"[:-3]  # cut to milliseconds
    return RunFolder(store).write(f"{name}.html", page_of(store, result).html())


def results_page(folder: str | Path) -> ResultsPage:
    """Return as data the page of the pytest session in a folder, such as store/latest-session.

    Raises:
        HistoryError: its record is missing or damaged.
    """
    return page_of(Path(folder), result_of(read_record(Path(folder))))


def report(paths: Sequence[Path], target: Path | None, warn: Callable[[str], None]) -> Path:
    """Write one HTML results page for the pytest sessions stored under `paths`, and return the page's path.

    Raises:
        UsageError: a path has no session.
        HistoryError: a record is damaged.
        ClusterError: the page cannot be written.
    """
    folders = [*dict.fromkeys(newest_session(path, warn) for path in paths)]
    return write(target or (COMBINED if len(paths) > 1 else folders[0]), result_of(*map(read_record, folders)))
