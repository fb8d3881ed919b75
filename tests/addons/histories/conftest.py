"""A fixture that runs `kingslayer check` on logs."""

import json
import shlex
from pathlib import Path

import pytest

from kingslayer.addons.histories.command import check


@pytest.fixture
def result(tmp_path, monkeypatch, capsys):
    """Checks some texts, and returns the kind of the first anomaly, or else the verdict."""
    monkeypatch.chdir(tmp_path)

    def run(args, *texts, names=()):
        names = names or [f"n{number}.log" for number in range(1, len(texts) + 1)]
        for name, text in zip(names, texts, strict=True):
            Path(name).write_bytes(text if isinstance(text, bytes) else text.encode())
        check.main([*names, "-m", *shlex.split(args), "--json"], standalone_mode=False)
        run.last = found = json.loads(capsys.readouterr().out)
        return found["anomalies"][0]["kind"] if found["anomalies"] else found["verdict"]

    return run
