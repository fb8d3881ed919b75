"""Compose projects whose service `a` prints what it sees; see probe_image.py. `db` and `once` run beside it."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from tests.support.real.probe_image import IMAGES

ROOT, APP, DROPS, CHECKED = ({"image": tag} for tag in IMAGES.values())
HEALTHY, DONE = {"condition": "service_healthy"}, {"condition": "service_completed_successfully"}
FILES = {
    "app.conf": ("port 1\n", 0o664),
    "key.pem": ("secret\n", 0o600),
    "certs/ca.pem": ("ca\n", 0o644),
    "certs/private/key.pem": ("key\n", 0o400),
    "certs/run.sh": ("echo ran\n", 0o755),
    "more.env": ("FROM_FILE=a b\nQUOTED='$not'\n", 0o644),
    ".env": ("WORD=from dotenv\nTOKEN='t$ken'\n", 0o644),
}
"""The files of every project, each with its content and mode."""


def looks(script: str, **more: str) -> dict[str, Any]:
    """Return the keys of a service whose probe also runs a script."""
    return {"environment": {"LOOK": script.replace("$", "$$"), **more}}


def one(service: dict[str, Any], **top: Any) -> dict[str, Any]:
    """Return a project with this service as `a`. The keys `db` and `once` are further services."""
    others = {name: top.pop(name) for name in ("db", "once") if name in top}
    return {"services": {"a": service, **others}, **top}


def checks(test: Any, **times: Any) -> dict[str, Any]:
    """Return the key `healthcheck`."""
    return {"healthcheck": {"test": test, "interval": "1s", "retries": 30, **times}}


VALUES = {
    "HEX": "0x00112233445566778899aabbccddeeff", "TIME": "2001-12-14T21:59:43Z", "OCTAL": "0755", "NO": "no",
    "PORTS": "22:22", "EXPONENT": "1e3", "GROUPED": "1_000", "SIGN": "=", "DOLLAR": "a$$b", "NULL": "~", "EMPTY": "",
    "LINES": "a\nb", "WIDE": "größe", "NUMBER": 7, "UNSET": None,
}  # fmt: skip
TEMPORARY = "touch /tmp/up; sleep 1; echo final >> /tmp/notes"
"""Like PostgreSQL's entrypoint, this passes a health check before its port is open."""
PROJECTS: dict[str, dict[str, Any]] = {
    "root": one(ROOT | looks("show /etc/key /etc/shared /srv/app /srv/app/own /tmp /; can touch /bin/new")),
    "user-of-image": one(APP | looks("can cat /etc/key; can cat /etc/shared; can touch new; can touch /data/new")),
    "user-by-number": one(ROOT | {"user": "1000"}),
    "user-and-group": one(ROOT | {"user": "app:mail"} | looks("can cat /etc/shared")),
    "user-unknown": one(APP | {"user": "4321:77", "working_dir": "/tmp"} | looks("touch new; show new")),
    "user-root": one(APP | {"user": "root"} | looks("can chown 8:8 own; show own")),
    "group-add": one(APP | {"group_add": ["mail", "99"]}),
    "root-drops": one(DROPS | looks("show /data /data/seed; can touch /data/new; can chown 0 /data/new")),
    "home-given": one(APP | looks("", HOME="/elsewhere")),
    "values": one(ROOT | {"environment": VALUES, "command": ["probe", *map(str, VALUES.values())]}),
    "variables": one(APP | {"env_file": "more.env", "environment": ["A=${WORD}", "B=${NONE:-usual}", "TOKEN", "FROM"]}),
    "command": one(APP | {"command": "one 'two words' $$three"}),
    "entrypoint": one(APP | {"entrypoint": ["probe", "own"], "working_dir": "/www"}),
    "file-mounts": one(
        ROOT
        | {"volumes": ["./app.conf:/etc/app.conf:ro", "./key.pem:/new/key.pem"]}
        | looks("show /etc/app.conf /new/key.pem; can touch /etc/app.conf; echo more >> /new/key.pem; show /new/*")
    ),
    "folder-mount": one(
        ROOT | {"volumes": ["./certs:/data"]} | looks("show $(find /data | sort); rm /data/ca.pem; ls /data")
    ),
    "read-only-folder": one(
        APP | {"volumes": ["./certs:/certs:ro"]} | looks("/certs/run.sh; can cat /certs/private/*; can touch /certs/a")
    ),
    "nested-mounts": one(
        ROOT
        | {"volumes": ["./certs:/c:ro", "./app.conf:/c/ca.pem", "/c/private"]}
        | looks("cat /c/ca.pem; ls /c/private; can touch /c/private/new; can touch /c/new")
    ),
    "mount-given-away": one(DROPS | {"volumes": ["./certs:/data"]} | looks("show /data /data/private/key.pem")),
    "shared-folder": one(
        ROOT | {"volumes": ["./certs:/certs", "logs:/var/log"], "depends_on": ["db"]} | looks("cat /certs/ca.pem"),
        db=ROOT | {"volumes": ["./certs:/certs", "logs:/var/log"]} | looks("echo up > /var/log/db"),
        volumes={"logs": {}},
    ),
    "volumes": one(
        APP | {"volumes": ["state:/srv/app"], "tmpfs": "/run/x"} | looks("show own; can touch new /run/x/new"),
        volumes={"state": {}},
    ),
    "configs": one(
        ROOT
        | {"configs": ["text", {"source": "named", "target": "/etc/in/v", "uid": "1000", "mode": 0o440}, "file"]}
        | looks("show /text /etc/in/v /file"),
        configs={"text": {"content": "$$a ${WORD}\n"}, "named": {"environment": "WORD"}, "file": {"file": "app.conf"}},
    ),
    "secrets": one(
        ROOT | {"secrets": ["token", {"source": "key", "target": "tls"}]} | looks("show /run/secrets/*"),
        secrets={"token": {"environment": "TOKEN"}, "key": {"file": "key.pem"}},
    ),
    "override": one(ROOT | looks("cat /conf", A="base", B="base"))
    | {"x-override": one({"user": "app", "environment": {"B": "override"}, "volumes": ["./app.conf:/conf"]})},
    "extends": {"services": {"a": {"extends": "db", "user": "8", "scale": 1}, "db": APP | {"scale": 0}}},
    "optional": one(
        ROOT | {"depends_on": {"db": HEALTHY | {"required": False}}} | looks("can grep -w db /etc/hosts"),
        db=ROOT | {"profiles": ["more"]},
    ),
    "optional-fails": one(
        ROOT | {"depends_on": {"db": HEALTHY, "once": DONE | {"required": False}}},
        db=CHECKED,
        once=ROOT | {"command": ["false"]},
    ),
    "names": one(
        ROOT | {"hostname": "first", "depends_on": {"db": HEALTHY}, "links": ["db:link"]}
        | looks("hostname; cat /etc/hostname; for name in db alias link; do note $name $name; done"),
        db=ROOT | checks("netstat -ltn | grep 8080") | {"networks": {"default": {"aliases": ["alias"]}}},
    ),
    "migration": one(
        ROOT | {"depends_on": {"once": DONE}} | looks("note db a"),
        once=APP | {"depends_on": {"db": HEALTHY}} | looks("note db migrated || exit 1", ONCE="1"),
        db=DROPS | looks(TEMPORARY) | checks(["CMD", "cat", "/tmp/up"], interval="4s"),
    ),
    "prepared-files": one(
        ROOT
        | {"depends_on": {"once": DONE}, "volumes": ["made:/in:ro", "./certs/private:/p:ro"]}
        | looks("show /in/d /in/d/f /in/link /p/*"),
        once=ROOT
        | {"volumes": ["made:/out", "./certs:/c"]}
        | looks("cd /out; mkdir -m750 d; echo a >d/f; chown -R app d; ln -s d/f link; echo b >/c/private/b", ONCE="1"),
        volumes={"made": {}},
    ),
    "check-of-image": one(ROOT | {"depends_on": {"db": HEALTHY}} | looks("note db a | head -1"), db=CHECKED),
    "check-as-user": one(
        ROOT | {"depends_on": {"db": HEALTHY}} | looks("note db a | head -1"),
        db=APP | checks("echo $$(id -u) $$HOME $$(pwd) >> /tmp/notes"),
    ),
}  # fmt: skip


def write_project(folder: Path, project: dict[str, Any], server: str = 'services = ["a"]') -> Path:
    """Write a project with its files and its description, and return the description's path."""
    for name, (text, mode) in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(mode)
    (folder / "compose.yaml").write_text(json.dumps(project))
    if "x-override" in project:
        (folder / "compose.override.yaml").write_text(json.dumps(project["x-override"]))
    text = f'[server]\ncompose = "compose.yaml"\n{server}\nready = 8080\n[client]\nspeaks = "etcd"\n'
    (folder / "kingslayer.toml").write_text(text)
    return folder / "kingslayer.toml"


def state_of(folder: Path) -> dict[Path, tuple[Any, ...]]:
    """Return the owner, the mode, the time and the content of everything in a folder."""
    return {
        path: (
            *os.lstat(path)[4:6],
            path.lstat().st_mode,
            path.lstat().st_mtime_ns,
            path.is_file() and path.read_bytes(),
        )
        for path in folder.rglob("*")
    }
