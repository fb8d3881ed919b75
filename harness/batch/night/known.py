"""Known findings: the file known.toml, which `kingslayer triage` writes and people may edit."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec

from kingslayer.errors import UsageError
from kingslayer.harness.batch.night.plan import read_toml
from kingslayer.harness.run.store import RunFolder
from kingslayer.printable import visible


class Known(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A kind of anomaly in one version of a system. `note` and `replay` are for people."""

    system: str
    version: str
    kind: str
    note: str = ""
    replay: str = ""

    @property
    def key(self) -> tuple[str, str, str]:
        """What it is recognised by."""
        return self.system, self.version, self.kind

    @property
    def title(self) -> str:
        """Such as "etcd 3.5.1: missed change"."""
        return f"{self.system} {self.version}: {self.kind}"


class _File(msgspec.Struct, forbid_unknown_fields=True):
    finding: list[Known] = []


def read_known(path: Path) -> list[Known]:
    """Return the findings in a file; none if it does not exist.

    Raises:
        UsageError: it is malformed.
    """
    return read_toml(path, _File).finding if path.exists() else []


def add_known(path: Path, known: Known) -> None:
    """Add a finding to a file. What people have written there stays.

    Raises:
        UsageError: it has its findings in an inline array.
        ClusterError: it cannot be written.
    """
    before = path.read_text(encoding="utf-8") if path.exists() else "# These findings do not fail a night.\n"
    fields = (
        f"{name} = {json.dumps(visible(getattr(known, name)), ensure_ascii=False)}\n"
        for name in Known.__struct_fields__
    )
    text = f"{before}\n[[finding]]\n{''.join(fields)}"
    try:
        msgspec.toml.decode(text)
    except msgspec.DecodeError:
        raise UsageError(f"no finding can be added to {path}", "write each finding as a table [[finding]]") from None
    RunFolder(path.resolve().parent).write(path.resolve().name, text)
