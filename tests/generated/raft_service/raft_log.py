"""The durable state of a Raft node: its term, its vote, a snapshot and the entries after it."""

import json
import os
from contextlib import contextmanager
from pathlib import Path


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

    def __init__(self, folder):
        self.path = Path(folder, "raft.log")
        self.file = None
        self.term = 0
        self.vote = None
        self.snapshot = {"index": 0, "term": 0, "state": None}
        self.entries = []

        data = self.path.read_bytes() if self.path.exists() else b""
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
        with exit_on_disk_error():
            self._write(record)

    def _write(self, *records):
        self.file.write("".join(f"{json.dumps(record)}\n" for record in records).encode())
        self.file.flush()
        os.fsync(self.file.fileno())

    def _rewrite(self):
        draft = self.path.with_suffix(".new")
        with exit_on_disk_error():
            if self.file:
                self.file.close()
            self.file = draft.open("wb")
            self._write(
                ["term", self.term, self.vote], ["snapshot", self.snapshot], ["entries", self.base, self.entries]
            )
            draft.replace(self.path)

            folder = os.open(self.path.parent, os.O_RDONLY)
            os.fsync(folder)
            os.close(folder)
