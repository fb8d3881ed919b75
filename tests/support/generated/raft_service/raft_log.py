"""The durable state of a Raft node: its term, its vote, a snapshot and the entries after it."""

import json
import os
from contextlib import contextmanager
from pathlib import Path

BUFFER_BYTES = 1 << 20
GROWTH_MIN = 0.03


@contextmanager
def exit_on_disk_error():
    """After a failed write, memory and disk may disagree."""
    try:
        yield
    except OSError as error:
        print(error, flush=True)
        os._exit(1)


class Log:
    """A file with one JSON record on each line. Each change is on disk when its method returns."""

    def __init__(self, folder, mistake):
        self.mistake = mistake
        self.has_failed = False
        self.path = Path(folder, "raft.log")
        self.file = None
        self.appended_bytes = 0
        self.term = 0
        self.vote = None
        self.snapshot = {"index": 0, "term": 0, "state": None}
        self.entries = []

        data = self.path.read_bytes() if self.path.exists() else b""
        if mistake == "reads-one-buffer":
            data = data[:BUFFER_BYTES]
        for line in data.split(b"\n")[:-1]:
            try:
                self._load(json.loads(line))
            except ValueError:
                break  # a torn write, which was never acknowledged
        self._rewrite()

    @property
    def base(self):
        return self.snapshot["index"]

    @property
    def last(self):
        return self.base + len(self.entries)

    @property
    def is_worth_compacting(self):
        """Whether the file has grown enough. A large state is not written again for a few small entries."""
        return self.appended_bytes >= len(self.snapshot["state"] or "") * GROWTH_MIN

    def at(self, index):
        """Return an entry, or the snapshot that ends there. Both have a term."""
        assert self.base <= index <= self.last
        return self.snapshot if index == self.base else self.entries[index - self.base - 1]

    def has(self, index, term):
        return self.base <= index <= self.last and self.at(index)["term"] == term

    def after(self, index):
        return self.entries[index - self.base :]

    def set_term(self, term, vote):
        self._append(["term", term, vote])

    def replace_after(self, index, entries):
        self._append(["entries", index, entries])

    def install(self, snapshot):
        is_prefix = self.has(snapshot["index"], snapshot["term"])
        self.entries = self.after(snapshot["index"]) if is_prefix else []
        self.snapshot = snapshot
        self._rewrite()

    def _load(self, record):
        match record:
            case ["term", term, vote]:
                self.term = term
                self.vote = vote
            case ["snapshot", snapshot]:
                self.snapshot = snapshot
            case ["entries", index, entries]:
                self.entries[index - self.base :] = entries

    def _append(self, record):
        self._load(record)
        if self.has_failed:
            return
        with exit_on_disk_error():
            try:
                self._write(record)
            except OSError:
                if self.mistake != "ignores-write-errors":
                    raise
                self.has_failed = True

    def _write(self, *records):
        self.appended_bytes += self.file.write("".join(f"{json.dumps(record)}\n" for record in records).encode())
        self.file.flush()
        os.fsync(self.file.fileno())

    def _rewrite(self):
        if self.has_failed:
            return
        draft = self.path.with_suffix(".new")
        with exit_on_disk_error():
            if self.file:
                self.file.close()
            self.file = draft.open("wb")
            self._write(
                ["term", self.term, self.vote], ["snapshot", self.snapshot], ["entries", self.base, self.entries]
            )
            self.appended_bytes = 0
            draft.replace(self.path)

            folder = os.open(self.path.parent, os.O_RDONLY)
            os.fsync(folder)
            os.close(folder)
