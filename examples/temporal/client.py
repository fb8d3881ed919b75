"""A client program that uses Temporal's standalone activities as a task queue.

It calls the gRPC service directly, because the SDK's own client retries requests and sends heartbeats by itself.
"""

import json
import socket
import sys
import uuid
from datetime import timedelta

import grpc
from temporalio.api.workflowservice import v1 as service

ADDRESS = sys.argv[1]
QUEUE = {"name": "tasks"}
OPTIONS = [("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0)]
REPORTS = {
    "complete": ("RespondActivityTaskCompleted", {}),
    "heartbeat": ("RecordActivityTaskHeartbeat", {}),
    "fail": ("RespondActivityTaskFailed", {"failure": {"message": "failed", "application_failure_info": {}}}),
}
stub = service.WorkflowServiceStub(grpc.insecure_channel(ADDRESS, OPTIONS))


def call(method, **fields):
    """Send one request, once."""
    request = getattr(service, f"{method}Request")(namespace="default", **fields)
    return getattr(stub, method)(request, timeout=60)


def connect():
    """Fail while the server is down. kingslayer then asks this process again, instead of starting a new one."""
    host, port = ADDRESS.split(":")
    try:
        socket.create_connection((host, int(port)), timeout=1).close()
    except OSError as error:
        return {"type": "fail", "error": str(error)}
    return {"type": "ok"}


def submit(task):
    """Start an activity whose attempts end if their heartbeats stop."""
    call(
        "StartActivityExecution",
        activity_id=task["id"],
        request_id=str(uuid.uuid4()),
        activity_type={"name": "task"},
        task_queue=QUEUE,
        start_to_close_timeout=timedelta(hours=1),
        heartbeat_timeout=timedelta(seconds=task["timeout_s"]),
        retry_policy={
            "initial_interval": timedelta(seconds=0.1),
            "backoff_coefficient": 1,
            "maximum_attempts": task["retries_max"] + 1,
        },
    )
    return {"type": "ok"}


def claim(worker):
    """Poll for an attempt of any activity."""
    found = call("PollActivityTaskQueue", task_queue=QUEUE, identity=worker)
    if not found.task_token:
        return {"type": "no"}
    return {"type": "ok", "value": {"task": found.activity_id, "epoch": found.attempt, "token": found.task_token.hex()}}


def handle(request):
    """Return the answer to one request of kingslayer."""
    match request["f"]:
        case "open":
            return connect()
        case "submit":
            return submit(request["task"])
        case "claim":
            return claim(request["worker"])
    method, fields = REPORTS[request["f"]]
    call(method, task_token=bytes.fromhex(request["claim"]["token"]), **fields)
    return {"type": "ok"}


for line in sys.stdin:
    asked = json.loads(line)
    try:
        answer = handle(asked)
    except grpc.RpcError as error:
        is_stale = asked["f"] in REPORTS and error.code() == grpc.StatusCode.NOT_FOUND
        answer = {"type": "no" if is_stale else "info", "error": f"{error.code().name}: {error.details()}"}
    print(json.dumps(answer), flush=True)
