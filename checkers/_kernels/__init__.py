"""Kernels: the inner loops of the checkers. They take columns of integers and return codes.

Each kernel is a `.py` file in Cython's pure-Python mode. Cython compiles it at installation if there is a C compiler.
Otherwise it runs as plain Python, up to 50 times slower, with the same results. The tests run both forms
(tests/kernel_forms.py). Rules for kernels:

- One call decides all keys. The operations on a key are adjacent and sorted by invocation. Kinds are int8, ids of
  values int32, and rows of events int64. `offsets` is int64[keys + 1]. An unknown outcome has a `ret` above every row.
- Arrays are read-only memoryviews, such as `cython.const[cython.int][::1]`. The build does not need numpy.
- An error must never look like a verdict. So codes start at 1, and functions declare `exceptval(-1, check=True)`.
- Compiler directives are in setup.py and not in the files, so that a checked build (KINGSLAYER_CHECKED_KERNELS=1)
  checks all kernels.
- In plain Python, numpy's scalars overflow and are slow. So convert arrays with `.tolist()` if `not cython.compiled`.
- Put literals of 2**31 and more into typed local variables first.
"""
