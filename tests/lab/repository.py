"""The operator's signed apt repository, which the lab's web server has at /holdfast."""
import os
import subprocess
from pathlib import Path

from checks import manual
from servers import LIBFAKETIME, clock_lag, run

FOLDER = Path("www/holdfast")
SCRIPT = Path(__file__).resolve().parents[2] / "packaging/repository.sh"
SOURCE = "echo 'deb [signed-by=/etc/apt/keyrings/holdfast.asc] http://192.0.2.10/holdfast ./' >/etc/apt/sources.list.d/holdfast.list"
# Packs the package $1 again, with +$0 after its version. It depends on new microcode, for which a server must reboot.
REBUILD = """rm -rf next microcode; mkdir -p microcode/DEBIAN; dpkg-deb -R "$1" next
    sed -i "/^Version:/s/$/+$0/; /^Depends:/s/$/, lab-microcode/" next/DEBIAN/control
    { echo Package: lab-microcode; grep -E '^(Version|Architecture|Maintainer|Description):' next/DEBIAN/control; } >microcode/DEBIAN/control
    for tree in next microcode; do dpkg-deb -Znone -b $tree $tree-$0.deb; rm -r $tree; done"""


def as_builder(*line):
    """Runs a command with the lab's keyring and clock. apt refuses a signature from its future."""
    lag = clock_lag() if Path("began").exists() else 0
    try:
        run(["env", f"GNUPGHOME={Path.cwd()}/keyring", f"LD_PRELOAD={LIBFAKETIME}", f"FAKETIME=-{lag + 60:.0f}", *line])
    finally:
        subprocess.run(["gpgconf", "--homedir", "keyring", "--kill", "all"])


def publish(packages):
    as_builder(SCRIPT, FOLDER, "lab", *packages)


def create(packages):
    os.mkdir("keyring", 0o700)
    as_builder("gpg", "--batch", "--passphrase", "", "--quick-generate-key", "lab", "ed25519", "sign", "never")
    publish(packages)


def holdfast_packages():
    """Returns the packages of the builds, oldest version first."""
    return sorted(FOLDER.glob("pool/holdfast_*.deb"))


def version_of(package):
    return run(["dpkg-deb", "--field", package, "Version"]).strip()


def publish_rebuild(number):
    run(["sh", "-ec", REBUILD, str(number), holdfast_packages()[-1]])
    packages = [Path(f"{name}-{number}.deb") for name in ("next", "microcode")]
    publish(packages)
    for package in packages:
        package.unlink()


def add_source(server):
    server.run("cat >holdfast.asc", (FOLDER / "holdfast.asc").read_text())
    manual(server, "install -D -m 644 holdfast.asc /etc/apt/keyrings/holdfast.asc")
    manual(server, SOURCE, {"192.0.2.10": "198.51.100.254"})
    manual(server, "apt update", {"update": "update --error-on=any"})
