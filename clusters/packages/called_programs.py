"""Finds the programs on the PATH that a server calls, by reading its commands and its scripts."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

_SCRIPT_BYTES_MAX: Final = 1 << 18
_SCRIPTS_MAX: Final = 200
_SOURCE_SUFFIXES: Final = (".py", ".js", ".mjs", ".cjs", ".ts", ".rb", ".pl", ".php", ".exs")
_SHELL_SHEBANG: Final = re.compile(r"#!.*\b(ba|da|k|z)?sh\b")
_COMMENT: Final = re.compile(r"(?m)(^|\s)(#|//).*")
_WORD: Final = re.compile(r"\w[\w.+-]*")
_RELATIVE_PATH: Final = re.compile(r"\w[\w./+-]*")
_IN_SHELL: Final = re.compile(r"(?:(?<![\w./$-])|(?<=/bin/)|(?<=:-))\w[\w.+-]*+(?![/=])")
"""Matches `java` alone, in $JAVA_HOME/bin/java and in ${JAVA:-java}, but not in another path or in an option."""
_IN_SOURCE: Final = re.compile(r"""(?:(?<=["'`])|(?<=/bin/)|(?<=exec ))\w[\w.+-]*(?=["'`\s])""")
"""Matches the first word of a string, as in run(["java", …]) or system("java -jar …")."""


def programs_called(words: Iterable[str], sources: Iterable[Path], folders: Sequence[Path]) -> list[Path]:
    """Return the programs in `folders` that a server's commands or scripts name. The first folder with a name wins.

    Args:
        words: the words of the commands.
        sources: the files that the server runs or reads. The scripts among them are read, and so are the scripts and
            modules beside them that they mention.
    """
    search_path = os.pathsep.join(map(str, folders))
    programs: dict[str, Path | None] = {}
    scripts = [path for path in dict.fromkeys(sources) if _text_of_script(path)]

    def look_up(names: Iterable[str]) -> None:
        for name in sorted(set(names) - programs.keys()):
            found = shutil.which(name, path=search_path)
            programs[name] = Path(found) if found else None
            if found:
                read_later(Path(found))  # as `mvn` calls `java`

    def read_later(path: Path) -> None:
        if len(scripts) < _SCRIPTS_MAX and path not in scripts and _text_of_script(path):
            scripts.append(path)

    look_up(_IN_SHELL.findall(" ".join(words)))
    for script in scripts:  # the list grows
        text = _text_of_script(script)
        is_shell = script.suffix == ".sh" or _SHELL_SHEBANG.match(text)
        code = _COMMENT.sub("", text)
        look_up((_IN_SHELL if is_shell else _IN_SOURCE).findall(code))

        if script.parent not in folders:  # there, the neighbours are the other programs of the PATH
            for name in sorted({*_WORD.findall(code), *_RELATIVE_PATH.findall(code)}):
                read_later(script.parent / name)
                read_later(script.parent / f"{name.replace('.', '/')}{script.suffix}")
    return [program for program in programs.values() if program]


def _text_of_script(path: Path) -> str:
    """Return the beginning of a script or a source file; "" for any other path."""
    if not os.path.isfile(path):
        return ""
    try:
        with path.open("rb") as file:
            start = file.read(2)
            if start != b"#!" and path.suffix not in (".sh", *_SOURCE_SUFFIXES):
                return ""
            return (start + file.read(_SCRIPT_BYTES_MAX)).decode(errors="replace")
    except OSError:
        return ""
