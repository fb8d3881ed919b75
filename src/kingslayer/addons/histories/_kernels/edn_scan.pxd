from kingslayer._kernels.ids cimport Ids
from kingslayer._kernels.tokens cimport Tokens


cdef class EdnScan(Tokens):
    cdef Py_ssize_t size
    cdef Py_ssize_t at
    cdef int closing  # of the vector or list around all maps; 0 where there is none
    cdef public Ids fs
    cdef public Ids names
    cdef public Py_ssize_t events
    cdef long long[::1] place
    cdef long long[::1] process
    cdef signed char[::1] type
    cdef int[::1] f
    cdef int[::1] value
    cdef int[::1] key
    cdef int[::1] observed
    cdef int[::1] error
    cdef long long[::1] number_
    cdef long long[::1] time

    cdef int maps(self) except -1 nogil
    cdef Py_ssize_t event(self, Py_ssize_t at) except -1 nogil
    cdef Py_ssize_t member(self, Py_ssize_t at, int name) except -1 nogil
    cdef Py_ssize_t space(self, Py_ssize_t at) except -1 nogil
    cdef Py_ssize_t word(self, Py_ssize_t at) except -1 nogil
    cdef Py_ssize_t named(self, Py_ssize_t at) except -1 nogil
    cdef Py_ssize_t any_value(self, Py_ssize_t at, int depth) except -1 nogil
    cdef Py_ssize_t spelled(self, Py_ssize_t at) except -1 nogil
    cdef bint delimited(self, Py_ssize_t at) except -1 nogil
