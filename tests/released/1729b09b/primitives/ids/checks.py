"""Unique ids that survive a restart."""

from kingslayer import Broken, Kept, Operation, Primitive, Request

ids = Primitive("ids", {"next": Operation(returns=int)})


@ids.promise("No id is given twice")
def unique(history):
    requests = history.ok("next")
    given: dict[int, Request] = {}
    for request in requests:
        if request.result in given:
            yield Broken(f"the id {request.result} was given twice", given[request.result], request)
        elif given:
            yield Kept(requests[0], request)
        given[request.result] = request
