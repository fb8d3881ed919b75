"""The part of the reference that is written by hand stays small enough to be kept true."""

from __future__ import annotations

from tests.source import ROOT

WORDS_MAX = 33_000
TEMPLATES = ROOT / "benchmarks/manual/pages"


def written_words() -> dict[str, int]:
    """Return the number of words of each page, as `wc -w` counts them. A generated page counts with its template."""
    counts = {}
    for page in sorted((ROOT / "docs/reference").glob("*.md")):
        template = TEMPLATES / f"{page.name}.j2"
        lines = (template if template.exists() else page).read_text("utf-8").splitlines()
        if page.name == "bugs.md":  # benchmarks/attacks/bugs.py generates its tables, and has no template
            lines = [line for line in lines if not line.startswith("|")]
        counts[page.name] = sum(len(line.split()) for line in lines)
    return counts


def test_the_written_reference_is_within_its_limit() -> None:
    """To make room, link to a rule instead of repeating it, or generate a table from the code that declares it."""
    counts = written_words()
    assert sum(counts.values()) <= WORDS_MAX, counts
