"""The lab's hardware: three emulated servers and their switches. All paths are relative to the lab's folder.

QEMU's emulator implements AMD's virtualisation, so each server has a real /dev/kvm.
"""
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import time
from pathlib import Path

# The switch of each card. The first two cards are a bond, with the storage network in VLAN 10.
CARDS = {"eth0": "hosts", "eth1": "hosts", "eth2": "guests"}
SWITCHES = {"hosts": "198.51.100.254/24", "guests": "203.0.113.254/24"}
SSH = ["ssh", "-F/dev/null", "-i../id_ed25519", "-oBatchMode=yes", "-oStrictHostKeyChecking=no",
       "-oUserKnownHostsFile=/dev/null", "-oLogLevel=ERROR", "-oKexAlgorithms=curve25519-sha256", "-oConnectTimeout=90",
       "-oServerAliveInterval=30"]
# Busy waiting takes the core that another server needs. With random addresses, QEMU translates each program anew.
KERNEL = ("root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 mitigations=off no_timer_check cryptomgr.notests "
          "norandmaps tsc=reliable nowatchdog kvm.halt_poll_ns=0 systemd.default_timeout_start_sec=300")
LIMIT_SECONDS = 900
# The servers' clocks run this many times slower than this machine's, so the servers seem that much faster
# (docs/design/build.md#lab).
SLOWDOWN = 3
LIBFAKETIME = "/usr/$LIB/faketime/libfaketimeMT.so.1"


class Failed(Exception):
    """A command or a check has failed."""


def require(condition, what):
    if not condition:
        raise Failed(what)


def run(line, stdin=""):
    """Returns the output of a command that must succeed."""
    try:
        done = subprocess.run(line, input=stdin, capture_output=True, text=True, errors="replace", timeout=LIMIT_SECONDS)
    except subprocess.TimeoutExpired:
        raise Failed(f"`{line[-1]}` did not end") from None
    require(done.returncode == 0, f"`{line[-1]}` failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def until(what, check, seconds=600):
    """Repeats a check until it returns something. Each look costs a server much time, so they are rare."""
    deadline, why = time.monotonic() + seconds, ""
    while time.monotonic() < deadline:
        began = time.monotonic()
        try:
            if result := check():
                return result
        except Failed as failure:
            why = f": {failure}"
        time.sleep(min(3 + 3 * (time.monotonic() - began), 10))
    raise Failed(f"waited {seconds} s in vain until {what}{why}")


def clock_lag():
    """Returns the seconds by which the lab's time is behind this machine's."""
    return (time.time() - Path("began").stat().st_mtime) * (1 - 1 / SLOWDOWN)


def kill(pid):
    """Kills a process, and waits for its end."""
    try:
        process = os.pidfd_open(pid)
        signal.pidfd_send_signal(process, signal.SIGKILL)
    except ProcessLookupError:
        return
    select.select([process], [], [])
    os.close(process)


class Server:
    def __init__(self, number, name, cpu):
        self.number, self.name, self.cpu = number, name, cpu
        self.ssh = SSH + [f"-oControlPath={name}.ssh", "-oControlMaster=auto", "-oControlPersist=yes", f"root@198.51.100.{number}"]

    def build(self):
        run(f"qemu-img create -q -f qcow2 -F raw -b ../server.img {self.name}.qcow2".split())
        run(f"truncate -s 4G {self.name}-a.img {self.name}-b.img".split())
        run(f"truncate -s 2G {self.name}-data.img".split())
        run(f"truncate -s 128M {self.name}-swap.img".split())
        self.clear_tpm()
        for card, switch in CARDS.items():
            run(f"ip tuntap add {self.name}-{card} mode tap".split())
            run(f"ip link set {self.name}-{card} master {switch} up".split())

    def clear_tpm(self):
        shutil.rmtree(f"{self.name}.tpm", ignore_errors=True)
        os.mkdir(f"{self.name}.tpm")

    def pid(self):
        try:
            pid = int(Path(f"{self.name}.pid").read_text())
            return pid if f"{self.name}.qcow2" in Path(f"/proc/{pid}/cmdline").read_text() else None
        except (FileNotFoundError, ProcessLookupError):
            return None

    def power_on(self, disks="ab"):
        """Boots with the NVMe disks in this order."""
        name = self.name
        require(not self.pid(), f"{name} is on already")
        self.hang_up()
        # The TPM ends with the server.
        run(f"swtpm socket --tpm2 --daemon --terminate --tpmstate dir={Path.cwd()}/{name}.tpm --ctrl type=unixio,path={Path.cwd()}/{name}.tpm/socket".split())
        # The emulator searches a large table after each switch of tasks, which huge pages make faster.
        line = f"""env GLIBC_TUNABLES=glibc.malloc.hugetlb=1 qemu-system-x86_64 -daemonize -pidfile {name}.pid -nodefaults -display none -no-reboot
            -accel tcg -machine q35 -cpu {self.cpu},+svm,+npt,check=off -m 2G -kernel ../vmlinuz -initrd ../initrd
            -chardev file,id=log,path={name}.log,append=on -serial chardev:log -qmp unix:{name}.qmp,server=on,wait=off
            -drive file={name}.qcow2,if=virtio,cache=unsafe -device virtio-rng-pci
            -drive file={name}-data.img,format=raw,if=virtio,cache=unsafe -drive file={name}-swap.img,format=raw,if=virtio,cache=unsafe
            -chardev socket,id=tpm,path={name}.tpm/socket -tpmdev emulator,id=tpm,chardev=tpm -device tpm-tis,tpmdev=tpm
            -virtfs local,path={Path.cwd()}/backup,mount_tag=backup,security_model=none
            -virtfs local,path={Path.cwd()}/share,mount_tag=lab,security_model=none,readonly=on"""
        for card in CARDS:
            line += f""" -netdev tap,id={card},ifname={name}-{card},script=no,downscript=no
                -device virtio-net-pci,netdev={card},mac=52:54:00:00:0{self.number}:0{card[-1]},romfile=,speed=10000,duplex=full"""
        for disk in disks:
            line += f""" -drive file={name}-{disk}.img,format=raw,if=none,id={disk},cache=unsafe
                -device nvme,id=nvme-{disk},drive={disk},serial={name}-{disk},logical_block_size=4096,physical_block_size=4096"""
        slow = ["env", f"LD_PRELOAD={LIBFAKETIME}:./interrupt-lock.so", f"FAKETIME=-{clock_lag():.3f} x{1 / SLOWDOWN}"]
        # libfaketime leaves its files behind when the power is cut.
        private = ["unshare", "--mount", "sh", "-ec", 'mount -t tmpfs shm /dev/shm; exec "$@"', "sh"]
        run(private + slow + line.split() + ["-append", f"{KERNEL} systemd.hostname={name} lab.server={self.number}"])

    def power_off(self):
        if pid := self.pid():
            kill(pid)
        self.hang_up()

    def hang_up(self):
        subprocess.run(self.ssh + ["-O", "exit"], capture_output=True)

    def wait_until_booted(self):
        until(f"{self.name} has booted", lambda: self.run("systemctl is-system-running || :").strip() in ("running", "degraded"))

    def monitor(self, command, **arguments):
        require(self.pid(), f"{self.name} is off")
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(f"{self.name}.qmp")
            answers = map(json.loads, connection.makefile())
            for request in {"execute": "qmp_capabilities"}, {"execute": command, "arguments": arguments}:
                connection.sendall(json.dumps(request).encode())
                answer = next(it for it in answers if "return" in it or "error" in it)
                require("return" in answer, answer)

    def set_cable(self, card, is_plugged):
        self.monitor("set_link", name=card, up=is_plugged)

    def run(self, script, stdin=""):
        return run(self.ssh + ["set -eo pipefail;", script], stdin)

    def ask(self, command):
        return json.loads(self.run(f"holdfast --json {command}"))


# The CPUs are of three generations. The oldest one lacks AVX. QEMU 7.2 hangs with XSAVE but no XSAVEOPT.
SERVERS = [Server(1, "alpha", "EPYC"), Server(2, "beta", "Opteron_G5,+xsaveopt"), Server(3, "gamma", "Opteron_G4,-avx,-xsave")]


def build():
    Path("began").touch()
    run(["gcc", "-O2", "-shared", "-fPIC", "-o", "interrupt-lock.so", Path(__file__).with_name("interrupt-lock.c")])
    run("ip link set lo up".split())
    for switch, address in SWITCHES.items():
        for line in f"link add {switch} up type bridge", f"address add {address} dev {switch}":
            run(["ip", *line.split()])
    for server in SERVERS:
        server.build()
