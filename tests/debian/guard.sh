#!/usr/bin/env bash
# Checks that the guard is silent on fresh Debian 12 and 13, during ordinary administration, and during the upgrade from
# one to the other. Then times a tree of 200,000 files. `./x test guard-debian` calls this script as root.
#
# usage: guard.sh TARGET_DIR PROGRAM
#
# Each change is judged twice: by a guard that watches, and by one that has only a baseline from before.
set -euo pipefail
target=${1:?the folder of the build} program=${2:?the path of holdfast-guard}
readonly INCLUDED=cron,anacron,openssh-server,sudo,systemd-sysv,dbus,logrotate,python3-minimal
readonly FILES=200000 GOAL_SECONDS=60
mkdir -p "$target/guard"
work=$(mktemp -d "$target/guard/test.XXXXXX") watcher=""
root=$work/root

stop_watching() { [ -z "$watcher" ] || { kill "$watcher"; wait "$watcher"; watcher=""; }; }
trap 'stop_watching; rm -rf --one-file-system "$work"' EXIT
trap 'exit 130' INT TERM
fail() { printf 'guard: %s\n' "$1" >&2; exit 1; }
guard() { "$program" "$@"; }

# Runs a script in the tree.
inside() {
    unshare --mount --pid --fork --mount-proc="$root/proc" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8 \
        DEBIAN_FRONTEND=noninteractive SYSTEMD_OFFLINE=1 chroot "$root" sh -ec "$1" >"$work/log" 2>&1 </dev/null ||
        { tail -n 20 "$work/log" >&2; fail "a command failed in the tree"; }
}

is_silent() {
    local state
    for state in unwatched watched; do
        guard check "$root" --state "$work/$state" >"$work/report" || { head -n 100 "$work/report" >&2; fail "$1: the $state guard has findings"; }
    done
    ! grep -E '^(warning|critical) ' "$work/watch.log" >&2 || fail "$1: the watching guard had findings meanwhile"
    echo "figure: $release: no finding after $1 ($(head -n 1 "$work/report" | cut -d ' ' -f 2-))"
}

start() {
    local base; base=$target/guard/$1-$(cksum <<<"$INCLUDED" | cut -d ' ' -f 1).tar
    "$(dirname "$0")/bootstrap.sh" "$1" important $INCLUDED "$base"
    stop_watching
    rm -rf --one-file-system "$root" "$work"/{watched,unwatched}
    mkdir "$root"
    tar -xf "$base" --numeric-owner --xattrs --xattrs-include='*' -C "$root"
    echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/fast"
    release=$1
    guard baseline "$root" --state "$work/unwatched" >/dev/null
    : >"$work/watch.log"
    "$program" watch "$root" --state "$work/watched" --socket "$work/socket" 2>"$work/watch.log" &
    watcher=$!
    until grep -q '^watching' "$work/watch.log"; do kill -0 $watcher || fail "the guard did not start"; sleep 0.1; done
    is_silent "a fresh installation"
}

administer() {
    inside '
        apt-get update
        apt-get install -y --no-install-recommends chrony lvm2 rsyslog vim at libpam-pwquality smartmontools
        apt-get reinstall -y cron sudo
        apt-get remove -y at
        apt-get purge -y smartmontools
        update-alternatives --set editor /usr/bin/vim.basic
        systemctl disable chrony; systemctl enable chrony fstrim.timer; systemctl mask apt-daily.timer
        useradd -m -s /bin/bash -G users alice; adduser --system --group service
        ln -sf /usr/share/zoneinfo/Europe/Berlin /etc/localtime
        echo host-1 >/etc/hostname; echo "10.0.0.2 host-2" >>/etc/hosts; echo "/dev/sdb /srv ext4 defaults 0 2" >>/etc/fstab
        printf "PasswordAuthentication no\nClientAliveInterval 60\n" >>/etc/ssh/sshd_config
        echo "vm.swappiness = 10" >/etc/sysctl.d/90-local.conf
        mkdir /etc/systemd/system/cron.service.d
        printf "[Service]\nLimitNOFILE=65536\n" >/etc/systemd/system/cron.service.d/limits.conf
        sed -i "s/^17 /23 /; 1i # spread over the hour" /etc/crontab; cp /etc/crontab /etc/crontab.bak
        sed -i "s/^# \(alias\|export LS\|eval\)/\1/" ~root/.bashrc; echo "export EDITOR=vim" >>/etc/bash.bashrc
        sed -i s/weekly/daily/ /etc/logrotate.conf; touch /usr/bin/*; ldconfig'
    is_silent "installing, removing and ordinary administration"
}

upgrade() {
    inside '
        sed -i s/bookworm/trixie/ /etc/apt/sources.list
        apt-get update
        apt-get dist-upgrade -y -o Dpkg::Options::=--force-confold
        apt-get autoremove -y --purge'
    is_silent "the upgrade to Debian 13"
}

# The silence above means something only if the same guards can speak.
plant() {
    inside 'cp /bin/true /usr/sbin/cron'
    ! guard check "$root" --state "$work/watched" >"$work/report" && grep -q 'program-changed  /usr/sbin/cron' "$work/report" ||
        fail "a changed program was not found"
    echo "  ok  a changed program is found"
}

time_many_files() {
    stop_watching
    local folder command began have; have=$(find "$root" -xdev -type f | wc -l)
    mkdir "$root/usr/lib/many"
    for folder in $(seq $(((FILES - have + 999) / 1000))); do
        mkdir "$root/usr/lib/many/$folder"
        head -c 8000K /dev/urandom | split -b 8K -a 3 - "$root/usr/lib/many/$folder/"
    done
    (cd "$root" && find usr/lib/many -type f -print0 | xargs -0 md5sum) >"$root/var/lib/dpkg/info/many.md5sums"
    printf 'Package: many\nStatus: install ok installed\nVersion: 1\n\n' >>"$root/var/lib/dpkg/status"
    echo "figure: $(find "$root" -xdev -type f | wc -l) files, $(du -shx "$root" | cut -f 1), not in the page cache (goal: $GOAL_SECONDS s)"
    for command in baseline check; do
        sync; echo 3 >/proc/sys/vm/drop_caches
        began=$SECONDS
        guard $command "$root" --state "$work/many" >/dev/null || [ $? = 1 ]
        echo "figure: $command: $((SECONDS - began)) s"
        [ $((SECONDS - began)) -lt $GOAL_SECONDS ] || fail "$command missed its goal"
    done
}

[ "$(id -u)" = 0 ] || fail "the test changes into other root folders: it runs as root"
start trixie
administer
start bookworm
administer
upgrade
plant
time_many_files
