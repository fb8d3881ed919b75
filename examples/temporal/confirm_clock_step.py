"""Shows without kingslayer what becomes of Temporal's activities when its wall clock jumps ahead, and then back.

    .venv/bin/python confirm_clock_step.py [SECONDS AHEAD]

It needs Debian's qemu-user and libfaketime. Go reads the clock without the C library, so libfaketime cannot reach it,
but QEMU's user mode passes the calls to that library. The clock of this machine does not change. 0 is the control.
"""

import os
import platform
import shlex
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
from datetime import timedelta
from pathlib import Path

import grpc
from temporalio.api.enums.v1 import PendingActivityState
from temporalio.api.workflowservice import v1 as service

HERE = Path(__file__).parent
AHEAD_S = int(sys.argv[1]) if sys.argv[1:] else 3600
PATIENCE_S = 30
QUEUE = {"name": "tasks"}


def call(method, **fields):
    request = getattr(service, f"{method}Request")(namespace="default", **fields)
    return getattr(stub, method)(request, timeout=120, wait_for_ready=True)


def poll(seconds):
    """Yield the attempts that the server hands out within this time."""
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        attempt = call("PollActivityTaskQueue", task_queue=QUEUE)
        if attempt.task_token:
            yield attempt


def abandon(name):
    """Start an activity with unlimited attempts, take its first one, and send no heartbeat."""
    call(
        "StartActivityExecution",
        activity_id=name,
        request_id=name,
        activity_type={"name": "task"},
        task_queue=QUEUE,
        start_to_close_timeout=timedelta(days=1),
        heartbeat_timeout=timedelta(seconds=2),
        retry_policy={"initial_interval": timedelta(seconds=0.1), "backoff_coefficient": 1},
    )
    if next(poll(PATIENCE_S), None) is None:
        print(f"{name}: not handed out at all within {PATIENCE_S} s", flush=True)


def await_retry(name):
    """Print whether the abandoned activity comes back."""
    begin_s = time.monotonic()
    if attempt := next(poll(PATIENCE_S), None):
        call("RespondActivityTaskCompleted", task_token=attempt.task_token)
        print(f"{attempt.activity_id}: attempt {attempt.attempt} after {time.monotonic() - begin_s:.0f} s", flush=True)
    else:
        info = call("DescribeActivityExecution", activity_id=name).info
        print(f"{name}: no retry within {PATIENCE_S} s; {PendingActivityState.Name(info.run_state)}", flush=True)


def set_clock(offset_s):
    print(f"the clock is {offset_s} s ahead", flush=True)
    clock.with_suffix(".new").write_text(f"+{offset_s}\n")
    clock.with_suffix(".new").replace(clock)
    time.sleep(2)  # libfaketime reads the file once a second


with tempfile.TemporaryDirectory() as folder:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    clock = Path(folder, "clock")
    set_clock(0)
    described = tomllib.loads((HERE / "kingslayer.toml").read_text())["server"]
    words = shlex.split(described["start"].format(folder=folder, journal="delete"))
    env = described["env"] | {
        "PATH": os.environ["PATH"],
        "HOME": folder,
        "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME_TIMESTAMP_FILE": str(clock),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    argv = [f"qemu-{platform.machine()}", "-U", "LD_PRELOAD", *words, "--ip=127.0.0.1", f"--port={port}"]
    with subprocess.Popen(argv, cwd=HERE, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as server:
        try:
            server.stdout.readline()  # it prints its address when it is ready
            stub = service.WorkflowServiceStub(
                grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])
            )
            for name, offset_s in (("during the jump", AHEAD_S), ("after the jump", 0)):
                set_clock(offset_s)
                abandon(name)
                await_retry(name)
            set_clock(AHEAD_S + 60)
            abandon("when that time has come")
            for attempt in poll(10):
                call("RespondActivityTaskCompleted", task_token=attempt.task_token)
                print(f"{attempt.activity_id}: attempt {attempt.attempt}")
        finally:
            server.kill()
