"""Reads events in EDN into columns, as Jepsen usually writes them.

The scan knows maps such as `{:type :invoke, :f :read, :value nil, :process 0, :time 5, :index 0}`, one after the other
or in one vector, with any further members. For a file with anything else (a comment inside a map, a discarded form, a
character, a string over several lines) it returns None, and the caller reads the file with the general reader. So the
scan needs no error messages.

Values get numbers as in ids.py. Values that tokens.py does not know have the same number if they are spelled alike. The
caller decodes each spelling once, and finds the equal values among them. The types are declared in edn_scan.pxd.
"""

from __future__ import annotations

from typing import Any, Final

import cython
import numpy as np

if cython.compiled:
    from cython.cimports.cpython.exc import PyErr_CheckSignals
    from cython.cimports.kingslayer._kernels.ids import Ids
    from cython.cimports.kingslayer._kernels.tokens import Tokens

    from kingslayer._kernels.ids import ROOM
    from kingslayer._kernels.tokens import FALSE, INTEGER, NULL, OTHER, PAIR, TEXT, TRUE
else:
    from kingslayer._kernels import plain

    def PyErr_CheckSignals():  # noqa: N802 - plain Python handles signals by itself
        return 0

    ids_kernel = plain("kingslayer._kernels.ids")
    Ids = ids_kernel.Ids
    ROOM = ids_kernel.ROOM
    tokens_kernel = plain("kingslayer._kernels.tokens")
    Tokens = tokens_kernel.Tokens
    NULL = tokens_kernel.NULL
    FALSE = tokens_kernel.FALSE
    TRUE = tokens_kernel.TRUE
    INTEGER = tokens_kernel.INTEGER
    TEXT = tokens_kernel.TEXT
    OTHER = tokens_kernel.OTHER
    PAIR = tokens_kernel.PAIR

COMPILED: Final = cython.compiled

MISSING: Final = -(2**63)
"""In place of an index or a time that an event does not have."""

_MEMBERS: Final = (b"process", b"type", b"f", b"value", b"key", b"observed", b"error", b"index", b"time")
_TYPES: Final = (b":ok", b":fail", b":info", b":invoke")

_NULL = cython.declare(cython.int, NULL)
_FALSE = cython.declare(cython.int, FALSE)
_TRUE = cython.declare(cython.int, TRUE)
_INTEGER = cython.declare(cython.int, INTEGER)
_TEXT = cython.declare(cython.int, TEXT)
_OTHER = cython.declare(cython.int, OTHER)
_PAIR = cython.declare(cython.int, PAIR)
_MISSING = cython.declare(cython.longlong, MISSING)
_ROOM = cython.declare(cython.int, 4 * ROOM)

_SIGNALS_EVERY = cython.declare(cython.int, 1 << 16)  # events between two looks for a signal, such as Ctrl-C
_DONE = cython.declare(cython.int, 1)
_FULL = cython.declare(cython.int, 2)
_UNKNOWN = cython.declare(cython.int, 3)

_FIRST = cython.declare(cython.int, 3)  # index of the first member's name in the literals, after those of tokens.py
_COUNT = cython.declare(cython.int, 9)
_TYPE = cython.declare(cython.int, 12)
_NIL = cython.declare(cython.int, 16)
_PROCESS = cython.declare(cython.int, 0)
_KIND = cython.declare(cython.int, 1)
_F = cython.declare(cython.int, 2)
_VALUE = cython.declare(cython.int, 3)
_KEY = cython.declare(cython.int, 4)
_OBSERVED = cython.declare(cython.int, 5)
_ERROR = cython.declare(cython.int, 6)
_INDEX = cython.declare(cython.int, 7)
_DEPTH = cython.declare(cython.int, 2)  # nesting of lists of two up to which their elements are numbered


@cython.cclass
class EdnScan(Tokens):
    """A file and the columns read so far.

    Args:
        data: the text in UTF-8, followed by a byte 0.
        size: length of the text in bytes.
    """

    def __init__(self, data: Any, size: int) -> None:
        Tokens.__init__(self, data, (*_MEMBERS, *_TYPES, b"nil"))
        self.size = size
        self.at = 0
        self.events = 0
        self.closing = 0
        self.fs = Ids(data)
        self.names = Ids(data)

    def read(self, most: int) -> dict[str, Any] | None:
        """Return the columns of all events; None if the scan does not know something in the file.

        Args:
            most: at least the number of events.

        Returns:
            One array for each member, and `place`, the offset of the map. `process` is -1 - k for the process
            `names[k]`. `type` is 0 for ok, 1 for fail, 2 for info and 3 for invoke. If an event lacks a member, `f`,
            `key`, `observed` and `error` are -1, `value` is 0, and index and time are MISSING.
        """
        names = {"place": "q", "process": "q", "type": "b", "f": "i", "value": "i", "key": "i"}
        names |= {"observed": "i", "error": "i", "number": "q", "time": "q"}
        columns = {name: np.empty(most, typecode) for name, typecode in names.items()}
        self.place = columns["place"]
        self.process = columns["process"]
        self.type = columns["type"]
        self.f = columns["f"]
        self.value = columns["value"]
        self.key = columns["key"]
        self.observed = columns["observed"]
        self.error = columns["error"]
        self.number_ = columns["number"]
        self.time = columns["time"]
        code: cython.int = _FULL
        while code == _FULL:
            for ids in (self.fs, self.names, self.values):
                ids.make_room(4 * ROOM)
            with cython.nogil:
                code = self.maps()
        return {name: column[: self.events] for name, column in columns.items()} if code == _DONE else None

    def maps(self):
        """Read maps until the end of the file, or until there may be no room for the values of another one."""
        at: cython.Py_ssize_t = self.at
        while True:
            if self.events % _SIGNALS_EVERY == 0:
                with cython.gil:
                    PyErr_CheckSignals()
            if (
                self.values.count + _ROOM > self.values.limit
                or self.fs.count + _ROOM > self.fs.limit
                or self.names.count + _ROOM > self.names.limit
            ):
                self.at = at
                return _FULL
            at = self.space(at)
            if at >= self.size:
                return _UNKNOWN if self.closing != 0 else _DONE
            if self.events == 0 and self.closing == 0 and (self.data[at] == 91 or self.data[at] == 40):
                self.closing = 93 if self.data[at] == 91 else 41
                at += 1
                continue
            if self.closing != 0 and self.data[at] == self.closing:
                return _DONE if self.space(at + 1) >= self.size else _UNKNOWN
            # a tag: #jepsen.history.Op{…}, and not #_{…}
            if self.data[at] == 35 and self.data[at + 1] > 64 and self.data[at + 1] != 95:
                at = self.word(at)
                if at == 0:
                    return _UNKNOWN
            if self.data[at] != 123 or self.events >= len(self.place):
                return _UNKNOWN
            at = self.event(at)
            if at == 0:
                return _UNKNOWN
            self.events += 1

    def event(self, at):
        """Read one map. Return the position after it, or 0."""
        row: cython.Py_ssize_t = self.events
        seen: cython.int = 0
        name: cython.int
        after: cython.Py_ssize_t
        self.place[row] = at
        self.value[row] = 0
        self.f[row] = -1
        self.key[row] = -1
        self.observed[row] = -1
        self.error[row] = -1
        self.number_[row] = _MISSING
        self.time[row] = _MISSING
        at = self.space(at + 1)
        while self.data[at] != 125:
            if self.data[at] != 58:
                return 0
            name = 0
            after = 0
            while name < _COUNT:
                after = self.literal(at + 1, _FIRST + name)
                if after != 0 and self.delimited(after):
                    break
                name += 1
            if name == _COUNT:
                after = self.word(at)
                if after == 0:
                    return 0
                at = self.spelled(self.space(after))
            else:
                if seen & (1 << name):
                    return 0
                seen |= 1 << name
                at = self.member(self.space(after), name)
            if at == 0 or not self.delimited(at):
                return 0
            at = self.space(at)
        if not seen & (1 << _PROCESS) or not seen & (1 << _KIND) or (self.f[row] < 0 and self.process[row] >= 0):
            return 0
        return at + 1

    def member(self, at, name):
        """Read the value of a known member. Return the position after it, or 0."""
        row: cython.Py_ssize_t = self.events
        begin: cython.Py_ssize_t = at
        outcome: cython.int = 0
        if name == _KIND:
            while outcome < 4:
                at = self.literal(begin, _TYPE + outcome)
                if at != 0 and self.delimited(at):
                    break
                outcome += 1
            self.type[row] = outcome
            return at if outcome < 4 else 0
        if name == _F:
            at = self.named(at)
            if at != 0:
                self.f[row] = self.fs.find(_TEXT, self.one, self.two)
            return at
        if name == _PROCESS and (self.data[at] == 58 or self.data[at] == 34):
            at = self.named(at)
            if at != 0:
                self.process[row] = -1 - self.names.find(_TEXT, begin, at)
            return at
        if name == _PROCESS or name >= _INDEX:
            at = self.number(at)
            if at == 0:
                return self.literal(begin, _NIL) if name >= _INDEX else 0
            if name == _PROCESS:
                self.process[row] = self.one
                return at if self.one >= 0 else 0
            if name == _INDEX:
                self.number_[row] = self.one
            else:
                self.time[row] = self.one
            return at
        at = self.any_value(at, 0)
        if at == 0:
            return 0
        if name == _VALUE:
            self.value[row] = self.known()
        elif name == _KEY:
            self.key[row] = self.known()
        elif name == _OBSERVED:
            self.observed[row] = self.known()
        else:
            self.error[row] = self.known()
        return at

    def space(self, at):
        """Return the position after blanks, commas and comments."""
        while True:
            if self.data[at] == 32 or self.data[at] == 44 or 9 <= self.data[at] <= 13:
                at += 1
            elif self.data[at] == 59:
                while self.data[at] != 10 and self.data[at] != 0:
                    at += 1
            else:
                return at

    def delimited(self, at):
        """Return whether a value can end before this position."""
        return self.data[at] in (9, 10, 13, 32, 44, 93, 125, 41)

    def word(self, at):
        """Return the position after a keyword or a tag of plain characters. Its first character is not checked."""
        begin: cython.Py_ssize_t = at
        at += 1
        while (
            97 <= self.data[at] <= 122
            or 65 <= self.data[at] <= 90
            or (48 <= self.data[at] <= 57 and at > begin + 1)
            or self.data[at] in (45, 95, 46, 63, 33, 42)
        ):
            at += 1
        return at if at > begin + 1 else 0

    def named(self, at):
        """Read a keyword or plain text as a name. `one` and `two` become its bounds, without colon or quotes."""
        begin: cython.Py_ssize_t = at
        if self.data[at] == 58:
            at = self.word(at)
            self.one = begin + 1
            self.two = at
            return at
        at = self.text(at + 1) if self.data[at] == 34 else 0
        self.one = begin + 1
        self.two = at - 1
        return at

    def any_value(self, at, depth):
        """Read any value into `kind`, `one` and `two`. Return the position after it, or 0."""
        begin: cython.Py_ssize_t = at
        first: cython.int
        second: cython.int
        here: cython.int = self.data[at]
        if here == 34:
            at = self.text(begin + 1)
            # text that begins with : ' or # would be taken for another value
            if at != 0 and self.data[begin + 1] not in (58, 39, 35):
                self.kind = _TEXT
                self.one = begin + 1
                self.two = at - 1
                return at
            return self.spelled(begin)
        if here == 58:
            at = self.word(begin)
            if at != 0 and self.delimited(at):
                self.kind = _TEXT
                self.one = begin
                self.two = at
                return at
            return self.spelled(begin)
        if here == 45 or 48 <= here <= 57:
            at = self.number(begin)
            return at if at != 0 and self.delimited(at) else self.spelled(begin)
        if here == 91 and depth < _DEPTH:
            at = self.space(begin + 1)
            if self.data[at] == 93:
                return self.spelled(begin)
            at = self.any_value(at, depth + 1)
            if at == 0:
                return 0
            first = self.known()
            at = self.space(at)
            if self.data[at] == 93:
                return self.spelled(begin)
            at = self.any_value(at, depth + 1)
            if at == 0:
                return 0
            second = self.known()
            at = self.space(at)
            if self.data[at] != 93:
                return self.spelled(begin)
            self.kind = _PAIR
            self.one = first
            self.two = second
            return at + 1
        for first in range(3):
            if first == 0:
                at = self.literal(begin, _NIL)
            elif first == 1:
                at = self.literal(begin, _FALSE)
            else:
                at = self.literal(begin, _TRUE)
            if at != 0 and self.delimited(at):
                if first == 0:
                    self.kind = _NULL
                elif first == 1:
                    self.kind = _FALSE
                else:
                    self.kind = _TRUE
                self.one = 0
                self.two = 0
                return at
        return self.spelled(begin)

    def spelled(self, at):
        """Skip a value by its quotes and brackets. Return the position after it, or 0."""
        begin: cython.Py_ssize_t = at
        depth: cython.int = 0
        here: cython.int
        while True:
            here = self.data[at]
            if here == 34:
                at += 1
                while self.data[at] != 34:
                    if self.data[at] == 92:
                        at += 1
                    if self.data[at] == 0:
                        return 0
                    at += 1
                at += 1
            elif here == 91 or here == 123 or here == 40:
                depth += 1
                at += 1
                continue
            elif here == 93 or here == 125 or here == 41:
                if depth == 0:
                    return 0
                depth -= 1
                at += 1
            elif here == 0 or here == 59 or here == 92:  # the end, a comment, a character
                return 0
            elif here == 35:
                at += 1
                if self.data[at] == 95:  # a discarded form
                    return 0
                if self.data[at] == 123 or self.data[at] == 35:  # a set; ##Inf
                    continue
                at = self.word(at - 1)
                if at == 0:
                    return 0
                at = self.space(at)  # a tag: its value follows
                continue
            elif here == 32 or here == 44 or 9 <= here <= 13:
                at += 1
                continue
            else:
                while self.data[at] not in (0, 9, 10, 11, 12, 13, 32, 34, 40, 41, 44, 59, 91, 92, 93, 123, 125):
                    at += 1
            if depth == 0:
                break
        self.kind = _OTHER
        self.one = begin
        self.two = at
        return at
