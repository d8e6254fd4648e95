"""Writes numbered blocks into the first MiB of a device, and goes on after errors. Prints a word for each outcome.

usage: writer.py DEVICE
"""
import errno
import itertools
import mmap
import os
import sys
import time

device, block = os.open(sys.argv[1], os.O_WRONLY | os.O_DIRECT), mmap.mmap(-1, 4096)
for number in itertools.count(1):
    block[:] = b"%-4095d\n" % number
    try:
        os.pwrite(device, block, number % 256 * 4096)
        print("ok", flush=True)
    except OSError as error:
        print("conflict" if error.errno == errno.EBADE else errno.errorcode[error.errno], flush=True)
    # Without a pause, an emulated server has no time for anything else.
    time.sleep(0.05)
