"""The manual's recipe for encryption, as parts of the lab's step `encryption`."""
import subprocess

from checks import manual, manual_file, wait_until_healthy
from servers import require, until

FORMAT = "sha256sum --check /etc/recovery-key.sha256 &&\n    [["
OPEN = """cryptsetup open --key-file /run/recovery-key "$(awk -v name=$name '$1 == name { print $2 }' /etc/crypttab)" $name"""


def block(server, start, variables="", stdin=""):
    """Runs the manual's block of lines that begins with this text."""
    print(f"  {server.name}# {variables} {start.splitlines()[0]} ...", flush=True)
    return server.run(f"{variables}\n{manual_file(start)}", stdin)


def files_with(text, files):
    found = subprocess.run(["grep", "-laF", text, *files], capture_output=True, text=True)
    require(found.returncode < 2, found.stderr)
    return found.stdout.split()


def make_recovery_key(server):
    require("/dev/tpmrm0" in manual(server, "systemd-cryptenroll --tpm2-device list"), "the server has no TPM")
    key = block(server, "(umask 077; printf 'holdfast-recovery")
    require(block(server, "(set -C; read", stdin=key) == "stored\n", "the key differs")
    return key


def load_recovery_key(server, key):
    block(server, "(umask 077; read -rsp 'Recovery key", stdin=key)


def encrypt_device(server, device, name):
    variables = f"device={device} name={name}"
    block(server, "! cryptsetup isLuks $device && wipefs", variables)
    block(server, FORMAT, variables)


def check_refusals(server, key):
    """Pastes the destructive block with the mistakes that it must catch. The swap space is encrypted, and /dev/vdb is not."""
    def attempt(device, name):
        server.run(f"device={device} name={name}\n{manual_file(FORMAT).rstrip()} || :")
        require(server.run("blkid /dev/vd[bc]; cat /etc/crypttab") == before, f"the recipe has accepted {device} as {name}")

    before = server.run("blkid /dev/vd[bc]; cat /etc/crypttab")
    attempt("/dev/vdb", "holdfast_swap")
    attempt("/dev/vdc", "holdfast_other")
    server.run(": >/run/recovery-key")
    attempt("/dev/vdb", "holdfast_data")
    load_recovery_key(server, key)


def encrypt_swap(server):
    encrypt_device(server, "/dev/vdc", "holdfast_swap")
    block(server, "mkswap /dev/mapper/holdfast_swap")


def encrypt_data_directory(server):
    encrypt_device(server, "/dev/vdb", "holdfast_data")
    manual(server, "mkfs.ext4 -q /dev/mapper/holdfast_data")
    own = {"beta": server.name}
    manual(server, "holdfast host maintenance on beta", own)
    manual(server, "systemctl stop holdfast")
    block(server, "mount --mkdir /dev/mapper/holdfast_data")
    block(server, "mkdir -p /var/lib/holdfast && echo")
    manual(server, "systemctl start holdfast")
    until("the daemon answers", lambda: manual(server, "holdfast host maintenance off beta", own))
    wait_until_healthy()
    block(server, "find /var/lib/holdfast.old")


def convert_disks(server):
    disks = [disk for disk in server.ask("disk ls") if disk["host"] == server.number]
    for number, disk in enumerate(disks, 1):
        own, name = {"3fa2": disk["id"]}, f"holdfast_disk{number}"
        manual(server, "holdfast disk evacuate 3fa2", own)
        until("the disk is evacuated", lambda: server.ask(f"disk show {disk['id']}")["state"] == "evacuated")
        manual(server, "holdfast disk rm 3fa2", own)
        encrypt_device(server, disk["path"], name)
        manual(server, "holdfast disk add /dev/mapper/$name --wipe-disk", {"$name --wipe-disk": f"{name} --wipe-disk --yes"})


def retire(server, name):
    block(server, "retired=$(awk", f"name={name}")
    block(server, 'sed -i "/^$name /d"', f"name={name}")
