"""Puts ZooKeeper 3.8.0 and its libraries into lib. They come from Debian, and need Java on this machine."""

import shutil
from pathlib import Path

from kingslayer import ServerFiles

PACKAGES = ["libzookeeper-java", "libslf4j-java", "libdropwizard-metrics-java", "libsnappy-java"]

files = ServerFiles.from_debian("zookeeper-with-libraries", "3.8.0", suite="bookworm", packages=PACKAGES)
folder = Path(__file__).parent / "lib"
folder.mkdir(exist_ok=True)
for jar in ("zookeeper", "zookeeper-jute", "slf4j-api", "slf4j-simple", "metrics-core", "snappy-java"):
    shutil.copy(files.find(f"usr/share/java/{jar}.jar"), folder)
