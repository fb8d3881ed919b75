"""The job queue procrastinate, through the calls that its own workers make. Run: pytest"""

import asyncio
from contextlib import suppress
from functools import partial

import psycopg
import pytest
from procrastinate import App, PsycopgConnector
from procrastinate.exceptions import ConnectorException
from procrastinate.jobs import Status
from procrastinate.schema import SchemaManager

from kingslayer import AnomalyFound, Workers

STALLED_S = 0.4
"""A worker without a heartbeat for this long has stalled. The default is 30 s."""


class Jobs:
    """One worker of procrastinate at default settings."""

    @classmethod
    async def connect(cls, database, worker):
        self = cls()
        self.app = App(connector=PsycopgConnector(conninfo=database, min_size=1))
        await self.app.open_async()
        self.manager = self.app.job_manager
        self.id = await self.manager.register_worker()
        return self

    async def submit(self, task):
        await self.app.configure_task("work").defer_async(task=task)

    async def claim(self):
        self.job = await self.manager.fetch_job(None, self.id)
        return self.job and self.job.task_kwargs["task"]

    async def complete(self, task):
        await self.manager.finish_job(self.job, Status.SUCCEEDED, delete_job=False)

    async def fail(self, task):
        await self.manager.retry_job(self.job)

    async def close(self):
        await self.app.close_async()


def retrying(database):
    """Return how to connect workers that retry stalled jobs, one worker at a time."""
    sweeping = asyncio.Lock()

    class Retrying(Jobs):
        async def claim(self):
            if not sweeping.locked():
                async with sweeping:
                    for job in await self.manager.get_stalled_jobs(seconds_since_heartbeat=STALLED_S):
                        with suppress(ConnectorException):  # the job has ended meanwhile
                            await self.manager.retry_job(job)
            await self.manager.update_heartbeat(self.id)
            return await super().claim()

    # On a busy disk, a commit that waits for its flush can take longer than STALLED_S.
    return partial(Retrying.connect, f"{database} options=-csynchronous_commit=off")


@pytest.fixture(scope="module")
def server(cluster):
    """The connection string of a new PostgreSQL."""
    cluster.boot()
    return f"host={cluster.nodes['n1'].ip} user=test dbname=postgres"


@pytest.fixture
def database(server):
    """The same, with procrastinate's tables and no job."""
    with psycopg.connect(server) as db:
        db.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        db.execute(SchemaManager.get_schema())
    return server


def test_right_default_settings(database):
    """While no worker dies, each job goes to one worker at a time."""
    Workers(partial(Jobs.connect, database), count=4, time_limit=3).check_claims()


def test_wrong_to_expect_that_jobs_come_back(database):
    """By default nothing retries the job of a dead worker, as procrastinate's documentation says."""
    workers = Workers(partial(Jobs.connect, database), count=4, timeout=0.1, time_limit=8, patience=2)
    with pytest.raises(AnomalyFound, match="lost task"):
        workers.check_claims()


@pytest.mark.filterwarnings("ignore:the run is valid")  # on a busy machine workers stall, and their calls raise
def test_right_retry_of_stalled_jobs(database):
    """The documented remedy brings these jobs back."""
    Workers(retrying(database), count=4, timeout=STALLED_S, time_limit=5).check_claims()


@pytest.mark.filterwarnings("ignore:the run is valid")
def test_wrong_to_expect_that_late_workers_are_refused(database):
    """A stalled worker wakes up and retries its job, which takes the job from the healthy worker that has it now."""
    workers = Workers(retrying(database), timeout=STALLED_S, checks_owner=True, time_limit=8)

    def search():
        for _ in range(10):  # one run may miss the race
            workers.check_claims()
            with psycopg.connect(database) as db:
                db.execute("TRUNCATE procrastinate_jobs, procrastinate_workers CASCADE")

    with pytest.raises(AnomalyFound, match="double claim"):
        search()
