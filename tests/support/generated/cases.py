"""Derives servers from the specifications: one for each answer and effect of each request in each standing.

A server differs from the strictest correct one in one cell of its table. It is correct if a rule allows the cell, and
wrong if the specification rejects some sequence of its answers. Otherwise no client can tell it from a correct one.
"""

import itertools
from random import Random

from kingslayer import Definite, Features
from kingslayer.api.facets import Task
from kingslayer.checkers.locks import specification as holds
from kingslayer.checkers.specifications import NO, NOBODY, YES, AnsweredRequest
from kingslayer.checkers.tasks import specification as tasks
from kingslayer.history.history import RecordedOperation
from kingslayer.history.op import Op
from kingslayer.primitives.registry import resolve
from tests.support.generated.servers import service_of

PARTS = {
    "lock": {"take": [], "release": [], "renew": ["extend"], "check": ["is_held"]},
    "election": {"take": [], "release": ["resign"], "renew": ["renew"], "check": ["leader"]},
    "leases": {"take": [], "release": ["revoke"], "renew": [], "check": ["attach"]},
    "tasks": {"claim": [], "complete": [], "fail": ["fail"], "heartbeat": ["heartbeat"], "status": ["status"]},
}
"""The optional parts that each request needs."""
CORE = {"lock": ["try_acquire"], "election": [], "leases": [], "tasks": ["timeouts"]}
NAMED = ["named_grants"]
FULLEST = {
    "lock": {"promises": NAMED},
    "election": {"has": ["renew", "resign", "leader", "terms", "owner_check"], "promises": NAMED},
    "leases": {},
    "tasks": {
        "has": ["timeouts", "fail", "heartbeat", "owner_check", "status", "results", "epochs", "retries"],
        "promises": [*NAMED, "exact_retries", "unique_ids", "single_end", "lasting_status", "exhaustive_claims"],
        "redelivery_s": 1,
    },
}
OTHERS = {
    "lock": {"lazy": {"without": ["final_expiry"], "promises": NAMED}},
    "tasks": {
        "template": {"has": ["timeouts", "fail", "heartbeat", "owner_check"], "promises": NAMED, "redelivery_s": 1},
        "unrefusing": {"has": ["timeouts", "fail", "heartbeat"], "without": ["owner_check"], "redelivery_s": 1},
    },
}
EFFECTS = {"take": "GRANT", "renew": "GRANT", "release": "FREE", "claim": "GRANT"}
EFFECTS |= {report: effect.name for report, effect in tasks.EFFECTS.items()}
STATES = {"WAITING": "submitted", "TAKEN": "claimed", "COMPLETED": "completed", "DEAD": "failed"}
SECOND_NS = 10**9


def specification_of(facet, features):
    features = Features(**features)
    promised = resolve(facet, features)
    if facet == "tasks":
        return tasks.TaskSpecification(promised, features.redelivery_s)
    return holds.HoldSpecification(promised, late_s=2, delay_s=None)


def allowed(facet, features):
    """Return, by cell, the answers and effects that a server may always choose. The strictest comes first."""
    cells = {}
    if facet == "tasks":
        cells = {f"status {standing}": [(state, "NONE")] for standing, state in STATES.items()}
    for rule in specification_of(facet, features).rules:
        for standing in rule.standings if rule.effect.name != "WITHHOLD" else ():
            cells.setdefault(f"{rule.request} {standing.name}", []).append((rule.answer, rule.effect.name))
    return cells


def case(facet, features, changes=(), **pace):
    """Return the strictest correct server of a description, with some other cells."""
    table = {cell: choices[0] for cell, choices in allowed(facet, features).items()}
    return {"facet": facet, "features": features, "table": table | dict(changes), "pace": pace}


def has(facet, features, request):
    return all(part in Features(**features) for part in PARTS[facet][request])


def cases():
    """Return the correct servers and the others, each by name."""
    correct = {}
    others = {}
    for facet, requests in PARTS.items():
        for request, parts in requests.items():
            smallest = {"has": CORE[facet] + parts}
            for size, features in {"smallest": smallest, "fullest": FULLEST[facet], **OTHERS.get(facet, {})}.items():
                if not has(facet, features, request):
                    continue
                cells = allowed(facet, features)
                for cell, choice in _choices(request, cells):
                    if cell.endswith("DEAD") and "retries" not in features["has"]:
                        continue
                    kind = correct if choice in cells[cell] else others
                    kind[f"{facet}, {size}: {cell} {' '.join(choice)}"] = case(facet, features, {cell: choice})

                name = f"{facet}, {size} with {request}" if size == "smallest" else f"{facet}, {size}"
                lenient = {cell: choices[-1] for cell, choices in cells.items() if not cell.startswith("status")}
                correct[f"{name}: strict"] = case(facet, features)
                correct[f"{name}: lenient and slow"] = case(facet, features, lenient, late_s=0.4, delay_s=0.5)
    return correct, others


def _choices(request, cells):
    answers = [*STATES.values(), "gone"] if request == "status" else [YES, NO]
    effects = dict.fromkeys(["NONE", EFFECTS.get(request, "NONE")])
    for cell in (cell for cell in cells if cell.startswith(request)):
        for choice in dict.fromkeys([*cells[cell], *itertools.product(answers, effects)]):
            if choice != cells[cell][0]:
                yield cell, choice


def is_forbidden(case, walks=1500):
    """Return whether the specification rejects the server on some random walk. This does not involve the suite."""
    specification = specification_of(case["facet"], case["features"])
    for seed in range(walks):
        states = {specification.submitted(0) if case["facet"] == "tasks" else holds.KeyState()}
        for step in walk(case, Random(seed)):
            states = {following for state in states for following in specification.step(state, step)}
            if not states:
                return True
    return False


def walk(case, random):
    """Yield requests about one key or task with the server's answers. The last two are repeated for a long time."""
    facet = case["facet"]
    service = service_of(case)
    requests = [request for request in PARTS[facet] if has(facet, case["features"], request)]
    take = requests[0]
    ttl_s = random.choice((1, 1, 4))
    retries = random.choice((0, 1, 1000, 1000))
    may_repeat = facet == "leases" or "named_grants" in service.features.promises
    if facet == "tasks":
        service.submit(Task("key", retries_max=retries, timeout_s=ttl_s))

    plan = [
        (random.choice([take, *requests]), random.random(), random.choice((0.1, 0.1, 0.6, 1.2, 4))) for _ in range(8)
    ]
    plan = [(take, 0, 0), *plan[: random.randint(1, 8)]]
    plan += [(take, 0, 0.3), (*plan[-1][:2], 0.3)] * random.choice((2, 2, 8, 120))
    grants = []
    ended = set()
    for request, which, pause_s in plan:
        service.now_s += pause_s
        if request == take:
            if facet == "leases" and grants:
                continue
            answer, grant = _take(service, facet, ttl_s)
            grants += [grant] if grant else []
            number = len(grants) - 1 if grant else NOBODY
        elif request == "status":
            status = service.status("key")
            answer, number = status.state if status else "gone", NOBODY
        elif not grants:
            continue
        else:
            is_observer = (facet, request) == ("election", "check")
            number = len(grants) - 1 if is_observer else int(which * len(grants))
            if number in ended and not (may_repeat or is_observer):
                continue
            answer = _report(service, facet, request, grants[number])

        now_ns = int(service.now_s * SECOND_NS)
        events = [Op(index=0, time=now_ns, process=0, type=kind, f=request) for kind in ("invoke", "ok")]
        valid_until_ns = now_ns + ttl_s * SECOND_NS - 1000
        may_be_last = "retries" in service.features and len(grants) > retries
        is_repeat = number in ended
        yield AnsweredRequest(
            RecordedOperation(0, *events, 0, 1),
            request,
            answer,
            number,
            ttl_s * SECOND_NS,
            valid_until_ns,
            is_repeat=is_repeat,
            may_be_last=may_be_last,
        )
        if request == "release" or (answer == YES and request in ("complete", "fail")):
            ended.add(number)


def _take(service, facet, ttl_s):
    try:
        return YES, service.claim("worker", [], None) if facet == "tasks" else service.try_acquire("key", ttl_s)
    except Definite:
        return NO, None


def _report(service, facet, request, grant):
    if facet != "tasks":
        return YES if service.request(request, "key", grant.id) else NO
    try:
        service.report(request, grant)
    except Definite:
        return NO
    return YES
