# shellcheck shell=bash
# Installs what the other commands need: Debian's packages, the Rust toolchain, and the tools of the tests.
# Each function skips what is there already. No package gets to start or enable a service.

readonly DENY_VERSION=0.22.3 NEXTEST_VERSION=0.9.155 NODE_VERSION=26
# Time to wait for another apt, such as the daily update of a server that has just booted.
readonly APT_LOCK_SECONDS=900
readonly BUILD_PACKAGES="gcc libc6-dev libcrypt-dev libssl-dev pkg-config ca-certificates curl git"
readonly CLIENT_PACKAGES="qemu-utils qemu-block-extra libnbd-bin libiscsi-bin fio"
readonly VM_PACKAGES="qemu-system-x86 ovmf swtpm syslinux syslinux-common syslinux-efi mtools dosfstools busybox-static cpio kmod"
readonly BROWSER=chromium-headless-shell # the name of both the Debian package and the program
readonly TEST_PACKAGES="genisoimage libiscsi-dev fuse3 systemd iproute2 nftables openssl ethtool procps libxml2-utils cron python3 faketime xz-utils"
readonly SCENARIO_PACKAGES="cryptsetup-bin fdisk systemd-container openvswitch-switch isolinux python3-aiosmtpd python3-venv prometheus prometheus-alertmanager restic rclone openssh-server ansible-core sudo"
readonly INCIDENT_PACKAGES="qemu-utils libiscsi-dev fuse3 e2fsprogs iproute2 nftables ethtool openvswitch-switch procps cron"
readonly LAB_PACKAGES="python3 qemu-utils iproute2 openssh-client dnsmasq-base e2fsprogs fdisk faketime"
readonly PACKAGE_TEST_PACKAGES="mmdebstrap debian-archive-keyring systemd-container procps"

# ---- Debian's packages -------------------------------------------------------------------------------------

install_packages() {
    command -v dpkg-query >/dev/null || fail "this is not Debian or Ubuntu; install the equivalent of these packages: $*"
    # Install twice: qemu-system-x86 removes a qemu-utils of another version, and apt refuses to install both at once.
    install_missing "$@"
    install_missing "$@"
}

# apt can wait for the lock of dpkg, but not for that of its lists.
update_package_lists() {
    local said deadline=$((SECONDS + APT_LOCK_SECONDS))
    until said=$(as_root env LC_ALL=C apt-get update -q 2>&1); do
        [[ $said = *"Could not get lock"* && $SECONDS -lt $deadline ]] || { say "$said" >&2; return 1; }
        sleep 2
    done
}

install_missing() {
    local missing=() package installed
    installed=$(dpkg-query -W -f ' ${Package}=${db:Status-Status} ')
    for package in "$@"; do
        [[ $installed = *" $package=installed "* ]] || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0

    [ "$(id -u)" = 0 ] || command -v sudo >/dev/null || fail "missing: ${missing[*]}; as root: apt-get install ${missing[*]}"
    say "Installing, without starting or enabling a service: ${missing[*]}"
    local log; log=$(mktemp)
    # Debian starts and enables the services of a new package, and needrestart restarts others. Both are kept from that.
    if ! { update_package_lists && as_root env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
        apt-get install -q -y --no-install-recommends -o DPkg::Lock::Timeout=$APT_LOCK_SECONDS \
        -o "DPkg::Path=$root/packaging/no-services:/usr/sbin:/usr/bin:/sbin:/bin" "${missing[@]}"; } >"$log" 2>&1 </dev/null; then
        grep -m 1 -B 8 -A 1 '^dpkg: error' "$log" >&2 || tail -n 5 "$log" >&2
        rm -f "$log"
        fail "missing: ${missing[*]}; get them with: apt-get install ${missing[*]}"
    fi
    rm -f "$log"

    # Since Debian 13, systemd starts these sockets at boot although nobody has enabled them.
    local sockets=()
    [[ " ${missing[*]} " != *" openssh-server "* ]] || sockets+=(sshd-{unix-local,vsock}.socket)
    [[ " ${missing[*]} " != *" systemd-container "* ]] || sockets+=(systemd-importd.socket)
    [ ${#sockets[@]} -gt 0 ] && [ -d /run/systemd/system ] || return 0
    say "Masking ${sockets[*]}"
    as_root systemctl mask --quiet "${sockets[@]}"
}

# Succeeds if apt has this package. A fresh system has no package lists, so they are fetched before the answer is no.
is_available() {
    [ -z "$(apt-cache madison "$1")" ] || return 0
    [ -n "$(apt-cache madison dpkg)" ] || update_package_lists >/dev/null
    [ -n "$(apt-cache madison "$1")" ]
}

install_all_packages() {
    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $CLIENT_PACKAGES $VM_PACKAGES $TEST_PACKAGES $SCENARIO_PACKAGES
    # libvirt's schema has a package of its own since Debian 13.
    if is_available libvirt-common; then install_packages libvirt-common; else install_packages libvirt0; fi
}

# guestfish needs mdadm and lvm2, whose udev rules and cron jobs start by themselves, and which rewrite the boot files.
# A machine that boots gets it only from its user. Without it, one test is listed as skipped.
install_guestfish() {
    [ -d /run/systemd/system ] || install_packages guestfish ntfs-3g
    # supermin needs this folder even with another kernel, and a container lacks it.
    [ -d /lib/modules ] || as_root mkdir /lib/modules
}

# ---- Rust and its tools ------------------------------------------------------------------------------------

toolchain() { sed -n 's/^channel *= *"\(.*\)"/\1/p' rust-toolchain.toml; }

install_toolchain() {
    local want; want=$(toolchain)
    # An earlier run may have installed rustup without adding it to this shell's PATH.
    command -v cargo >/dev/null || PATH=$HOME/.cargo/bin:$PATH
    if cargo --version 2>/dev/null | grep -q " $want "; then return 0; fi
    local how="missing: the Rust toolchain $want; install rustup (https://rustup.rs), then: rustup toolchain install $want"

    if ! command -v rustup >/dev/null; then
        say "Installing rustup and the Rust toolchain $want"
        curl --proto '=https' --tlsv1.2 -sSf --max-time 300 https://sh.rustup.rs 2>/dev/null |
            sh -s -- -y -q --no-modify-path --profile minimal --default-toolchain none >/dev/null 2>&1 || fail "$how"
        PATH=$HOME/.cargo/bin:$PATH
    fi

    rustup toolchain install "$want" --profile minimal --component rustfmt --component clippy >/dev/null 2>&1 || fail "$how"
    cargo --version 2>/dev/null | grep -q " $want " || fail "$how"
}

# Installs version $2 of the cargo tool $1. An unoptimised build is ready much sooner, and is fast enough.
install_cargo_tool() {
    local tool=$1 version=$2 log
    shift 2
    say "Installing $tool $version"
    log=$(mktemp)

    if ! CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=64 \
        CARGO_TARGET_DIR=$(target_dir)/tools \
        cargo install "$tool" --version "$version" --locked "$@" -q >"$log" 2>&1; then
        tail -n 5 "$log" >&2
        rm -f "$log"
        fail "missing: $tool; get it with: cargo install $tool --version $version --locked"
    fi

    rm -f "$log"
    rm -rf "$(target_dir)/tools"
}

# Takes conda-forge's build if it can, because compiling the tool takes minutes.
install_deny() {
    local at; at=$(target_dir)/cargo-deny
    PATH=$PATH:$at/bin
    if command -v cargo-deny >/dev/null; then return 0; fi
    command -v micromamba >/dev/null && micromamba create -q -y -p "$at" --override-channels -c conda-forge cargo-deny >/dev/null ||
        install_cargo_tool cargo-deny $DENY_VERSION --no-default-features
}

# `cargo test` cannot replace nextest: each cluster takes its addresses from the ID of its test's process.
install_nextest() {
    # This command fails if nextest is missing, or older than .config/nextest.toml requires.
    cargo nextest show-config version >/dev/null 2>&1 || install_cargo_tool cargo-nextest $NEXTEST_VERSION
}

# ---- servers and clients for the tests ---------------------------------------------------------------------

# Provides the S3 server for the tests of backups in $1. Debian has none. Without it, that test is listed as skipped.
install_s3_server() {
    local at=$1
    if command -v weed >/dev/null || ! command -v micromamba >/dev/null; then return 0; fi
    say "Installing SeaweedFS"
    micromamba create -q -y -p "$at" --override-channels -c conda-forge seaweedfs >/dev/null || say "SeaweedFS could not be installed"
}

# Unpacks Postfix for the tests of mail. Installing it would remove the machine's own mail server, and take over sendmail.
unpack_postfix() {
    local at; at=$(target_dir)/postfix
    if [ ! -e "$at/libraries" ]; then
        say "Unpacking Postfix"
        rm -rf "$at" && mkdir -p "$at"
        is_available postfix && (cd "$at" && apt-get download -q postfix >/dev/null 2>&1 && dpkg-deb -x postfix_*.deb .) ||
            fail "Postfix could not be unpacked; try: apt-get download postfix"
        dpkg-deb -f "$at"/postfix_*.deb Depends | grep -o '\blib[^ ,]*' >"$at/libraries"
    fi
    # shellcheck disable=SC2046 # a list of words
    install_packages $(cat "$at/libraries")
}

# Provides the programs $1, as the file $2 pins them, in the folder $3. $4 is a module that proves the installation whole.
install_python_programs() {
    local pins=$2 at=$3
    if cmp -s "$pins" "$at/requirements.txt" && "$at/bin/python" -c "import $4" 2>/dev/null; then return 0; fi
    install_packages python3-venv
    say "Installing $1"
    python3 -m venv --clear "$at" && "$at/bin/pip" install -q -r "$pins" || fail "$1 could not be installed"
    cp "$pins" "$at/"
}

# Provides openapi-python-client, whose client a test runs against a cluster.
install_client_generator() {
    install_python_programs openapi-python-client tests/fixtures/python/requirements.txt "$(target_dir)/openapi-python-client" openapi_python_client
}

# Debian's own Node.js is too old.
require_node() {
    local version; version=$(node --version 2>/dev/null) || version=v0
    version=${version%%.*}
    [ "${version#v}" -ge $NODE_VERSION ] && command -v npm >/dev/null ||
        fail "missing: Node.js $NODE_VERSION or later, with npm; get it from https://nodejs.org"
}

install_login_provider() {
    local at pins=tests/fixtures/oidc/package-lock.json; at=$(target_dir)/oidc-provider
    require_node
    if cmp -s $pins "$at/installed"; then return 0; fi

    say "Installing oidc-provider"
    mkdir -p "$at" && cp tests/fixtures/oidc/{.npmrc,package.json} $pins "$at/"
    (cd "$at" && npm ci --no-audit --no-fund --loglevel=error) || fail "npm cannot install the packages in $pins"
    cp $pins "$at/installed"
}
