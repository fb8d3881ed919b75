"""The correct lock of ../correct, through the async client of redis-py. In 4.5.2 a cancel confuses it: its PR 2641."""

import on_redis
import pytest
from redis.asyncio import Redis

from kingslayer import Workers


class Lock(on_redis.Lock):
    """It has one connection. A pool would notice an unread answer, unless that is still on its way."""

    def __init__(self, worker, address):
        self.worker = worker
        client = Redis(host=address.host, port=address.port, single_connection_client=True)
        self.ask = client.execute_command
        self.close = client.close


@pytest.mark.finds("double grant", pinned="redis==4.5.2")
def test_one_connection(redis_address):
    """No call gets the answer to a call that was cancelled."""
    promises = {"timeout": on_redis.TIMEOUT_S, "checks_owner": True}
    Workers(Lock, server=redis_address, faults="cancel", interval=0.25, time_limit=40, **promises).check_lock()
