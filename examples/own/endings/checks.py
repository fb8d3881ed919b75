"""Two more ways for a task to end: its submitter cancels it, or its worker fails it for good."""

from kingslayer import Broken, Kept, Operation, Primitive, Role

endings = Primitive(
    "endings",
    {"cancel": Operation("task"), "bury": Operation("claim", role=Role.END)},
    extends="tasks",
)


@endings.promise("A cancelled task is never handed out")
def cancelled(history):
    return is_final("cancel", history)


@endings.promise("A task that has failed for good is never handed out")
def buried(history):
    return is_final("bury", history)


def is_final(f, history):
    ends = history.ok(f)
    claims = history.ok("claim").by_key()
    for end in ends:
        for claim in claims.get(end.key, ()):
            if end.precedes(claim):
                yield Broken(f"the task {end.key} was handed out after its {f}", end, claim)

    # A queue that says it is empty has not put the ended tasks back.
    for claim in history.refused("claim"):
        if ends and ends[0].precedes(claim):
            yield Kept(ends[0], claim)
