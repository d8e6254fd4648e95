#!/usr/bin/env python3
"""Times a backup and a restore on one host, beside plain restic on the same data. `./x bench backup` calls this.

usage: HOLDFAST_BIN=PROGRAM backup.py [MIB]
Half of the data is random, and half compresses. The memory is the kernel's high-water mark, read every 20 ms.
"""
import contextlib, glob, os, re, subprocess, sys, tempfile, time
from pathlib import Path

ADDRESS = "127.9.87.1"
if "HOLDFAST_BIN" not in os.environ or not all(word.isdigit() for word in sys.argv[1:]):
    sys.exit(__doc__)
program = Path(os.environ["HOLDFAST_BIN"]).resolve()
program = program / "holdfast" if program.is_dir() else program
mib = int(sys.argv[1]) if sys.argv[1:] else 1024


def holdfast(line):
    return [program, *line.split(), "--dir", os.path.abspath("host")]


def restic(line):
    return f"restic --no-cache -q -r plain {line}".split()


def run(command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def read(path):
    with contextlib.suppress(OSError):
        return Path(path).read_text()
    return ""


def measure(title, command, parent=None):
    """Prints the time until the result is durable, and the memory of the command or of the children of `parent`."""
    os.sync()
    began, peak, seen = time.monotonic(), 0, set(glob.glob("/proc/[0-9]*"))
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    while process.poll() is None:
        for folder in set(glob.glob("/proc/[0-9]*")) - seen:
            status = read(f"{folder}/status")
            if f"PPid:\t{parent or os.getpid()}\n" in status and (not parent or "worker" in read(f"{folder}/cmdline")):
                peak = max([peak, *map(int, re.findall(r"VmHWM:\s*(\d+)", status))])
        time.sleep(0.02)
    if process.returncode:
        sys.exit(f"{title} has failed")
    os.sync()
    seconds = time.monotonic() - began
    print(f"{title:18}{seconds:7.1f} s{mib / seconds:7.0f} MiB/s{peak >> 10:6} MiB peak memory", flush=True)


with tempfile.TemporaryDirectory() as work:
    os.chdir(work)
    os.environ.update(HOME=work, RESTIC_PASSWORD="benchmark")
    with open("data", "wb") as data:
        for number in range(mib):
            data.write(os.urandom(1 << 20) if number % 2 else os.urandom(1 << 19).hex().encode())
    run(restic("init"))
    measure("restic backup", restic("backup data"))
    measure("restic restore", restic("restore latest --target out"))
    run(["rm", "-r", "plain", "out"])
    run(holdfast(f"init --name bench --addr {ADDRESS} --disk {work}/host/disk.img:{3 * mib + 1024}M --json"))
    # Servers use read leases, which are not the default if this machine is a virtual one.
    with open(f"{work}/host/holdfast.toml", "a") as config:
        config.write('reads = "lease"\n')
    daemon = subprocess.Popen(holdfast("host run"), stdout=open("log", "w"), stderr=subprocess.STDOUT)
    try:
        deadline = time.monotonic() + 60
        while subprocess.run(holdfast(f"volume create demo --size {mib}M"), capture_output=True).returncode:
            if time.monotonic() > deadline:
                sys.exit("the host did not start:\n" + read("log"))
            time.sleep(0.2)
        measure("write over NBD", f"qemu-img convert -n -f raw -O raw data nbd://{ADDRESS}/demo".split())
        run(holdfast(f"backup target add {work}/repository"))
        measure("holdfast backup", holdfast("backup create demo --json"), daemon.pid)
        measure("holdfast restore", holdfast("backup restore demo --as copy --json"), daemon.pid)
        run(f"qemu-img compare -f raw -F raw data nbd://{ADDRESS}/copy".split())
    finally:
        daemon.kill()
        daemon.wait()
