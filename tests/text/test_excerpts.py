"""Long values are shortened where they are equal."""

from __future__ import annotations

import json

import pytest

from kingslayer.text.long_values import VALUE_CHARS, Excerpts


def test_short_values_stay_as_they_are() -> None:
    """A value that fits is never changed."""
    assert Excerpts(["[1]", "[2]"]).cut("[1]") == "[1]"


@pytest.mark.parametrize("place", [0, 100, 499])
def test_the_difference_stays_visible(place: int) -> None:
    """Two long lists that differ in one element are cut so that both show it, wherever it is."""
    one = list(range(1000, 1500))
    other = [*one[:place], 9999, *one[place + 1 :]]
    texts = [json.dumps(each) for each in (one, other)]
    cut = [Excerpts(texts).cut(text) for text in texts]
    assert str(1000 + place) in cut[0]
    assert "9999" in cut[1]
    assert max(map(len, cut)) <= VALUE_CHARS


def test_a_shorter_value_shows_its_end() -> None:
    """If a long text goes on where another one ends, both show the place."""
    text = "".join(f"x {at} y" for at in range(50))
    texts = [json.dumps(text), json.dumps(text + "new")]
    cut = [Excerpts(texts).cut(each) for each in texts]
    assert cut[0].endswith('x 49 y"')
    assert cut[1].endswith('x 49 ynew"')


def test_an_element_that_another_operation_names_stays_visible() -> None:
    """A long list shows the element that was added, and not a number that only contains its digits."""
    text = json.dumps([*range(1000, 1100), 10, *range(1100, 1200)])
    assert " 10, " in Excerpts([text, "10"]).cut(text)


def test_alone_a_long_value_shows_both_ends() -> None:
    """Without anything to compare it with, the start and the end are shown."""
    cut = Excerpts().cut(json.dumps(list(range(100))))
    assert cut.startswith("[0, 1, 2")
    assert cut.endswith("98, 99]")
    assert len(cut) == VALUE_CHARS
