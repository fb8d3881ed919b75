"""Where each version of ZooKeeper comes from, and the Java that runs it."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.clusters.packages.binaries import content_name
from kingslayer.clusters.packages.c_library import with_libraries
from kingslayer.clusters.packages.copies import copy_once
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.fetch import Server, ensure, find
from kingslayer.clusters.packages.foreign_image import Image
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.packages.sources import ArchiveSource, Conda, Release
from kingslayer.clusters.systems.shared.builds import ServerProgram

SOURCES: Final[Mapping[str, Sequence[ArchiveSource]]] = {
    "3.8.0": [Packages("bookworm", ["libzookeeper-java"])],
    "3.9.3": [Packages("trixie", ["libzookeeper-java"])],
    "3.9.6": [Packages("sid", ["libzookeeper-java"])],
}

VERSIONS: Final = tuple(SOURCES)
OLDEST: Final = "3.6"

# One Java with the libraries of ZooKeeper runs all versions.
_JAVA: Final = Server(
    "java",
    "17",
    [
        Packages(
            "bookworm",
            (
                "openjdk-17-jre-headless", "zlib1g", "libstdc++6", "libgcc-s1", "libslf4j-java",
                "libdropwizard-metrics-java", "libsnappy-java",
            ),
        ),
        Conda("openjdk", "17"),
    ],
)  # fmt: skip
_LIBRARIES: Final = ("slf4j-api", "slf4j-simple", "metrics-core", "snappy-java")


_JARS: Final = ("zookeeper-[0-9]*.jar", "zookeeper.jar")
_JAR_FOLDERS: Final = ("lib", ".", "zookeeper-server/target")
"""Where the server's jar is in a distribution, in a folder of jars, and in a source tree after `mvn package`."""


def sources(version: str) -> list[ArchiveSource]:
    """Return where a version is looked for: Apache's current releases, its slower archive, and then Debian."""
    path = f"zookeeper/zookeeper-{version}/apache-zookeeper-{version}-bin.tar.gz"
    urls = (f"https://downloads.apache.org/{path}", f"https://archive.apache.org/dist/{path}")
    return [*(Release(url, f"{url}.sha512") for url in urls), *SOURCES.get(version, ())]


def install(version: str) -> Installed:
    """Return a Java with ZooKeeper's jars on this host, after fetching them where they are missing.

    Raises:
        ClusterError: no source has them.
    """
    files = ensure(Server("zookeeper", version, sources(version)))
    if jar := _server_jar(files, "apache-zookeeper-*/lib"):
        return _with_java(files, _class_path(jar))

    # The files are Debian's package, whose libraries are installed with Java.
    server, jute = (find(files, f"usr/share/java/{name}.jar") for name in ("zookeeper", "zookeeper-jute"))
    libraries = (find(ensure(_JAVA), f"usr/share/java/{name}.jar") for name in _LIBRARIES)
    # The server's manifest names jars in the host's /usr/share/java, and Java would prefer them to all that follow it.
    return _with_java(files, [jute, *libraries, server])


class Jars(ServerProgram):
    """A build of ZooKeeper: the server's jar with those beside it. An image brings its own Java."""

    def from_file(self, path: Path) -> tuple[Installed, Path]:
        """Return the server in a jar, in a folder of _JAR_FOLDERS, or in the distribution of a bin/zkServer.sh."""
        top = path.resolve().parents[1] if path.suffix == ".sh" else path
        jar = path if path.suffix == ".jar" and path.is_file() else _server_jar(top, *_JAR_FOLDERS)
        if jar is None:
            raise UsageError(
                f"no ZooKeeper server jar was found at {path}",
                "give the path of the jar, or the folder of a ZooKeeper distribution",
            )
        originals = _class_path(jar.absolute())
        relative_paths = [Path(str(number), original.name) for number, original in enumerate(originals)]

        def fill(folder: Path) -> None:
            for original, relative_path in zip(originals, relative_paths, strict=True):
                (folder / relative_path.parent).mkdir()
                (shutil.copytree if original.is_dir() else shutil.copyfile)(original, folder / relative_path)

        copy_name = content_name("jars", [original for original in originals if original.is_file()])
        files = copy_once(copy_name, path, fill)
        return _with_java(files, [files / relative_path for relative_path in relative_paths]), jar

    def from_image(self, image: Image) -> tuple[str, ...]:
        """Return the image's Java with the jars of a distribution at its top, in /opt or in /usr/share."""
        java = image.which("java")
        jar = _server_jar(image.folder, "lib", "*/lib", "opt/*/lib", "opt/*/*/lib", "usr/share/*/lib")
        if java is None or jar is None:
            return ()
        return java, "-cp", ":".join(f"/{path.relative_to(image.folder)}" for path in _class_path(jar))


def _server_jar(top: Path, *folders: str) -> Path | None:
    """Return the first server jar in these subfolders of `top`, or None. The folders may be glob patterns."""
    jars = (path for folder in folders for name in _JARS for path in sorted(top.glob(f"{folder}/{name}")))
    return next((path for path in jars if not path.stem.endswith(("-tests", "-sources", "-javadoc"))), None)


def _class_path(jar: Path) -> list[Path]:
    """Return the server's jar, its libraries, and the settings of its log, without which it logs every request."""
    libraries = sorted({*jar.parent.glob("*.jar"), *jar.parent.glob("lib/*.jar")} - {jar})
    conf_folders = [path for path in (parent / "conf" for parent in jar.parents[1:3]) if path.is_dir()]
    return [jar, *libraries, *conf_folders[:1]]


def _with_java(files: Path, class_path: Sequence[Path]) -> Installed:
    """Return the installation that runs Java with this class path. Java is fetched if it is missing."""
    java = ensure(_JAVA)
    program = find(java, "usr/lib/jvm/java-17-openjdk-*/bin/java", "lib/jvm/bin/java", "bin/java")
    paths, command, environment, _ = with_libraries(java, program)
    return Installed((*paths, files), (*command, "-cp", ":".join(map(str, class_path))), environment)


PROGRAM: Final = Jars(
    ("zookeeper.jar",), ("org.apache.zookeeper.version.VersionInfoMain",), "ZooKeeper, version ", r"\d+\.\d+\.\d+"
)
