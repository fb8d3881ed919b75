"""Whether the requests that contain the lease's key are all about the lease."""

import pytest

from kingslayer.api.parts import MatchedStatement
from kingslayer.nemesis.lease_matches import are_about_one_thing, labels


def matches(places_by_statement):
    return [MatchedStatement("n1", name, name, places) for name, places in places_by_statement.items()]


@pytest.mark.parametrize(
    ("places_by_statement", "is_one"),
    [
        ({"SET ? NX": ["leader"], "EVAL 1": ["leader", "term"]}, True),
        ({"SET lease:? #1": ["lease:a"], "SET lease:? #2": ["lease:b"]}, True),
        ({"SELECT take(?)": [], "SELECT renew(?)": []}, True),
        ({"SET ? NX": ["leader"], "RPUSH leader:?": ["leader:jobs"]}, False),
        ({"SELECT renew(?)": [], "INSERT INTO jobs": ["jobs"]}, False),
    ],
)
def test_statements_are_about_one_thing_if_they_share_a_table_or_a_key(places_by_statement, is_one):
    assert are_about_one_thing(places_by_statement, matches(places_by_statement)) == is_one


def test_work_that_the_fault_has_not_hit_does_not_matter():
    assert are_about_one_thing(["SET"], matches({"SET": ["leader"], "RPUSH": ["leader:jobs"]}))


def test_a_label_shows_the_key_that_a_statement_leaves_out():
    assert labels(2 * matches({"SET ? NX": ["leader"]})) == ["`SET ? NX` on leader"]
