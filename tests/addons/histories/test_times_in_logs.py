"""The timestamps of logging libraries, and --time-format."""

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.formats.times import read_time

ARGS = r"election --ttl 15s --tolerance 1s --pattern '^(?P<time>.*) (?P<f>acquired)'"


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("I0304 17:10:00.100000", "Mar 4 17:10:00.1"),
        ("0304 17:10:00.100000", "Mar  4 17:10:00,100"),
        ("I20310304 17:10:00.100000", "2031-03-04 17:10:00.1"),
        ("Mar 4, 2031 @ 17:10:00.100", "2031-03-04 17:10:00.1"),
        ("Mar 4, 2031\xa0@\xa017:10:00.100", "2031-03-04 17:10:00.1"),
        ("March 4th 2031, 17:10:00.100", "2031-03-04 17:10:00.1"),
        ("Mar 04, 2031 5:10:00 PM", "2031-03-04 17:10:00"),
        ("Mar 04, 2031 12:10:00 AM", "2031-03-04 00:10:00"),
        ("Tue Mar  4 17:10:00 UTC 2031", "2031-03-04T17:10:00Z"),
        ("Tue Mar 04 17:10:00.1 2031", "2031-03-04 17:10:00.1"),
        ("04/Mar/2031:18:10:00 +0100", "2031-03-04T17:10:00Z"),
        ("04-Mar-2031 17:10:00.100", "2031-03-04 17:10:00.1"),
        ("2031-Mar-04 17:10:00.100", "2031-03-04 17:10:00.1"),
        ("[2031-03-04 17:10:00,100]", "2031-03-04 17:10:00.1"),
        ("2031/03/05 01:10:00.100 +08:00", "2031-03-04T17:10:00.1Z"),
        ("2031-03-04 18:10:00 +0100 CET", "2031-03-04T17:10:00Z"),
        ("2031-03-04 17:10:00.1 +0000 UTC m=+4.100", "2031-03-04T17:10:00.1Z"),
        ("Tue Mar 04 2031 18:10:00 GMT+0100 (Central European Standard Time)", "2031-03-04T17:10:00Z"),
    ],
)
def test_usual_times_are_read(written, meant):
    """Each is the same moment, in the same form, as its plain spelling."""
    assert read_time(written) == read_time(meant) is not None


@pytest.mark.parametrize("written", ["03/04/2031 17:10:00", "03-04 17:10:00", "1304 17:10:00", "Mar 4 25:10:00", "a:b"])
def test_an_ambiguous_or_wrong_time_is_not_read(written):
    """Nothing is guessed."""
    assert read_time(written) is None


def test_the_names_of_two_zones_are_not_compared():
    """CET and CEST differ by an hour."""
    assert len({read_time(f"2031-03-04 17:10:00 {zone}")[1] for zone in ("CET", "CEST", "UTC", "")}) == 4


@pytest.mark.parametrize(
    ("form", "option"),
    [
        ("I0304 05:10:{:02}.100000", ""),
        ("04.03.2031 05:10:{:02}", "--time-format '%d.%m.%Y %H:%M:%S'"),
        ("03-04 05:10:{:02}.123456789", "--time-format '%m-%d %H:%M:%S.%f'"),
        ("203103040510{:02}", "--time-format %Y%m%d%H%M%S"),
    ],
)
def test_the_times_decide_the_verdict(result, form, option):
    """The second leader comes within the time to live, or after it."""
    logs = [f"{form.format(second)} acquired\n" for second in (0, 5, 30)]
    assert [result(f"{ARGS} {option}", logs[0], other) for other in logs[1:]] == ["two leaders at once", "valid"]


@pytest.mark.parametrize(
    "text",
    [
        "time,process,f\n4/3/31 5:10:00,a,acquire\n4/3/31 5:10:05,b,acquire\n",
        '{"time":"4/3/31 5:10:00","process":"a","f":"acquire"}\n{"time":"4/3/31 5:10:05","process":"b","f":"acquire"}',
    ],
    ids=["csv", "json"],
)
def test_an_unknown_format_names_the_option(result, wording, text):
    """The option applies to tables and JSON, too, and a wrong one is an error."""
    args = "lock --ttl 9s --tolerance 0"
    for option in ("", "--time-format %Q"):
        with wording.raises(HistoryError, "--time-format"):
            result(f"{args} {option}", text)
    assert result(f"{args} --time-format '%d/%m/%y %H:%M:%S'", text) == "double grant"


def test_an_expiry_in_another_zone_gets_a_hint_that_helps(result, wording):
    """The times of the events have no zone."""
    text = (
        "time,process,f,expires\n2031-03-04 05:10:00,a,acquire,2031-03-04T04:10:09Z\n2031-03-04 05:10:05,b,acquire,\n"
    )
    with wording.raises(HistoryError, "--rename expires=", "--ttl"):
        result("lock --tolerance 0", text)
    assert result("lock --tolerance 0 --rename expires= --ttl 9s", text) == "double grant"
