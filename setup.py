"""Compile the kernels where there is a C compiler. Without one they run as plain Python, which is slower.

An editable installation leaves them plain. `python setup.py build_ext --inplace` compiles those that changed.

KINGSLAYER_REQUIRE_NATIVE=1   fail if a kernel does not compile (CI)
KINGSLAYER_CHECKED_KERNELS=1  check bounds, and divide integers as Python does: for tests, about a quarter slower
KINGSLAYER_PURE=1             compile nothing, and build a wheel for every platform

It also adds kingslayer.pth, the manual, and the links for a package index. Everything else is in pyproject.toml.
"""

from __future__ import annotations

import hashlib
import os
import re
import runpy
import shutil
import sys
import sysconfig
from collections.abc import Iterator
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.metadata import version
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py

ROOT = Path(__file__).parent
FOLDERS = ("src/kingslayer/checkers/_kernels", "src/kingslayer/clusters/_kernels", "src/kingslayer/_kernels")
LINKS = ("checkers", "clusters", "coordinator", "harness", "nemesis", "reports", "team", "workloads")
SHARED = Path("src/kingslayer/_kernels/_cython_shared.c")
"""Cython generates this module: its code for arrays. A copy in each kernel would take two thirds of the build."""
REQUIRED = os.environ.get("KINGSLAYER_REQUIRE_NATIVE") == "1"
CHECKED = os.environ.get("KINGSLAYER_CHECKED_KERNELS") == "1"
PURE = os.environ.get("KINGSLAYER_PURE") == "1"
START_UP = (
    'import sys; sys.meta_path.append(type("OldPackagesOfKingslayer", (), {{"is_kingslayers": True, "find_spec": '
    'staticmethod(lambda name, *rest: __import__("kingslayer").forwarding.FINDER.find_spec(name, *rest) '
    "if name in {names} else None)}}))\n"
)
"""The line of kingslayer.pth, which Python runs when it starts. It lets `import checkers` reach compat/forwarding.py.

It imports nothing until such a name is missing everywhere else. Modules of these names would not do: they would
shadow a user's package that has no __init__.py.
"""


def kernels() -> Iterator[Path]:
    """Yield the source of each kernel that is compiled, relative to ROOT."""
    for folder in FOLDERS:
        paths = sorted((ROOT / folder).glob("*.py"))
        yield from (path.relative_to(ROOT) for path in paths if path.stem != "__init__")


def module_of(source: Path) -> str:
    """Return the name under which a kernel is imported."""
    return ".".join(source.with_suffix("").parts[1:])


def stamp(source: Path) -> str:
    """Return the hash of a kernel's sources and options, which the linker writes into the compiled file."""
    if source == SHARED:
        return hashlib.sha1(version("Cython").encode(), usedforsecurity=False).hexdigest()
    parts = [ROOT / source, *sorted((ROOT / source).parent.glob("*.pxd"))]
    data = b"checked" * CHECKED + b"".join(part.read_bytes() for part in parts)
    return hashlib.sha1(data, usedforsecurity=False).hexdigest()


def compiled_from(source: Path) -> bool | None:
    """Return whether the compiled file beside a kernel is of its present source; None where there is none."""
    compiled = (ROOT / source).with_name(f"{source.stem}{EXTENSION_SUFFIXES[0]}")
    return bytes.fromhex(stamp(source)) in compiled.read_bytes() if compiled.exists() else None


def has_compiler() -> bool:
    """Return whether there is the C compiler that Python's own extensions are built with, or the one in $CC."""
    return shutil.which((os.environ.get("CC") or str(sysconfig.get_config_var("CC"))).split()[0]) is not None


def require_links() -> None:
    """Refuse a tree in which the links in src/kingslayer are plain files or missing. Its wheel would lack most code."""
    if broken := [name for name in LINKS if not (ROOT / "src/kingslayer" / name).is_dir()]:
        sys.exit(
            f"error: these entries of src/kingslayer must be symbolic links to folders: {', '.join(broken)}\n"
            "  hint: install a wheel, or clone with `git clone -c core.symlinks=true`; Windows needs Developer Mode"
        )


def for_index(readme: str, address: str, tag: str) -> str:
    """Return the README without relative links, which break on an index. Without an address, they become text."""

    def absolute(link: re.Match[str]) -> str:
        picture, text, target = link.groups()
        if not address:
            return "" if picture else text
        return f"{picture}[{text}]({address}/{'raw' if picture else 'blob'}/{tag}/{target})"

    return re.sub(r"(!?)\[([^][]*)\]\((?!\w+:|#)([^)]+)\)", absolute, readme)


class CompileKernels(build_ext):
    """Translates kernels to C and compiles them. In place, it leaves out those that are up to date."""

    def run(self) -> None:
        """Replace each extension's source by the C that Cython makes of it, and compile that."""
        from Cython.Build import cythonize

        wanted = self._outdated() if self.inplace else self.extensions
        self.extensions = []
        if wanted and not self.editable_mode and (REQUIRED or has_compiler()):
            translated = cythonize(
                wanted,
                build_dir=self.build_temp,
                exclude_failures=not REQUIRED,
                force=True,
                language_level=3,
                nthreads=os.cpu_count(),
                shared_utility_qualified_name=module_of(SHARED),
                compiler_directives={"boundscheck": CHECKED, "wraparound": False, "cdivision": not CHECKED},
            )
            sources = {extension.name: extension.sources for extension in translated}
            self.extensions = [extension for extension in wanted if extension.name in sources]
            for extension in self.extensions:
                extension.sources = sources[extension.name]
        self.force = True
        self.parallel = os.cpu_count()
        super().run()

    def build_extensions(self) -> None:
        """Compile. No kernel works without the shared module, so all of them stay plain if it fails."""
        super().build_extensions()
        built = {extension.name: Path(self.get_ext_fullpath(extension.name)) for extension in self.extensions}
        if module_of(SHARED) in built and not built[module_of(SHARED)].exists():
            for path in built.values():
                path.unlink(missing_ok=True)

    def _outdated(self) -> list[Extension]:
        """Return the kernels that have changed, with the shared module if it is missing; all for another Cython."""
        if compiled_from(SHARED) is False:
            return self.extensions
        changed = [source for source in kernels() if not compiled_from(source)]
        names = {module_of(source) for source in changed}
        if changed and not compiled_from(SHARED):
            names.add(module_of(SHARED))
        return [extension for extension in self.extensions if extension.name in names]


class AddFiles(build_py):
    """Adds kingslayer.pth and the manual to a wheel. An editable installation reads the manual in its clone."""

    def run(self) -> None:
        """Copy the sources, and write the files."""
        super().run()
        modules = runpy.run_path(str(ROOT / "src/kingslayer/compat/old_names.py"))["MODULES"]
        folder = Path(self.get_finalized_command("install").install_lib if self.editable_mode else self.build_lib)
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "kingslayer.pth").write_text(START_UP.format(names=[name for name in modules if "." not in name]))
        for page in () if self.editable_mode else ROOT.glob("docs/**/*.md"):
            copy = folder / "kingslayer" / page.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(page, copy)


if __name__ == "__main__":
    require_links()
    release = runpy.run_path(str(ROOT / "src/kingslayer/release.py"))
    address = release["ADDRESS"]
    setup(
        long_description=for_index((ROOT / "README.md").read_text("utf-8"), address, f"v{release['VERSION']}"),
        long_description_content_type="text/markdown",
        project_urls={"Source": address, "Issues": f"{address}/issues"} if address else {},
        cmdclass={"build_ext": CompileKernels, "build_py": AddFiles},
        ext_modules=[
            Extension(
                module_of(source),
                [] if source == SHARED else [str(source)],
                extra_compile_args=["-O2", "-g0", "-w"],
                extra_link_args=["-Wl,-s", f"-Wl,--build-id=0x{stamp(source)}"] if sys.platform == "linux" else [],
                optional=not REQUIRED,
            )
            for source in (SHARED, *kernels())
            if not PURE
        ],
    )
