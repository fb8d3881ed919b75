"""The command `kingslayer docs`, to which hints refer. It needs no clone and no network."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from kingslayer import release
from kingslayer.text.terminal import say

FIRST_PAGE: Final = "getting-started"
MERGED: Final = {
    "how-to-docker-desktop": "platforms",
    "how-to-invalid": "verdicts",
    "how-to-jobs": "how-to-functions",
    "how-to-model": "how-to-import",
    "how-to-night": "how-to-hunt",
    "how-to-services": "how-to-describe",
    "team-service": "team",
    "walkthrough": "tutorial",
}
"""Pages of earlier releases, each with the page that has its content now."""


def pages() -> dict[str, Path]:
    """Return the pages of the manual by name. A wheel has them in the package, and a clone beside src."""
    package = Path(release.__file__).parent
    folder = package / "docs" if (package / "docs").is_dir() else package.parents[1] / "docs"
    return {path.relative_to(folder).with_suffix("").as_posix(): path for path in sorted(folder.rglob("*.md"))}


@click.command("docs")
@click.argument("page", required=False)
def docs(page: str | None) -> None:
    """Print a page of the manual, or list the pages.

    PAGE is a name such as getting-started, or the target of a link in another page.
    """
    from kingslayer.api.errors import UsageError

    by_name = pages()
    if page is None:
        first_page_first = {FIRST_PAGE: by_name[FIRST_PAGE]} | by_name
        for name, path in first_page_first.items():
            if "/" not in name or path.stem == "README":
                title = path.read_text("utf-8").splitlines()[0].lstrip("# ")
                say(f"{name:26}{title}")
        return
    name = page.partition("#")[0].removeprefix("../").removeprefix("docs/").removesuffix(".md")
    if not (page_file := by_name.get(MERGED.get(name, name)) or by_name.get(f"anomalies/{name}")):
        raise UsageError(f"the manual has no page {page!r}", "`kingslayer docs` lists the pages")
    say(page_file.read_text("utf-8").rstrip())
