"""Servers, clients, Raft groups and tokens in logs, and what a verdict says about its guesses and its cover."""

import re

import pytest

from kingslayer.api.errors import HistoryError, UsageError
from tests.wording import gives

TWO = "two leaders in one term"
AT_ONCE = "two leaders at once"
TWICE = "job ran twice"
LINES = r"--tolerance 10ms --pattern '^(?P<time>\S+) (?P<process>\S+) (?P<f>\w+) (?P<key>\S+)'"
BY_FILE = r"--tolerance 10ms --pattern '(?P<time>\S+Z) \S+ (?P<f>\w+) (?P<key>\S+)'"


def log(rows, prefix=""):
    """Return the lines for rows such as "1 a acquired; 2 a released": second, process, operation, and maybe a key."""
    parts = [(int(second), who, f, *key, "k") for second, who, f, *key in map(str.split, rows.split(";"))]
    return "".join(
        f"{prefix}2031-03-04T05:{second // 60:02}:{second % 60:02}Z {who} {f} {key}\n"
        for second, who, f, key, *_ in parts
    )


def won(address, term, minute, *, prefix="", logger="raft"):
    """Return the lines of hashicorp/raft for an election."""
    return (
        f'{prefix}2031-03-04T05:{minute}:01.1Z [INFO]  {logger}: entering candidate state: node="Node at {address} '
        f'[Candidate]" term={term}\n'
        f"{prefix}2031-03-04T05:{minute}:01.2Z [INFO]  {logger}: election won: term={term} tally=2\n"
        f'{prefix}2031-03-04T05:{minute}:01.3Z [INFO]  {logger}: entering leader state: leader="Node at {address} '
        '[Leader]"\n'
    )


def newest_first(text):
    """Return a log as a log viewer exports it."""
    return "".join(reversed(text.splitlines(keepends=True)))


def test_a_log_that_is_newest_first_keeps_its_verdict(result):
    """A server is not counted once by its file and once by its address."""
    one = newest_first(won("10.9.0.1:7000", 4, 10) + won("10.9.0.1:7000", 6, 30))
    assert [result("election", one, newest_first(won("10.9.0.2:7000", term, 20))) for term in (5, 6)] == ["valid", TWO]


@pytest.mark.parametrize("form", ["[region {}] {}", "[n1,s1,r{}/1:a] {}", "group={} {}", "[shard {}] {}"])
def test_known_raft_groups_are_apart(result, form):
    """Only two leaders of one group are an anomaly."""
    for group, expected in ((30, "valid"), (20, TWO)):
        lines = (
            f"2031/03/04 05:10:01.100 INFO {form.format(*each)} became leader at term 6\n"
            for each in ((20, 21), (group, 32))
        )
        assert result("election", "".join(lines)) == expected


@pytest.mark.parametrize(
    "text",
    [
        "tablet=ab 1 became leader at term 6\ntablet=cd 2 became leader at term 6\n",
        '{"msg":"1 became leader at term 6","ring":"x"}\n{"msg":"2 became leader at term 6","ring":"y"}\n',
        "[orders] 1 became leader at term 6\n[users] 2 became leader at term 6\n",
        "05:10:20 [10] 1 became leader at term 6\n05:10:21 [20] 2 became leader at term 6\n",
        "pd-1  | 1 became leader at term 6\netcd-1  | 2 became leader at term 6\n",
        won("10.0.0.1:8300", 6, 10, logger="agent.server.raft") + won("10.0.0.2:8201", 6, 11, logger="storage.raft"),
    ],
    ids=["field", "json", "tag", "number", "service", "logger"],
)
def test_a_possible_raft_group_is_a_question(result, text):
    """Each of the two options in the answer leads to a verdict."""
    assert result("election", text) == "unknown"
    pattern = re.search("--pattern '.*?'", result.last["reasons"][0])[0]
    assert gives(result.last["reasons"], "--rename key=")
    assert [result(f"election {option}", text) for option in (pattern, "--rename key=")] == ["valid", TWO]


def test_servers_that_never_name_each_other_may_be_two_clusters(result):
    """One line that links them settles it."""
    text = "".join(
        f"{one} became leader at term 2\n{two} elected leader {one} at term 2\n" for one, two in ("ab", "cd")
    )
    assert result("election", text) == "unknown"
    assert result("election --rename key=", text) == result("election", f"{text}c elected leader a at term 3\n") == TWO


@pytest.mark.parametrize("address", ["127.0.0.1:8300", "172.17.0.2:8300"])
def test_two_servers_with_one_address_do_not_pass(result, address):
    """The same lines in two files are only a copy."""
    logs = won(address, 4, 10), won(address, 4, 20)
    assert result("election", "".join(logs)) == result("election", *logs) == "unknown"
    assert gives(result.last["reasons"], "--rename node=")
    assert result("election --rename node=", *logs) == TWO
    assert result("election", logs[0], logs[0], won("10.0.0.9:1", 5, 30)) == "valid"


def test_two_etcd_servers_with_one_id_do_not_pass(result):
    """A server wins a term only once."""
    logs = [f"2031-03-04T05:0{at}:00Z 8e9e05c52164694d became leader at term 2\n" for at in (1, 2)]
    assert [result(f"election {option}", *logs) for option in ("", "--rename node=")] == ["unknown", TWO]


@pytest.mark.parametrize("model", ["fenced-mutex", "lock --ttl never"])
def test_the_number_of_a_lock_is_no_token(result, model):
    """The column `token` counts, and two numbers are a question."""
    text = "process,f,value,token,start,end\n1,acquire,6,301,1.0,1.1\n1,release,6,,2.0,2.1\n2,acquire,{},{},3.0,3.1\n"
    assert [result(model, text.format(6, token)) == "valid" for token in (302, 300)] == [True, False]
    with pytest.raises(HistoryError) as caught:
        result(model, text.format(7, 5))
    assert gives(caught.value.hint, "--rename value=key")
    assert result(f"{model} --rename value=key", text.format(7, 5)) == "valid"


def test_a_field_that_may_be_the_token_is_a_question(result):
    """The values do not grow, but the epochs do."""
    text = "process,f,value,epoch,start,end\n1,acquire,6,301,1.0,1.1\n1,release,6,,2.0,2.1\n2,acquire,6,302,3.0,3.1\n"
    with pytest.raises(HistoryError) as caught:
        result("fenced-mutex", text)
    assert gives(caught.value.hint, "--rename epoch=token")
    assert result("fenced-mutex --rename epoch=token", text) == "valid"


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ("0 main claim; 4 p1 done; 60 main claim; 64 p2 done", "claimed after its completion"),
        ("0 main claim; 4 p1 done; 60 main claim", "claimed after its completion"),
        ("0 main claim; 4 p1 done; 8 p2 done", TWICE),
        ("0 a claim; 40 b claim; 45 b done; 50 a done", TWICE),
        ("0 a claim; 4 a done; 5 a done", "unknown"),
        ("0 a claim; 1 a fail; 2 a claim; 4 a done; 5 a done", "unknown"),
        ("0 a claim; 40 b claim; 44 b done; 45 b done", "unknown"),
    ],
)
def test_a_job_that_succeeds_twice_is_shown(result, rows, expected):
    """A second success is an anomaly unless the delivery allows it."""
    assert result(f"task-claim --ttl 30s {LINES}", log(rows)) == expected
    assert result(f"task-claim --ttl 30s --at-least-once {LINES}", log(rows)) == "valid"
    assert gives(result.last["reasons"], "--at-least-once", "task k")


def test_a_job_may_be_retried_and_claimed_by_one_at_a_time(result):
    """--at-least-once allows no second claim while the first one lasts."""
    retried = log("0 main claim; 4 p1 fail; 9 main claim; 12 p2 done")
    assert result(f"task-claim --ttl 1h {LINES}", retried) == "valid"
    assert (
        result(f"task-claim --ttl 1h --at-least-once {LINES}", log("0 a claim; 2 b claim; 4 a done")) == "double claim"
    )
    with pytest.raises(UsageError):
        result(f"task-claim --at-least-once --at-most-once {LINES}", retried)


def test_one_file_without_a_process_is_one_client(result):
    """A text log or a table without processes belongs to one client."""
    text = log("0 - claimed; 4 - done; 60 - claimed; 64 - done")
    assert result(f"task-claim --at-most-once {BY_FILE}", text) == TWICE
    assert result("task-claim --at-most-once", "time,x,f,key\n" + text.replace(" ", ",")) == TWICE
    assert gives(result.last["reasons"], "one client")


@pytest.mark.parametrize("others", ["", "; 20 other acquired; 21 other released"])
def test_two_clients_with_one_name_do_not_pass(result, others):
    """The user says whether they are two, or whether the lock is reentrant."""
    text = log(f"0 main acquired; 1 main acquired; 8 main released; 9 main released{others}")
    assert result(f"lock --ttl 5m {LINES}", text) == "unknown"
    assert gives(result.last["reasons"], "--rename process=", "--reentrant")
    assert result(f"lock --ttl 5m --reentrant {LINES}", text) == ("valid" if others else "unknown")
    merged = log("0 main acquired; 8 main released", "web-1  | ") + log("1 main acquired", "web-2  | ")
    assert result(f"lock --ttl 5m --rename process= {LINES.replace('^', '[|] ')}", merged) == "double grant"


def test_one_name_with_overlapping_calls_is_two_clients(result):
    """Neither file has a whole hold."""
    files = (f"process,f,start,end\nmain,acquire,{start},2.0\n" for start in (1.0, 1.5))
    assert result("lock --ttl 5m --tolerance 0", *files) == "double grant"


def test_one_client_proves_nothing(result):
    """No second holder could have been seen."""
    texts = (log(f"0 a acquired; 1 a released; 2 {who} acquired") for who in "ab")
    assert [result(f"lock --ttl 5m {LINES}", text) for text in texts] == ["unknown", "valid"]
    terms = (f"time,process,f,term\n1.0,a,campaign,1\n2.0,{who},campaign,2\n" for who in "ab")
    assert [result("election", text) for text in terms] == ["unknown", "valid"]


def test_two_copies_of_a_log_are_not_two_clients(result):
    """They may be, if the user says so."""
    logs = log("0 - acquired; 5 - released; 9 - acquired; 12 - released"), log("9 - acquired; 12 - released")
    assert result(f"lock --ttl 5m {BY_FILE}", *logs) == "unknown"
    assert result(f"lock --ttl 5m --rename process= {BY_FILE}", *logs) == "double grant"


def test_a_pass_shows_its_cover_and_a_visible_overlap(result, wording):
    """The leader logs no renewals."""
    args = f"election --ttl 15s {LINES}"
    assert result(args, log("0 pod-a acquired; 600 pod-b acquired; 620 pod-a released")) == "valid"
    wording(result.last["proved"], "29.70 s", "620.01 s")
    wording(result.last["reasons"], "overlap", "pod-a", "pod-b", "605.15 s")
    assert result(args, log("0 pod-a acquired; 590 pod-a released; 600 pod-b acquired")) == "valid"
    assert "overlap" not in str(result.last["reasons"])


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ("1 a renewed; 6 b renewed; 11 a renewed; 16 b renewed", AT_ONCE),
        ("1 a leader; 6 b leader; 11 a leader; 16 b leader", AT_ONCE),
        ("0 a elected; 1 a renewed; 6 b renewed; 11 a renewed", AT_ONCE),
        ("1 a leader; 5 a follower; 6 b leader; 9 b follower; 11 a leader", "valid"),
        ("1 a renewed; 11 a renewed; 50 b renewed", "valid"),
        ("1 a renewed; 11 a renewed; 16 b renewed; 26 b renewed", "unknown"),
        ("0 a elected; 6 b renewed; 16 b renewed; 20 a resigned", "unknown"),
        ("0 main elected; 10 io-1 renewed; 20 io-2 renewed; 30 io-1 renewed; 35 main resigned", "unknown"),
        ("1 kube-scheduler-0 renewed; 6 kube-scheduler-1 renewed; 11 kube-scheduler-0 renewed", AT_ONCE),
        ("1 pool-1 renewed; 6 pool-2 renewed; 11 pool-1 renewed", "unknown"),
    ],
)
def test_two_that_keep_saying_that_they_lead_are_found(result, rows, expected):
    """A handover that was not logged, or threads that renew for a leader, prove nothing."""
    assert result(f"election --ttl 30s {LINES}", log(rows)) == expected


def test_a_no_break_space_is_a_space(result):
    """Web pages put them into what is copied."""
    text = log("0 a acquired; 1 b acquired")
    assert result(f"lock --ttl 5m {LINES}", text.replace("b ", "b\xa0")) == "double grant"


def test_the_fields_of_tikv_name_the_server_and_the_group(result):
    """They stand after the message."""
    line = '[raft.rs:1177] ["became leader at term 6"] [term=6] [raft_id={}] [region_id={}]\n'
    assert [result("election", line.format(21, 20) + line.format(32, group)) for group in (30, 20)] == ["valid", TWO]


@pytest.mark.parametrize(
    ("line", "pattern"),
    [
        ("Node <{group}/{node}> become leader of group, term=6", r"<\S+/(?P<node>\S+)> become .* term=(?P<term>\d+)"),
        ("{node}@group-{group}: is LEADER at term 6", r"(?P<node>\w+)@\S+: is LEADER at term (?P<term>\d+)"),
        ("{node} [{group}] won term 6", r"^(?P<node>\w+).* won term (?P<term>\d+)"),
        ("{node} won term 6 for queue '{group}'", r"(?P<node>\w+) won term (?P<term>\d+)"),
        ("{node} won term 6 server_group={group}", r"(?P<node>\w+) won term (?P<term>\d+)"),
    ],
)
def test_a_possible_raft_group_may_stand_anywhere_in_the_line(result, line, pattern):
    """The wildcards of a pattern do not hide it."""
    args = f"election --pattern '{pattern}'"
    same, different = (
        f"{line.format(node='a', group='orders')}\n{line.format(node='b', group=group)}\n"
        for group in ("orders", "users")
    )
    assert [result(args, same), result(args, different)] == [TWO, "unknown"]
    option = re.search("--pattern '.*?'", result.last["reasons"][0])[0]
    assert result(f"{args} {option}", different) == "valid"


def test_the_words_of_a_pattern_name_no_raft_group(result):
    """Two kinds of lines differ in them."""
    args = r"--pattern '(?P<leader>\w+) won term (?P<term>\d+)' --pattern 'follows (?P<leader>\w+) in (?P<term>\d+)'"
    assert result(f"election {args}", "a won term 6 offset=3\nfollows b in 6 offset=4\n") == TWO


@pytest.mark.parametrize(
    ("prefix", "pattern"),
    [("app-1  | {}", ""), ("{} localhost app[7]:", ""), ("{} raft-node", r"(?P<node>\S+) ")],
    ids=["container", "syslog", "node"],
)
def test_one_name_that_leads_a_term_in_two_files_does_not_pass(result, prefix, pattern):
    """In one file, a leader may say so again."""
    args = f"election --pattern '{pattern}leads term (?P<term>\\d+)'"
    one, other = (f"{prefix.format(f'Mar  4 05:10:0{at}')} leads term 7\n" for at in (1, 9))
    assert result(args, one, other) == "unknown"
    assert gives(result.last["reasons"], "--rename node=")
    assert result(f"{args} --rename node=", one, other) == TWO
    assert result(args, one + other, "app-2  | 05:11:00 b leads term 8\n") == "valid"


def test_two_processes_of_one_host_do_not_pass_as_one_leader(result):
    """Syslog names both by their host."""
    text = "Mar  4 05:10:01 h1 n1[12]: won 7\nMar  4 05:10:09 h1 n2[77]: won 7\nMar  4 05:11:00 h2 n3[5]: won 8\n"
    args = r"election --pattern 'won (?P<term>\d+)'"
    assert [result(args, text), result(rf"{args} --pattern '(?P<node>\w+)\['", text)] == ["unknown", TWO]


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (("node", "node-2"), TWO),
        (("syslog", "syslog.1"), "valid"),
        (("n1.log", "n1.log-20310303"), "valid"),
        (("n1.log", "n1-2031-03-03.log"), "unknown"),
    ],
)
def test_a_rotated_log_is_told_from_that_of_another_server(result, names, expected):
    """A small number after a hyphen is that of a server."""
    texts = "05:10:01 leads 7\n", "05:10:09 leads 7\n", "05:11:00 leads 8\n"
    assert result(r"election --pattern 'leads (?P<term>\d+)'", *texts, names=[*names, "other"]) == expected


def test_a_group_of_something_else_is_no_raft_group(result):
    """A collector has a group of logs for each server."""
    text = "".join(f'{{"log.group":"/ecs/{each}","msg":"{each}a became leader at term 7"}}\n' for each in "12")
    assert result("election", text) == "unknown"


@pytest.mark.parametrize("terms", [[2], [7, 8]])
@pytest.mark.parametrize(
    ("line", "args"),
    [
        (lambda who, term: f"{who}{term} became leader at term {term}\n", ""),
        (lambda who, term: won(f"{who}:8300", term, 10 + term), ""),
        (lambda who, term: f"{who} leads {term}\n", r"--pattern '(?P<leader>\w+) leads (?P<term>\d+)'"),
    ],
    ids=["etcd", "hashicorp", "pattern"],
)
def test_two_unlabelled_groups_in_one_log_are_a_question(result, line, args, terms):
    """They share the first term, or several. Files that the user gives side by side are of one cluster."""
    logs = ["".join(line(who, term) for term in terms) for who in "ab"]
    assert result(f"election {args}", "".join(logs)) == "unknown"
    assert gives(result.last["reasons"], "--rename key=")
    assert result(f"election {args} --rename key=", "".join(logs)) == result(f"election {args}", *logs) == TWO


def test_a_line_without_a_group_may_be_of_any(result):
    """Only some kinds of lines may have the label."""
    text = "a1 became leader at term 7 shard=1\nb1 became leader at term 7\n"
    options = "", "--rename key=", r"--pattern 'shard=(?P<key>\d+)'"
    assert [result(f"election {option}", text) for option in options] == ["unknown", TWO, "valid"]


def test_a_line_that_was_exported_twice_hides_no_second_claim(result):
    """The copy itself is none."""
    text = log("0 a claim; 0 a claim; 50 b claim; 55 b done")
    assert result(f"task-claim --at-most-once --ttl 10s {LINES}", text) == TWICE


def test_a_pass_says_if_no_two_clients_share_a_key(result):
    """A key that has a host or a token in it hides every conflict."""
    for key, is_noted in (("y", True), ("x", False)):
        assert result(f"lock --ttl 1h {LINES}", log(f"0 a acquired x; 4 a released x; 5 b acquired {key}")) == "valid"
        assert ("one client" in str(result.last["reasons"])) == is_noted


def test_a_pass_says_that_it_took_namesakes_for_one_client(result):
    """Renewals alone do not show that they are two."""
    logs = log("1 main renewed; 11 main renewed; 100 z renewed"), log("6 main renewed; 16 main renewed")
    assert result(f"election --ttl 30s {LINES}", *logs) == "valid"
    assert gives(result.last["reasons"], "main", "--rename process=")
    assert result(f"election --ttl 30s --rename process= {LINES}", *logs) == AT_ONCE


@pytest.mark.parametrize("place", ["raft.go:9", "raft.cc:9", "node.cpp:9"])
def test_the_thread_before_a_place_in_the_code_is_no_raft_group(result, place):
    """Each server has other thread ids."""
    logs = (f"I0304 05:10:0{at}.1 {at}23 {place}] {at}a became leader at term 5\n" for at in (1, 2))
    assert result("election", *logs) == TWO
