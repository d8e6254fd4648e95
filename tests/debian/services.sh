#!/usr/bin/env bash
# Checks that `./x` starts and enables no service, and leaves the running ones alone. It installs all of its packages on a
# clean Debian 12 and 13, each booted in a container without network. `./x test services` calls this script as root.
#
# usage: services.sh TARGET_DIR
set -euo pipefail
here=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
target=${1:?the folder of the build}
# The packages of a minimal server. cron stands for a service that the user runs, and that `./x` needs too.
readonly INCLUDED=systemd,systemd-sysv,dbus,udev,cron,ca-certificates
mkdir -p "$target/services"
work=$(mktemp -d "$target/services/test.XXXXXX")
# shellcheck source=container.sh
. "$here/container.sh"

# Prints the enabled units, the started ones, the init scripts that a boot would start, and the cron jobs.
services() {
    inside systemctl list-unit-files --no-legend --state=enabled | awk '{ print "enabled", $1 }'
    inside systemctl list-units --no-legend --plain --state=active,activating,failed --type=service,socket,timer,path |
        awk '{ print "started", $1 }'
    (cd "$root/etc" && find rc?.d -name 'S*' && find cron.* -type f) | sort
}
is_unchanged() { diff "$work/before" <(services); }
cron_process() { inside systemctl show -P MainPID cron.service; }

for release in $RELEASES; do
    number=${release%:*} name=${release#*:}
    base=$target/services/$name-$(cksum <<<$INCLUDED | cut -d ' ' -f 1).tar
    "$here/bootstrap.sh" "$name" apt $INCLUDED "$base"
    echo "Debian $number"
    mkdir -p "$root/holdfast/packaging"
    tar -xf "$base" --numeric-owner -C "$root"
    cp "$here/../../x" "$root/holdfast/"
    cp -a "$here/../../packaging/no-services" "$root/holdfast/packaging/"
    echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/fast"
    echo 'APT::Get::Download-Only "true";' >"$root/etc/apt/apt.conf.d/download"
    check "the packages are downloaded" offline /holdfast/x dependencies
    # The container has no network, so apt must not give up when it cannot renew its lists.
    echo 'Acquire::Retries "0";' >"$root/etc/apt/apt.conf.d/download"

    # The first boot does more than the later ones.
    boot "$name"
    shut_down
    boot "$name"
    services >"$work/before"
    cron=$(cron_process)
    check "the packages are installed" inside /holdfast/x dependencies
    check "the programs of the tests are there" inside sh -ec 'test -x /usr/sbin/sshd; promtool --version; ovs-vsctl --version'
    check "no service was started or enabled" is_unchanged
    check "cron has gone on" test "$(cron_process)" = "$cron"
    check "two of the packages can be upgraded" inside apt-get -q -y install --reinstall openssh-server prometheus
    check "that has started no service" is_unchanged
    shut_down
    boot "$name"
    check "the next boot has started no service" is_unchanged
    echo "figure: Debian $number has the same $(wc -l <"$work/before") units, init scripts and cron jobs as before"
    shut_down
    rm -rf --one-file-system "$root"
done
