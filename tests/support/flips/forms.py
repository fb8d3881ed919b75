"""The forms in which users describe a service, each as the table of one facet for server.py."""

import json
from dataclasses import dataclass, field, replace

WORKLOADS = {"lock": "lock", "election": "election", "leases": "lease", "tasks": "task-claim", "register": "register"}
KEYS = {"lock": "{grant.key}", "election": "{election}", "leases": "{lease}", "tasks": "{claim.task}"}
SENDERS = {
    "lock": {"token": {"token": "{grant.token}"}, "name": {"who": "{client}"}},
    "election": {"token": {"token": "{leadership.term}"}, "name": {"who": "{leadership.id}"}},
    "leases": {"nobody": {}},
    "tasks": {"token": {"token": "{claim.token}"}, "name": {"who": "{claim.worker}"}, "nobody": {}},
}
"""By facet, the ways in which a holder's request can say who sends it."""
PATHS = {
    "lock": {"release": "release", "extend": "renew", "is_held": "check"},
    "election": {"resign": "release", "renew": "renew"},
    "leases": {"keep_alive": "renew", "revoke": "release"},
    "tasks": {"complete": "complete", "fail": "release", "heartbeat": "renew"},
    "register": {},
}
"""By facet, the requests of a holder, each with its path."""
FIXED_TTL_S = 2


@dataclass(frozen=True)
class Form:
    """One description.

    Attributes:
        requests: for each request of a holder, one of SENDERS. " quiet" after it says that it is never refused.
        extras: further requests and fields, such as "status" or "numbers" for tokens, terms and epochs.
        keys: what the table declares, such as `promises`.
        without: its full names of promises.
    """

    facet: str
    requests: dict = field(default_factory=dict)
    extras: tuple = ()
    keys: dict = field(default_factory=dict)
    without: tuple = ()

    def withdrawing(self, *entries):
        """Return the form with further entries of `without`. A short name goes into the facet's table."""
        short = [*self.keys.get("without", ()), *(entry for entry in entries if "." not in entry)]
        full = (*self.without, *(entry for entry in entries if "." in entry))
        return replace(self, keys=self.keys | {"without": short}, without=full)

    def text(self):
        lines = [
            'name = "flipped"',
            f"without = {json.dumps(self.without)}",
            '[server]\nstart = "python3 server.py {ip} {folder}"\nready = "GET /health"',
            f"[client]\nport = 7000\n[client.{self.facet}]",
            *(f"{name} = {_inline(value)}" for name, value in self.table().items()),
        ]
        return "\n".join(lines)

    def table(self):
        of_holders = {name: self._of_holder(name) for name in self.requests}
        return self.keys | getattr(self, f"_{self.facet}")() | of_holders

    def _lifetime(self):
        ends = self.keys.get("ends", "ttl")
        if ends != "ttl":
            return {"is_bound": ends == "connection"}
        return {"ttl_s": self.keys.get("ttl_s", "{ttl_s}")}

    def _of_holder(self, name):
        sender, _, quiet = self.requests[name].partition(" ")
        body = {"key": KEYS[self.facet], "lazy": "lazy" in self.extras, **SENDERS[self.facet][sender]}
        if name == "extend":
            body |= self._lifetime()
        if name == "complete" and "results" in self.extras:
            body["result"] = "{result}"
        path = PATHS[self.facet][name]
        return {"request": f"POST /{path}", "json": body | {"quiet": True}} if quiet else _request(path, body)

    def _register(self):
        write = {"request": "POST /put", "json": {"key": "{key}", "value": "{value}"}}
        return {"read": _request("get", {"key": "{key}"}, "/value"), "write": write}

    def _leases(self):
        return {
            "grant": {"request": "POST /lease", "json": {"ttl_s": "{ttl_s}"}, "result": {"id": "/key"}},
            "attach": _request("put", {"key": "{key}", "value": "{value}", "lease": "{lease}"}),
            "read": _request("get", {"key": "{key}"}, "/value"),
        }

    def _lock(self):
        waits = "waits" in self.extras
        body = {"key": "{key}", "who": "{client}", "waits": waits, **self._lifetime()}
        result = {"id": "/token"} | ({"token": "/token"} if "numbers" in self.extras else {})
        return {"acquire" if waits else "try_acquire": _request("take", body, result)}

    def _election(self):
        body = {"key": "{election}", "who": "{candidate}", "waits": "waits" in self.extras, **self._lifetime()}
        term = {"term": "/token"} if "numbers" in self.extras else {}
        table = {"campaign": _request("take", body, term or {"lease": "/token"})}
        if "leader" in self.extras:
            table["leader"] = _request("look", {"key": "{election}"}, {"id": "/who"} | term)
        return table

    def _tasks(self):
        epoch = {"epoch": "/token"} if "numbers" in self.extras else {}
        attempts = {"attempts": "{task.attempts_max}"} if "retries" in self.extras else {}
        claimed = {"task": "/key", "token": "/token"} | epoch
        table = {
            "submit": {"request": "POST /submit", "json": {"key": "{task.id}"} | attempts},
            "claim": _request("claim", {"who": "{worker}", **self._lifetime()}, claimed),
        }
        if "status" in self.extras:
            result = {"result": "/result"} if "results" in self.extras else {}
            table["status"] = _request("status", {"key": "{task}"}, {"state": "/state"} | result | epoch)
        return table


def _request(path, body, result=None):
    return {"request": f"POST /{path}", "json": body, "no": 409} | ({"result": result} if result else {})


def _inline(value):
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{name} = {_inline(item)}" for name, item in value.items()) + " }"
    return json.dumps(value)


def _all(facet, sender):
    return dict.fromkeys(PATHS[facet], sender)


_LAZY = {"without": ["final_expiry"]}
_BACK_OFF = {"redelivery_s": 1}
_STRICT = {"promises": ["exact_retries", "single_end", "lasting_status", "unique_ids", "lasting_ids"]} | _BACK_OFF
FORMS = {
    "register": Form("register"),
    "leases": Form("leases", _all("leases", "nobody")),
    "lazy leases": Form("leases", _all("leases", "nobody"), ("lazy",), _LAZY),
    "lock with tokens": Form("lock", _all("lock", "token"), ("numbers",), {"promises": ["final_expiry"]}),
    "lock that waits": Form("lock", _all("lock", "token"), ("numbers", "waits", "lazy"), _LAZY),
    "lock by name": Form("lock", {"release": "name", "extend": "name"}, ("lazy",), _LAZY),
    "lock with a quiet release": Form("lock", {"release": "name quiet"}),
    "lock with a renewal by name": Form("lock", {"release": "token", "extend": "name"}, ("numbers",), _LAZY),
    "lock for ever": Form("lock", {"release": "token", "is_held": "token"}, ("numbers",), {"ends": "never"}),
    "lock of a connection": Form(
        "lock", {"release": "token", "is_held": "token"}, ("numbers",), {"ends": "connection"}
    ),
    "election with terms": Form("election", _all("election", "token"), ("numbers", "leader")),
    "election that waits": Form("election", _all("election", "token"), ("numbers", "waits")),
    "election by name": Form("election", {"renew": "name"}, ("leader", "lazy")),
    "queue with receipts": Form("tasks", _all("tasks", "token"), (), _BACK_OFF),
    "queue with a quiet heartbeat": Form("tasks", _all("tasks", "token") | {"heartbeat": "token quiet"}, (), _BACK_OFF),
    "queue with a nameless failure": Form("tasks", {"complete": "token", "fail": "nobody"}, (), _BACK_OFF),
    "quiet queue with receipts": Form("tasks", _all("tasks", "token quiet")),
    "queue by name": Form("tasks", {"complete": "name", "fail": "name"}, ("lazy",), {"ttl_s": FIXED_TTL_S}),
    "quiet queue by name": Form("tasks", {"complete": "name quiet", "fail": "name quiet"}, (), {"ttl_s": FIXED_TTL_S}),
    "nameless queue": Form("tasks", {"complete": "nobody", "fail": "nobody"}, ("status",)),
    "queue with results": Form("tasks", _all("tasks", "token"), ("status", "results", "retries"), _BACK_OFF),
    "strict queue": Form("tasks", _all("tasks", "token"), ("status", "results", "retries", "numbers"), _STRICT),
    "queue of a connection": Form("tasks", {"complete": "token", "fail": "token"}, (), {"ends": "connection"}),
}
