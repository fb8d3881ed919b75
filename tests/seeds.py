"""How many seeds or examples a test tries: few in the gate, and all in the soak.

The soak also runs each test of a module that imports `seed_count`. A test with the parameter "seed" needs nothing:
tests/conftest.py leaves all but its first values to the soak.
"""

from hypothesis import settings

GATE_SEEDS = 2


def is_gate() -> bool:
    """Return whether this session belongs to the gate."""
    return settings.get_current_profile_name() == "gate"


def seed_count(soak: int, gate: int = GATE_SEEDS) -> int:
    """Return the number of seeds for this session."""
    return gate if is_gate() else soak


def examples(least: int) -> int:
    """Return `max_examples` for a test that needs its own number in the gate. The soak draws more."""
    return least if is_gate() else max(least, min(10 * least, settings().max_examples))
