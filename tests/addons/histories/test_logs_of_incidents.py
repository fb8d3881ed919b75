"""Locks, leaders and tasks in what servers and applications log. logs/ has lines of our own runs of etcd and Consul."""

import gzip
import json
import re
from pathlib import Path
from random import Random

import pytest

from benchmarks.searches.fuzz_readers import SEEDS, hold_check
from kingslayer.addons.histories import detect, server_logs
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.text import text_files
from tests.addons.histories.saved_records import FORMS, as_events, as_lines, in_turn
from tests.wording import gives

LOGS = Path(__file__).with_name("logs")
TWO = "two leaders in one term"


def table(rows, more=""):
    """Return CSV for rows such as "a acquire 1; b acquire 2": process, f, start, and the cells of further columns."""
    lines = [["process", "f", "start", "end", *more.split()]]
    for process, f, start, *rest in map(str.split, rows.split(";")):
        lines.append([process, f, start, str(float(start) + 0.1), *rest, *[""] * (len(more.split()) - len(rest))])
    return "".join(",".join(line) + "\n" for line in lines)


SAVED = {
    "plain": str.encode,
    "windows": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "gzip": lambda text: gzip.compress(b"\xe9\0\n" + text.encode()),
    "docker": lambda text: as_lines({"log": line} for line in text.splitlines()),
    "colours": lambda text: text.replace("term", "\x1b[1mterm\x1b[0m"),
}


@pytest.mark.parametrize("saved", SAVED)
@pytest.mark.parametrize("system", ["etcd", "consul"])
def test_real_logs_are_valid_until_one_term_changes(result, monkeypatch, system, saved):
    """A changed term is found in one file or three, across pieces, and beyond the terms that the history keeps."""
    monkeypatch.setattr(text_files, "_CHUNK_BYTES", 701)
    monkeypatch.setattr(server_logs, "KEPT_MAX", 1)
    logs = [path.read_text() for path in sorted(LOGS.glob(f"{system}*"))]
    assert result("election", *map(SAVED[saved], logs)) == result("election", SAVED[saved]("".join(logs))) == "valid"
    won = r"(?<=became leader at term )\d+|\d+(?=\n.*election won)"
    one, other, *_ = (log for log in logs if re.search(won, log))
    changed = re.sub(won, re.findall(won, other)[-1], one, count=1)
    assert result("election", *map(SAVED[saved], (changed, other))) == TWO


OWN = r"--pattern 'p(?<key>\d) won (?P<term>\d+)'"


@pytest.mark.parametrize(
    ("args", "logs", "expected"),
    [
        (OWN, ["p1 won 3", "p1 won 3"], TWO),
        (OWN, ["p1 won 3\np1 won 3", "p2 won 3", "nothing"], "valid"),
        (OWN, ["p1 won 3\np1 won 3"], "unknown"),
        (OWN, ["a-1 | p1 won 3\na-2 | p1 won 3"], TWO),
        ("", ['{"@message":"election won","tally":2,"term":4}', "raft: election won: term=4 tally=2"], TWO),
        ("", ["election won: term=4", "election won: tally=2"], "unknown"),
        ("", ["a became leader at term 1\nb became leader at term 12\nb became leader at term 1"], "valid"),
        ("", ["group=meta a became leader at term 2", "group=data b became leader at term 2"], "valid"),
        ("", ["raft_group=1 a became leader at term 2", "raft_group=2 b became leader at term 2"], "valid"),
        ("", ["region=east a became leader at term 2", "region=west b became leader at term 2"], TWO),
        ("", ["shard=1 a became leader at term 2\nshard=2 b became leader at term 2"], "valid"),
    ],
)
def test_lines_about_leaders(result, args, logs, expected):
    """Groups are apart, a line that is cut off accuses nobody, and a missing term or name is no evidence."""
    assert result(f"election {args}", *logs) == expected


@pytest.mark.parametrize("args", ["", OWN, "--pattern '('", "--pattern won", "--pattern '(?P<term>.+)'"])
def test_a_log_without_a_term_is_an_error(result, wording, args):
    """The message names the cause."""
    with wording.raises((HistoryError, UsageError)):
        result(f"election {args}", "started\n")


def test_statuses_prove_two_leaders_if_they_are_atomic(result):
    """Otherwise the verdict names the option that says so."""
    told = {"type": "ok", "f": "status", "value": {"role": "leader", "term": 2}}
    text = as_lines({"process": f"status:n{number}", "time": number, **told} for number in (1, 2))
    assert result("election", text) == "unknown"
    assert gives(result.last["reasons"], "--atomic-statuses")
    assert result("election --atomic-statuses", text) == TWO


@pytest.mark.parametrize(
    ("args", "columns", "rows", "right", "wrong", "kind"),
    [
        ("mutex", "", "a acquire 1; b acquire {}; a release 3", 4, 2, "double grant"),
        ("lock --ttl never", "", "a lock 1; b lock {}; a unlock 3", 4, 2, "double grant"),
        ("lock", "", "a acquire 1; b acquire {}; admin release 3", 4, 2, "unknown"),
        ("lock", "ttl", "a acquire 1 3; b acquire {} 3", 41, 3, "double grant"),
        ("lock", "ttl_ms", "a acquire 1 3000; a renew 3 {}; b acquire 5 3000", 1000, 3000, "double grant"),
        ("lock", "ttl_s", "a acquire 1 3; a keepalive 5 {}; b acquire 6 3", 0, 3, "double grant"),
        ("lock", "expires", "a acquire 1 {}; b acquire 5 9", 4, 6, "double grant"),
        ("lock --ttl 3s", "output", "a acquire 1; a renew 3 {}; b acquire 5", "timeout", "ok", "double grant"),
        ("lock --ttl 3s", "", "a acquire 1; b acquire 5; a renew {}", 9, 6, "double grant"),
        (
            "lock --ttl never",
            "key",
            "a acquire 1 x; a acquire 2 y; a release 3 y; b acquire 4 {}",
            "y",
            "x",
            "double grant",
        ),
        ("lock", "token", "a acquire 1 009; a release 2; b acquire 3 {}", "010", "008", "broken fencing"),
        ("fenced-mutex", "output", "a acquire 1 009; a release 2; b acquire 3 {}", "010", "008", "tokens went back"),
        ("election", "term", "a campaign 1 23; b campaign 7 {}; a resign 8", 24, 23, TWO),
        ("election", "term", "a campaign 1 23; b campaign 7 {}", 24, 22, "term went back"),
        ("election --ttl 5s", "", "a campaign 1; b campaign {}", 7, 4, "two leaders at once"),
        ("task-claim --ttl never", "key", "a claim 1 7; b claim 2 {}; a complete 3 7", 8, 7, "double claim"),
        ("task-claim --ttl 5s", "output", "a claim 1 j; c claim 2; b claim {} j", 8, 3, "double claim"),
        ("task-claim", "value", "a claim 1 j; a {} 2 j; b claim 3 j", "fail", "ack", "claimed after its completion"),
        ("task-claim --at-most-once", "key", "a claim 1 j; a fail 2 j; b claim 3 {}", "k", "j", "job ran twice"),
    ],
)
def test_each_anomaly_has_a_valid_twin(result, args, columns, rows, right, wrong, kind):
    """The two files differ in one cell."""
    assert [result(args, table(rows.format(cell), columns)) for cell in (right, wrong)] == ["valid", kind]


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("shape", [list, as_events])
@pytest.mark.parametrize(("yes", "no"), [("t", "f"), ("OK", "busy"), ({"ok": True}, {"ok": False}), ("y", "timeout")])
def test_a_refusal_is_no_success(result, form, shape, yes, no):
    """A refused lock or cas does not count as a success, in any format."""

    def saved(*steps):
        records = in_turn(*((f, None, {"input": given, "output": answer}) for f, given, answer in steps), key="k")
        text = form(shape([{name: cell for name, cell in each.items() if name != "value"} for each in records]))
        return text.replace('"ok":', ":ok") if text.startswith("{:") else text

    for answer in (no, yes):
        lock = saved(("acquire", None, yes), ("acquire", None, answer))
        cas = saved(("write", 1, None), ("cas", [1, 2], answer), ("read", None, 1))
        assert [result("mutex", lock) == "valid", result("cas-register", cas) == "valid"] == [answer is no] * 2


ONE_TIME = "process,f,time,level\na,acquire,1.0,INFO\nb,acquire,2.0,INFO\na,release,2.05,INFO\n"


@pytest.mark.parametrize(
    ("args", "text", "answers"),
    [
        ("mutex", table("a acquire 1 1; b acquire 2 0", "output"), {"--rename 0=fail": "valid"}),
        ("lock", table("a acquire 1 200; b acquire 2 409", "output"), {"--rename 409=fail": "valid"}),
        (
            "mutex",
            table("a acquire 1 OK; b acquire 2", "output"),
            {"--rename null=fail": "valid", "--rename null=ok": "double grant"},
        ),
        (
            "mutex",
            table("a acquire 1 3; b acquire 41 3", "ttl"),
            {"--model lock": "valid", "--rename ttl=": "double grant"},
        ),
        ("lock", table("a acquire 1 3000; b acquire 41 3000", "ttl"), {"--rename ttl=ttl_s": "double grant"}),
        (
            "mutex",
            table("a acquire 1 east; b acquire 2 west", "value"),
            {"--rename value=key": "valid", "--rename value=": "double grant"},
        ),
        ("mutex", table("a acquire 1; a renew 2; a release 3; b acquire 4"), {"--model lock": "valid"}),
        ("lock", table("a acquire 1; a tick 2; a release 3; b acquire 4"), {"--rename tick=": "valid"}),
        ("mutex", table("a acquire 1 t; b acquire 2 f", "mine"), {"--rename mine=output": "valid"}),
        ("lock --ttl 9s", table("a acquire 1 x; b acquire 2 y", "name"), {"--rename name=key": "valid"}),
        ("task", table("a claim 1 j", "key"), {"--model task-claim": "valid"}),
        ("election", "ts,pod,role,term\n1,a,leader,3\n2,b,leader,3\n", {"--rename ts=time,pod=process,role=f": TWO}),
        ("lock --ttl never", ONE_TIME, {"--tolerance 100ms": "valid", "--tolerance 0": "double grant"}),
        ("lock --ttl 3s", "process,f,start,end\na,acquire,1,2\nb,acquire,8,9\n", {"--time-unit s": "valid"}),
        ("task-claim", table("a claim 1 7", "job_id"), {"--rename job_id=key": "valid"}),
    ],
    ids=lambda each: each if isinstance(each, str) and "\n" not in each else "",
)
def test_an_open_question_stops_the_check(result, wording, args, text, answers):
    """Each option in the hint leads to a verdict."""
    with wording.raises(HistoryError, *answers):
        result(args, text)
    assert {option: result(f"{args} {option}", text) for option in answers} == answers


def test_an_empty_start_is_named(result, wording):
    """With the cell filled in, the file has a verdict."""
    text = "process,f,value,start,end\n1,write,3,{},1.5\n2,read,3,2.0,2.5\n"
    with wording.raises(HistoryError, "start"):
        result("register", text.format(""))
    assert result("register", text.format(1.5)) == "valid"


@pytest.mark.parametrize("end", [2**63 - 1, 2**64 - 1, float(2**63), float("inf"), "+Inf", 3])
def test_a_return_at_infinity_is_unknown(result, end):
    """The records are wrapped in an object, or each in one of its own."""
    records = in_turn(("put", "fig"), ("get", "", {"end": end}), ("get", "fig"))
    for text in (json.dumps({"meta": {}, "ops": records}, indent=1), as_lines({"event": each} for each in records)):
        assert result("kv", text) == ("stale read" if end == 3 else "valid")


def test_files_are_one_history_with_a_tolerance(result, wording):
    """Both clients are called main."""
    files = table("main acquire 1; main release 9"), table("main acquire 4; main release 5")
    assert result("mutex", *files) == "valid"
    wording(result.last["reasons"], "separately", "--tolerance")
    assert result("lock --tolerance 4s", *files) == "valid"
    assert (
        result("mutex --tolerance 0.5", *files) == result("lock --ttl never --tolerance 3s", *files) == "double grant"
    )
    wording(result.last["anomalies"][0]["summary"], "main", "n2.log")


def test_one_name_in_two_files_hides_no_second_holder(result):
    """The first client wrote nothing after its grant."""
    args, files = "lock --ttl 9s --tolerance 0", (table("main acquire 1"), table("main acquire 4"))
    assert result(args, *files) == "unknown"
    assert result(f"{args} --rename process=", *files) == "double grant"
    assert (
        result(args, table("other acquire 0; other release 0.5; main acquire 1; main release 2"), files[1]) == "valid"
    )


@pytest.mark.parametrize("who", ["a", "admin"])
def test_a_release_of_unknown_outcome_may_arrive_late(result, who):
    """A release of unknown outcome neither accuses nor acquits, unless a renewal shows that the hold went on."""
    rows = f"a acquire 1; {who} release 2 timeout; a acquire 3; b acquire 5"
    assert result("lock --ttl 9s", table(rows, "output")) == "unknown"
    assert result("lock --ttl 9s", table(f"{rows}; a renew 6", "output")) == "double grant"


@pytest.mark.parametrize("code", [1, 200])
def test_a_return_code_is_not_taken_for_a_term(result, code):
    """The user says which it is."""
    text = table(f"a campaign 1 {code}; a resign 2; b campaign 3 {code}", "output")
    with pytest.raises(HistoryError):
        result("election", text)
    assert [result(f"election --rename {pair}", text) for pair in (f"{code}=ok", "output=term")] == ["valid", TWO]


@pytest.mark.parametrize(
    ("args", "columns", "rows", "member", "kind"),
    [
        ("election", "term lease_for shard", "a campaign 1 4 9 x; b campaign 2 4 9 y", "key", TWO),
        ("task-claim --at-most-once", "key reply", "a claim 1 j ok; b claim 2 j busy", "output", "job ran twice"),
    ],
)
def test_an_ignored_field_may_explain_what_no_clock_does(result, args, columns, rows, member, kind):
    """A field about expiry does not."""
    text, name = table(rows, columns), columns.split()[-1]
    with pytest.raises(HistoryError, match=name):
        result(args, text)
    assert [result(f"{args} --rename {name}={new}", text) for new in (member, "")] == ["valid", kind]


@pytest.mark.parametrize(("name", "args"), [("output", ""), ("value", ""), ("reply", "--rename reply=output")])
def test_a_bare_number_is_no_token(result, name, args):
    """Once the user calls it one, a refusal in its column is still a refusal."""
    for number, expected in ((9850, "broken fencing"), (9890, "valid")):
        text = table(f"a acquire 1 9870; c acquire 2 busy; a release 3; b acquire 4 {number}", name)
        assert result(f"lock {args}", text) == "valid"
        assert gives(result.last["reasons"], f"--rename {name}=token")
        assert result(f"lock {args} --rename {name}=token", text) == expected


@pytest.mark.parametrize("name", ["n", "f", "no"])
def test_a_short_name_is_no_refusal(result, name):
    """The other rows show which it is, or else the user says so."""
    texts = (table(f"a acquire 1 {name}; b acquire {at} {name}; a release 3 {name}", "value") for at in (2, 4))
    assert [result("mutex", text) for text in texts] == ["double grant", "valid"]
    assert result("mutex", table(f"a acquire 1 yes; b acquire 2 {name}", "value")) == "valid"
    text = table(f"a acquire 1 {name}; b acquire 2 {name}", "value")
    with pytest.raises(HistoryError):
        result("mutex", text)
    assert result(f"mutex --rename {name}=ok", text) == "double grant"


@pytest.mark.parametrize(
    ("model", "calls", "right", "wrong"),
    [
        ("mutex", "acquire nil :locked; {} nil :locked", "release", "acquire"),
        ("mutex", 'acquire nil "a-1"; {} nil "a-2"', "release", "acquire"),
        ("register", "write :busy nil; write :idle :busy; read nil {}", ":idle", ":busy"),
        ("cas-register", "write 0 0; cas [0,1] 0; read nil {}", 1, 0),
    ],
)
def test_the_type_ok_stands_if_the_answer_fits_it(result, model, calls, right, wrong):
    """The answer is a state, an id or the former value."""
    for cell, verdict in ((right, "valid"), (wrong, "invalid")):
        events = (
            f"{{:process 0 :type :{kind} :f :{f} :value {value if f != 'release' else 'nil'}}}"
            for f, *values in map(str.split, calls.format(cell).split(";"))
            for kind, value in zip(("invoke", "ok"), values, strict=True)
        )
        result(model, "\n".join(events))
        assert result.last["verdict"] == verdict


@pytest.mark.parametrize(("args", "cell"), [("lock --ttl 10s", ""), ("lock", "10")])
def test_an_assumed_unit_is_named(result, args, cell):
    """These times are milliseconds."""
    text = table(f"a acquire 1000.5 {cell}; b acquire 2000.5 {cell}", "ttl_s")
    assert result(args, text) == "valid"
    assert gives(result.last["reasons"], "--time-unit")
    assert result(f"{args} --time-unit ms", text) == "double grant"
    assert "--time-unit" not in str(result.last.get("reasons"))


def test_a_release_after_a_refusal_acquits_nobody(result):
    """A renewal shows that it did not end the hold."""
    rows = "a acquire 1 ok; b acquire 2 busy; b release 3; c acquire 5 ok"
    ends = {"": "unknown", "; a release 4": "valid", "; a renew 4": "double grant", "; a renew 6": "double grant"}
    assert {end: result("lock --ttl 9s", table(rows + end, "output")) for end in ends} == ends


@pytest.mark.parametrize(
    ("model", "grant", "end", "kind"),
    [
        ("lock", "acquired", "released", "double grant"),
        ("election", "campaign", "resign", "two leaders at once"),
        ("task-claim", "claim", "done", "double claim"),
    ],
)
def test_an_end_may_be_logged_after_expiry(result, model, grant, end, kind):
    """The time to live decides."""
    text = table(f"a {grant} 1 k; b {grant} 50 k; a {end} 60 k", "key")
    assert result(model, text) == "unknown"
    assert gives(result.last["reasons"], "--ttl never")
    assert [result(f"{model} --ttl {ttl}", text) for ttl in ("30s", "never")] == ["valid", kind]


def test_a_release_needs_a_key_if_the_grants_have_one(result):
    """Otherwise it would end no hold."""
    text = table("a acquire 1 x; a release 2; b acquire 3 x", "key")
    with pytest.raises(HistoryError):
        result("lock --ttl 9s", text)
    assert result("lock --ttl 9s --rename key=", text) == "valid"


def test_a_file_and_a_name_are_not_two_leaders(result):
    """The follower names the server that wrote the first file."""
    args = "election --pattern 'won (?<term>3)' --pattern '(?<leader>n1) leads (?<term>3)'"
    assert result(args, "won 3", "n1 leads 3") == "unknown"
    assert gives(result.last["reasons"], "`leader`", "--rename node=")


def test_text_logs_of_clients(result):
    """Each file is a client, and time zones count."""
    args = r"lock --ttl never --tolerance 1s --pattern '(?P<time>.*) INFO (?P<f>\w+)'"
    one = "2025/01/31 10:00:00Z INFO acquired\nnoise\n31 Jan 2025 10:00:09 GMT INFO released\n"
    found = [result(args, one, f"2025-01-31 11:00:04,5{zone} INFO acquired") for zone in ("Z", "+01:00")]
    assert found == ["valid", "double grant"]


@pytest.mark.parametrize("model", ["register", "mutex", "owner-mutex", "fenced-mutex", "fifo-queue", "counter", "lock"])
def test_skewed_clocks_accuse_nobody(result, model):
    """A correct history stays valid if the clocks of its files differ by no more than the tolerance."""
    fs = {"register": ("write", "read"), "fifo-queue": ("enqueue", "dequeue"), "counter": ("add", "read")}
    for random in map(Random, range(6)):
        files, skews, now = [[], [], []], [random.uniform(0, 2) for _ in range(3)], 0.0
        for turn in range(1, 10):
            client = turn - 1 if turn <= 3 else random.randrange(3)
            for f in fs.get(model, ("acquire", "release")):
                now += random.choice((0.2, 0.3, 3))
                value = 1 if f == "add" else turn
                files[client].append(f"c{client} {f} {now + skews[client]} k {value}")
        assert result(f"{model} --tolerance 2s", *(table(";".join(rows), "key value") for rows in files)) == "valid"


@pytest.mark.parametrize("reader", ["log", "holds"])
def test_damaged_logs_crash_nothing(tmp_path, reader):
    """A file without some of its bytes gets a verdict or an error."""
    for seed in SEEDS[reader]:
        for at in range(0, len(seed) + 7, 7):
            hold_check(seed[:at] + seed[at + 3 :], reader, tmp_path)


@pytest.mark.parametrize("saved", [bytes, gzip.compress])
def test_a_log_past_the_limit_is_refused_before_it_is_parsed(result, monkeypatch, saved):
    """Its first line is malformed, and only the smaller file gets an error about that."""
    monkeypatch.setattr(detect, "HISTORY_BYTES_MAX", 4096)
    monkeypatch.setattr(text_files, "_CHUNK_BYTES", 100)
    for count, cause in ((500, "4 KiB"), (300, "type")):
        with pytest.raises(HistoryError, match=cause):
            result(r"lock --pattern '(?P<type>\w+) (?P<f>\w+)'", saved(b"odd acquire\n" * count))
