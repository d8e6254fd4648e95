#!/usr/bin/env python3
"""Compares an import over SSH with scp, through the same delaying line. `./x bench import` calls this.

Both times include the login. That of the import also includes its checks and the writing of one durable copy.
"""
import argparse, contextlib, getpass, os, queue, socket, subprocess, sys, tempfile, threading, time
from pathlib import Path

ADDRESS = "127.9.88.1"
parser = argparse.ArgumentParser(prog="./x bench import", description=__doc__)
parser.add_argument("--mib", type=int, default=2048, help="size of the disk (default: 2048)")
parser.add_argument("--ms", type=float, default=20, help="round trip (default: 20)")
parser.add_argument("--mbit", type=float, default=float("inf"), help="rate of the line (default: no limit)")
options = parser.parse_args()
program = Path(os.environ.get("HOLDFAST_BIN") or parser.error("HOLDFAST_BIN is not set")).resolve()
program = program / "holdfast" if program.is_dir() else program

# The SFTP server sees the working folder as its root, so that it has /vmfs/volumes.
SET_UP = f"""
mkdir -p vmfs/volumes/store usr etc dev; ln -s usr/lib usr/lib64 .; mkdir -p /run/sshd 2>/dev/null || true
ssh-keygen -qN '' -t ed25519 -f server; ssh-keygen -qN '' -t ed25519 -f user
echo "for it in usr etc dev; do mount --rbind /\\$it $PWD/\\$it; done; exec unshare --root $PWD /usr/lib/openssh/sftp-server" >sftp
printf '%s\\n' "HostKey $PWD/server" "AuthorizedKeysFile $PWD/user.pub" 'StrictModes no' 'UsePAM yes' \\
    "Subsystem sftp /usr/bin/unshare -rm sh -e $PWD/sftp" >config
cd vmfs/volumes/store
head -c {options.mib}M /dev/urandom >vm-flat.vmdk
printf '%s\\n' '# Disk DescriptorFile' version=1 CID=fffffffe parentCID=ffffffff 'createType="vmfs"' \\
    'RW {options.mib << 11} VMFS "vm-flat.vmdk"' >vm.vmdk
printf '%s\\n' config.version=8 virtualHW.version=19 displayName=demo memSize=128 \\
    sata0.present=TRUE sata0:0.present=TRUE sata0:0.fileName=vm.vmdk >vm.vmx
"""


def run(command):
    result = subprocess.run(command, capture_output=True, text=True)
    return result.stdout if result.returncode == 0 else sys.exit(f"{command} has failed:\n{result.stdout}{result.stderr}")


def holdfast(line):
    return [program, *line.split(), "--dir", os.path.abspath("host")]


def start(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


def carry(source, sink):
    """Passes on one direction of a connection. Data keeps arriving while earlier data waits for its time."""
    under_way = queue.Queue(256)

    def deliver():
        with contextlib.suppress(OSError):
            for due, data in iter(under_way.get, None):
                if (wait := due - time.monotonic()) > 0:
                    time.sleep(wait)
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    start(deliver)
    sent = 0
    with contextlib.suppress(OSError):
        while data := source.recv(256 << 10):
            sent = max(sent, time.monotonic()) + len(data) * 8e-6 / options.mbit
            under_way.put((sent + options.ms / 2000, data))
    under_way.put(None)


def behind_line(command):
    """Returns a port at which each connection leads through the line to a new process."""
    listener = socket.create_server((ADDRESS, 0))

    def accept():
        while True:
            client = listener.accept()[0]
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            ours, theirs = socket.socketpair()
            with theirs:
                subprocess.Popen(command, stdin=theirs, stdout=theirs)
            start(carry, client, ours)
            start(carry, ours, client)

    start(accept)
    return listener.getsockname()[1]


def read_plainly():
    with socket.create_connection((ADDRESS, behind_line(["cat", DISK]))) as stream:
        while stream.recv(1 << 20):
            pass


def measure(title, work):
    os.sync()
    began = time.monotonic()
    work()
    seconds = time.monotonic() - began
    print(f"{title:18}{seconds:7.1f} s{options.mib / seconds:7.1f} MiB/s", flush=True)
    return options.mib / seconds


DISK = "vmfs/volumes/store/vm-flat.vmdk"
with tempfile.TemporaryDirectory() as work:
    os.chdir(work)
    os.environ.update(HOME=work)
    run(["sh", "-ec", SET_UP])
    port = behind_line(f"/usr/sbin/sshd -i -f config -E {work}/sshd.log".split())
    login = f"{getpass.getuser()}@{ADDRESS}"
    fingerprint = run("ssh-keygen -lf server.pub".split()).split()[1]
    scp = f"scp -s -F /dev/null -oStrictHostKeyChecking=no -oUserKnownHostsFile=known -i user -P {port} {login}:/{DISK} copy"
    vm_import = f"vm import esxi://{login}:{port}/store/vm.vmx --fingerprint {fingerprint} --ssh-key user --json"

    measure("the line alone", read_plainly)
    scp_rate = measure("scp", lambda: run(scp.split()))
    os.remove("copy")

    run(holdfast(f"init --name bench --addr {ADDRESS} --disk {work}/host/disk.img:{options.mib * 5 // 4 + 1024}M --json"))
    # Servers use read leases, which are not the default if this machine is a virtual one.
    with open(f"{work}/host/holdfast.toml", "a") as config:
        config.write('reads = "lease"\n')
    daemon = subprocess.Popen(holdfast("host run"), stdout=open("log", "w"), stderr=subprocess.STDOUT)
    try:
        deadline = time.monotonic() + 60
        while subprocess.run(holdfast("volume create ready --size 1M"), capture_output=True).returncode:
            if time.monotonic() > deadline:
                sys.exit("the host did not start:\n" + Path("log").read_text())
            time.sleep(0.2)
        import_rate = measure("holdfast vm import", lambda: run(holdfast(vm_import)))
        run(f"qemu-img compare -f raw -F raw {DISK} nbd://{ADDRESS}/demo".split())
        print(f"With a round trip of {options.ms:g} ms, the import has {import_rate / scp_rate:.2f} of the rate of scp.")
    finally:
        daemon.kill()
        daemon.wait()
