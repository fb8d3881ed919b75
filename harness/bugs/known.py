"""Known bugs, which fail no session and no night. They come from open cases, from known.toml, or are published."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.bug import AnomalyTraits, Bug
from kingslayer.harness.bugs.case_mistakes import check_keys
from kingslayer.harness.bugs.signatures import Signature
from kingslayer.harness.cluster.evidence.certainty import KNOWN_BUGS
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.history import History
from kingslayer.history.verdict import Anomaly
from kingslayer.migrations.format_version import FORMAT
from kingslayer.nemesis.schedule.write import table
from kingslayer.options.config import RunConfig
from kingslayer.options.limits import cut
from kingslayer.options.settings_files import read_toml
from kingslayer.text.text_files import read_text

ANY_VERSION: Final = "*"
SHARED_BYTES_MAX: Final = 30_000
"""Windows allows 32,767 characters in an environment variable."""
_OF_SIGNATURE: Final = ("place", "logged", "after", "workloads", "options")
_KEYS: Final = ("system", "version", "kind", "note", "replay", "bug", *_OF_SIGNATURE)
_HINT: Final = "`kingslayer docs fix` describes the file"


class Known(msgspec.Struct, frozen=True):
    """A known bug of one version of a system. It excuses the anomalies that meet all of its conditions.

    Attributes:
        kind: the kind of those anomalies, unless `bug` is given.
        note, replay: for people, such as the link to a ticket.
        place, logged, after, workloads, options: as in Signature.
        source: where a user can read about it, such as the file of its case.
    """

    system: str
    version: str
    kind: str = ""
    note: str = ""
    replay: str = ""
    place: str = ""
    logged: str = ""
    after: tuple[str, ...] = ()
    workloads: tuple[str, ...] = ()
    options: dict[str, str] = {}
    bug: Bug | None = None
    source: str = ""

    @property
    def signature(self) -> Signature:
        """The conditions besides the bug or the kind."""
        conditions = {name: getattr(self, name) for name in _OF_SIGNATURE}
        # `triage` repeats the bug's place. The bug compares it, and also knows the end after an alarm, which has none.
        if self.bug and self.bug.place == self.place:
            conditions["place"] = ""
        return Signature(**conditions)

    @property
    def is_unconditional(self) -> bool:
        """Whether it names only a kind, and so fits each bug with that symptom."""
        return self.bug is None and self.signature == Signature()

    @property
    def title(self) -> str:
        """A one-line title, such as "etcd 3.5.1: missed change after kill"."""
        place = f" in {self.place}" if self.place else ""
        return f"{self.system} {self.version}: {self.bug or self.kind + place}"

    def is_about(self, config: RunConfig) -> bool:
        """Return whether a run tests this system in this version."""
        return is_same_system(self.system, config.system) and self.version in (config.version, ANY_VERSION)

    def fits(self, traits: AnomalyTraits, anomaly: Anomaly, config: RunConfig, history: History) -> bool:
        """Return whether an anomaly of this system meets all conditions. It is excused unless the mark is too wide."""
        is_same = self.bug.explains(traits) if self.bug else anomaly.kind == self.kind
        return is_same and self.signature.fit(anomaly, config, history)

    def is_too_wide_for(self, traits: AnomalyTraits) -> bool:
        """Return whether this mark cannot tell its own bug from a new one with this anomaly."""
        if self.is_unconditional:
            return True
        quotes_log = not re.search(self.logged, "")  # a pattern that matches the empty string matches any line
        return not quotes_log and (self.bug or Bug()).is_too_wide_for(traits)


class _File(msgspec.Struct, forbid_unknown_fields=True):
    finding: list[Known] = []


def is_same_system(one: str, other: str) -> bool:
    """Return whether two names mean one system. The path of a description has many spellings."""
    return one == other or (one.endswith(".toml") and os.path.abspath(one) == os.path.abspath(other))


@contextmanager
def shared_with_runs(known: Sequence[Known]) -> Iterator[None]:
    """Keep known and published bugs from ending the runs of a block early, in this process and in new children."""
    conditions = [replace(entry, note="", replay="", source="") for entry in known]
    encoded = msgspec.json.encode(conditions)
    if len(encoded) > SHARED_BYTES_MAX:  # any anomaly may then be known, which only costs time
        any_anomaly = Known("", ANY_VERSION, bug=Bug())
        any_crash = replace(any_anomaly, logged=".")
        encoded = msgspec.json.encode([any_anomaly, any_crash])

    before = os.environ.get(KNOWN_BUGS)
    os.environ[KNOWN_BUGS] = os.fsdecode(encoded)
    try:
        yield
    finally:
        if before is None:
            os.environ.pop(KNOWN_BUGS, None)
        else:
            os.environ[KNOWN_BUGS] = before


def shared_with(config: RunConfig) -> list[Known] | None:
    """Return the bugs that `shared_with_runs` has passed to a run; None if each anomaly fails that run."""
    encoded = os.environ.get(KNOWN_BUGS)
    if not encoded:
        return None
    # On another machine, a description has another path. The mark of another system only costs time.
    entries = msgspec.json.decode(os.fsencode(encoded), type=list[Known])
    return [replace(entry, system=config.system) for entry in entries]


def read_known(path: Path) -> list[Known]:
    """Return the entries of a known.toml; none if it does not exist.

    Raises:
        UsageError: the file is malformed, or has an unknown key.
        HistoryError: it has the format of a later release.
    """
    if not path.exists():
        return []
    entries = read_toml(path, _File, _HINT).finding
    for finding in read_toml(path, dict[str, Any]).get("finding", ()):
        check_keys(path, finding, _KEYS)

    for number, entry in enumerate(entries, 1):
        _check(entry, f"{path}: [[finding]] {number}")
    return [replace(entry, source=path.name) for entry in entries]


def _check(entry: Known, where: str) -> None:
    """Raise UsageError if an entry does not say what it excuses, or has an invalid regular expression."""
    if not (entry.kind or entry.bug):
        raise UsageError(f"{where}: the key `kind` is missing", _HINT)
    if entry.bug and not (entry.bug.promises or entry.bug.is_limited_to_kinds or entry.bug.published):
        raise UsageError(f"{where}: its `bug` would excuse every promise", "name what the bug breaks in `promises`")
    for pattern in (entry.logged, *entry.after, *entry.options.values()):
        try:
            re.compile(pattern)
        except (re.error, RecursionError, OverflowError) as error:
            what = f"{where}: {cut(repr(pattern))} is not a regular expression: {error}"
            raise UsageError(what, "put a backslash before characters such as ( and [") from None


def add_known(path: Path, known: Known) -> None:
    """Append an entry to a known.toml, and preserve the file's existing text.

    Raises:
        UsageError: the file has its findings in an inline array.
        ClusterError: the file cannot be written.
    """
    existing_text = f"# These bugs do not fail a night or a pytest session.\nformat = {FORMAT}\n"
    if path.exists():
        existing_text = read_text(path, "")
    values = {name: getattr(known, name) for name in ("system", "version", "kind", "note", "replay")}
    values |= {name: msgspec.to_builtins(getattr(known, name)) or None for name in (*_OF_SIGNATURE, "bug")}
    text = f"{existing_text}\n{table('[[finding]]', values)}"
    try:
        msgspec.toml.decode(text)
    except msgspec.DecodeError:
        raise UsageError(
            f"cannot add a finding to {path}: appending a [[finding]] table would make the file invalid TOML",
            "rewrite each finding in the file as its own [[finding]] table",
        ) from None
    RunFolder(path.resolve().parent).write(path.resolve().name, text)
