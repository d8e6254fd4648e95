"""The commands of `./x lab`. The lab lives in a network namespace of its own, and in TARGET_DIR/lab/run.

usage: lab.py TARGET_DIR COMMAND [ARGUMENTS]
"""
import argparse
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import checks
import repository
import servers
import story
import upgrade
from servers import CARDS, SERVERS, Failed, require, run

NAMESPACE = Path("/run/netns/holdfast-lab")
HERE = Path(__file__).resolve().parent
BY_NAME = {server.name: server for server in SERVERS}
TESTS = {"test": story.HOSTS, "test-guests": story.GUESTS, "test-storage": story.STORAGE, "test-upgrade": upgrade.STORY}
STEPS = {step.__name__: step for steps in TESTS.values() for step in steps}


def parse():
    parser = argparse.ArgumentParser(prog="./x lab")
    commands = parser.add_subparsers(dest="command", required=True)
    for name in ["up", *TESTS, *"down messages play ssh on off pull plug".split()]:
        command = commands.add_parser(name)
        if name in ("ssh", "on", "off", "pull", "plug"):
            command.add_argument("server", choices=BY_NAME)
        if name in ("pull", "plug"):
            command.add_argument("card", choices=CARDS)
    commands.choices["ssh"].add_argument("line", nargs=argparse.REMAINDER)
    commands.choices["play"].add_argument("steps", nargs="+", choices=STEPS)
    return parser.parse_args(sys.argv[2:])


def down(folder):
    """Ends every process of the lab, and deletes its disks. Its logs stay."""
    if NAMESPACE.exists():
        for pid in run(["ip", "netns", "pids", NAMESPACE.name]).split():
            servers.kill(int(pid))
        run(["ip", "netns", "delete", NAMESPACE.name])
    for disk in [*folder.glob("*.img"), *folder.glob("*.qcow2")]:
        disk.unlink()


def boot(target):
    for folder in "share", "backup":
        os.mkdir(folder)
    repository.create(filter(None, [os.environ["LAB_PACKAGE"], os.environ["LAB_EARLIER_PACKAGE"]]))
    for file in [*target.glob("images/*.img"), "../debian.img", "../id_ed25519.pub", "../fence-agents"]:
        run(["cp", "-r", file, "share"])
    # At its usual pace, this guest's writes leave an emulated server no time for anything else.
    mcopy = ["env", "MTOOLS_SKIP_CHECK=1", "mcopy", "-o", "-i", "share/tiny.img"]
    run(mcopy + ["-", "::syslinux.cfg"], run(mcopy + ["::syslinux.cfg", "-"]).replace("APPEND", "APPEND PAUSE_SECONDS=1"))
    Path("messages.jsonl").touch()
    servers.build()
    with open("services.log", "w") as log:
        subprocess.Popen([sys.executable, "-B", HERE / "services.py"], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    run("dnsmasq --conf-file=/dev/null --pid-file --user=root --port=0 --interface=guests --no-ping "
        "--dhcp-range=203.0.113.10,203.0.113.99,infinite".split() + [f"--dhcp-leasefile={Path.cwd()}/leases"])
    for server in SERVERS:
        server.power_on()


def play(steps):
    began = time.monotonic()
    for step in steps:
        print(f"{step.__name__}: {step.__doc__}", flush=True)
        started, known = time.monotonic(), len(checks.messages())
        checks.after_step(known, step() or set())
        print(f"  ok after {time.monotonic() - started:.0f} s", flush=True)
    print(f"figure: {len(steps)} steps passed in {(time.monotonic() - began) / 60:.0f} minutes.")


def inside(target, given):
    server = BY_NAME.get(vars(given).get("server"))
    match given.command:
        case "up":
            boot(target)
            play(story.INSTALLATION)
            print("Log in with `./x lab ssh alpha`. Images for guests are in /mnt/lab. `./x lab down` ends the lab.")
        case test if test in TESTS:
            boot(target)
            play(TESTS[given.command])
        case "play":
            play([STEPS[name] for name in given.steps])
        case "messages":
            print("\n\n".join(message["text"] for message in checks.messages()))
        case "ssh":
            os.execvp("ssh", server.ssh + given.line)
        case "on":
            server.power_on()
        case "off":
            server.power_off()
        case "pull" | "plug":
            server.set_cable(given.card, given.command == "plug")


def main():
    target, given = Path(sys.argv[1]).resolve(), parse()
    folder = target / "lab/run"
    if NAMESPACE.exists() and NAMESPACE.samefile("/proc/self/ns/net"):
        os.chdir(folder)
        return inside(target, given)
    if given.command == "down":
        return down(folder)
    if given.command in ("up", *TESTS):
        require(not NAMESPACE.exists(), "a lab is running already; `./x lab down` ends it")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(mode=0o700)
        run(["ip", "netns", "add", NAMESPACE.name])
    require(NAMESPACE.exists(), "no lab is running; `./x lab` starts one")
    status = subprocess.call(["nsenter", f"--net={NAMESPACE}", sys.executable, "-B", *sys.argv])
    if given.command in TESTS:
        require(status == 0, "the servers stay on for a look: `./x lab ssh alpha`, and then `./x lab down`")
        down(folder)
    return status


try:
    sys.exit(main())
except Failed as failure:
    sys.exit(f"lab: {failure}")
except KeyboardInterrupt:
    sys.exit(130)
