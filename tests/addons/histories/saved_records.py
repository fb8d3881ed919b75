"""Writes the same records in each format, and checks them."""

import csv
import io
import json

import pytest

from kingslayer.addons.histories.check import check
from kingslayer.addons.histories.detect import FormatChoices
from kingslayer.addons.histories.names import Renames


def as_lines(records):
    return "".join(f"{json.dumps(each)}\n" for each in records)


def as_array(records):
    return json.dumps(records, indent=1)


def as_table(records, delimiter=","):
    text = io.StringIO()
    writer = csv.DictWriter(text, [*{name: 0 for each in records for name in each}], delimiter=delimiter)
    writer.writeheader()
    for each in records:
        writer.writerow({name: json.dumps(cell) if type(cell) is list else cell for name, cell in each.items()})
    return text.getvalue()


def as_tabs(records):
    return as_table(records, "\t")


def as_edn(records):
    def member(name, value):
        return f":{name} :{value}" if name in ("type", "f") else f":{name} {json.dumps(value).replace('null', 'nil')}"

    return "".join(f"{{{', '.join(member(*item) for item in each.items())}}}\n" for each in records)


FORMS = [as_lines, as_array, as_table, as_tabs, as_edn]


def in_turn(*steps, **more):
    """Return one record for each step, one after the other. A step is f, a value, and perhaps further members."""
    return [
        {"process": 0, "f": f, "value": value, "start": 2 * at, "end": 2 * at + 1} | more | dict(*own)
        for at, (f, value, *own) in enumerate(steps)
    ]


def as_events(records):
    """Return two events for each record of an operation, in the order of their times."""
    events = []
    for each in records:
        both = {name: value for name, value in each.items() if name not in ("start", "end", "input", "output")}
        asked = None if each["f"] == "read" else each.get("input", each.get("value"))
        events += [both | {"type": "invoke", "value": asked, "time": each["start"]}]
        events += [{"type": "ok", "value": each.get("output")} | both | {"time": each["end"]}]
    return sorted(events, key=lambda event: event["time"])


def checked(folder, text, model="register", rename="", **options):
    """Return the verdict and the history of a text."""
    (folder / "history").write_text(text)
    choices = FormatChoices(renames=Renames.parse(rename.split()))
    return check(folder / "history", model, None, pytest.fail, choices=choices, **options)
