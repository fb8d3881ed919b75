"""All that the manual of the last release shows is still there. Additions pass; a removal fails."""

import importlib
import json
import typing
from pathlib import Path

import pytest

from tests.released import surface

SURFACE = json.loads(Path(__file__).with_name("surface.json").read_text())
HINT = "the last release shows these: keep them, or give the upgrade step in the changelog and take them off the list"


def breaks(old, new):
    """Return why a call that fitted the old parameters may not fit the new ones; "" if each call fits."""
    (old_places, old_names), (new_places, new_names) = split(old), split(new)
    if "*args" in old and "*args" not in new:
        return "it takes fewer arguments"
    if new_places[: len(old_places)] != old_places and not (
        "*args" in new and new_places == old_places[: len(new_places)]
    ):
        return f"the arguments ({old}) have become ({new})"
    if lost := [name for name in old_names if name not in new_names and "**" not in new_names]:
        return f"it does not take {', '.join(lost)}"
    needed = [name for name, is_needed in new_names.items() if is_needed and not old_names.get(name)]
    return f"it needs {', '.join(needed)}" if needed else ""


def split(parameters):
    """Return the names that can be given by position, and for each name whether it must be given."""
    words = parameters.split(", ") if parameters else []
    places = [word.rstrip("=") for word in parameters.partition("*")[0].split(", ") if word]
    return places, {word.rstrip("="): word[-1] not in "=*" for word in words if word not in ("*", "*args")}


def problem(path, old):
    """Return what is wrong with a name of a release today; "" if nothing is."""
    module, _, names = path.partition(":")
    name, _, member = names.partition(".")
    try:
        value = getattr(importlib.import_module(module), name)
    except (ImportError, AttributeError):
        return "it is gone"
    if member and not (hasattr(value, member) or member in surface.members(value)):
        return "it is gone"
    new = surface.parameters(getattr(value, member, None) if member else value)
    if old is not None and new is None and member:
        return "it is no method"
    return "" if old is None or new is None else breaks(old, new)


def test_python_names_take_the_same_calls():
    """Each exported, documented or imported name exists, with its members, and takes the arguments that it took."""
    found = {path: why for path, old in SURFACE["python"].items() if (why := problem(path, old))}
    assert found == {}, HINT


def test_no_capability_asks_for_more():
    """A protocol that is tested with isinstance has no new member, which the user's class would lack."""
    for path in SURFACE["python"]:
        module, _, name = path.partition(":")
        kind = getattr(importlib.import_module(module), name, None)
        if getattr(kind, "_is_runtime_protocol", False) and typing.Protocol in kind.__bases__:
            known = {each.rpartition(".")[2] for each in SURFACE["python"] if f":{name}." in each}
            assert surface.members(kind) <= known, path


def test_commands_flags_routes_and_members_stay():
    """Commands, flags, pytest's options and fixtures, routes, members of files and names to choose are all there."""
    assert sorted(set(SURFACE["words"]) - set(surface.words())) == []


@pytest.mark.parametrize(
    ("new", "fits"),
    [
        ("a, b=, *, c=", True),
        ("a=, b=, d=, *, c=, e=", True),
        ("a, b=, c=", True),
        ("a, b=, **", True),
        ("a, b=", False),
        ("a, b, *, c=", False),
        ("b=, a=, *, c=", False),
        ("a, *, b=, c=", False),
        ("x, b=, *, c=", False),
        ("a, b=, *, c=, d", False),
    ],
)
def test_a_change_of_parameters_is_judged(new, fits):
    """Optional parameters may be added; none may go, move, be renamed, or become required."""
    assert (breaks("a, b=, *, c=", new) == "") == fits
