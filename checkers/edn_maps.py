"""Maps whose keys are not strings. A history holds such a map of EDN as a string, such as "#{0 5, 1 7}"."""

from __future__ import annotations

from typing import Any


def as_dict(value: Any) -> dict[Any, Any] | None:
    """Return a map of either form as a dict with strings as keys, like the same map in JSON; None for anything else."""
    if isinstance(value, str) and value.startswith("#{"):
        from kingslayer.formats import edn, edn_atoms, values  # only files of Jepsen need them

        try:
            parsed = edn.read(value[1:])
        except edn_atoms.EdnError:
            return None
        return {str(values.to_json(key)): values.to_json(item) for key, item in parsed.items()}
    return value if isinstance(value, dict) else None
