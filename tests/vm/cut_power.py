#!/usr/bin/env python3
"""Cuts the power of machines: `cut_power.py PID:DISK[:DISK...]...`, each with its first process and its mounted ext4 disks.

A disk stops without writing its page cache or its journal, as in xfstests. That comes before the kill, because the end of a
mount namespace would sync it. One program does both, so that the machine has no time to react to its disks' errors.
"""

import fcntl
import os
import signal
import struct
import sys

# Source: linux/ext4.h.
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


def require_loop_mount(disk):
    """Any other path would stop a file system of the computer that runs the tests."""
    device = os.stat(disk).st_dev
    if not os.path.ismount(disk) or not os.path.isdir(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop"):
        sys.exit(f"{disk} is not the mount point of a loop device")


machines = [argument.split(":") for argument in sys.argv[1:]]
for _, *disks in machines:
    for disk in disks:
        require_loop_mount(disk)
for first_process, *disks in machines:
    for disk in disks:
        fcntl.ioctl(os.open(disk, os.O_RDONLY), EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
    os.kill(int(first_process), signal.SIGKILL)
