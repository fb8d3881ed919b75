"""The application that Dramatiq's workers load. A silent worker counts as dead after seconds, and not a minute."""

import os

import dramatiq
from dramatiq.brokers.redis import RedisBroker

from kingslayer import run_job

url = f"redis://{os.environ['KINGSLAYER_SERVER']}"
timeout_ms = int(os.environ.get("HEARTBEAT_MS", "1000"))
dramatiq.set_broker(RedisBroker(url=url, heartbeat_timeout=timeout_ms, maintenance_chance=1_000_000))
dramatiq.actor(run_job)
