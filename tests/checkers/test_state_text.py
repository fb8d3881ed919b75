"""States and grants of a user's primitive appear in messages without Python's or kingslayer's internals."""

from kingslayer.checkers.words import state_text
from kingslayer.reports.words import full_text


def test_a_frozenset_is_written_as_a_set():
    assert state_text((frozenset({13}), frozenset(), "a")) == "({13}, {}, 'a')"


def test_the_number_of_a_grant_has_a_name():
    assert full_text({"#": 305, "ttl_s": 1}) == "grant 305, ttl_s=1"
