"""A report calls a known bug known, and neither guesses its cause nor offers to withdraw its promise."""

from msgspec.structs import replace

from kingslayer.history.tickets import Ticket
from kingslayer.reports.anomalies import groups
from kingslayer.reports.data import build
from kingslayer.reports.failure import ADVICE
from kingslayer.reports.html import render
from tests.reports.sample import sample

RUN = sample(2_000, anomalies=3)
SUMMARY = replace(RUN.summary, reasons=(f'{ADVICE}: without = ["register.linearizable"]',))


def report(*known_numbers):
    """Return the data of a report in which these anomalies are one known bug."""
    tickets = [Ticket(number, "issue 12", "known.toml") for number in known_numbers]
    return build(RUN.record, RUN.history, SUMMARY, RUN.logs, tickets=tickets)


def test_a_known_bug_has_its_ticket_in_place_of_a_usual_cause():
    """New bugs come first, in the headline and among the cards."""
    data = report(1)
    *new, known = groups(data.anomalies)
    assert (known.anomalies[0].number, known.known, known.cause) == (1, "issue 12. See known.toml.", "")
    assert not any(group.known for group in new)
    assert groups(report().anomalies)[0].cause

    not_known, known_line = data.headline.known
    assert "2 of 3" in not_known
    assert known_line == "Known bug: issue 12. See known.toml."


def test_no_withdrawal_is_offered_for_known_bugs():
    """One new anomaly brings the offer back."""
    assert not any("without" in remark for remark in report(1, 2, 3).headline.remarks)
    assert any("without" in remark for remark in report(1, 2).headline.remarks)
    assert report().headline.known == ()


def test_a_withdrawal_is_offered_only_after_the_last_anomaly():
    """The reader sees what broke before being told how to allow it."""
    text = render(RUN.record, RUN.history, SUMMARY, RUN.logs)
    assert text.index("register.linearizable") > text.rindex("</article>")
