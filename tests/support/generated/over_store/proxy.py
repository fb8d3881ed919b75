"""A stateless replica that keeps registers in etcd: `proxy.py IP ENDPOINTS MISTAKE`."""

import base64
import json
import sys
from urllib.request import urlopen

from web import serve

IP, ENDPOINTS, MISTAKE = sys.argv[1:]
MEMBERS = ENDPOINTS.split(",")


def encoded(value):
    return base64.b64encode(json.dumps(value).encode()).decode()


class Replica:
    """Uses one member until a request fails there, and then the next one."""

    def __init__(self):
        self.member = 0

    def answer(self, path, key=None, value=None):
        member = self.member
        request = {"key": encoded(key)}
        try:
            if path == "put":
                return 200, self._ask(member, "put", request | {"value": encoded(value)})
            found = self._ask(member, "range", request | {"serializable": MISTAKE == "reads-at-any-member"})
        except OSError:
            self.member = (member + 1) % len(MEMBERS)
            return 503, {}
        if "kvs" not in found:
            return 404, {}
        return 200, {"value": json.loads(base64.b64decode(found["kvs"][0]["value"]))}

    def _ask(self, member, method, request):
        with urlopen(f"http://{MEMBERS[member]}/v3/kv/{method}", json.dumps(request).encode(), timeout=0.5) as response:
            return json.load(response)


serve(IP, Replica().answer)
