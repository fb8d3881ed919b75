"""Temporal's development server loses its last acknowledged activity in a power failure.

It needs root and PyPI's temporalio[grpc], and nothing of kingslayer.

python confirm_lost_activity.py TEMPORAL [OPTION …]
"""

import os
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path

import grpc
from loop_disk import cut_power, mount_new
from temporalio.api.workflowservice import v1 as service

PORT = 27233
ACTIVITIES = ["job1", "job2", "job3"]
SETTINGS = ["activity.enableStandalone=true", "history.enableChasm=true", "frontend.enableServerVersionCheck=false"]

with ExitStack() as stack:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    image = folder / "disk"
    home = folder / "data"
    mount_new(stack, image, home)

    options = ["--headless", f"--port={PORT}", f"--db-filename={home}/t.db", *sys.argv[2:]]
    options += [f"--dynamic-config-value={setting}" for setting in SETTINGS]
    env = os.environ | {"HOME": str(folder), "TEMPORAL_VERSION_CHECK_DISABLED": "1"}
    server = subprocess.Popen([sys.argv[1], "server", "start-dev", *options], env=env, stdout=subprocess.PIPE)
    try:
        server.stdout.readline()  # it prints its address when it is ready
        stub = service.WorkflowServiceStub(grpc.insecure_channel(f"127.0.0.1:{PORT}", [("grpc.enable_http_proxy", 0)]))
        for name in ACTIVITIES:
            request = service.StartActivityExecutionRequest(
                namespace="default",
                activity_id=name,
                request_id=name,
                activity_type={"name": "task"},
                task_queue={"name": "tasks"},
                start_to_close_timeout=timedelta(hours=1),
            )
            stub.StartActivityExecution(request, timeout=60, wait_for_ready=True)
    finally:
        server.kill()
        server.wait()

    cut_power(image, home)
    print("acknowledged:", *ACTIVITIES)
    with closing(sqlite3.connect(home / "t.db")) as database:
        rows = database.execute("SELECT workflow_id FROM executions")
        print("stored:", *(name for (name,) in rows if name in ACTIVITIES))
