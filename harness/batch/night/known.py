"""Known findings: the file known.toml, which `kingslayer triage` writes and people may edit."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.compat.format_version import FORMAT
from kingslayer.harness.batch.night.plan import read_toml
from kingslayer.harness.batch.night.signatures import Signature
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.limits import cut
from kingslayer.text.quoting import toml_string
from kingslayer.text.text_files import read_text

_OF_SIGNATURE: Final = ("place", "logged", "after", "workloads", "options")


class Known(msgspec.Struct, frozen=True):
    """A known finding: one kind of anomaly in one version of a system. `note` and `replay` are informational.

    The other attributes restrict which anomalies match, for example by a log line or an earlier fault;
    signatures.Signature describes them.
    """

    system: str
    version: str
    kind: str
    note: str = ""
    replay: str = ""
    place: str = ""
    logged: str = ""
    after: tuple[str, ...] = ()
    workloads: tuple[str, ...] = ()
    options: dict[str, str] = {}

    @property
    def key(self) -> tuple[str, str, str]:
        """The (system, version, kind) that identifies the finding."""
        return self.system, self.version, self.kind

    @property
    def signature(self) -> Signature:
        """The further conditions that an anomaly must meet to count as this finding."""
        return Signature(**{name: getattr(self, name) for name in _OF_SIGNATURE})

    @property
    def title(self) -> str:
        """A one-line title, such as "etcd 3.5.1: missed change"."""
        return f"{self.system} {self.version}: {self.kind}" + (f" in {self.place}" if self.place else "")


class _File(msgspec.Struct, forbid_unknown_fields=True):
    finding: list[Known] = []


def read_known(path: Path, warn: Callable[[str], None] = lambda text: None) -> list[Known]:
    """Return the findings in a file; none if it does not exist.

    Args:
        warn: receives a warning about unknown keys.

    Raises:
        UsageError: the file is malformed.
        HistoryError: it has the format of a later release.
    """
    if not path.exists():
        return []
    findings = read_toml(path, _File).finding
    keys = {key for table in read_toml(path, dict[str, Any]).get("finding", ()) for key in table}
    if unknown := sorted(keys - {*Known.__struct_fields__}):
        warn(
            f"{path}: these keys are ignored, because they are misspelt or need a newer kingslayer: "
            f"{cut(', '.join(unknown))}"
        )
    for number, each in enumerate(findings, 1):
        for pattern in (each.logged, *each.after, *each.options.values()):
            try:
                re.compile(pattern)
            except (re.error, RecursionError, OverflowError) as error:
                what = f"{path}: [[finding]] {number}: {cut(repr(pattern))} is not a regular expression: {error}"
                raise UsageError(what, "put a backslash before characters such as ( and [") from None
    return findings


def add_known(path: Path, known: Known) -> None:
    """Append a finding to a file, and preserve the file's existing text.

    Raises:
        UsageError: it has its findings in an inline array.
        ClusterError: it cannot be written.
    """
    before = (
        read_text(path, "")
        if path.exists()
        else f"# These findings do not fail a night or a pytest session.\nformat = {FORMAT}\n"
    )
    values = {name: getattr(known, name) for name in Known.__struct_fields__}
    fields = (f"{name} = {_toml(value)}\n" for name, value in values.items() if value or name not in _OF_SIGNATURE)
    text = f"{before}\n[[finding]]\n{''.join(fields)}"
    try:
        msgspec.toml.decode(text)
    except msgspec.DecodeError:
        raise UsageError(
            f"cannot add a finding to {path}: appending a [[finding]] table would make the file invalid TOML",
            "rewrite each finding in the file as its own [[finding]] table",
        ) from None
    RunFolder(path.resolve().parent).write(path.resolve().name, text)


def _toml(value: str | tuple[str, ...] | dict[str, str]) -> str:
    if isinstance(value, dict):
        return f"{{ {', '.join(f'{toml_string(name)} = {toml_string(each)}' for name, each in value.items())} }}"
    return toml_string(value) if isinstance(value, str) else f"[{', '.join(map(toml_string, value))}]"
