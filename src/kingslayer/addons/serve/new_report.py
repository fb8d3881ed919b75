"""A program that prints the report of the run in a folder. The server starts it."""

from __future__ import annotations

import sys
from pathlib import Path

from kingslayer.api.errors import HarnessError
from kingslayer.harness.stored_runs import report_text

if __name__ == "__main__":
    try:
        sys.stdout.buffer.write(report_text(Path(sys.argv[1]), lambda _: None).encode())
    except HarnessError as error:
        sys.exit(error.message)
