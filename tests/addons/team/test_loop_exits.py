"""How a loop was left. This needs only the standard library, so any interpreter can run it as a program."""

import gc
import runpy
from contextlib import nullcontext, suppress
from pathlib import Path

EXITS = runpy.run_path(str(Path(__file__).parents[3] / "src/kingslayer/addons/team/tasks/loop_exits.py"))
IN_ORDER = [
    "break",
    "return",
    "return len(kept)",
    "with nullcontext(): break",
    "with nullcontext(): return 1 + len(kept)",
    "try: [][0]\n  except IndexError as error: kept.append(error); break",
    "for _ in 'ab': return",
    "kept.clear();" * 300 + "break",
]
RAISING = [
    "raise ValueError",
    "[][0]",
    "return [][0]",
    "await failing()",
    "if Items(): break",
    "async for _ in Items(is_failing=True): pass",
    "with nullcontext(): [][0]",
    "try: [][0]\n  except KeyError: pass",
    "try: [][0]\n  except IndexError: raise",
    "try: [][0]\n  finally: kept.clear()",
]
TURNS = 10
"""Enough for the interpreter to specialize the loop."""


class Items:
    """An iterator that notes what `is_raising` says when it is dropped."""

    def __init__(self, said=None, is_failing=False):
        self.said, self.is_failing = said, is_failing

    def __iter__(self):
        return self

    def __next__(self):
        assert EXITS["is_turn"](EXITS["caller"]())

    def __aiter__(self):
        assert EXITS["is_loop"](EXITS["caller"]())
        return self

    async def __anext__(self):
        if self.is_failing:
            raise ValueError

    def __bool__(self):
        raise ValueError

    def __del__(self):
        if self.said is not None:
            self.said.append(EXITS["is_raising"](EXITS["caller"]()))


async def failing():
    """Raise an error."""
    raise ValueError


def said_of(source):
    """Run the coroutine `main` of a source several times, and return all that its iterators were told."""
    said, names = [], {"Items": Items, "failing": failing, "nullcontext": nullcontext, "kept": []}
    exec(source, names)
    gc.freeze()  # is_raising need not search pytest's objects
    for _ in range(TURNS):
        with suppress(StopIteration, ValueError, IndexError):
            names["main"](said).send(None)
    gc.unfreeze()
    return {*said}


def test_only_an_exception_is_taken_for_one():
    """Each way to leave a loop is told right, whichever instruction raises, and whatever was caught before."""
    for loop in ("for", "async for"):
        for body in (*IN_ORDER, *RAISING):
            source = f"async def main(said):\n {loop} _ in Items(said):\n  {body}"
            assert said_of(source) == {body in RAISING}, source


def test_a_break_through_a_wrapper_is_no_exception():
    """A generator is closed by an exception, and a variable is dropped by any instruction."""
    generator = "def wrap(x):\n for _ in Items(x): yield\nasync def main(said):\n for _ in wrap(said): break"
    variable = "async def main(said):\n items = enumerate(Items(said))\n for _ in items: break\n items = None"
    assert said_of(generator) == said_of(variable) == {False}


if __name__ == "__main__":
    test_only_an_exception_is_taken_for_one()
    test_a_break_through_a_wrapper_is_no_exception()
