"""A semaphore with expiring permits."""

from kingslayer import Operation, Primitive, Role

PERMITS = 2

semaphore = Primitive(
    "semaphore",
    {
        "acquire": Operation("key", "ttl_s", returns=str, role=Role.TAKE),
        "extend": Operation("key", "grant", "ttl_s", role=Role.RENEW),
        "release": Operation("key", "grant", role=Role.END),
    },
)


@semaphore.step("A key has exactly two permits", initial=frozenset(), expires_within_s=1)
def permits(held, request):
    if request.f == "expire":
        return held - {request.grant}

    if request.f == "acquire":
        if request.ok != (len(held) < PERMITS):
            return None
        return held | {request.grant} if request.ok else held

    if request.ok != (request.grant in held):
        return None
    return held - {request.grant} if request.f == "release" else held
