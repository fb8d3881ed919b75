"""Reads history.jsonl into columns, without decoding its events.

The scan knows most lines: members in any order, blanks between them, and keys that are null, a boolean, an integer of
up to 18 digits, or plain ASCII text. It returns None for a file with any other line. It also does so if
events do not pair, if indexes do not increase, or if times decrease. The caller then decodes the file event by event,
which finds the error, if there is one. So the scan itself needs no error messages.

- Lines of other processes than clients, and lines with escapes in a node or an error, are only listed. The caller
  decodes them to check their format.
- A line exactly as the recorder writes it is tried first, which is twice as fast.
- Values get numbers in order of appearance. Values that tokens.py knows have the same number exactly if they are equal.
  All others have the same number if they are spelled alike, and the caller finds the equal ones among them.

The types are declared in scan.pxd.
"""

from __future__ import annotations

from typing import Any, Final

import cython
import numpy as np

if cython.compiled:
    from cython.cimports.cpython.exc import PyErr_CheckSignals
    from cython.cimports.kingslayer._kernels.ids import Ids
    from cython.cimports.kingslayer._kernels.tokens import Tokens

    from kingslayer._kernels.ids import ROOM, column
    from kingslayer._kernels.tokens import INTEGER, NULL, TEXT
else:
    from kingslayer._kernels import plain

    def PyErr_CheckSignals():  # noqa: N802 - plain Python handles signals by itself
        return 0

    ids_kernel = plain("kingslayer._kernels.ids")
    Ids = ids_kernel.Ids
    ROOM = ids_kernel.ROOM
    column = ids_kernel.column
    tokens_kernel = plain("kingslayer._kernels.tokens")
    Tokens = tokens_kernel.Tokens
    NULL = tokens_kernel.NULL
    INTEGER = tokens_kernel.INTEGER
    TEXT = tokens_kernel.TEXT

COMPILED: Final = cython.compiled

_NULL = cython.declare(cython.int, NULL)
_INTEGER = cython.declare(cython.int, INTEGER)
_TEXT = cython.declare(cython.int, TEXT)

_OK = cython.declare(cython.int, 0)
_FAIL = cython.declare(cython.int, 1)
_INFO = cython.declare(cython.int, 2)
_INVOKE = cython.declare(cython.int, 3)

_SIGNALS_EVERY = cython.declare(cython.int, 1 << 16)  # events between two looks for a signal, such as Ctrl-C
_DONE = cython.declare(cython.int, 1)
_FULL = cython.declare(cython.int, 2)
_UNKNOWN = cython.declare(cython.int, 3)

_ROOM = cython.declare(cython.int, ROOM)


_LITERALS: Final = (
    b'{"index":',
    b',"time":',
    b',"process":',
    b',"type":"',
    b'ok","f":"',
    b'fail","f":"',
    b'info","f":"',
    b'invoke","f":"',
    b',"node":"',
    b',"key":',
    b',"value":',
    b',"observed":',
    b',"error":"',
    b',"failure":"',
    b"}\n",
)
_NAMES: Final = (
    b'index"', b'time"', b'process"', b'type"', b'f"', b'node"', b'key"', b'value"', b'observed"', b'error"',
)  # fmt: skip
_TYPES: Final = (b'"ok"', b'"fail"', b'"info"', b'"invoke"')
_FIRST = cython.declare(cython.int, 3)  # index in the literals, after the words of tokens.py
_OF_TYPE = cython.declare(cython.int, 7)  # index of the literal of _OK; those of _FAIL, _INFO and _INVOKE follow
_NODE = cython.declare(cython.int, 11)
_KEY = cython.declare(cython.int, 12)
_VALUE = cython.declare(cython.int, 13)
_OBSERVED = cython.declare(cython.int, 14)
_ERROR = cython.declare(cython.int, 15)
_FAILURE = cython.declare(cython.int, 16)
_END = cython.declare(cython.int, 17)
_NAME = cython.declare(cython.int, 18)  # of "index"; those of the other members follow
_TYPE = cython.declare(cython.int, 28)  # of _OK; those of _FAIL, _INFO and _INVOKE follow
_MEMBERS = cython.declare(cython.int, 10)
_REQUIRED = cython.declare(cython.int, 5)  # so many of them, from the first on, are required
_TIME_PLACE = cython.declare(cython.int, 1)
_PROCESS_PLACE = cython.declare(cython.int, 2)
_TYPE_PLACE = cython.declare(cython.int, 3)
_F_PLACE = cython.declare(cython.int, 4)
_NODE_PLACE = cython.declare(cython.int, 5)
_KEY_PLACE = cython.declare(cython.int, 6)
_VALUE_PLACE = cython.declare(cython.int, 7)
_OBSERVED_PLACE = cython.declare(cython.int, 8)
_ERROR_PLACE = cython.declare(cython.int, 9)


@cython.cclass
class Scan(Tokens):
    """A file and the columns read so far."""

    def __init__(self, data: Any, size: int) -> None:
        Tokens.__init__(self, data, (*_LITERALS, *_NAMES, *_TYPES))
        self.size = size
        self.fs = Ids(data)
        self.keys = Ids(data)
        self.processes = Ids(data)
        self.members = column("q", 10)
        self.open_rows = column("q", self.processes.limit, -1)
        self.events = 0
        self.rows = 0
        self.non_client_count = 0
        self.doubts = 0
        self.last_index = -1
        self.last_time = -1

    def read(self, events: int) -> dict[str, Any] | None:
        """Return the columns of all lines; None if the scan does not know one of them.

        Args:
            events: number of lines.
        """
        names = {
            "starts": "q",
            "non_clients": "q",
            "doubtful": "q",
            "invoke": "q",
            "complete": "q",
            "process": "q",
            "outcome": "b",
        }
        names |= {"f": "h", "key": "i", "value": "i", "result": "i", "observed": "i", "old": "i", "new": "i"}
        columns = {name: np.empty(events + 1, typecode) for name, typecode in names.items()}
        self.starts = columns["starts"]
        self.non_clients = columns["non_clients"]
        self.doubtful = columns["doubtful"]
        self.invoke = columns["invoke"]
        self.complete = columns["complete"]
        self.process = columns["process"]
        self.outcome = columns["outcome"]
        self.f = columns["f"]
        self.key = columns["key"]
        self.value = columns["value"]
        self.result = columns["result"]
        self.observed = columns["observed"]
        self.old = columns["old"]
        self.new = columns["new"]
        self.starts[0] = 0
        code: cython.int = _FULL
        while code == _FULL:
            for ids in (self.fs, self.keys, self.values, self.processes):
                ids.make_room()
            if len(self.open_rows) < self.processes.limit:
                wider = column("q", self.processes.limit, -1)
                wider[: len(self.open_rows)] = self.open_rows
                self.open_rows = wider
            with cython.nogil:
                code = self.lines()
        return columns if code == _DONE else None

    def lines(self):
        after: cython.Py_ssize_t
        at: cython.Py_ssize_t = self.starts[self.events]
        while at < self.size:
            if self.events % _SIGNALS_EVERY == 0:
                with cython.gil:
                    PyErr_CheckSignals()
            if (
                self.values.count + _ROOM > self.values.limit
                or self.keys.count + _ROOM > self.keys.limit
                or self.fs.count + _ROOM > self.fs.limit
                or self.processes.count + _ROOM > self.processes.limit
            ):
                return _FULL
            self.not_client = False
            self.doubt = False
            after = self.line(at)
            at = self.loose_line(at) if after == 0 else after
            if at == 0 or self.index <= self.last_index or self.time < self.last_time:
                return _UNKNOWN
            self.last_index = self.index
            self.last_time = self.time
            if self.not_client:
                self.non_clients[self.non_client_count] = self.events
                self.non_client_count += 1
            elif self.doubt:
                self.doubtful[self.doubts] = self.events
                self.doubts += 1
            self.events += 1
            self.starts[self.events] = at
        return _DONE

    def line(self, at):
        """Read a line exactly as the recorder writes it. Return where the next one begins, or 0."""
        outcome: cython.int
        after: cython.Py_ssize_t
        process: cython.longlong
        which: cython.int
        for which in range(3):
            at = self.literal(at, _FIRST + which)
            if at == 0:
                return 0
            if which == 2 and self.data[at] == 34:
                self.not_client = True
                return self.line_end(at)
            at = self.number(at)
            if at == 0:
                return 0
            if which == 0:
                self.index = self.one
            elif which == 1:
                self.time = self.one
        process = self.one
        at = self.literal(at, _FIRST + 3)
        if at == 0:
            return 0
        for outcome in range(4):
            after = self.literal(at, _OF_TYPE + outcome)
            if after != 0:
                return self.rest(after, outcome, process)
        return 0

    def rest(self, at, outcome, process):
        """Read the members after the type, of which most are optional."""
        begin: cython.Py_ssize_t = at
        after: cython.Py_ssize_t
        f: cython.int
        key: cython.int = -1
        value: cython.int = 0
        at = self.text(at)
        if at == 0:
            return 0
        f = self.fs.find(_TEXT, begin, at - 1)
        after = self.literal(at, _NODE)
        if after != 0:
            at = self.any_text(after)
            if at == 0:
                return 0
        after = self.literal(at, _KEY)
        self.kind = _NULL
        self.one = 0
        self.two = 0
        if after != 0:
            at = self.simple(after)
            if at == 0:
                return 0
        key_kind: cython.int = self.kind
        key_one: cython.longlong = self.one
        key_two: cython.longlong = self.two
        self.seen_observed = -1
        self.seen_old = -1
        self.seen_new = -1
        after = self.literal(at, _VALUE)
        if after != 0:
            at = self.content(after)
            if at == 0:
                return 0
            value = self.known()
        after = self.literal(at, _OBSERVED)
        if after != 0:
            if outcome == _INVOKE:
                return 0
            at = self.content(after)
            if at == 0:
                return 0
            self.seen_observed = self.known()
        after = self.literal(at, _ERROR)
        if after != 0:
            at = self.any_text(after)
            if at == 0:
                return 0
            after = self.literal(at, _FAILURE)
            if after != 0:
                at = self.any_text(after)
                if at == 0:
                    return 0
        at = self.literal(at, _END)
        if at == 0:
            return 0
        if outcome == _INVOKE:
            key = self.keys.find(key_kind, key_one, key_two)
        return 0 if self.record(outcome, process, f, key, value) == _UNKNOWN else at

    def loose_line(self, at):
        """Read a line with its members in any order. Return where the next line begins; 0 if the line is not known."""
        outcome: cython.int = 0
        end: cython.Py_ssize_t = self.find_members(at)
        process: cython.longlong
        f: cython.int
        key: cython.int = -1
        value: cython.int = 0
        if end == 0 or self.number(self.members[0]) == 0:
            return 0
        self.index = self.one
        if self.number(self.members[_TIME_PLACE]) == 0:
            return 0
        self.time = self.one
        if self.data[self.members[_PROCESS_PLACE]] == 34:
            self.not_client = True
            return end
        if self.number(self.members[_PROCESS_PLACE]) == 0 or self.data[self.members[_F_PLACE]] != 34:
            return 0
        process = self.one
        while outcome <= _INVOKE and self.literal(self.members[_TYPE_PLACE], _TYPE + outcome) == 0:
            outcome += 1
        if outcome > _INVOKE or (outcome == _INVOKE and self.members[_OBSERVED_PLACE] != 0):
            return 0
        at = self.members[_F_PLACE] + 1
        f = self.fs.find(_TEXT, at, self.text(at) - 1)
        self.kind = _NULL
        self.one = 0
        self.two = 0
        if self.members[_KEY_PLACE] != 0 and self.simple(self.members[_KEY_PLACE]) == 0:
            return 0
        if outcome == _INVOKE:
            key = self.keys.find(self.kind, self.one, self.two)
        self.seen_observed = -1
        self.seen_old = -1
        self.seen_new = -1
        if self.members[_VALUE_PLACE] != 0:
            if self.content(self.members[_VALUE_PLACE]) == 0:
                return 0
            value = self.known()
        if self.members[_OBSERVED_PLACE] != 0:
            if self.content(self.members[_OBSERVED_PLACE]) == 0:
                return 0
            self.seen_observed = self.known()
        return 0 if self.record(outcome, process, f, key, value) == _UNKNOWN else end

    def find_members(self, at):
        """Find where the value of each member of a line begins. Return where the next line begins, or 0."""
        name: cython.int
        after: cython.Py_ssize_t
        for name in range(_MEMBERS):
            self.members[name] = 0
        if self.data[at] == 32:
            at = self.blank(at + 1)
        if self.data[at] != 123:
            return 0
        while True:
            at = self.blank(at + 1)
            if self.data[at] != 34:
                return 0
            name = 0
            after = 0
            while name < _MEMBERS and after == 0:
                after = self.literal(at + 1, _NAME + name)
                name += 1
            name -= 1
            at = self.blank(after)
            if at == 0 or self.data[at] != 58 or self.members[name] != 0:
                return 0
            at = self.blank(at + 1)
            self.members[name] = at
            at = self.blank(self.skip(name, at))
            if at == 0:
                return 0
            if self.data[at] != 44:
                break
        for name in range(_REQUIRED):
            if self.members[name] == 0:
                return 0
        if self.data[at] != 125:
            return 0
        at = self.blank(at + 1)
        return at + 1 if self.data[at] == 10 else 0

    def skip(self, name, at):
        """Return where the value of a member ends; 0 if the value is wrong or not known."""
        if name in (_NODE_PLACE, _ERROR_PLACE):
            return self.any_text(at + 1) if self.data[at] == 34 else self.literal(at, _NULL)
        return self.element(at) if name in (_VALUE_PLACE, _OBSERVED_PLACE) else self.simple(at)

    def record(self, outcome, process, f, key, value):
        """Add an invocation, or complete the open operation of the process."""
        row: cython.Py_ssize_t
        who: cython.int = self.processes.find(_INTEGER, process, 0)
        row = self.open_rows[who]
        if outcome == _INVOKE:
            if row >= 0:
                return _UNKNOWN
            row = self.rows
            self.rows += 1
            self.open_rows[who] = row
            self.invoke[row] = self.events
            self.complete[row] = -1
            self.outcome[row] = _INFO
            self.process[row] = process
            self.f[row] = f
            self.key[row] = key
            self.value[row] = value
            self.result[row] = -1
            self.observed[row] = -1
            self.old[row] = self.seen_old
            self.new[row] = self.seen_new
            return _DONE
        if row < 0 or self.f[row] != f:
            return _UNKNOWN
        self.open_rows[who] = -1
        self.complete[row] = self.events
        self.outcome[row] = outcome
        self.result[row] = value
        self.observed[row] = self.seen_observed
        return _DONE
