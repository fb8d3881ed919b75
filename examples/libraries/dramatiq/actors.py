"""The application that Dramatiq's workers load. A silent worker counts as dead after a second, and not a minute."""

import os

import dramatiq
from dramatiq.brokers.redis import RedisBroker

from kingslayer import run_job

url = f"redis://{os.environ['KINGSLAYER_SERVER']}"
dramatiq.set_broker(RedisBroker(url=url, heartbeat_timeout=1000, maintenance_chance=1_000_000))
dramatiq.actor(run_job)
