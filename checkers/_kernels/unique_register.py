"""Decides registers in which each value is written only once. Linear in the number of operations.

The source for reads and writes is Gibbons and Korach, "Testing Shared Memories", SIAM J. Comput. 26(4), 1997 (clusters
and zones). This module adds cas and unknown outcomes. Times are rows of events. An operation precedes another one if it
returned before the other was invoked. The initial value counts as written by a write before everything else.

Why each step is sound and complete:

1. *Blocks.* A value is written once. So in any linearization, the operations that see it directly follow its writer and
   form one block with it. Only a cas can join two blocks: it ends that of its `old` and begins that of its own value.
2. *Needed values.* These are the initial value, each value that was certainly written or was read, and the `old` of
   each cas whose own value is needed. The writer of a needed value took effect, even if its outcome is unknown. Any
   other writer can be left out of a linearization: nothing sees its value, so a write follows, and a write is always
   possible. If nothing writes a needed value, the key is not linearizable. The same holds if two needed cas have the
   same `old`: each of them would end the only block of that value.
3. *Chains.* If the writer of a block is a cas, the block directly follows the block of its `old`. So the blocks form
   chains. A chain begins with a write or the initial value, and nothing comes between its blocks. Its order is fixed,
   except for the order of the reads in one block, which is free. So the chain is possible if and only if no operation
   returned before one that must precede it was invoked. A needed value on no chain is part of a cycle of cas, and the
   key is not linearizable.
4. *Zones.* Let f be the first return and s the last invocation in a chain. Chain A must precede chain B if and only if
   f_A < s_B. There is an order of the chains if and only if this relation has no cycle. In a cycle, let X have the
   greatest s, and let X precede Y, and Y precede Z. Then f_X < s_Y, and f_Y < s_Z <= s_X. So X and Y are a cycle by
   themselves, and it is enough to compare pairs. A zone is forward if f < s. Otherwise it is the interval [s, f].
   Forward zones must not overlap, and must not contain another zone. Two zones that are not forward never conflict. The
   kernel goes through the chains by s. Then a forward zone can conflict only with the forward zone before it, and with
   the other zones that wait since its f. The order in which the zones leave is a linearization: the forward zones by
   time, and each other zone before the forward zones that begin after its s.
5. *Failed cas.* If a failed cas reports what it saw, it is a read (see register_columns.py). Otherwise it is a NOT(x):
   it saw that the value was not x. If certain operations on x exist both before its invocation and after its return,
   the block of x covers it, and the key is not linearizable. Otherwise take the order of 4, with each operation as
   early as possible. NOT(x) fits unless it lies within the block of x there. If it was invoked before any operation on
   x returned, the writer of x can be delayed until then. That narrows an operation, which never makes a history easier
   to explain. So if the narrower history is linearizable, the original one is, too. If a NOT still does not fit, the
   general search decides. The writers that 2 leaves out might help a NOT, but "valid" does not need them, and "invalid"
   depends on a NOT only through the block of its own value.

The kernel does not decide a key on which a value is written twice, or the initial value is written again (INELIGIBLE).
At most four events prove an INVALID key. The operations with these events are an anomaly by themselves, even if all
other outcomes are unknown. The brute-force oracle in tests/checkers tests all of this.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import cython
import numpy as np

VALID = 1
INVALID = 2
INELIGIBLE = 3

_VALID = cython.declare(cython.int, VALID)
_INVALID = cython.declare(cython.int, INVALID)
_INELIGIBLE = cython.declare(cython.int, INELIGIBLE)
_NULL = cython.declare(cython.int, 0)  # the id of the initial value
_READ = cython.declare(cython.int, 0)  # the kinds are explained in register_columns.py
_WRITE = cython.declare(cython.int, 1)
_NOT = cython.declare(cython.int, 3)
_REFUTED = cython.declare(cython.int, 4)
_NEVER = cython.declare(cython.int, 2**31 - 1)
_MAX_DELAYS = cython.declare(cython.int, 8)  # rounds in which writers are delayed so that failed cas fit

# What is known about a value: _WIDTH integers.
_WIDTH = cython.declare(cython.Py_ssize_t, 8)
_INVOKE = cython.declare(cython.Py_ssize_t, 0)  # of its writer; -2: it has none
_RETURN = cython.declare(cython.Py_ssize_t, 1)
_SEEN = cython.declare(cython.Py_ssize_t, 2)  # first return of its reads
_SOUGHT = cython.declare(cython.Py_ssize_t, 3)  # last invocation of its reads
_OLD = cython.declare(cython.Py_ssize_t, 4)  # the value that its cas replaced; -1: its writer is a write
_NEXT = cython.declare(cython.Py_ssize_t, 5)  # the value by which a cas replaced it
_WHY = cython.declare(cython.Py_ssize_t, 6)  # the certain operation that needs it; -1: it is not needed
_ROOT = cython.declare(cython.Py_ssize_t, 7)  # the first value of its chain


@cython.cclass
class Keys:
    """Decides one key after the other. Each thread has its own."""

    def __init__(self, ops: Any, codes: Any, proofs: Any, values: int) -> None:
        self.offsets, self.kind, self.value, self.old, self.invoke, self.ret = [_plain(column) for column in ops]
        self.codes = codes
        self.proofs = proofs
        known = np.full((values, 8), -1, np.int32)
        known[:, 0] = -2  # _INVOKE: no writer
        known[:, 2] = 2**31 - 1  # _SEEN: never
        self.known = _plain(known.reshape(-1))
        self.first, self.last, self.begin, self.end = (_plain(np.empty(values, np.int32)) for _ in range(4))
        longest = int(np.diff(ops[0]).max(initial=0)) + 1
        self.waiting = _plain(np.empty(longest, np.int32))
        self.order = _plain(np.empty(longest, np.int32))

    def decide(self, first: cython.Py_ssize_t, last: cython.Py_ssize_t) -> None:
        """Decide the keys from `first` up to `last`, without the interpreter's lock."""
        key: cython.Py_ssize_t
        with cython.nogil:
            for key in range(first, last):
                self.lo = self.offsets[key]
                self.hi = self.offsets[key + 1]
                self.proof = key * 4
                self.codes[key] = cython.cast(cython.schar, self.one_key())
                if key + 1 < last:
                    self.forget()

    def one_key(self):
        """Return VALID, INVALID or INELIGIBLE for the current key, by the steps in the module's docstring."""
        code: cython.int = self.collect()
        if code == _VALID:
            code = self.need()
        if code == _VALID:
            code = self.chains()
        if code == _VALID:
            code = self.zones()
        if code == _VALID and self.nots:
            code = self.failed_cas()
        return code

    def forget(self):
        """Reset `known` for the next key."""
        at: cython.Py_ssize_t
        field: cython.Py_ssize_t
        for i in range(self.lo, self.hi):
            for side in range(2):
                at = (self.value[i] if side == 0 else self.old[i]) * _WIDTH
                if at >= 0 and (self.known[at + _INVOKE] != -2 or self.known[at + _WHY] >= 0):
                    for field in range(_WIDTH):
                        self.known[at + field] = -1
                    self.known[at + _INVOKE] = -2
                    self.known[at + _SEEN] = _NEVER
        for field in range(_WIDTH):
            self.known[_NULL * _WIDTH + field] = -1
        self.known[_NULL * _WIDTH + _INVOKE] = -2
        self.known[_NULL * _WIDTH + _SEEN] = _NEVER
        return 1

    def prove(self, one, two, three, four):
        """Write the events that prove the key INVALID; -1 fills up."""
        self.proofs[self.proof] = one
        self.proofs[self.proof + 1] = two
        self.proofs[self.proof + 2] = three
        self.proofs[self.proof + 3] = four
        return _INVALID

    def collect(self):
        """Find the writer and the readers of each value."""
        at: cython.Py_ssize_t
        refuted: cython.Py_ssize_t = -1
        is_written_twice: cython.bint = False
        self.nots = False
        # The initial value counts as written before all events, and is always needed.
        at = _NULL * _WIDTH
        self.known[at + _INVOKE] = -1
        self.known[at + _RETURN] = -1
        self.known[at + _WHY] = 0
        for i in range(self.lo, self.hi):
            kind = self.kind[i]
            at = self.value[i] * _WIDTH
            if kind == _READ:
                if self.ret[i] < self.known[at + _SEEN]:
                    self.known[at + _SEEN] = self.ret[i]
                self.known[at + _SOUGHT] = self.invoke[i]
                if self.known[at + _WHY] < 0:
                    self.known[at + _WHY] = cython.cast(cython.int, i)
            elif kind == _NOT:
                self.nots = True
            elif kind == _REFUTED:
                refuted = i
            else:
                if self.known[at + _INVOKE] != -2:
                    is_written_twice = True
                self.known[at + _INVOKE] = self.invoke[i]
                self.known[at + _RETURN] = self.ret[i]
                self.known[at + _OLD] = self.old[i]
                if self.ret[i] != _NEVER and self.known[at + _WHY] < 0:
                    self.known[at + _WHY] = cython.cast(cython.int, i)
        if refuted >= 0:
            return self.prove(self.invoke[refuted], -1, -1, -1)
        return _INELIGIBLE if is_written_twice else _VALID

    def need(self):
        """Find the needed values, and link each to the cas that replaced it (step 2)."""
        at: cython.Py_ssize_t
        before: cython.int
        for i in range(self.lo, self.hi):
            at = self.value[i] * _WIDTH
            why = self.known[at + _WHY]
            if why < 0 or self.kind[i] == _NOT:
                continue
            # A needed cas also needs the value that it replaced, so follow the chain backwards.
            while True:
                if self.known[at + _INVOKE] == -2:  # nothing wrote this value
                    return self.prove(self.invoke[why], -1, -1, -1)
                before = self.known[at + _OLD]
                if before < 0:
                    break
                at = before * _WIDTH
                if self.known[at + _WHY] >= 0:
                    break
                self.known[at + _WHY] = why
        return self.link()

    def link(self):
        """Link each value to the needed cas that replaced it. Return INVALID if two of them replaced one value."""
        at: cython.Py_ssize_t
        before: cython.int
        other: cython.int
        for i in range(self.lo, self.hi):
            if self.old[i] < 0:
                continue
            at = self.value[i] * _WIDTH
            if self.known[at + _WHY] < 0:
                continue
            before = self.old[i]
            other = self.known[before * _WIDTH + _NEXT]
            if other >= 0:
                other = self.known[other * _WIDTH + _WHY]
                return self.prove(self.invoke[self.known[at + _WHY]], self.invoke[other], -1, -1)
            self.known[before * _WIDTH + _NEXT] = self.value[i]
        return _VALID

    def chains(self):
        """Check the order in every chain, and find its zone (step 3)."""
        at: cython.Py_ssize_t
        if self.walk(_NULL) == _INVALID:
            return _INVALID
        for i in range(self.lo, self.hi):
            at = self.value[i] * _WIDTH
            if self.kind[i] == _WRITE and self.known[at + _WHY] >= 0 and self.walk(self.value[i]) == _INVALID:
                return _INVALID
        for i in range(self.lo, self.hi):
            at = self.value[i] * _WIDTH
            # A needed value that is on no chain is part of a cycle of cas.
            if self.known[at + _WHY] >= 0 and self.known[at + _ROOT] < 0:
                return self.prove(self.invoke[self.known[at + _WHY]], -1, -1, -1)
        return _VALID

    def walk(self, root):
        """Follow the chain that begins with the value `root`, and store its zone.

        Return INVALID if an operation returned before one that must precede it was invoked.
        """
        value: cython.int = root
        at: cython.Py_ssize_t
        first_return: cython.int = _NEVER
        last_invocation: cython.int = -1
        while value >= 0:
            at = value * _WIDTH
            if self.known[at + _RETURN] < last_invocation:
                return self.prove(self.known[at + _RETURN], last_invocation, -1, -1)
            last_invocation = max(last_invocation, self.known[at + _INVOKE])
            if self.known[at + _SEEN] < last_invocation:
                return self.prove(self.known[at + _SEEN], last_invocation, -1, -1)
            last_invocation = max(last_invocation, self.known[at + _SOUGHT])
            first_return = min(first_return, min(self.known[at + _RETURN], self.known[at + _SEEN]))
            self.known[at + _ROOT] = root
            value = self.known[at + _NEXT]
        self.first[root] = first_return
        self.last[root] = last_invocation
        return _VALID

    def zones(self):
        """Find the order of the chains, or two chains without an order (step 4)."""
        head: cython.Py_ssize_t = 0
        tail: cython.Py_ssize_t = 0
        before: cython.int = -1  # the forward zone before this one
        self.ordered = 0
        if self.last[_NULL] < 0:
            self.emit(_NULL)
        for i in range(self.lo, self.hi):
            root = self.known[self.value[i] * _WIDTH + _ROOT]
            if root < 0:
                continue
            if self.last[root] != self.invoke[i]:  # each chain is handled at its last invocation
                continue
            if self.first[root] > self.last[root]:  # not a forward zone
                self.waiting[tail] = root
                tail += 1
                continue
            if before >= 0 and self.first[root] < self.last[before]:
                return self.conflict(before, root)
            while head < tail and self.last[self.waiting[head]] < self.first[root]:
                self.emit(self.waiting[head])
                head += 1
            self.emit(root)
            while head < tail:
                if self.first[self.waiting[head]] < self.last[root]:
                    return self.conflict(self.waiting[head], root)
                self.emit(self.waiting[head])
                head += 1
            before = root
        while head < tail:
            self.emit(self.waiting[head])
            head += 1
        return _VALID

    def emit(self, root):
        """Append the chain that begins with the value `root` to the order."""
        self.order[self.ordered] = root
        self.ordered += 1
        return 1

    def conflict(self, one, two):
        """Prove the key INVALID by the zones of two chains, each of which must precede the other."""
        return self.prove(self.first[one], self.last[one], self.first[two], self.last[two])

    def failed_cas(self):
        """Fit the failed cas that report nothing into the order of the chains, or into a later one (step 5)."""
        if self.covered() == _INVALID:
            return _INVALID
        for _ in range(_MAX_DELAYS):
            self.schedule()
            delay_code = self.delay()
            if delay_code == 1:  # all fit
                return _VALID
            # Give up if a failed cas cannot fit, or if the delays leave no order.
            if delay_code == 2 or self.order_again() != _VALID:
                break
        return _INELIGIBLE

    def covered(self):
        """Return INVALID if a cas failed although the register certainly held its `old` all the time."""
        at: cython.Py_ssize_t
        last: cython.int
        for i in range(self.lo, self.hi):
            at = self.value[i] * _WIDTH
            if self.kind[i] != _NOT or self.known[at + _ROOT] < 0:
                continue
            first = min(self.known[at + _RETURN], self.known[at + _SEEN])
            last = max(self.known[at + _INVOKE], self.known[at + _SOUGHT])
            if first < self.invoke[i] and self.ret[i] < last:
                return self.prove(first, last, self.invoke[i], -1)
        return _VALID

    def schedule(self):
        """Find the earliest begin and end of every block in the current order."""
        at: cython.Py_ssize_t
        value: cython.int
        now: cython.int = -1
        previous: cython.Py_ssize_t = -1
        for place in range(self.ordered):
            value = self.order[place]
            while value >= 0:
                at = value * _WIDTH
                now = max(now, self.known[at + _INVOKE])
                self.begin[value] = now
                if previous >= 0:
                    self.end[previous] = now
                now = max(now, self.known[at + _SOUGHT])
                previous = value
                value = self.known[at + _NEXT]
        self.end[previous] = _NEVER
        return 1

    def delay(self):
        """Delay writers so that failed cas fit. Return 1 if all fit, 2 if one cannot, 3 to try again."""
        at: cython.Py_ssize_t
        answer: cython.int = 1
        for i in range(self.lo, self.hi):
            at = self.value[i] * _WIDTH
            if self.kind[i] != _NOT or self.known[at + _ROOT] < 0:
                continue
            if self.invoke[i] <= self.begin[self.value[i]] or self.ret[i] > self.end[self.value[i]]:
                continue
            if min(self.known[at + _RETURN], self.known[at + _SEEN]) < self.invoke[i]:
                return 2
            self.known[at + _INVOKE] = max(self.known[at + _INVOKE], self.invoke[i])
            answer = 3
        return answer

    def order_again(self):
        """Find an order of the chains after writers were delayed."""
        for i in range(self.lo, self.hi):
            self.known[self.value[i] * _WIDTH + _ROOT] = -1
        if self.chains() == _INVALID:
            return _INVALID
        return self.zones()


def decide(ops: Any, values: int, threads: int = 1) -> tuple[Any, Any]:
    """Decide all keys.

    Args:
        ops: offsets, kind, value, old, invoke and ret, as register_columns.read returns them.
        values: how many values there are. Their ids are less than this.
        threads: how many threads share the keys.

    Returns:
        An int8 code for each key, and int32 proofs: for each INVALID key four rows of events; -1 fills up.

    Raises:
        IndexError: an id is out of range. The loops would not notice.
    """
    offsets = ops[0]
    keys = len(offsets) - 1
    # `ops[2]` is the column `value`. `ops[3]` is `old`, which may be -1.
    if max(ops[2].max(initial=0), ops[3].max(initial=0)) >= values or ops[2].min(initial=0) < 0:
        raise IndexError("the id of a value is out of range")
    codes = np.zeros(keys, np.int8)
    proofs = np.full(keys * 4, -1, np.int32)
    if threads == 1:
        Keys(ops, codes, proofs, values).decide(0, keys)
    else:
        from concurrent.futures import ThreadPoolExecutor  # late: most commands need no threads

        # Split the keys so that each thread gets about as many operations.
        parts = np.linspace(0, int(offsets.max(initial=0)), threads + 1)
        bounds = [0, *np.searchsorted(offsets, parts[1:threads]).tolist(), keys]
        with ThreadPoolExecutor(threads) as pool:
            for part in [pool.submit(Keys(ops, codes, proofs, values).decide, *ends) for ends in pairwise(bounds)]:
                part.result()
    return codes, proofs.reshape(keys, 4)


def _plain(array: Any) -> Any:
    """Return an array as it is for the compiled kernel, and as a list for plain Python."""
    return array if cython.compiled else array.tolist()
