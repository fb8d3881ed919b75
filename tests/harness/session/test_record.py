"""The record of a session that has not ended in order."""

import msgspec

from kingslayer.harness.run.store import RUNS
from kingslayer.harness.session.journal import JournalLine
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import RECORD, RecordedRun, RecordedTest, SessionRecord, read_record
from kingslayer.options.config import RunConfig


def test_runs_with_one_seed_and_no_folder_are_told_apart(tmp_path):
    """The tests that share a cluster have one seed. Only the first has reported its error."""
    configs = [RunConfig(system="etcd", workload=name, seed=1) for name in ("lock", "election")]
    outcomes = {config.workload: Outcome.of_error(config, "no boot") for config in configs}
    reported = RecordedTest("lock", "failed", runs=(RecordedRun(outcomes["lock"]),))
    (tmp_path / RECORD).write_bytes(msgspec.json.encode(SessionRecord(system="etcd", header="", tests=(reported,))))
    lines = [JournalLine(1.0, outcome, label=f"0 {name}") for name, outcome in outcomes.items()]
    (tmp_path / RUNS).write_bytes(msgspec.json.Encoder().encode_lines(lines))

    assert {test.id: len(test.runs) for test in read_record(tmp_path).tests} == {"lock": 1, "election": 1}
