"""A field that names a lock in a call, and holds the answer in its completion, is no key."""

import json
import subprocess

import pytest

from tests.support.real.judged import COMMAND


@pytest.mark.parametrize("answers", [("true", "false"), (True, False), (1, 0)])
def test_answers_are_never_discarded_as_keys(tmp_path, answers):
    """No hint leads there, and the option is refused."""
    events = [
        {"process": process, "f": "lock", "type": kind, "value": value}
        for key in ("red", "blue")
        for process, answer in enumerate(answers)
        for kind, value in (("invoke", key), ("ok", answer))
    ]
    file = tmp_path / "locks.jsonl"
    file.write_text("\n".join(json.dumps(event | {"time": 1000 * at}) for at, event in enumerate(events)))

    for options in ([], ["--rename", "value=key"]):
        done = subprocess.run([COMMAND, "check", file, "--model=lock", *options], capture_output=True, text=True)
        assert done.returncode == 2, done.stdout
        assert "value=key" not in done.stderr
