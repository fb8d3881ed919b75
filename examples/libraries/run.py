"""Runs the examples of this folder, each in an environment of its own. Arguments name some of them.

    python examples/libraries/run.py [NAME | NAME/requirements-X.txt]... [-- options of pytest]

An example is a folder with a test. Each of its files requirements*.txt pins released versions, and gets an environment
in build/libraries. Behind its own packages it sees those of this Python, and so kingslayer and pytest. A file
packages.txt lists what the example needs of Debian; apt installs those that are missing.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

HERE = Path(__file__).resolve().parent
BUILD = HERE.parents[1] / "build" / "libraries"


def chosen(names):
    """Return the files of requirements that the names stand for; all of them if there is no name."""
    every = sorted(HERE.glob("*/requirements*.txt"))
    known = sorted({pins.parent.name for pins in every})
    for name in names:
        if not any(HERE / name in (pins, pins.parent) for pins in every):
            sys.exit(f"there is no example {name!r}: choose from {', '.join(known)}")
    return [pins for pins in every if not names or any(HERE / name in (pins, pins.parent) for name in names)]


def environment(pins):
    """Return the Python of an environment with these requirements. It is made again when they change."""
    folder = BUILD / (pins.parent.name + pins.stem.removeprefix("requirements"))
    python = folder / "bin" / "python"
    installed = folder / "requirements.txt"
    if not installed.exists() or installed.read_text() != pins.read_text():
        venv.create(folder, clear=True, symlinks=True)
        install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", python, "--requirement", pins]
        subprocess.run(install, check=True)
        (packages,) = folder.glob("lib/python*/site-packages")
        (packages / "outer.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n")
        shutil.copyfile(pins, installed)
    return python


def install_packages(folder):
    """Install the Debian packages of an example, unless they are there."""
    names = (folder / "packages.txt").read_text().split() if (folder / "packages.txt").exists() else []
    if names and subprocess.run(["dpkg", "--status", *names], capture_output=True, check=False).returncode:
        apt = ["sudo", "apt-get"] if os.getuid() else ["apt-get"]
        subprocess.run([*apt, "update", "--quiet"], check=True)
        subprocess.run([*apt, "install", "--yes", "--no-install-recommends", *names], check=True)


def passes(pins, options):
    """Run one example in one environment, and return whether each test had its expected verdict."""
    print(f"\n{pins.relative_to(HERE)}", flush=True)
    try:
        install_packages(pins.parent)
        python = environment(pins)
    except (OSError, subprocess.CalledProcessError) as error:
        print(error)
        return False
    return subprocess.run([python, "-m", "pytest", "--quiet", *options], cwd=pins.parent, check=False).returncode == 0


def main(words):
    names, options = (words[: words.index("--")], words[words.index("--") + 1 :]) if "--" in words else (words, [])
    results = {pins.relative_to(HERE): passes(pins, options) for pins in chosen(names)}
    print()
    for pins, is_expected in results.items():
        print(f"{'as expected' if is_expected else 'FAILED':12}{pins}")
    return 0 if all(results.values()) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
