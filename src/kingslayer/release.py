"""The number of this release, and where it is published."""

from __future__ import annotations

VERSION = "0.12.0"
ADDRESS = ""
"""The URL of the public repository on GitHub; empty while there is none. Messages and package metadata link to it."""
REPORT_IT = f"please report it at {ADDRESS}/issues" if ADDRESS else "please report it"
