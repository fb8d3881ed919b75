"""Helpers that format a fault's targets, parameters and measurements as text for reports. Pure functions.

They take the parameters of a fault as the history has them. A history may come from anywhere, so any value may be
missing or of another type.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from kingslayer.history.effects import LEAVES_DAMAGE
from kingslayer.history.history import UNPROVEN, FaultWindow
from kingslayer.text.short_forms import cut, plain

_COMMON: Final = frozenset({"evidence", "logs", "moment", "nodes", "note", "order", "otherwise", "shape", "target"})
_OF_STORES: Final = frozenset({"all_unheard", "members", "store", "without_store"})
"""The fault parameters that reports omit from the generic "name value" list, such as the targets."""
_OF_OWN_FAULTS: Final = frozenset({UNPROVEN, LEAVES_DAMAGE})

_SHAPES: Final = {
    "halves": "into halves",
    "one": "of one node",
    "majority": "into a majority and single nodes",
    "majorities-ring": "into a ring of majorities",
    "isolate-leader": "of the leader",
    "one-way": "one-way",
}
_TARGETS: Final = {
    "one": "one node",
    "minority": "a minority",
    "majority": "a majority",
    "all": "all nodes",
    "leader": "the leader",
    "all-but-leader": "all but the leader",
}


def listing(fault: FaultWindow, *more: str, but: Collection[str] = (), where: str | None = None) -> str:
    """Describe a fault's targets and parameters for reports: `of the leader: n2, trouble full`.

    Args:
        more: phrases that follow the parameters.
        but: parameters to leave out.
        where: text to show instead of the node names.
    """
    params = fault.params
    head = [_shape(params)] if "shape" in params else []
    if params.get("target"):
        head.append(f"of {_TARGETS.get(str(params['target']), plain(params['target']))}")
    if where is None:
        where = plain(params.get("nodes"))
    targets = ": ".join(filter(None, (" ".join(head), where)))

    texts = {
        name: plain(item) for name, item in params.items() if name not in {*_COMMON, *_OF_STORES, *_OF_OWN_FAULTS, *but}
    }
    other_params = (f"{name.replace('_', ' ')} {text}" for name, text in texts.items() if text)
    return joined(targets, moment(params), *other_params, *more, plain(params.get("note")))


def measured(evidence: Any) -> str:
    """Format a fault's evidence for reports: only the process states if it has them, or else all of it."""
    has_states = isinstance(evidence, Mapping) and isinstance(evidence.get("states"), Mapping)
    return plain(evidence["states"] if has_states else evidence)


def joined(*phrases: str) -> str:
    """Return the phrases that are not empty, with commas between them."""
    return ", ".join(filter(None, phrases))


def moment(params: Mapping[str, Any]) -> str:
    """Describe the event that triggered a fault: `when n2 was seen as leader of term 7`; "" if there was none.

    "unseen" marks a fault that went ahead after waiting in vain. "guessed" marks a leader that was inferred from logs
    or answers, because the nodes report no status.
    """
    event = params.get("moment")
    if not isinstance(event, Mapping):
        return ""
    node = plain(event.get("node"))
    if "line" in event:
        return f"when {node} logged {cut(plain(event['line']), 80)}"
    if "unseen" in event:
        return f'although the event "{plain(event["unseen"])}" was not seen'
    if event.get("guessed"):
        return f"when {node} seemed to have become the leader"
    term = f" of term {plain(event['term'])}" if event.get("term") is not None else ""
    return f"when {node} was seen as {plain(event.get('role'))}{term}"


def _shape(params: Mapping[str, Any]) -> str:
    """Describe a fault's shape, such as `into halves`. A bridge is the first node of `order`."""
    shape = plain(params["shape"])
    order = params.get("order")
    if shape == "bridge" and isinstance(order, list | tuple) and order:
        return f"with {plain(order[0])} as the bridge"
    return _SHAPES.get(shape, shape)
