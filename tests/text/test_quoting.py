"""Text from outside stays text in commands, paths, code and chat messages."""

import os
import re
import subprocess
import tomllib
from pathlib import PurePosixPath

from hypothesis import example, given, settings
from hypothesis import strategies as st

from kingslayer.text import quoting
from kingslayer.text.printable import visible
from tests.seeds import examples

TRICKS = ["'", '"', '"""', "\\", "$(id)", "`id`", "!", "\n", "\r", " ", "\u00a0", "\x1b", "\U0001f600", "\U000e0001"]
TRICKS += ["..", "/", "-", ".", "~", "*", "@here", "<!channel>", "[a](b)", "\u202e", "a", "0"]
TEXTS = st.lists(st.sampled_from(TRICKS) | st.characters(codec="utf-8", exclude_characters="\0"), max_size=6).map(
    "".join
)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | TEXTS,
    lambda inner: st.lists(inner) | st.lists(inner).map(tuple) | st.dictionaries(TEXTS, inner),
    max_leaves=5,
)
SEEDED = settings(max_examples=examples(60))


@settings(SEEDED, max_examples=examples(20))
@given(st.lists(TEXTS, min_size=10, max_size=20))
@example([*TRICKS, "", "\udcff", "\u00a0a'b\\"])
def test_a_pasted_command_gets_the_same_words(words):
    """A shell passes exactly the words of a command line, after the terminal has shown it."""
    line = visible(quoting.command_line(["printf", r"%s\0", *words]))
    assert "\n" not in line
    printed = subprocess.run(["bash", "-c", line], capture_output=True, check=True).stdout
    assert printed.split(b"\0")[:-1] == [os.fsencode(word) for word in words]


@SEEDED
@given(TEXTS, TEXTS)
@example("a/b", "a_b")
@example("\u00e9" * 300, "\u00e9" * 301)
@example("", "..")
def test_a_name_is_one_part_of_a_path(one, other):
    """Any text becomes one visible and short part of a path, and different texts stay different."""
    name = quoting.file_name(one)
    assert PurePosixPath(name).parts == (name,)
    assert name[0] not in ".-"
    assert name.isprintable()
    assert len(name.encode()) < 220
    assert (name == quoting.file_name(other)) == (one == other)


def test_an_ordinary_name_stays():
    """The usual names of runs are their own folder names."""
    assert quoting.file_name("etcd-3.5.1+build_7-register") == "etcd-3.5.1+build_7-register"


@SEEDED
@given(VALUES, TEXTS)
@example({"tls": True, "note": "\U0001f600"}, 'a"')
def test_code_gives_the_same_value(value, text):
    """Python and TOML read back what was quoted for them."""
    assert repr(eval(visible(quoting.python_literal(value)))) == repr(value)
    assert tomllib.loads(visible(f"a = {quoting.toml_string(text)}")) == {"a": text}


@SEEDED
@given(TEXTS)
def test_a_chat_line_is_one_line_and_calls_nobody(text):
    """A line of a chat message has no line break, no mention and no hidden link."""
    line = quoting.chat_line(text)
    assert line.isprintable()
    assert not re.search(r"[@<>`]|\]\(", line)
