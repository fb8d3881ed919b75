"""The texts of tasks and of results, from the command line, a file or standard input."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kingslayer.addons.team.limits import PAYLOAD_BYTES_MAX, as_json
from kingslayer.api.errors import UsageError
from kingslayer.text.terminal import say
from kingslayer.text.text_files import STANDARD_INPUT, read_text

_SPACES: Final = "\u00a0\u1680\u2000-\u200a\u202f\u205f\u3000"
_INVISIBLE: Final = "\u200b-\u200f\u2060\ufe0f\ufeff"
_BOX: Final = rf"\[[ {_SPACES}]*+([xX✓✔]?)[ {_SPACES}]*+\](?![(\[:])|☐|([☑☒✓✔✅])"
_BULLET: Final = r"[-*+•◦▪‣●·\u2013\u2014\uf0b7]|\d{1,9}[.)]"
_GAP: Final = rf"[ {_SPACES}{_INVISIBLE}]"
_ITEM: Final = re.compile(rf" *+(?:(?:{_BULLET})?{_GAP}*+(?:{_BOX})|(?:{_BULLET})(?={_GAP})){_GAP}*(.*)")
"""An item has a bullet, a check box, or both. Editors and web pages put other spaces and bullets than Markdown's."""
_NO_SPACE: Final = re.compile(r"(?:[-+•]|\d{1,9}[.)])[^\W\d]")
_INDENT: Final = re.compile(f"^{_GAP}+", re.MULTILINE)
_FENCE: Final = re.compile(r" *(`{3,}(?=[^`]*$)|~{3,})")
_COMMENT: Final = re.compile(rf" *(?:(?:{_BULLET}){_GAP}+(?:(?:{_BOX}){_GAP}*)?)?(?=<!--)")
_FRONT_MATTER: Final = re.compile(r"---\n[\w-]+:.*?\n---\n", re.DOTALL)
_RULE: Final = re.compile(r" {0,3}([-*_])(?:[ \t]*\1){2,}[ \t]*")


def given(text: str | None, file: Path | None) -> str:
    """Return a text, or what a file has. "-" stands for standard input.

    Raises:
        UsageError: the file cannot be read.
    """
    if text is not None and text != "-":
        return text
    return read_text(file or STANDARD_INPUT, "name a file with text")


def require(text: str) -> None:
    """Check the text of a task.

    Raises:
        UsageError: it is empty, has a NUL, is not valid UTF-8, or is too long.
    """
    if not text.strip() or "\0" in text:
        raise UsageError("a task needs a description", "give a text that is not empty and contains no NUL character")
    if re.search("[\ud800-\udfff]", text):  # what Python makes of other bytes in an argument
        raise UsageError(
            "the text of a task is not valid UTF-8", "convert it to UTF-8, for example with `iconv -t utf-8`"
        )
    as_json("a task", text, PAYLOAD_BYTES_MAX)


def read(text: str | None, file: Path | None, *, each: bool) -> list[str]:
    """Return the texts of the tasks to add: one, or with `each` the items of a list. All are checked first."""
    whole = text if text is not None and text != "-" else given(text, file).rstrip("\n")
    texts = items(whole) if each else [whole]
    if not texts:
        raise UsageError(
            "found no tasks to add: the text has no Markdown list items, or all of them are checked off",
            'begin each task with "- "',
        )
    for item in texts:
        require(item)
    return texts


def items(markdown: str) -> list[str]:
    """Return the outermost list items of a text that are not ticked, each with what is indented below it.

    An item is not a task if it is quoted, is indented as code, or lacks the space after its bullet. A warning says so.
    """
    parsed_items: list[tuple[bool, str, list[str]]] = []  # is ticked, first line, further lines
    depth: int | None = None  # of the open item's marker
    follows_blank_line = False
    for number, line, is_code in _lines(markdown):
        indent = len(line) - len(line.lstrip())
        is_prose = not is_code and not _RULE.fullmatch(line)
        item = _ITEM.fullmatch(line) if is_prose else None
        starts_block = follows_blank_line or item or line.startswith("#")
        continues_paragraph = is_prose and not starts_block
        if not is_code and _NO_SPACE.match(line):
            say(f"warning: line {number} does not start a task, because no space follows its bullet", err=True)
        is_in_open_item = depth is not None and (not line.strip() or indent > depth + 1 or continues_paragraph)
        if is_in_open_item:
            open_item_lines = parsed_items[-1][2]
            open_item_lines.append(line)
        elif item and indent < 4:
            depth = indent
            has_tick = bool(item[1] or item[2])
            first_line = item[3]
            parsed_items.append((has_tick, first_line, []))
        else:
            depth = None
            if is_prose and _ITEM.fullmatch(line.lstrip("> ")):
                say(f"warning: line {number} is not a task, because it is quoted or indented as code", err=True)
        follows_blank_line = not line.strip()
    texts = (
        f"{first}\n{textwrap.dedent(chr(10).join(rest))}".strip()
        for is_ticked, first, rest in parsed_items
        if not is_ticked
    )
    return [text for text in texts if text]


def _lines(markdown: str) -> Iterator[tuple[int, str, bool]]:
    """Yield the lines outside comments and front matter: each one's number, its text, and whether it is fenced code.

    Raises:
        UsageError: a comment or a code block does not end, so it would hide the rest of the list.
    """
    # Turn every kind of indentation into plain spaces.
    text = _INDENT.sub(lambda gap: " " * len(re.sub(f"[{_INVISIBLE}]", "", gap[0])), markdown.expandtabs(4))
    lines = enumerate(textwrap.dedent(text).splitlines(), 1)
    front_matter_lines = head[0].count("\n") if (head := _FRONT_MATTER.match(text)) else 0
    open_fence = ""
    opened_in_line = 0
    for number, raw_line in lines:
        if number <= front_matter_lines:
            continue

        # Remove leading comments. A comment of several lines consumes them from `lines`.
        line = raw_line
        while not open_fence and (before_comment := _COMMENT.match(line)):
            comment_line: str | None = line
            while comment_line is not None and "-->" not in comment_line:
                _, comment_line = next(lines, (0, None))
            if comment_line is None:
                raise UsageError(f"the comment in line {number} is never closed", "close it with -->")
            line = before_comment[0] + comment_line.partition("-->")[2].lstrip()

        item = None if open_fence else _ITEM.fullmatch(line)
        without_bullet = item[3] if item else line
        fence = _FENCE.match(without_bullet)
        if line.strip() or line == raw_line:  # skips a line that had only a comment
            is_code = bool(open_fence or (fence and not item))
            yield number, line, is_code

        if fence and not open_fence:
            open_fence = fence[1]
            opened_in_line = number
        elif fence and fence[1].startswith(open_fence) and line.strip() == fence[1]:
            open_fence = ""
    if open_fence:
        raise UsageError(f"the code block in line {opened_in_line} is never closed", f"close it with {open_fence}")
