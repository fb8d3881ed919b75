"""A lock as a user's primitive."""

from kingslayer import Operation, Primitive, Role

seat = Primitive(
    "seat",
    {"take": Operation("key", "ttl_s", returns=str, role=Role.TAKE), "leave": Operation("key", "grant", role=Role.END)},
)


@seat.step("A seat has one holder at a time", initial=frozenset())
def exclusion(held, request):
    if not request.ok:
        return held
    if request.f == "take":
        return None if held else held | {request.grant}
    return held - {request.grant}
