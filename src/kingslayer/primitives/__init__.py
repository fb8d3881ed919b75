"""Primitives: the built-in ones, one in each file, and what a user needs to add another.

This package imports no higher layer, so it names code as `Code("module:name")`. A promise has `rules`, which
checkers/promise_rules.py applies, or is `JudgedBy` the specification or a whole checker.
"""
