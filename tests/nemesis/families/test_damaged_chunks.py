"""Chunks of files that are misplaced, zero or stale."""

from __future__ import annotations

from random import Random

import pytest

from kingslayer.clusters.agent.folder import CHUNK_BYTES, Folder
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.nemesis.families.damage import DamageParams, choose


def chunks(letters: str) -> bytes:
    """Return one chunk for each letter. A dot stands for zeros."""
    return b"".join(letter.replace(".", "\0").encode() * CHUNK_BYTES for letter in letters)


@pytest.mark.parametrize(
    ("how", "share", "after", "at"),
    [
        ("misplace", 0.0, "XX.CD.", 0),
        ("misplace", 1.0, "AX.CC.", 4),
        ("zero", 0.5, "AX..D.", 3),
        ("stale", 0.0, "AB.CD.", 1),
        ("stale", 1.0, "AX.C..", 4),
    ],
)
def test_one_chunk_changes(tmp_path, how, share, after, at):
    """The size stays, and a chunk that would not change is never chosen."""
    folder, file = Folder(lambda: str(tmp_path)), tmp_path / "log"
    file.write_bytes(chunks("AB.C"))
    folder.copy(["log"])
    file.write_bytes(chunks("AX.CD."))
    found = folder.damage(how, ["log"], share)
    assert (file.read_bytes(), found["at"]) == (chunks(after), at * CHUNK_BYTES)
    assert found["sha256"][0] != found["sha256"][1]


def test_damage_without_effect_is_refused(tmp_path, wording):
    """A stale chunk needs a copy, and a write since then."""
    folder = Folder(lambda: str(tmp_path))
    (tmp_path / "log").write_bytes(chunks("AB"))
    with wording.raises(AgentRefusal):
        folder.damage("stale", ["log"], 0.5)
    folder.copy(["log"])
    with wording.raises(AgentRefusal, "log"):
        folder.damage("stale", ["log"], 0.5)
    with pytest.raises(ValueError, match="age_s"):
        DamageParams("one", ("n1",), how="stale", files="log")


def test_seeds_plan_no_chunks():
    """Replay lines keep their meaning."""
    assert {choose(Random(seed), ["n1", "n2", "n3"]).how for seed in range(50)} == {"flip", "truncate", "old"}
