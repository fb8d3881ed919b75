"""Images whose server prints what it sees of its container, and Docker Compose 2 to compare kingslayer with."""

from __future__ import annotations

import hashlib
import io
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

from kingslayer.clusters.packages import fetch
from kingslayer.clusters.packages.foreign_image import unpack_image
from kingslayer.clusters.packages.sources import Conda
from tests.support.real import web_containers
from tests.support.real.web_containers import docker

COMPOSE = fetch.Server("compose", "2.40.1", [Conda("docker-compose", "2.40.1")])
PROBE = """#!/bin/sh
exec 2>&1
echo "user $(id -u):$(id -g) groups $(id -G | tr ' ' '\\n' | sort -n | xargs) in $(pwd)"
for word in "$@"; do echo "argument $word"; done
env -u HOSTNAME -u ANTITHESIS_SDK_LOCAL_OUTPUT -u RUST_BACKTRACE -u RUST_LIB_BACKTRACE -u LOOK -u SHLVL -u PWD | sort
show() { for path in "$@"; do stat -c '%n %u:%g %a' "$path"; test -d "$path" || cat "$path"; done; }
can() { if ("$@") 2>/dev/null; then echo "can $*"; else echo "cannot $*"; fi; }
note() { wget -qO- "http://$1:8080/cgi-bin/note?$2"; }
eval "$LOOK"
echo END
test -n "$ONCE" || exec httpd -f -p 8080 -h /www
"""
NOTE = """#!/bin/sh
echo "$QUERY_STRING" >> /tmp/notes
printf 'Content-Type: text/plain\\r\\n\\r\\n'
cat /tmp/notes
"""
ENTRY = """#!/bin/sh
if [ "$(id -u)" = 0 ]; then
  chown -R app:app /data && chmod 700 /data || exit 1
  exec start-stop-daemon -S -c app:app -n none -a /bin/probe -- "$@"
fi
exec probe "$@"
"""
FILES = {
    "etc": None, "www": None, "www/cgi-bin": None, "data": None, "srv": None, "bin": None,
    "tmp": (None, 0, 0, 0o1777),
    "srv/app": (None, 1000, 1000, 0o750),
    "srv/app/own": ("own\n", 1000, 1000, 0o640),
    "etc/key": ("private\n", 0, 0, 0o600),
    "etc/shared": ("shared\n", 0, 50, 0o640),
    "data/seed": ("seed\n", 0, 0, 0o644),
    "etc/passwd": ("root:x:0:0::/admin:/bin/sh\napp:x:1000:1000::/srv/app:/bin/sh\n", 0, 0, 0o644),
    "etc/group": ("root:x:0:\napp:x:1000:\nstaff:x:50:app\nmail:x:8:\n", 0, 0, 0o644),
    "bin/probe": (PROBE, 0, 0, 0o755),
    "bin/entry": (ENTRY, 0, 0, 0o755),
    "www/cgi-bin/note": (NOTE, 0, 0, 0o755),
}  # fmt: skip
"""By path: the content, which is None for a folder, the user, the group and the mode."""
SETTINGS = {
    "root": ['CMD ["probe"]'],
    "app": ["USER app", "WORKDIR /srv/app", "ENV FROM=image", 'ENTRYPOINT ["probe"]', 'CMD ["usual"]'],
    "drops": ['ENTRYPOINT ["entry"]', "VOLUME /data"],
    "checked": ['CMD ["probe"]', "HEALTHCHECK --interval=1s --retries=30 CMD echo checked >> /tmp/notes"],
}
_HASH = hashlib.sha256(repr((FILES, SETTINGS)).encode()).hexdigest()[:8]
IMAGES = {name: f"kingslayer-test-probe:{name}-{_HASH}" for name in SETTINGS}


def ensure_images() -> None:
    """Build the images that are missing."""
    web_containers.ensure_image()
    for name, tag in IMAGES.items():
        if not docker("images", "--quiet", tag):
            changes = [f"--change={line}" for line in ("ENV PATH=/bin", *SETTINGS[name])]
            subprocess.run(["docker", "import", *changes, "-", tag], input=_files(), check=True, capture_output=True)


def _files() -> bytes:
    busybox = next(unpack_image(web_containers.IMAGE).folder.glob("**/bin/busybox"))
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, given in FILES.items():
            member = tarfile.TarInfo(path)
            text, member.uid, member.gid, member.mode = given or (None, 0, 0, 0o755)
            member.type, member.size = tarfile.DIRTYPE if text is None else tarfile.REGTYPE, len(text or "")
            archive.addfile(member, io.BytesIO((text or "").encode()))
        archive.add(busybox, "bin/busybox", filter=lambda member: member.replace(uid=0, gid=0))
        for applet in set(subprocess.check_output([busybox, "--list"], text=True).split()) - {"busybox"}:
            link = tarfile.TarInfo(f"bin/{applet}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            archive.addfile(link)
    return packed.getvalue()


def compose_2() -> tuple[list[str], str]:
    """Return the command of Compose 2 or later, and a PATH on which kingslayer finds it. It is fetched if missing."""
    if shutil.which("docker") and not subprocess.run(["docker", "compose", "version"], capture_output=True).returncode:
        return ["docker", "compose"], os.environ["PATH"]
    program: Path = fetch.find(fetch.ensure(COMPOSE), "bin/docker-compose")
    return [str(program)], f"{program.parent}{os.pathsep}{os.environ['PATH']}"
