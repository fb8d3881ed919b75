"""Which paths a description grants to a server in Docker."""

import pytest

from kingslayer.clusters.systems.described.named_paths import named_paths


@pytest.mark.parametrize("comment", ["# see %s", "  ;key=%s", "// %s", "-- %s", "port = 1 # %s", "<!-- a\n %s -->"])
def test_a_path_in_a_comment_is_not_granted(comment, tmp_path):
    for name in ("private", "needed"):
        (tmp_path / name).touch()
    text = f"{comment % (tmp_path / 'private')}\n--key={tmp_path}/needed"
    assert named_paths([text], {}) == [tmp_path / "needed"]
