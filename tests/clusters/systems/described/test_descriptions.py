"""Reading a description: its mistakes, its placeholders, and the command lines that come of it."""

from __future__ import annotations

import asyncio
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import HasStatus
from kingslayer.clusters.systems.described import templates
from kingslayer.harness.cluster.registry import make_system, split_system
from kingslayer.options.config import RunConfig
from kingslayer.primitives.catalog import BUILT_IN
from tests.clusters.systems.described.described import NODES, SERVER, described
from tests.source import ROOT

ETCD = '[client]\nspeaks = "etcd"\n'
REGISTER = '[client]\nport = 1\n[client.register]\nwrite = "PUT /{key}"\ncas = "PUT /{key}"\n'


def server(lines: str) -> str:
    """Return a description with these keys of [server]."""
    return f"{ETCD}[server]\nready = 1\n{lines}"


MISTAKES = {
    "[server": ["TOML"],
    SERVER: ["client"],
    f"{ETCD}[sever]": ["sever", "server"],
    server("strat = 'x'"): ["[server]", "strat", "start"],
    server(""): ["start", "image", "compose"],
    server("start = 5"): ["start", "string", "list", "integer"],
    server("start = ''"): ["start"],
    server("start = 'x {pears}'"): ["{pears}", "peers"],
    server("start = 'x {ip:oct}'"): ["encoding"],
    server("start = 'x \"y'"): ["quotation"],
    server("start = 'x > log'"): [">", "shell"],
    server("start = 'A=1 x'"): ["A=1"],
    server("start = 'x'\npeer = '{peers}'"): ["peer"],
    server("start = 'x'\nconfig = { '../a' = '' }"): ["../a"],
    server("start = 'x'\ncompose = 'c.yaml'"): ["compose", "start"],
    server("start = 'x'\nsetup = 'GET /init'"): ["setup", "port"],
    server("start = 'x'\nsetup = 'http://localhost/init'"): ["http://localhost/init"],
    server("start = 'x'\nsetup = 70000"): [70000],
    server("start = 'x'\nlog_patterns = { oops = '(' }"): ["log_patterns", "("],
    server("start = 'x'\nlog_excuses = ['a|']"): ["log_excuses", "a|"],
    server("start = 'x'\nstops_by_design = 'yes'"): ["stops_by_design"],
    f"{ETCD}[options]\nip = 1": ["ip"],
    "[client]": ["client"],
    "[client]\nspeaks = 'etdc'": ["etdc", "etcd"],
    "[client]\nspeaks = 'memory'": ["memory"],
    f"{ETCD}program = 'x'": ["speaks"],
    "[client]\nspeaks = 'nats'\nfacets = ['tasks']": ["nats", "tasks"],
    "[client]\nprogram = 'x'\nfacets = ['locks']": ["locks", "lock"],
    "[client.regster]": ["regster", "register"],
    "[client.watch]": ["watch", "program"],
    REGISTER: ["[client.register]", "read"],
    REGISTER + "read = 'GET /{value}'": ["read", "{value}"],
    REGISTER + "read = { request = 'GET /', result = 'a.b' }": ["a.b", "/a/b"],
    REGISTER + "read = { request = 'GET /', no = 'gone' }": ["gone"],
    REGISTER + "read = { request = 'GET /', no = 404, fail = [404] }": [404, "no", "fail"],
    REGISTER + "read = { request = 'GET /', json = 1, body = '' }": ["json", "body"],
    REGISTER + "read = { request = 'GET /', headers = { A = \"1\\r\\nB: 2\" } }": ["read"],
    "[client]\nport = 1\n[client.election]\nrenew = 'PUT /'\nresign = 'PUT /'\n"
    "campaign = { request = 'PUT /', result = 5 }\nleader = 'GET /'": ["campaign", "result", "string", "table"],
    f"{ETCD}[status]\natomic = true": ["request", "role"],
    f"{ETCD}[status]\nrequest = 'GET :1/'\nrole = '/role'\natomic = true": ["term"],
    server("start = 'x --peers={peers:words}'"): ["start", "{peers:words}"],
    server("start = 'x {ip:words}'"): ["start", "{ip:words}"],
    REGISTER.replace('cas = "PUT /{key}"', "read = 'GET /'\ncas = 'PUT /{old.version}'"): ["read", "{old.version}"],
    REGISTER + "read = { request = 'GET /', version = '/v' }": ["cas", "{old.version}"],
    REGISTER + "read = { request = 'GET /', receipt = '/id' }": ["receipt", "dequeue"],
    f"{ETCD}[members]\nlist = 'GET :1/'\nremove = 'x'": ["[members]", "announce", "add", "join"],
    f"{ETCD}[members]\nlist = 'GET :1/'\nadd = 'x'\nremove = 'x {{member.id}}'": ["remove", "{member.id}"],
    f"{ETCD}[digest]\nrequest = 'GET :1/'\ndigest = '/sum'": ["[digest]", "at"],
    f"{ETCD}[actions]\nmove_leader = 'x'": ["move_leader", "move-leader"],
    f"{ETCD}[actions]\nmove-leader = 'x'": ["move-leader", "[status]"],
    f"{ETCD}[upgrade]\nto = '2'\nversion = 'x'": ["[upgrade]", "{version}"],
}


@pytest.mark.parametrize("text", MISTAKES, ids=lambda text: text[-40:])
def test_a_mistake_is_named(text, tmp_path, wording):
    """A wrong description is a usage error of one line, which names the file and the cause."""
    with wording.raises(UsageError, *MISTAKES[text]) as raised:
        described(tmp_path, text)
    assert re.fullmatch(f"{re.escape(str(tmp_path))}/kingslayer.toml.*", raised.value.message)


@pytest.mark.parametrize(
    ("text", "facts"),
    [
        (server("start = './missing'"), ["start", "./missing"]),
        (server("start = './notes.txt'"), ["notes.txt"]),
        (server("start = 'no-such-program'"), ["no-such-program", "PATH"]),
        (server("start = 'sleep'\nfiles = ['lib']"), ["files", "lib"]),
        (server("compose = 'compose.yaml'"), ["compose.yaml"]),
        ("[client]\nprogram = './missing'", ["program", "./missing"]),
    ],
)
def test_a_missing_file_is_named_before_any_node_starts(text, facts, tmp_path, wording):
    """Installing finds the files that are missing or cannot run."""
    (tmp_path / "notes.txt").touch()
    with wording.raises(UsageError, "kingslayer.toml", *facts):
        asyncio.run(described(tmp_path, text).install())


class Started(Exception):
    """Carries the arguments of Node.start."""


class Node:
    name, ip, folder = NODES[1].name, NODES[1].ip, NODES[1].folder

    async def start(self, argv, *, env, **_):
        raise Started(argv, env)


def test_values_are_data_in_a_command(tmp_path):
    """A value stays in its word and is not read again, an empty one drops its word, and files get their full paths."""
    (app := tmp_path / "app.js").touch()
    command = "sleep app.js --conf=./app.js --id {index}/{count} {peers} {others} --bug={bug} -{odd} {{ip}} {folder}"
    text = server(
        f"start = '{command}'\npeer = '{{name}}={{ip}}'\nenv = {{ A = '{{first}}' }}\n[options]\nbug=''\nodd=1"
    )
    system = described(tmp_path, text, odd="a b; $(c) '{ip}")
    assert set(asyncio.run(system.install())) == {app}
    with pytest.raises(Started) as started:
        asyncio.run(system.start(Node()))
    peers, others = "n1=127.0.0.1,n2=127.0.0.2,n3=127.0.0.3", "n1=127.0.0.1,n3=127.0.0.3"
    argv = ["sleep", str(app), f"--conf={app}", "--id", "2/3", peers, others, "-a b; $(c) '{ip}", "{ip}", "/data/n2"]
    assert started.value.args == (argv, {"A": "127.0.0.1"})


@given(st.text())
def test_any_text_is_put_in_unchanged(text):
    """A value is never taken for a template."""
    assert templates.fill('{"a":{key}}', {"key": text}) == f'{{"a":{text}}}'
    assert templates.fill_json({"{key}": ["{value}"]}, {"key": text, "value": [text]}) == {text: [[text]]}


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_reads_the_same(encoding, tmp_path):
    """A byte order mark and CRLF change nothing."""
    path = tmp_path / "my.toml"
    path.write_text((ROOT / "examples/described/kingslayer.toml").read_text(), encoding=encoding, newline="\r\n")
    system = make_system(str(path), "", {})
    assert (list(system.facets), isinstance(system, HasStatus)) == (["register", "lock", "election"], True)


def test_speaks_and_programs_reach_the_facets(tmp_path):
    """A program may have every facet, and `speaks` has those of its system, at the port of the description."""
    assert list(described(tmp_path, f"[client]\nprogram = 'x'\nfacets = {list(BUILT_IN)}").facets) == list(BUILT_IN)
    system = described(tmp_path, "[client]\nspeaks = 'consul'\nport = 1\nfacets = ['lock']")
    assert (list(system.facets), isinstance(system, HasStatus)) == (["lock"], False)
    with pytest.raises(OSError, match=r"'127\.0\.0\.2', 1\)"):
        asyncio.run(system.facets["lock"](NODES[1], {}).open())


def test_a_path_names_the_system():
    """The version follows the path, and the run's folder has no part of the path but a name."""
    assert split_system("a:b/my.toml:1.2") == ("a:b/my.toml", "1.2")
    assert split_system("kingslayer.toml") == ("kingslayer.toml", "")
    assert RunConfig(system="../db/kingslayer.toml", version="dev", workload="lock").name() == "db-dev-lock"
    assert RunConfig(system="/db/my.toml", version="dev", workload="lock").name() == "my-dev-lock"


@pytest.mark.parametrize("key", ["name", "version"])
def test_a_bad_name_is_explained_in_words(key, tmp_path, wording):
    """The message gives the longest length, and no regular expression."""
    with wording.raises(UsageError, "kingslayer.toml", key, 40):
        described(tmp_path, f'{key} = "my db"\n[client]\nspeaks = "etcd"')
