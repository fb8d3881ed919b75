"""A key of a description that has no effect gets a warning."""

import pytest

from kingslayer.clusters.systems.described.idle_keys import idle_keys
from tests.clusters.systems.described.described import described

PROGRAM = '[client]\nprogram = "true"\nfacets = ["register"]\n'


@pytest.mark.parametrize(
    ("key", "text"),
    [("fail", f"{PROGRAM}fail = 503"), ("join", f'{PROGRAM}[server]\nstart = "true"\nready = 7000\njoin = "true"')],
)
def test_an_idle_key_is_named(tmp_path, key, text):
    """Without it, the description gets no warning."""
    (warning,) = idle_keys(described(tmp_path, text).description)
    assert key in warning
    assert not [*idle_keys(described(tmp_path, text.rpartition("\n")[0]).description)]


@pytest.mark.parametrize(
    ("pattern", "idle"),
    [
        ("started (?P<job_id>.+)", ["job_id"]),
        ("(?P<Shard>.+) started (?P<job>.+)", ["Shard"]),
        ("(?P<shard>.+) started (?P<job>.+)", []),
        ("started (?P<quote>.)(?P<job>.+)(?P=quote)", []),
    ],
)
def test_a_misspelt_group_of_work_is_named(tmp_path, pattern, idle):
    text = f"[server]\nstart = 'true'\nwork_lines = ['{pattern}']\n"
    warnings = idle_keys(described(tmp_path, text).description)
    assert [warning.split("`")[1] for warning in warnings] == idle
