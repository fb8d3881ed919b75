"""The kernel of linearizability/forward.py: a walk over the events of an object with a set of configurations.

That module explains configurations and why each reduction is sound. Here, a configuration is a row of words:

    state * 2 + unseen | usable[words] | owed[words] | used[lanes / 4]

- `unseen` is 1 if no blind operation may take effect next (rule 4).
- `usable` and `owed` are masks. Each open operation has a slot, and each slot is a bit.
- `used` counts operations of unknown outcome. Each kind of them has a lane of 16 bits.

States are numbered from 1. A step that is impossible leads to state 0. Codes start at 1, and -1 is an error. The types
of the attributes are in forward.pxd. Storage is array.array, which also works uncompiled.
"""

from array import array

import cython

if cython.compiled:
    from cython.cimports.kingslayer.checkers._kernels.bits import popcount
    from cython.cimports.kingslayer.checkers._kernels.moves import Moves
else:
    from kingslayer._kernels import plain

    popcount = int.bit_count
    Moves = plain("kingslayer.checkers._kernels.moves").Moves

COMPILED = cython.compiled

VALID = 1
INVALID = 2  # no configuration is left, and none was dropped
LOST = 3  # no configuration is left, but some were dropped
TIME = 4
MEMORY = 5
NARROW = 6  # more operations are open at once than the masks have bits
STOPPED = 7  # the walk reached the operation at which it was asked to stop

_VALID = cython.declare(cython.int, 1)
_INVALID = cython.declare(cython.int, 2)
_LOST = cython.declare(cython.int, 3)
_TIME = cython.declare(cython.int, 4)
_NARROW = cython.declare(cython.int, 6)
_STOPPED = cython.declare(cython.int, 7)
_WIDE = cython.declare(cython.int, 16)  # words of a mask above which one step takes longer than reading the clock
_CLOCK_EVERY = cython.declare(cython.int, 64)
_MEMORY = cython.declare(cython.int, 5)
_COVER_STATES = cython.declare(cython.int, 4)  # for each one of the beam: the most that a cover may keep
_FEW = cython.declare(cython.int, 512)  # the widest beam that does not keep configurations which differ in `used` alone


@cython.cclass
class Forward(Moves):
    """A walk over the events of one object after the other."""

    def __init__(self, ops, tables, ask, clock, deadline):
        Moves.__init__(self, ops, tables, ask, clock, deadline)
        self.lane_of = array("i", [-1]) * self.kinds
        self.most = 1 << 30
        self.mark_every = 256

    def enter(self, lo, hi, words, lane_kinds, lane_ends, most):
        """Begin an object.

        Args:
            lo: its first operation.
            hi: the end of its operations.
            words: how many words a mask has.
            lane_kinds: the kinds of its operations of unknown outcome.
            lane_ends: for each of these kinds, the last row at which it can matter.
            most: how many configurations the walk may hold.
        """
        at: cython.int
        for at in range(self.lanes):
            self.lane_of[self.lane_kind[at]] = -1
        previous_lanes: cython.int = self.lanes
        self.lanes = len(lane_kinds)
        self.lane_kind = array("i", lane_kinds)
        self.lane_end = array("q", lane_ends)
        self.pending = array("i", bytes(4 * self.lanes))
        for at in range(self.lanes):
            self.lane_of[self.lane_kind[at]] = at
        self.loose = False
        if words != self.words or previous_lanes != self.lanes:
            self.widen(words)
            self.prepare(1 + 2 * words + (self.lanes + 3) // 4)
        self.most = most
        self.restart(lo, hi)
        self.retire_at = min(lane_ends, default=self.never)

    def restart(self, lo, hi):
        """Go to the first operation of an object."""
        at: cython.int
        self.at = lo
        self.stop = hi
        self.left = hi - lo
        self.row = -1
        self.since = -1
        self.opened = 0
        self.version += 1
        self.dropped = False
        for at in range(self.words):
            self.taken[at] = 0
        for at in range(self.stride):
            self.scratch[at] = 0
        self.scratch[0] = 2  # the initial state 1, shifted past the bit `unseen`
        self.front.clear()
        self.front.append(self.scratch)
        return _VALID

    def run_keys(self, offsets, codes, rows, beam):
        """Walk through all objects whose code is 0.

        Operations of unknown outcome are open until the end, and never owed.

        Args:
            offsets: where the operations of each object begin, and the end.
            codes: of each object. The walk writes them.
            rows: of each object. The walk writes the row at which it ended.
            beam: how many configurations to keep.
        """
        begin: cython.longlong[::1] = offsets
        code: cython.int[::1] = codes
        row: cython.longlong[::1] = rows
        number: cython.Py_ssize_t
        count: cython.Py_ssize_t = len(codes)
        self.enter(0, 0, 1, (), (), self.most)
        self.beam = beam
        self.cover = False
        self.loose = True
        self.work.keyed = self.stride
        self.front.keyed = self.work.keyed
        with cython.nogil:
            for number in range(count):
                if code[number] == 0:
                    self.restart(cython.cast(cython.int, begin[number]), cython.cast(cython.int, begin[number + 1]))
                    # Both positions lie past the end, so the walk never stops early and adds no marks.
                    self.pause = self.stop + 1
                    self.mark_at = self.pause
                    code[number] = self.walk()
                    row[number] = self.row

    def run(self, beam, cover, pause, marks):
        """Continue the walk from its current position.

        Args:
            beam: how many configurations to keep.
            cover: whether to join the others instead of dropping them.
            pause: the operation before which to stop.
            marks: a list to which the walk adds a mark every `mark_every` operations. `resume` goes back to a mark.

        Returns:
            Why the walk ended, such as VALID, LOST or STOPPED.
        """
        self.beam = beam
        self.cover = cover
        self.pause = pause
        self.marks = marks
        self.mark_at = self.at if not marks else self.at + self.mark_every
        # A narrow beam treats configurations as duplicates if they differ in `used` alone (rule 7).
        self.work.keyed = self.stride if cover or beam > _FEW else 1 + 2 * self.words
        self.front.keyed = self.work.keyed
        code: cython.int
        with cython.nogil:
            code = self.walk()
        return code

    def reached(self):
        """Return the states of the present configurations, as a list without duplicates."""
        states = {self.front.words[item * self.stride] >> 1 for item in range(self.front.count)}
        return sorted(states)

    def mark(self):
        """Add a mark: the position of the walk, and its configurations."""
        size: cython.int = self.front.count * self.stride
        self.mark_at = self.at + self.mark_every
        place = (self.at, self.left, self.row, self.opened, self.dropped, self.retire_at)
        slots = [bytes(self.order), bytes(self.slot_kind), bytes(self.slot_op), bytes(self.taken), bytes(self.pending)]
        self.marks.append((place, slots, bytes(self.front.words[:size])))
        return _VALID

    def resume(self, mark):
        """Go back to a mark of this object."""
        self.stand(mark)
        words = mark[2]
        rows: cython.ulonglong[::1] = array("Q", words)
        item: cython.int
        word: cython.int
        self.front.clear()
        for item in range(len(words) // (8 * self.stride)):
            for word in range(self.stride):
                self.scratch[word] = rows[item * self.stride + word]
            self.front.append(self.scratch)

    def resume_afresh(self, mark):
        """Go back to a mark, with one configuration for each state that dominates all others with that state.

        All states must be known: the table must be closed.
        """
        self.stand(mark)
        self.dropped = False
        one: cython.ulonglong = 1
        place: cython.int
        slot: cython.int
        state: cython.int
        for place in range(self.stride):
            self.scratch[place] = 0
        # Make every open operation usable that can change the state, and owe none (rule 9).
        for place in range(self.opened):
            slot = self.order[place]
            if not self.pure[self.slot_kind[slot]]:
                self.scratch[1 + (slot >> 6)] |= one << (slot & 63)
        self.front.clear()
        for state in range(1, len(self.table) // self.kinds):
            self.scratch[0] = cython.cast(cython.ulonglong, state) << 1
            self.front.append(self.scratch)

    def stand(self, mark):
        """Restore the position and the open operations of a mark."""
        place, slots, _ = mark
        self.at, self.left, self.row, self.opened, self.dropped, self.retire_at = place
        self.order, self.slot_kind, self.slot_op = (array("i", slot) for slot in slots[:3])
        self.taken = array("Q", slots[3])
        self.pending = array("i", slots[4])
        self.version += 1

    def walk(self):
        """Process invocations and completions in the order of the history. Return why the walk ended, as a code."""
        slot: cython.int
        code: cython.int
        while True:
            if self.at >= self.mark_at:
                with cython.gil:
                    self.mark()
            if self.at >= self.pause:
                return _STOPPED
            # The next event is a completion if an open operation returns before the next invocation.
            if self.opened and (self.at == self.stop or self.ret[self.slot_op[self.order[0]]] < self.invoke[self.at]):
                slot = self.order[0]
                self.row = self.ret[self.slot_op[slot]]
                self.steps += 1
                if (self.steps % _CLOCK_EVERY == 0 or self.words > _WIDE) and self.spent() == _TIME:
                    return _TIME
                code = self.finish(slot)
                if code != _VALID:
                    return code
                if self.row >= self.retire_at:
                    self.retire(self.row)
            elif self.at < self.stop:
                self.row = self.invoke[self.at]
                if self.begin(self.at) == _NARROW:
                    return _NARROW
                self.at += 1
            else:
                return _VALID

    def begin(self, op):
        """Process an invocation: give the operation a slot, and open it in every configuration.

        Return NARROW if no slot is free, and VALID otherwise. An operation of unknown outcome is only counted in its
        lane. It gets a slot only in the search of short objects (`loose`), and only if it can change the state.
        """
        kind: cython.int = self.kind[op]
        certain: cython.bint = self.ret[op] != self.never
        if not certain:
            self.left -= 1
            if self.lane_of[kind] >= 0:
                self.pending[self.lane_of[kind]] += 1
            if not self.loose or self.pure[kind]:
                return _VALID
        word: cython.int = 0
        one: cython.ulonglong = 1
        free: cython.ulonglong
        # Find the lowest free slot.
        while word < self.words and popcount(self.taken[word]) == 64:
            word += 1
        if word == self.words:
            return _NARROW
        slot: cython.int = 64 * word
        free = self.taken[word]
        while free & 1:
            free >>= 1
            slot += 1
        bit: cython.ulonglong = one << (slot & 63)
        self.taken[word] |= bit
        self.slot_kind[slot] = kind
        self.slot_op[slot] = op
        # Keep `order` sorted by the time at which the open operations return.
        place: cython.int = self.opened
        while place > 0 and self.ret[self.slot_op[self.order[place - 1]]] > self.ret[op]:
            self.order[place] = self.order[place - 1]
            place -= 1
        self.order[place] = slot
        self.opened += 1
        self.version += 1
        item: cython.int
        base: cython.Py_ssize_t
        state: cython.int
        for item in range(self.front.count):
            base = cython.cast(cython.Py_ssize_t, item) * self.stride
            state = self.front.words[base] >> 1
            # The operation is usable if it can change a state, and owed if it must happen and cannot do so now
            # without an effect (rule 1).
            if not self.pure[kind]:
                self.front.words[base + 1 + word] |= bit
            if certain and self.after(state, kind) != state:
                self.front.words[base + 1 + self.words + word] |= bit
        return _VALID

    def finish(self, slot):
        """Keep the configurations in which the returning operation has taken effect, or can do so now."""
        word: cython.int = slot >> 6
        one: cython.ulonglong = 1
        bit: cython.ulonglong = one << (slot & 63)
        code: cython.int = _VALID
        item: cython.int
        base: cython.Py_ssize_t
        at: cython.int
        self.out.clear()
        self.work.clear()
        for item in range(self.front.count):
            base = cython.cast(cython.Py_ssize_t, item) * self.stride
            for at in range(self.stride):
                self.scratch[at] = self.front.words[base + at]
            # A configuration that still owes the operation must apply it. Any other one is kept, and is also expanded
            # if the operation is still usable.
            if self.front.words[base + 1 + self.words + word] & bit:
                self.work.add(self.scratch)
                continue
            if self.front.words[base + 1 + word] & bit:
                self.work.add(self.scratch)
            self.scratch[1 + word] &= ~bit
            self.out.add(self.scratch)
        if self.work.count:
            self.list_moves()
            code = self.expand(slot)
            if self.work.merged:
                self.dropped = True
        self.since = self.invoke[self.slot_op[slot]]
        self.close(slot)
        if code != _VALID:
            return code
        self.reduce()
        if self.cover and self.front.count > _COVER_STATES * self.beam:
            return _MEMORY
        if self.front.count == 0:
            return _LOST if self.dropped else _INVALID
        return _VALID

    def close(self, slot):
        """Free the slot of the operation that returned."""
        one: cython.ulonglong = 1
        self.taken[slot >> 6] &= ~(one << (slot & 63))
        self.opened -= 1
        self.left -= 1
        place: cython.int
        # `order` is sorted by completion, so the operation was its first entry.
        for place in range(self.opened):
            self.order[place] = self.order[place + 1]
        return _VALID
