"""A stand-in for your orchestrator. One node has a lease in etcd, and starts a job twice a second. The others wait.

python3 leased_server.py NAME ETCD_ENDPOINTS BUG
python3 leased_server.py record ETCD_ENDPOINTS
"""

import base64
import http.client
import json
import sys
import time

NAME, ENDPOINTS = sys.argv[1:3]
BUG = sys.argv[3] if len(sys.argv) > 3 else "none"
LEASE_S = 3
PERIOD_S = 0.5

members = ENDPOINTS.split(",")


def encoded(text):
    """Return a key or a value as etcd's JSON has it."""
    return base64.b64encode(text.encode()).decode()


def etcd(path, **request):
    """Send one request. After an error its outcome is unknown, and the next request goes to another member."""
    connection = http.client.HTTPConnection(members[0], timeout=0.7)
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(request))
        response = connection.getresponse()
        answer = json.load(response)
        if response.status != 200 or "error" in answer:
            raise OSError(answer)
    except (OSError, ValueError, http.client.HTTPException) as error:
        members.append(members.pop(0))
        raise OSError(error) from None
    finally:
        connection.close()
    return answer


def put_in_epoch(epoch, key, **fields):
    """Write a key if the leader's key was created at the revision `epoch`; with 0, if there is no such key."""
    fence = {"key": encoded("leader"), "target": "CREATE", "create_revision": epoch}
    put = {"request_put": {"key": encoded(key), "value": encoded(NAME), **fields}}
    return etcd("kv/txn", compare=[] if epoch is None else [fence], success=[put])


def campaign():
    """Try once to become the leader, and lead for as long as that lasts."""
    lease = etcd("lease/grant", TTL=LEASE_S)["ID"]
    answer = put_in_epoch(0, "leader", lease=lease)
    if answer.get("succeeded"):
        lead(lease, epoch=answer["header"]["revision"])


def lead(lease, epoch):
    """Renew the lease and start jobs. Each write names the epoch, so etcd refuses the late write of an old leader."""
    print(f"leading in epoch {epoch}", flush=True)
    while True:
        try:
            has_lease = "TTL" in etcd("lease/keepalive", ID=lease)["result"]
            if not has_lease and BUG != "ignores-lost-lease":
                return
            job = int(time.time() / PERIOD_S)  # a job is named after the time at which it is due
            if not put_in_epoch(epoch if BUG == "none" else None, f"jobs/{job}/{NAME}").get("succeeded"):
                return
            print(f"started job {job}", flush=True)
        except OSError as error:
            print(f"no job: {error}", flush=True)
        time.sleep(PERIOD_S)


def print_record():
    """Print the key of each job that etcd has accepted. It names the node that wrote it."""
    for entry in etcd("kv/range", key=encoded("jobs/"), range_end=encoded("jobs0")).get("kvs", []):
        print(base64.b64decode(entry["key"]).decode())


if NAME == "record":
    print_record()
    sys.exit()

while True:
    try:
        campaign()
    except OSError as error:
        print(f"no campaign: {error}", flush=True)
    time.sleep(0.5)
