"""The application that Celery's workers load, with the settings for at least once. Its timeouts are seconds."""

import os

from celery import Celery

from kingslayer import run_job

app = Celery(broker=f"redis://{os.environ['KINGSLAYER_SERVER']}")
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1)
app.conf.broker_transport_options = {
    "visibility_timeout": 2,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 2,
}
app.task(run_job, name="run_job")
