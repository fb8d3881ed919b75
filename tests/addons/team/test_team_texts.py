"""What people type: patterns of files, addresses, and lists of tasks."""

from __future__ import annotations

import asyncio
import itertools
import shlex
from fnmatch import fnmatchcase

import click
import pytest
from click.testing import CliRunner

from kingslayer.addons.team.cli import answers, cli_tasks, main
from kingslayer.addons.team.cli.task_texts import items, require
from kingslayer.addons.team.commands.commands import require_task_outside_scripts
from kingslayer.addons.team.holds.patterns import conflict, covers
from kingslayer.addons.team.service.addresses import parse, without_secret
from kingslayer.api.errors import UsageError
from tests.addons.team.in_memory import agent, play
from tests.wording import gives


@pytest.mark.parametrize(
    ("pattern", "path", "expected"),
    [
        ("src/{auth,db}/**", "src/auth/login.py", True),
        ("src/{auth,db}/**", "src/ui/login.py", False),
        ("{docs,src/{a,b{,c}}}", "src/bc/x", True),
        ("part{08..10}.txt", "part09.txt", True),
        ("src/[ab]*", "src/auth/login.py", True),
        ("src/[!ab]*", "src/auth/login.py", False),
        ("app/[id]/page.tsx", "app/[id]/page.tsx", True),
        ("{{name}}/a", "{{name}}/a", True),
        ("app/i", "app/[id]", False),
        ("a.py", "*.py", False),
    ],
)
def test_braces_and_brackets(pattern, path, expected):
    """They mean what they mean in a shell, and also themselves; in the name of a file they mean nothing."""
    assert covers(pattern, path) is expected


def test_brackets_overlap_if_a_name_matches_both():
    """The answer is the same as that of trying all names."""
    patterns = ["a", "b*", "[ab]", "[b-c]a", "[!a]", "[!ab]*", "*[c]", "?[!c]"]
    names = ["".join(name) for length in (1, 2) for name in itertools.product("abcd", repeat=length)]
    for one, other in itertools.product(patterns, repeat=2):
        if any(fnmatchcase(name, one) and fnmatchcase(name, other) for name in names):
            assert conflict(one, other), (one, other)
    assert not conflict("[ab]", "[c-d]")


@pytest.mark.parametrize("pattern", ["{a,b}" * 12, "{1..999999999}", "{src,..}/a"])
def test_braces_have_limits(pattern):
    """Too many choices, and one outside the repository, are refused."""
    with pytest.raises(UsageError):
        conflict(pattern, "a")


def test_the_text_of_a_task_is_utf_8():
    """An argument in another encoding is refused, and the message names the encoding."""
    require("café 🙂")
    with pytest.raises(UsageError, match="UTF-8"):
        require(b"caf\xe9".decode(errors="surrogateescape"))


def test_an_address_keeps_its_password_to_itself():
    """A password may have any signs, and no message shows it."""
    address = "etcds://root:p@ss/w?rd@a:1,b:2?ca=/my%20ca.pem"
    assert (parse(address).secret, parse(address).text) == ("root:p@ss/w?rd", address)
    assert without_secret(address) == "etcds://a:1,b:2"
    for wrong in ("etcd://root:hidden@a", "root:hidden@a:1", "etcd://root:hidden@a:1?ca=x", "etcds://a:1?cert=x"):
        with pytest.raises(UsageError) as error:
            parse(wrong)
        assert "hidden" not in str(error.value)


def test_the_items_of_a_markdown_list():
    """Each outer item is a task, with its sublists; ticked items, prose, rules and code are none."""
    text = "# Plan\nProse.\n\n- one\n  - a\n\n  more\n* [ ] two\nlazy\n- [x] done\n\n---\n```\n- code\n```\n1. three\n"
    assert items(text) == ["one\n- a\n\nmore", "two\nlazy", "three"]


@pytest.mark.parametrize(
    ("words", "text", "priority"),
    [
        (["- a\n- b"], "- a\n- b", 0),
        (["--priority", "-5", "-text"], "-text", -5),
        (["--all of them", "--priority=2"], "--all of them", 2),
        (["--", "--version"], "--version", 0),
    ],
)
def test_a_text_may_begin_with_a_dash(words, text, priority):
    """Only a word that looks like an option is one."""
    found = cli_tasks.add.make_context("add", words).params
    assert (found["text"], found["priority"]) == (text, priority)


@pytest.mark.parametrize("words", [["x", "--fiel"], ["x", "--file"]])
def test_a_wrong_option_is_no_text(words):
    """A wrong option is refused, and does not become a result."""
    with pytest.raises(click.UsageError, match=words[1]):
        cli_tasks.done.make_context("done", words)


@pytest.mark.parametrize(
    "text",
    [
        "-\xa0[ ] one\n-\u2003[\xa0]\u202ftwo", "- [x]\xa0old\n- one\n- [X]old\n- [ x ] old\n- [x]\n- [ ]\n- two",
        "\u200b- one\n\xa0-\u200b two", "• one\n\u2013 two", "☐ one\n☑ old\n- ✅ old\n-[] two", "    - one\n    - two",
        "<!--\n- old\n\n- old\n-->\n- one\n<!-- - old -->\n- <!-- old -->\n<!-- a --> - two",
        "- one\n  <!--\n  - old\n  -->\n- two", "- one\n- [ ] <!-- old\n- old -->\n- two",
        "````\n```\n- old\n~~~\n````\n- one\n\n```a``` b\n- two", "```\n<!--\n```\n- one\n- two",
        "---\ntags:\n  - old\n---\n- one\n- two", "<details>\n- one\n- two\n\n</details>",
        "[x]: https://example.org\n**Plan**\n-5 degrees\n1)\tone\n2)\ttwo",
    ],
)  # fmt: skip
def test_lists_are_read_as_people_save_them(text):
    """Other spaces, bullets and boxes lose no item, and nothing ticked, commented out or in code becomes one."""
    assert items(text) == ["one", "two"]


def test_no_item_is_left_out_without_a_word(capsys):
    """An endless comment or code block is refused, a quoted item gets a warning, and an item's own text stays."""
    for start in "<!--", "```":
        with pytest.raises(UsageError, match="line 2"):
            items(f"- one\n{start}\n- two")
    assert items("> - a\n\nText\n\n    - b\n- [x](url) `<!--`\n  ```\n  <!--\n  ```") == [
        "[x](url) `<!--`\n```\n<!--\n```"
    ]
    assert items("\n\n-a") == []
    assert gives(capsys.readouterr().err, 1, 5, 3)


@pytest.mark.parametrize(
    "command",
    [
        """sh -c 'cd . && echo "{task}"'""", "/bin/bash -lc 'a {task}'", "bash -eo pipefail -c -- 'a {task}'",
        "bash -c -e 'a {task}'", "env A=1 timeout 9 zsh -c 'a {task}'", "docker exec box sh -c 'a {task}'",
        "fish --command='a {task}'", "su ann -c 'a {task}'", "flock lock -c 'a {task}'", "ssh host agent {task}",
        """python3.12 -u -c 'print("{task}")'""", """node -e 'f("{task}")'""", """perl -e'print "{task}"'""",
    ],
)  # fmt: skip
def test_the_text_of_a_task_gets_into_no_script(command):
    """`work` refuses such a command before it looks for a team."""
    done = CliRunner().invoke(main.team, ["work", "--on", "memory:", "--", "env", *shlex.split(command)])
    assert gives(done.exception.hint, "$KINGSLAYER_TASK")


@pytest.mark.parametrize(
    "command",
    [
        "claude -c -p 'Do this: {task}'", "agent --prompt={task}", """sh -c 'a "$1"' sh 'Do {task}'""", "sh -c {task}",
        "bash agent.sh -c 'Do {task}'", "python -m agent -c 'Do {task}'", "flock lock claude -p 'Do {task}'",
        "flock lock claude -c 'Do {task}'", "npx claude -c 'Do {task}'",
    ],
)  # fmt: skip
def test_the_text_of_a_task_may_be_an_argument(command):
    """A task's text may be an argument, also of a script, or may be meant as a whole script."""
    assert require_task_outside_scripts(shlex.split(command)) is None


def test_a_name_begins_no_line(capsys):
    name = "a\nFORGED"

    async def scene(facets):
        team = agent(facets)
        await team.propose("key", name)
        async with team.hold(name):
            await asyncio.sleep(1)
            await answers.status(team, as_json=False)
        await answers.claim(team, "", name, [], 1, as_json=False)
        await asyncio.wait([asyncio.create_task(answers.changes(team, "", as_json=False))], timeout=1)

    play(scene)
    error = CliRunner().invoke(main.team, ["tasks", "--on", f"/{name}"]).exception
    said = "".join((*capsys.readouterr(), str(error)))
    assert (said.count("FORGED"), said.count("\nFORGED")) == (4, 0)
