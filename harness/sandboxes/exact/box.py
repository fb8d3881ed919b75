"""The guest's last disk, through which it talks to this host.

The host writes the job and its orders before the guest starts. The guest appends its messages, one a line. The host
never changes the box while the guest runs.
"""

from __future__ import annotations

from typing import Final

KEEP_AT: Final = 1
"""The byte that stands for messages.KEEP."""
JOB_AT: Final = 4096
"""The job, as one line of JSON."""
TICKS_AT: Final = 32 << 20
"""One byte for each tick of the history. The guest freezes at one that is set. It reads them all the same, so until
then it executes the same instructions as without that order."""
TICK_S: Final = 0.1
MESSAGES_AT: Final = 64 << 20
SET: Final = b"\1"
