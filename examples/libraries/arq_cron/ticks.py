"""A worker of arq with a cron job for each second. Run: python ticks.py HOST:PORT FILE SECONDS

The file has the job's name, and arq keeps the result of each firing for this many seconds.
"""

import sys
from pathlib import Path

from arq import cron, run_worker
from arq.connections import RedisSettings

from kingslayer import run_job_async

address, file, keep_result = sys.argv[1:]


async def tick(context):
    due_ms = int(context["job_id"].rpartition(":")[2])
    await run_job_async(Path(file).read_text(), due=due_ms / 1000)


every_second = cron(tick, name="tick", second=set(range(60)), keep_result=float(keep_result))
run_worker({"cron_jobs": [every_second], "redis_settings": RedisSettings.from_dsn(f"redis://{address}")})
