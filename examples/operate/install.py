"""Puts some releases of etcd into bin/VERSION, each with its tools. They come from Debian."""

import shutil
from pathlib import Path

from kingslayer import ServerFiles

SUITES = {"3.4.23": "bookworm", "3.5.16": "trixie", "3.5.30": "sid"}

for version, suite in SUITES.items():
    files = ServerFiles.from_debian("etcd-with-tools", version, suite=suite, packages=["etcd-server", "etcd-client"])
    folder = Path(__file__).parent / "bin" / version
    folder.mkdir(parents=True, exist_ok=True)
    for program in files.find("usr/bin").glob("etcd*"):
        shutil.copy(program, folder)
