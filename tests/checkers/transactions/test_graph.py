"""The kernel for strongly connected components, compiled and plain, with networkx as its oracle."""

from unittest.mock import patch

import networkx as nx
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.checkers.transactions import graph
from tests import kernel_forms

each_form = pytest.mark.parametrize("form", kernel_forms.FORMS)


@st.composite
def graphs(draw):
    """Draw a number of nodes, and edges among them. Loops and repeated edges occur."""
    size = draw(st.integers(1, 12))
    nodes = st.integers(0, size - 1)
    return size, draw(st.lists(st.tuples(nodes, nodes), max_size=3 * size))


def check_components(form, size, edges):
    source, target = np.array(edges, np.int64).reshape(-1, 2).T
    with patch.object(graph, "connect", kernel_forms.load("components", form).connect):
        numbers = graph.components(size, source, target).tolist()

    oracle = nx.DiGraph(edges)
    oracle.add_nodes_from(range(size))
    expected = sorted(map(sorted, nx.strongly_connected_components(oracle)))
    found = nx.utils.groups(dict(enumerate(numbers)))
    assert sorted(map(sorted, found.values())) == expected
    assert sorted(found) == [*range(len(expected))]
    assert all(numbers[tail] >= numbers[head] for tail, head in edges)


@each_form
@settings(max_examples=max(200, settings().max_examples))
@given(graphs())
def test_the_components_are_those_of_networkx_and_no_edge_leads_to_a_greater_number(form, drawn):
    check_components(form, *drawn)


@each_form
@pytest.mark.parametrize("edges_per_node", [1.0, 1.2, 3.0])
def test_a_large_graph_has_the_components_of_networkx(form, edges_per_node):
    """A giant component appears in a random graph from one edge per node on."""
    size = 2000
    edges = nx.gnm_random_graph(size, int(size * edges_per_node), seed=1, directed=True).edges
    check_components(form, size, [*edges])
