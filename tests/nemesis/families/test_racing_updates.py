"""Which updates a fault with `updates` delays."""

import selectors
from contextlib import closing

import msgspec

from kingslayer.api.parts import StatementReport
from kingslayer.clusters.agent.dialects import Postgres
from kingslayer.clusters.agent.statement_relay import StatementRelay
from kingslayer.nemesis.families.statement import racing_updates
from tests.clusters.agent.test_lease_requests import STARTUP, query

READ = "SELECT id FROM jobs"
LOCK = "SELECT name FROM locks FOR UPDATE"
CLAIM = "UPDATE jobs SET owner = node"
FINISH = "DELETE FROM jobs"


def chosen(*transactions):
    dialect = Postgres()
    dialect.requests(STARTUP)
    with closing(StatementRelay(selectors.PollSelector(), "127.0.0.1", target_of=None)) as relay:
        for transaction in transactions:
            for sql in ("BEGIN", *transaction, "COMMIT"):
                (request,) = dialect.requests(query(sql.encode()))
                relay.visit("n1", request)
        return racing_updates(msgspec.convert(relay.report(), StatementReport).seen)


def test_an_update_under_a_lock_is_spared():
    assert chosen([READ, CLAIM], [LOCK, FINISH]) == (CLAIM,)
    assert chosen([READ, CLAIM, FINISH]) == (CLAIM,)


def test_an_update_that_has_once_come_without_a_lock_is_chosen():
    assert chosen([CLAIM], [FINISH], [LOCK, FINISH]) == (CLAIM, FINISH)


def test_all_updates_are_chosen_if_each_comes_under_a_lock():
    assert chosen([LOCK, READ, CLAIM], [LOCK, FINISH]) == (CLAIM, FINISH)
