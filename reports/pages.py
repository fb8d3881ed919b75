"""What all HTML pages share: templates that escape every text, one style, one script, and the policy for browsers."""

from __future__ import annotations

import base64
import hashlib
import json
from functools import cache
from importlib import resources
from typing import Any, Final

import jinja2
import msgspec
from markupsafe import Markup

from kingslayer.reports import words
from kingslayer.reports.drawing import BAR_PX
from kingslayer.text.printable import visible

_SCRIPTS: Final = ("view.js", "plot.js", "timeline.js", "logs.js", "proof.js", "live.js", "page.js")
_STYLES: Final = ("theme.css", "page.css", "witness.css", "investigate.css", "runs.css")


def page(template: str, **values: Any) -> str:
    """Return the text that a file in templates/ gives for these values."""
    return shared_environment().get_template(template).render(**values)


def asset(*names: str) -> str:
    """Return the text of some files in templates/."""
    folder = resources.files("kingslayer.reports").joinpath("templates")
    return "".join(folder.joinpath(name).read_text(encoding="utf-8") for name in names)


@cache
def policy() -> str:
    """Return the Content Security Policy of all pages. No script runs but ours, and no other host is asked."""
    digest = base64.b64encode(hashlib.sha256(asset(*_SCRIPTS).encode()).digest()).decode()
    return (
        f"default-src 'none'; script-src 'sha256-{digest}'; style-src 'unsafe-inline'; img-src data:; "
        "connect-src 'self'; form-action 'self'; base-uri 'none'"
    )


def script_json(value: Any) -> Markup:
    """Return JSON that cannot end the script element that it stands in."""
    text = json.dumps(msgspec.to_builtins(value), separators=(",", ":"), ensure_ascii=True, allow_nan=False)
    for char in "<>&":
        text = text.replace(char, f"\\u{ord(char):04x}")
    return Markup(text)  # noqa: S704 (no character is left that HTML would interpret)


@cache
def shared_environment() -> jinja2.Environment:
    """Return the templates of templates/, with the filters and the assets of all pages."""
    environment = jinja2.Environment(
        loader=jinja2.PackageLoader("kingslayer.reports"),
        autoescape=True,
        finalize=lambda value: visible(value) if type(value) is str else value,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters |= {"moment": words.moment, "px": "{:.1f}".format, "json": script_json, "cut": words.cut}
    environment.filters |= {"amount": words.amount, "age": words.age}
    assets = {"style": asset(*_STYLES), "script": asset(*_SCRIPTS), "policy": policy()}
    environment.globals.update({name: Markup(text) for name, text in assets.items()}, bar_px=BAR_PX)  # noqa: S704 (our files)
    return environment
