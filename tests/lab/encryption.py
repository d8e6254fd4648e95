"""The manual's recipe for encryption, as parts of the lab's step `encryption`."""
import subprocess

from checks import manual, manual_file, wait_until_healthy
from servers import require, until

LOAD_KEY = """(umask 077; read -rsp 'Recovery key: ' key; printf %s "$key" >/run/recovery-key)"""
CHECK_KEY = ("""cryptsetup open --test-passphrase --key-file /run/recovery-key "$(awk '/^holdfast_/ { print $2; exit }' /etc/crypttab)" """
             "&& echo correct")
OPEN = """cryptsetup open --key-file /run/recovery-key "$(awk -v name=$name '$1 == name { print $2 }' /etc/crypttab)" $name"""


def block(server, start, variables=""):
    """Runs the manual's block of lines that begins with this text."""
    print(f"  {server.name}# {variables} {start} ...", flush=True)
    return server.run(f"{variables}\n{manual_file(start)}")


def files_with(text, files):
    found = subprocess.run(["grep", "-laF", text, *files], capture_output=True, text=True)
    require(found.returncode < 2, found.stderr)
    return found.stdout.split()


def make_recovery_key(server):
    require("/dev/tpmrm0" in manual(server, "systemd-cryptenroll --tpm2-device list"), "the server has no TPM")
    manual(server, r"(umask 077; od -An -N24 -tx1 /dev/urandom | tr -d ' \n' >/run/recovery-key)")
    key = manual(server, "cat /run/recovery-key; echo")
    compare = """read -rsp 'Recovery key: ' key; printf %s "$key" | cmp - /run/recovery-key && echo stored"""
    require(manual(server, compare, stdin=key) == "stored\n", "the key differs")
    return key


def load_recovery_key(server, key):
    manual(server, LOAD_KEY, stdin=key)
    require(manual(server, CHECK_KEY) == "correct\n", "the key is not accepted")


def encrypt_device(server, device, name):
    variables = f"device={device} name={name}"
    block(server, "wipefs --all $device && blkdiscard", variables)
    block(server, "cryptsetup luksFormat", variables)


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
        manual(server, "holdfast disk add /dev/mapper/$name --wipe-disk", {"$name": name})
