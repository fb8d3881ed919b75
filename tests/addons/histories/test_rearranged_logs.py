"""The order and the packaging of a log do not change its verdict, or else the verdict names the ambiguity."""

import json
from datetime import datetime, timedelta
from random import Random
from typing import NamedTuple

import pytest

from kingslayer.addons.histories import table, text_logs
from tests.addons.histories.saved_records import as_lines

SEEDS = range(16)
OF_HOLDS = r"--ttl 1h --tolerance 0 --pattern '(?P<time>2031\S+) (?P<process>\S+) (?P<f>\w+) (?P<key>\S+)'"


class Line(NamedTuple):
    """What one of three machines logged, and when."""

    ms: int
    machine: int
    text: str


def raft(style, random, is_broken, group=""):
    """Return the lines of six terms. If the run is broken, two servers win the fifth."""
    lines, now = [], 0
    order = random.sample(range(3), 3)
    for turn, term in enumerate([2, 3, 4, 5, 6, 6] if is_broken else range(2, 8)):
        winner, loser = order[turn % 3], order[(turn + 1) % 3]
        now += random.randrange(3000, 9000)
        for machine, text in election(style, winner, loser, term, group, is_second=is_broken and turn == 5):
            lines.append(Line(now := now + random.choice((1, 20)), machine, text))
        if style != "etcd":
            text = f'{group}raft: entering follower state: follower="Node at 10.0.{len(group)}.{winner}:7 [Follower]"'
            lines.append(Line(now := now + 1500, winner, text))
    return lines


def election(style, winner, loser, term, group, is_second):
    """Return the machines and the texts of one election."""
    if style == "etcd":
        ids = [f"{len(group):x}a{each}" for each in (winner, loser)]
        told = [] if is_second else [(loser, f"{group}raft.node: {ids[1]} elected leader {ids[0]} at term {term}")]
        return [(winner, f"{group}{ids[0]} became leader at term {term}"), *told]
    at = [f'"Node at 10.0.{len(group)}.{each}:7' for each in (winner, loser)]
    lost = [
        (loser, f'entering candidate state: node={at[1]} [Candidate]" term={term}'),
        (loser, f'entering follower state: follower={at[1]} [Follower]"'),
    ]
    steps = [
        (winner, f'entering candidate state: node={at[0]} [Candidate]" term={term}'),
        *lost * (term % 2),
        (winner, f"election won: {f'term={term} ' * (style == 'hashicorp')}tally=2"),
        (winner, f'entering leader state: leader={at[0]} [Leader]"'),
    ]
    return [(machine, f"{group}raft: {text}") for machine, text in steps]


def holds(style, random, is_broken, group=""):
    """Return the lines of twelve holds. If the run is broken, the last but one is not given back."""
    lines, now = [], 0
    for turn in range(12):
        machine = turn % 3 if turn > 8 else random.randrange(3)
        key = f"{group.strip()}k{min(turn, 10) if style == 'task-claim' and is_broken else turn * (style != 'lock')}"
        fs = ["acquired", "renewed", "released"] if style == "lock" else ["claimed", "heartbeat", "done"]
        now += 2000 * (turn > 9)
        for f in fs[:2] if is_broken and turn == 10 else fs:
            lines.append(Line(now := now + random.choice((1, 30, 2500)), machine, f"pod-{machine} {f} {key}"))
        lines[-1] = lines[-1]._replace(ms=(now := now + 2000 * (turn > 9)))
    return lines


def packaged(lines, random):
    """Return the texts of files with these lines, and whether each machine's lines are still in one file."""
    precision, how = random.choice(("seconds", "milliseconds")), random.choice(("own", "merged", "cut", "dealt"))
    prefix = random.choice(("", "app-{}  | ", "[pod/app-{}/main] ", "node{}.log:"))
    written = []
    for ms, machine, text in sorted(lines):
        stamp = (datetime(2031, 3, 4) + timedelta(milliseconds=ms)).isoformat(timespec=precision)
        written.append((stamp, machine, f"{prefix.format(machine)}{stamp}Z {text}\n"))
    if random.random() < 0.5:  # as a merge by time does
        written.sort(key=lambda line: (line[0], random.random()))
    at = random.randrange(1, len(written))
    files = {}
    for number, (_, machine, text) in enumerate(written):
        name = {"own": machine, "merged": 0, "cut": number < at, "dealt": random.randrange(2)}[how]
        files.setdefault(name, []).append(text)
    texts = ["".join(file[:: random.choice((1, -1))]) for file in files.values()]
    return random.sample(texts, len(texts)), how in ("own", "merged")


@pytest.mark.parametrize("is_broken", [False, True])
@pytest.mark.parametrize("style", ["etcd", "hashicorp", "old hashicorp", "lock", "task-claim"])
def test_rearranged_logs_keep_their_verdict(result, style, is_broken):
    """Only a split of hashicorp's lines, or a second group without a known label, may leave a question."""
    is_raft = style not in ("lock", "task-claim")
    run, args = (raft, "election") if is_raft else (holds, f"{style} {OF_HOLDS}")
    for seed in SEEDS:
        random = Random(seed)
        labels = random.choice([("", None), ("group=1 ", "group=22 "), ("[users] ", "[billing] ")])
        lines = run(style, random, is_broken, labels[0])
        lines += run(style, random, False, labels[1]) if labels[1] else []
        texts, is_whole = packaged(lines, random)
        result(args, *texts)
        verdict, reasons = result.last["verdict"], result.last.get("reasons", [""])
        may_ask = is_raft and (labels[0].startswith("[") or ("hashicorp" in style and not is_whole))
        if verdict == "unknown" and may_ask:
            assert "--rename" in reasons[0] or "split" in reasons[0], seed
        else:
            assert verdict == ("invalid" if is_broken else "valid"), (seed, reasons)


@pytest.mark.parametrize("times", [("time",), ("start", "end")])
@pytest.mark.parametrize("form", ["{}", "{}.5", "2031-03-04T05:10:{:02}Z"])
def test_rows_that_repeat_are_read_like_any_other(result, monkeypatch, times, form):
    """A table and a text log, whose rows share their interpretation, give the same result as JSON lines."""
    monkeypatch.setattr(table, "BATCH_ROWS", 7)
    monkeypatch.setattr(text_logs, "BATCH_ROWS", 7)
    for random in map(Random, SEEDS):
        rows = []
        for at in random.sample(range(0, 58, 2), 20):
            row = {"process": random.choice("ab"), "f": random.choice(("acquire", "release", "renew"))}
            row |= {"key": random.choice(("x", "y", 7)), "token": random.choice((at + 1, at + 1, at + 1, 3, None))}
            row |= {name: form.format(at + number) for number, name in enumerate(times)}
            rows.append(row | ({"end": None} if "end" in row and random.random() < 0.1 else {}))
        cells = "".join(",".join(str(cell or "") for cell in row.values()) + "\n" for row in rows)
        pattern = ",".join(f"(?P<{name}>[^,]*)" for name in rows[0])
        found = []
        for option, text in (
            ("", as_lines(rows)),
            ("", f"{','.join(rows[0])}\n{cells}"),
            (f"--pattern '{pattern}'", cells),
        ):
            result(f"lock --ttl 9s --tolerance 0.1 --time-unit s {option}", text)
            found.append(json.dumps([result.last.get(name) for name in ("verdict", "anomalies", "reasons", "ops")]))
        assert found[0] == found[1] == found[2]
