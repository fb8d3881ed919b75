"""Follows the transactions of one PostgreSQL session, and says where a concurrent one could abort them. No I/O.

An error that the real database cannot give would accuse a correct replica. So whatever is unclear gets no conflict.

40001 comes under REPEATABLE READ where a statement locks rows, and under SERIALIZABLE also at reads, inserts and
commits. 40P01 comes where a transaction that has locked rows may wait for more. Which rows a statement locks is
unknown, so a second statement on a table is assumed to lock no new ones. The default isolation level of a server, a
database or a role is not seen.
"""

from __future__ import annotations

import re

SERIALIZATION = b"C40001\0Mcould not serialize access due to concurrent update"
DEPENDENCIES = b"C40001\0Mcould not serialize access due to read/write dependencies among transactions"
DEADLOCK = b"C40P01\0Mdeadlock detected"

_LEVEL = re.compile(r"isolation(?: level| to)?[\0 ='\"]+(serializable|repeatable|read)")
_OF_SESSION = re.compile(r"(set|reset) (session )?(characteristics|default_transaction_isolation|all)|discard all")
_OF_TRANSACTION = re.compile(r"(begin|start transaction|set (local )?transaction(_isolation)?)\b")
_COMMIT = re.compile(r"(commit|end)( work| transaction)?")
_END = re.compile(r"(commit|end|abort|rollback|prepare transaction)\b(?!.* to )")
_USES_TABLE = re.compile(r"(insert|update|delete|merge)\b|(select|with)\b.* from [\w.\"]+( |,|$)")
_LOCKS_ROWS = re.compile(r"\b(update|delete|merge|for (key )?share|on conflict)\b")
_TABLE = re.compile(r"\b(?:from|join|into|using|(?<!for )(?<!key )(?<!do )update) (?:only )?(?:[\w\"]+\.)*\"?(\w+)")
_NEVER_WAITS = re.compile(r"\b(skip locked|nowait)\b")


class Conflicts:
    """The isolation level and the locks of a session, as far as its own messages show them.

    Args:
        startup: the session's first message, whose options may set the level.
    """

    def __init__(self, startup: bytes = b"") -> None:
        self._default = _level_in(startup.decode(errors="replace").lower())
        self.end_transaction()

    def end_transaction(self) -> None:
        """Note that the session is outside of any transaction."""
        self._level = self._default
        self._is_open = False
        self._is_read_only = False
        self._has_locks = False
        self._has_written = False
        self._held_names: set[str] = set()  # all words of the statements that have locked or inserted rows

    @property
    def has_locks(self) -> bool:
        """Whether the open transaction has locked or changed rows."""
        return self._has_locks

    def error_at(self, sql: str) -> bytes:
        """Note a statement without comments and values. Return the fields of a conflict's error; b"" for none."""
        errors = [self._step(part.strip()) for part in sql.lower().split(";")]
        # A query with several statements updates the state, but never gets a conflict.
        return errors[0] if len(errors) == 1 else b""

    def _step(self, sql: str) -> bytes:
        """Update the session's state for one statement, and return the conflict error that it may get, or b""."""
        if _OF_SESSION.match(sql):
            # A rollback would undo a setting that is made inside a transaction, so the level is then unknown.
            self._default = "" if self._is_open else _level_in(sql)
            self._level = self._default
        elif _OF_TRANSACTION.match(sql):
            self._is_open |= not sql.startswith("set")
            self._is_read_only |= "read only" in sql
            if self._is_open and "isolation" in sql:
                self._level = _level_in(sql)
        elif _END.match(sql):
            can_fail = self._level == "serializable" and self._has_written and _COMMIT.fullmatch(sql)
            self.end_transaction()
            return DEPENDENCIES if can_fail else b""
        elif sql.startswith("lock "):
            self._note_held(sql)
        elif _USES_TABLE.match(sql) and not self._is_read_only:
            return self._use_table(sql)
        return b""

    def _use_table(self, sql: str) -> bytes:
        """Note a statement's locks and writes, and return the conflict error that it may get, or b""."""
        locks_rows = bool(_LOCKS_ROWS.search(sql))
        # No other transaction can lock or change a row that this one holds, as in an UPDATE after a SELECT FOR UPDATE.
        # Without the values, only a row of another table is certainly another row.
        locks_new_rows = locks_rows and self._held_names.isdisjoint(_TABLE.findall(sql))
        may_deadlock = self._has_locks and locks_new_rows and not _NEVER_WAITS.search(sql)
        if self._is_open:
            self._has_locks |= locks_rows
            self._has_written |= not sql.startswith(("select", "with"))
        if locks_rows or "insert into" in sql:
            self._note_held(sql)

        if locks_new_rows and self._level in ("serializable", "repeatable"):
            return SERIALIZATION
        if self._level == "serializable":
            return DEPENDENCIES
        return DEADLOCK if may_deadlock else b""

    def _note_held(self, sql: str) -> None:
        if self._is_open:
            self._held_names.update(re.findall(r"\w+", sql))


def _level_in(text: str) -> str:
    level = _LEVEL.search(text)
    return level[1] if level else ""
