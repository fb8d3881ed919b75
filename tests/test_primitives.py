"""Each built-in primitive is complete."""

import pytest

from kingslayer.primitives.catalog import BUILT_IN


@pytest.mark.parametrize("name", BUILT_IN)
def test_each_workload_uses_its_primitive(name):
    """The class that a primitive names has that name, and needs the primitive's facet."""
    for workload, code in BUILT_IN[name].workload_classes.items():
        made = code.loaded({})
        assert (made.name, name in made.facets) == (workload, True)


@pytest.mark.parametrize("name", BUILT_IN)
def test_the_client_code_of_a_primitive_exists(name):
    """A wrong reference would otherwise show only at a user's boot."""
    assert all(code.loaded for code in BUILT_IN[name].client if code)
