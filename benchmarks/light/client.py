"""A client program for a register in etcd's v2 API. It adds one byte to the file `starts` whenever it starts."""

import json
import sys
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

KEY_NOT_FOUND = 100
COMPARE_FAILED = 101
KEY_EXISTS = 105


def call(connection: HTTPConnection, request: dict[str, Any]) -> dict[str, Any]:
    """Send one request to etcd, and return the answer for kingslayer."""
    if request["f"] == "open":
        connection.close()
        connection.connect()
        return {"type": "ok"}

    method = "PUT"
    if request["f"] == "read":
        method = "GET"
        query = {"quorum": "true"}
    elif request["f"] == "write":
        query = {"value": json.dumps(request["value"])}
    elif request["old"] is None:
        query = {"value": json.dumps(request["new"]), "prevExist": "false"}
    else:
        query = {"value": json.dumps(request["new"]), "prevValue": json.dumps(request["old"])}

    connection.request(method, f"/v2/keys/{request['key'].encode().hex()}?{urlencode(query)}")
    body = json.load(connection.getresponse())
    if "node" in body:
        return {"type": "ok", "value": json.loads(body["node"]["value"])} if method == "GET" else {"type": "ok"}
    is_refusal = body.get("errorCode") in (KEY_NOT_FOUND, COMPARE_FAILED, KEY_EXISTS)
    return {"type": "no" if is_refusal else "info", "error": body.get("message")}


def main() -> None:
    """Answer each line of stdin."""
    with Path("starts").open("ab") as starts:
        starts.write(b".")

    connection = HTTPConnection(sys.argv[1], 2379)
    for line in sys.stdin:
        try:
            answer = call(connection, json.loads(line))
        except (OSError, HTTPException, ValueError) as error:
            answer = {"type": "info", "error": str(error)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
