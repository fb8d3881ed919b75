"""Reads JSON values from bytes: null, booleans, integers, plain text, and lists of two.

Any other value (a fraction, an object, another list, text with escapes) is skipped by its quotes and brackets, and
known by its spelling only. So whoever reads the file must still decode it, to see whether it is valid.

Each method takes a position in the data, and returns the position after what it read; 0 if something else is there.
The data ends with a newline, at which all methods stop. The types are declared in tokens.pxd.
"""

from __future__ import annotations

from typing import Any, Final

import cython
import numpy as np

if cython.compiled:
    from cython.cimports.kingslayer._kernels.ids import Ids
else:
    from kingslayer._kernels import plain

    Ids = plain("kingslayer._kernels.ids").Ids

NULL: Final = 0
FALSE: Final = 1
TRUE: Final = 2
INTEGER: Final = 3  # the number, 0
TEXT: Final = 4  # its begin and end in the data, without the quotes
OTHER: Final = 5  # its begin and end in the data
PAIR: Final = 6  # the numbers of its elements

_NULL = cython.declare(cython.int, NULL)
_TRUE = cython.declare(cython.int, TRUE)
_INTEGER = cython.declare(cython.int, INTEGER)
_TEXT = cython.declare(cython.int, TEXT)
_OTHER = cython.declare(cython.int, OTHER)
_PAIR = cython.declare(cython.int, PAIR)

_WORDS: Final = (b"null", b"false", b"true")


@cython.cclass
class Tokens:
    """The data, the literals to look for, and the value that was read last."""

    def __init__(self, data: Any, literals: Any) -> None:
        known = (*_WORDS, *literals)
        self.data = data
        self.literals = b"".join(known)
        self.bounds = np.cumsum([0, *map(len, known)], dtype=np.int32)
        self.values = Ids(data)
        self.values.find(NULL, 0, 0)

    def literal(self, at, which):
        """Return the position after a literal, or 0. Only the last literal contains a newline."""
        place: cython.int
        for place in range(self.bounds[which], self.bounds[which + 1]):
            if self.data[at] != self.literals[place]:
                return 0
            at += 1
        return at

    def number(self, at):
        """Read an integer of up to 18 digits into `one`."""
        negative: cython.bint = self.data[at] == 45
        begin: cython.Py_ssize_t
        number: cython.longlong = 0
        if negative:
            at += 1
        begin = at
        while 48 <= self.data[at] <= 57:
            number = number * 10 + (self.data[at] - 48)
            at += 1
            if at - begin > 18:
                return 0
        if at == begin or (self.data[begin] == 48 and (at - begin > 1 or negative)):
            return 0
        self.kind = _INTEGER
        self.one = -number if negative else number
        self.two = 0
        return at

    def text(self, at):
        """Return the position after plain text and its closing quote."""
        while self.data[at] != 34:
            if self.data[at] < 32 or self.data[at] > 126 or self.data[at] == 92:
                return 0
            at += 1
        return at + 1

    def any_text(self, at):
        """Return the position after any text and its closing quote. Text that is not plain sets `doubt`."""
        after: cython.Py_ssize_t = self.text(at)
        if after != 0:
            return after
        self.doubt = True
        return self.quoted(at)

    def blank(self, at):
        """Return the position after blanks; 0 for 0."""
        if at == 0:
            return 0
        while self.data[at] == 32 or self.data[at] == 9 or self.data[at] == 13:
            at += 1
        return at

    def line_end(self, at):
        while self.data[at] != 10:
            at += 1
        return at + 1

    def simple(self, at):
        """Read null, a boolean, an integer or plain text into `kind`, `one` and `two`."""
        begin: cython.Py_ssize_t = at
        kind: cython.int
        if self.data[at] == 34:
            at = self.text(at + 1)
            self.kind = _TEXT
            self.one = begin + 1
            self.two = at - 1
            return at
        if self.data[at] < 97:
            return self.number(at)
        for kind in range(_NULL, _TRUE + 1):
            at = self.literal(begin, kind)
            if at != 0:
                self.kind = kind
                self.one = 0
                self.two = 0
                return at
        return 0

    def known(self):
        """Return the number of the value that was read last."""
        return self.values.find(self.kind, self.one, self.two)

    def content(self, at):
        """Read any value. `seen_old` and `seen_new` become the elements of a list of two."""
        begin: cython.Py_ssize_t = at
        old: cython.int
        if self.data[at] != 91:
            return self.element(at)
        at = self.blank(self.element(self.blank(at + 1)))
        if at == 0 or self.data[at] != 44:
            return self.other(begin)
        kind: cython.int = self.kind
        one: cython.longlong = self.one
        two: cython.longlong = self.two
        at = self.blank(self.element(self.blank(at + 1)))
        if at == 0 or self.data[at] != 93 or not self.ends(at + 1):
            return self.other(begin)
        old = self.values.find(kind, one, two)
        self.seen_old = old
        self.seen_new = self.known()
        self.kind = _PAIR
        self.one = self.seen_old
        self.two = self.seen_new
        return at + 1

    def element(self, at):
        """Read any value, without looking at the elements of a list."""
        after: cython.Py_ssize_t = self.simple(at)
        if after != 0 and self.ends(after):
            return after
        return self.other(at)

    def ends(self, at):
        """Return whether a value can end before this position."""
        return self.data[at] in (9, 10, 13, 32, 44, 93, 125)

    def other(self, at):
        """Skip a value by its quotes and brackets. `one` and `two` become its begin and end."""
        begin: cython.Py_ssize_t = at
        depth: cython.int = 0
        while True:
            if self.data[at] == 34:
                at = self.quoted(at + 1)
                if at == 0:
                    return 0
            elif self.data[at] == 91 or self.data[at] == 123:
                depth += 1
                at += 1
            elif depth > 0 and (self.data[at] == 93 or self.data[at] == 125):
                depth -= 1
                at += 1
            elif self.data[at] == 10 or (depth == 0 and self.ends(at)):
                break
            else:
                at += 1
            if depth == 0 and self.ends(at):
                break
        if depth > 0 or at == begin:
            return 0
        self.kind = _OTHER
        self.one = begin
        self.two = at
        return at

    def quoted(self, at):
        """Return the position after any text and its closing quote."""
        while self.data[at] != 34:
            if self.data[at] == 92:
                at += 1
            if self.data[at] < 32:
                return 0
            at += 1
        return at + 1
