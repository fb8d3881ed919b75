"""Following a log while it is written."""

import asyncio

from kingslayer.nemesis.schedule.log_tail import LogTail


class Disk:
    data = b""

    async def size(self, log):
        return len(self.data)

    async def read(self, log, offset):
        return self.data[offset:]


def test_each_whole_line_comes_once():
    """This also holds if it is written in pieces, and after the log was replaced."""
    tail = LogTail(disk := Disk(), "server.log")
    for disk.data, new in [(b"a\n\xc3", "a\n"), (b"a\n\xc3", ""), (b"a\n\xc3\xa9\nb", "é\n"), (b"c\n", "c\n")]:
        assert asyncio.run(tail.read()) == new
