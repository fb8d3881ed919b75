"""Threads of pools, servers and teams decode without a lock, so the version of msgspec must allow that."""

import subprocess
import sys

import pytest

AT_ONCE = """
import sys, threading, msgspec

class Inner(msgspec.Struct):
    number: "decode_in_another_thread()"

class Outer(msgspec.Struct):
    inner: Inner

def decode():
    print(eval(sys.argv[1]).inner.number)

def decode_in_another_thread():
    if threading.current_thread() is threading.main_thread():  # msgspec has begun to prepare Outer
        (other := threading.Thread(target=decode)).start()
        other.join()
    return int

data = {"inner": {"number": 1}}
decode()
"""


@pytest.mark.parametrize(
    "call",
    [
        "msgspec.json.decode(msgspec.json.encode(data), type=Outer)",
        "msgspec.json.Decoder(Outer).decode(msgspec.json.encode(data))",
        "msgspec.convert(data, Outer)",
    ],
)
def test_a_thread_decodes_a_type_that_another_one_still_prepares(call):
    """Both get their value. Before msgspec 0.23, the process ends with a segmentation fault."""
    done = subprocess.run([sys.executable, "-c", AT_ONCE, call], capture_output=True, text=True)
    assert (done.returncode, done.stdout.split()) == (0, ["1", "1"]), done.stderr
