"""The options of the pytest plugin. Most of them are options of a run, which config.RunConfig declares."""

from __future__ import annotations

import argparse
import os
from collections.abc import Iterable
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.options.config import DESCRIPTION, OPTIONS, RunConfig

if TYPE_CHECKING:
    from kingslayer.harness.bugs.known import Known
    from kingslayer.harness.session.record import RecordedTest

NEEDED: Final = "needs a cluster: give --cluster=N, such as --cluster=5"
EXPECT_ANOMALY: Final = "expect_anomaly"
HANDED_IN: Final[pytest.StashKey[RecordedTest]] = pytest.StashKey()
"""The key under which a test has its runs; see handed_in.py."""
REPEATED_BY: Final = pytest.StashKey[str]()
"""Marks a user's test that has runs, with the command that repeats it."""
SESSION_CONFIG: Final[pytest.StashKey[RunConfig]] = pytest.StashKey()
"""The key of what the options of a session with `--cluster` have resolved to."""

_OF_RUNS: Final = {key: option for key, option in OPTIONS.items() if key not in ("workload", "schedule")}
"""The run options that can be set for a whole pytest session: all except the workload and the schedule."""
_HELP: Final = {
    **{option.pytest_flag: (option.metavar, option.help) for option in _OF_RUNS.values()},
    "--cluster": ("N", "Start a cluster of N nodes. Without this option, tests that need a cluster are skipped."),
    "--cluster-system": ("NAME", f"etcd, etcd:3.5.1, FILE.toml or module:Class. A {DESCRIPTION} here is the default."),
    "--cluster-store": ("DIR", "The folder that keeps the runs."),
    "--cluster-known": ("FILE", "The known bugs, which count as expected failures. Default: known.toml."),
    "--cluster-budget": ("TIME", "The time for the suite, such as 2m or 1h. What is left of it goes to further seeds."),
    "--cluster-jobs": ("N", "How many clusters the suite runs side by side. Default: as many as the machine sustains."),
    "--cluster-scheduler": ("ADDRESS", "A dask scheduler, whose workers run the suite and the regression cases."),
}
_ALIASES: Final = {run.pytest_flag: [f"--cluster-{run.alias}"] for run in _OF_RUNS.values() if run.alias}
_SWITCHES: Final = {run.pytest_flag for run in _OF_RUNS.values() if run.kind is bool}
_SWITCH: Final = {"action": "store_const", "const": "true"}
_DEFAULTS: Final = {"--cluster-system": "etcd", "--cluster-time-limit": "10", "--cluster-store": "store"}
_LISTS: Final = {option.pytest_flag for option in _OF_RUNS.values() if option.kind in (tuple, dict)}
_MODES: Final = {
    "--cluster-full": "Run the whole suite, not only the short one.",
    "--cluster-matrix": "Run each workload under each family of faults alone, and without faults.",
    "--cluster-strict": "Fail a test of the suite that missed its situation, instead of skipping it.",
}


class _JoinRepeated(argparse.Action):
    """Joins the values of a repeated option with commas."""

    def __call__(self, parser: object, namespace: object, values: Any, option_string: str | None = None) -> None:
        before = getattr(namespace, self.dest, None)
        setattr(namespace, self.dest, f"{before},{values}" if before else values)


def declare(parser: pytest.Parser) -> None:
    """Register the plugin's command-line options, and an equivalent ini setting for each."""
    group = parser.getgroup("kingslayer", "consistency tests on a real cluster (kingslayer)")
    try:
        for flag, (metavar, text) in _HELP.items():
            default = f" Default: {_DEFAULTS[flag]}." if flag in _DEFAULTS else ""
            keywords: dict[str, Any] = _SWITCH if flag in _SWITCHES else {"metavar": metavar}
            if flag in _LISTS:
                keywords["action"] = _JoinRepeated
            group.addoption(flag, *_ALIASES.get(flag, ()), help=text.replace("%", "%%") + default, **keywords)
        for flag, text in _MODES.items():
            group.addoption(flag, action="store_true", help=text)
            parser.addini(_ini_name(flag), f"same as {flag}", "bool", default=False)
    except (ValueError, argparse.ArgumentError) as error:
        raise taken(error) from error

    for flag in chain(_HELP, *_ALIASES.values()):
        parser.addini(_ini_name(flag), f"same as {flag}", default=None)
    parser.addini("cluster_testpaths", "what `pytest --cluster=N` runs when no path is given", "paths", default=[])
    parser.addini("cluster_regressions", "the folders of regression cases, if not regressions", "paths", default=[])


def taken(error: Exception) -> pytest.UsageError:
    """Return the error for an option that a conftest or another plugin also declares."""
    return pytest.UsageError(
        f"a conftest or another plugin defines an option that kingslayer defines, too: {error}\n"
        "  hint: rename that option, or run pytest with -p no:kingslayer"
    )


def value(config: pytest.Config, flag: str) -> str | None:
    """Return an option's value from the command line, else from the ini file, else its default."""
    explicit = _explicit_value(config, flag)
    return _DEFAULTS.get(flag) if explicit is None else explicit


def _explicit_value(config: pytest.Config, flag: str) -> str | None:
    """Return an option's value from the command line, else from the ini file under any of its names, else None."""
    explicit: str | None = config.getoption(flag)
    for name in (flag, *_ALIASES.get(flag, ())):
        if explicit is None:
            explicit = _from_file(config, _ini_name(name))
    return explicit


def _from_file(config: pytest.Config, name: str) -> Any:
    """Read a setting from pytest's configuration file, converting the non-string TOML values that pytest 9 rejects."""
    try:
        return config.getini(name)
    except (TypeError, pytest.UsageError):
        import tomllib

        file = tomllib.loads(Path(config.inipath or "").read_text(encoding="utf-8"))
        setting = (file.get("pytest") or file["tool"]["pytest"])[name]
        if isinstance(setting, dict):
            setting = [f"{key}={value}" for key, value in setting.items()]
        # Spell the value as on the command line, where a boolean is "true" or "false".
        return ",".join(map(str, setting)) if isinstance(setting, list) else str(setting).lower()


def names_paths(config: pytest.Config) -> bool:
    """Return whether the command line names the files or tests to run."""
    return config.args_source is pytest.Config.ArgsSource.ARGS


def is_xdist_worker(config: pytest.Config) -> bool:
    """Return whether this process is a worker of pytest-xdist, which gets only some of the session's tests."""
    return hasattr(config, "workerinput")


def has_flag(arguments: Iterable[object], flag: str) -> bool:
    """Return whether command-line arguments include `flag` or `flag=VALUE`."""
    return any(str(argument).partition("=")[0] == flag for argument in arguments)


def is_on(config: pytest.Config, flag: str) -> bool:
    """Return whether a boolean option is set on the command line or in the ini file."""
    return bool(config.getoption(flag) or config.getini(_ini_name(flag)))


def is_typed(config: pytest.Config) -> bool:
    """Return whether `--cluster` was given for this invocation, rather than by the ini file."""
    is_on_command_line = has_flag(config.invocation_params.args, "--cluster")
    is_in_addopts = has_flag(config.getini("addopts"), "--cluster")
    # If neither has the option, it may come from $PYTEST_ADDOPTS, which counts as typed.
    return bool(config.option.cluster) and (is_on_command_line or not is_in_addopts)


def store(config: pytest.Config) -> Path:
    """Return the folder in which runs are saved. A path from the ini file is relative to pytest's rootdir."""
    base = config.rootpath if config.getoption("--cluster-store") is None else config.invocation_params.dir
    return base / str(value(config, "--cluster-store"))


def known(config: pytest.Config) -> list[Known]:
    """Return the open cases, and the entries of known.toml.

    The path of known.toml is relative to pytest's rootdir, unless the command line gives it.

    Raises:
        UsageError: the file is malformed, or a file that the user has named does not exist.
    """
    from kingslayer.harness.bugs.cases import known_bugs

    named = value(config, "--cluster-known")
    base = config.rootpath if config.getoption("--cluster-known") is None else config.invocation_params.dir
    if named and not (base / named).is_file():
        raise UsageError(
            f"--cluster-known: {base / named} is not a file", "`kingslayer triage --known FILE` writes one"
        )
    return known_bugs(base / (named or "known.toml"), *case_folders(config))


def reports_results(config: pytest.Config) -> bool:
    """Return whether this process gets the results of tests: it is not an xdist worker, and tests really run."""
    modes = ("collectonly", "setuponly", "setupplan", "showfixtures", "show_fixtures_per_test", "cacheshow")
    return not (is_xdist_worker(config) or any(getattr(config.option, mode, False) for mode in modes))


def case_folders(config: pytest.Config) -> list[Path]:
    """Return the folders whose regression cases belong to each session."""
    configured: list[Path] = config.getini("cluster_regressions")
    here = config.invocation_params.dir
    description_folder = here / Path(system(config)).parent
    return configured or [folder / "regressions" for folder in (config.rootpath, here, description_folder)]


def names_version(config: pytest.Config) -> bool:
    """Return whether the user has chosen the session's version of the system."""
    from kingslayer.harness.cluster.registry import split_system

    version = split_system(system(config))[1]
    return bool(version)


def system(config: pytest.Config) -> str:
    """Return the system of the session, as the user typed it. In an ini file, a path is relative to rootdir."""
    is_on_command_line = config.getoption("--cluster-system") is not None
    is_chosen = is_on_command_line or config.getini("cluster_system") is not None
    if not is_chosen and Path(DESCRIPTION).exists():
        return DESCRIPTION

    name = value(config, "--cluster-system") or ""
    if not is_on_command_line and name.endswith(".toml"):
        return os.path.relpath(config.rootpath / name)
    return name


def of_runs(config: pytest.Config, *, with_defaults: bool = True) -> dict[str, Any]:
    """Parse the `--cluster-*` options that configure runs, and return their values by option name.

    Without `with_defaults`, the result has only the options that the user has set.

    Raises:
        UsageError: a value is wrong.
    """
    from kingslayer.harness.cluster.configure import read_options

    read = value if with_defaults else _explicit_value
    texts = {key: read(config, option.pytest_flag) for key, option in _OF_RUNS.items()}
    texts["nodes"] = texts["nodes"] or None  # an empty `--cluster=` turns the ini file's setting off
    return read_options(texts, lambda option: option.pytest_flag)


def _ini_name(flag: str) -> str:
    return flag.removeprefix("--").replace("-", "_")
