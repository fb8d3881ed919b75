"""A file system that can lose power, for the scripts beside this file. It needs root, and nothing of kingslayer."""

import fcntl
import os
import struct
import subprocess

EXT4_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2


def run(*words):
    subprocess.run(words, check=True)


def mount_new(stack, image, home, size="200M"):
    """Make a file system in the file `image`, and mount it at `home` until the ExitStack ends."""
    home.mkdir()
    run("mkfs.ext4", "-q", image, size)
    run("mount", "-o", "loop", image, home)
    stack.callback(run, "umount", home)


def cut_power(image, home):
    """Shut the file system down without writing its journal, and mount it again."""
    descriptor = os.open(home, os.O_RDONLY)
    fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
    os.close(descriptor)
    run("umount", home)
    run("mount", "-o", "loop", image, home)
