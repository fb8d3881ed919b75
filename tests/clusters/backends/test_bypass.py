"""The socket that takes the place of a relayed program's pipes."""

import asyncio
import sys

import pytest

from kingslayer.clusters.backends.bypass import BypassedProgram

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has nodes")

ECHO = """
import os, socket, stat, sys
os.chdir(sys.argv[1])
direct = socket.socket(socket.AF_UNIX)
is_connected = direct.connect_ex(sys.argv[2]) == 0
print("hello", flush=True)
if is_connected:
    os.dup2(direct.fileno(), 0)
    os.dup2(direct.fileno(), 1)
for line in sys.stdin:
    if line == "end\\n":
        sys.exit("last words")
    print("socket" if stat.S_ISSOCK(os.fstat(0).st_mode) else "pipe", line.strip(), flush=True)
print("saw the end", file=sys.stderr)
"""


def talk(folder, name, line):
    async def main():
        program = await BypassedProgram.start(folder / "n1.socket", [sys.executable, "-c", ECHO, str(folder), name])
        try:
            assert await program.readline() == b"hello\n"
            program.write(line)
            reply = await program.readline()
        finally:
            await program.close(60)
        return reply, program.last_words()

    return asyncio.run(main())


def test_a_program_that_connects_is_reached_through_the_socket_however_long_its_path(tmp_path):
    folder = tmp_path / ("long" * 40)
    folder.mkdir()
    assert talk(folder, "n1.socket", b"ping\n") == (b"socket ping\n", "saw the end")


def test_a_program_that_cannot_connect_keeps_its_pipes(tmp_path):
    assert talk(tmp_path, "missing", b"ping\n") == (b"pipe ping\n", "saw the end")


def test_the_end_of_the_program_is_seen_with_its_last_words(tmp_path):
    assert talk(tmp_path, "n1.socket", b"end\n") == (b"", "last words")
