cimport cython

@cython.final
cdef class DueCall:
    cdef readonly object callback, context, at_s
    cdef readonly tuple args
    cdef bint is_cancelled
    cdef double shift_s

    cpdef make(self)

cdef class Agenda:
    cdef readonly double now_s
    cdef public double shift_s
    cdef double _step_s
    cdef object calls, _draw, nobody
    cdef dict _timers
    cdef list _times
    cdef bint _is_awake, _must_stop

    cdef DueCall add(self, DueCall call)
    cdef DueCall _add_timer(self, DueCall call)
    cpdef double soon_after(self, double time_s, double steps=*) except? -1
    cdef _take_timers(self)
    cdef _round(self)

cdef class Gate:
    cdef readonly object context
    cdef public bint is_alive, is_watched
    cdef Agenda _agenda
    cdef int _stops
    cdef list _waiting

    cdef run(self, DueCall call)

@cython.final
cdef class Pipe:
    cdef Agenda _agenda
    cdef object _link, _when_open, _context, _held
    cdef public object writer, reader, protocol
    cdef readonly long long sent, arrived
    cdef public bint is_closed, is_refused, is_timed, is_full
    cdef double _latest_s

    cpdef send(self, what, size=*)
    cdef _take(self, what)
