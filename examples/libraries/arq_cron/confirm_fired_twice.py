"""A paused worker of arq runs cron jobs again. Run: python confirm_fired_twice.py PORT_OF_REDIS"""

import signal
import subprocess
import sys
import time
from collections import Counter

WORKER = """
import sys
from arq import cron, run_worker
from arq.connections import RedisSettings

async def tick(context):
    print(context["job_id"], flush=True)

async def started(context):
    print(flush=True)

jobs = [cron(tick, second=set(range(60)))]
run_worker({"cron_jobs": jobs, "on_startup": started, "redis_settings": RedisSettings(port=int(sys.argv[1]))})
"""

workers = [subprocess.Popen([sys.executable, "-c", WORKER, sys.argv[1]], stdout=subprocess.PIPE) for _ in range(2)]
try:
    for worker in workers:
        worker.stdout.readline()
    time.sleep(3)
    workers[0].send_signal(signal.SIGSTOP)
    time.sleep(4)
    workers[0].send_signal(signal.SIGCONT)
    time.sleep(70)  # for a minute, a mark of the first run holds back the second
finally:
    for worker in workers:
        worker.kill()
runs = Counter(line for worker in workers for line in worker.communicate()[0].split())
print(f"{sum(count > 1 for count in runs.values())} of {len(runs)} periods fired twice")
