"""Results of nights that have run nothing but the given outcomes."""

from kingslayer.harness.session.journal import JournalLine
from kingslayer.harness.session.record import SessionRecord, Tolerance, with_journal
from kingslayer.harness.session.result import result_of


def night_of(*outcomes, **fields):
    fields = {"system": "", "header": "", "exit_code": 0, "tolerance": Tolerance.HALF_OF_ROW} | fields
    return result_of(with_journal(SessionRecord(**fields), [JournalLine(1.0, outcome) for outcome in outcomes]))
