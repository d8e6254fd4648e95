#!/usr/bin/env bash
# Installs, uses, upgrades and removes the package on a clean Debian 12 and 13. `./x test package` calls this script
# as root.
#
# usage: test.sh TARGET_DIR REPOSITORY
# REPOSITORY is the result of `./x package`, with one package.
#
# The test also runs a VM from TARGET_DIR/images/tiny.img, which images/tiny/make.sh builds.
#
# mmdebstrap builds each base system once from this host's mirror, cached as TARGET_DIR/package/base-NAME-*.tar. The
# test works on a copy: first without systemd, as in an image build, then booted in a container without network. All
# processes that it starts exit with it.
set -euo pipefail
target=${1:?the folder of the build} signed=${2:?the signed repository}
package=$(readlink -e "$signed"/pool/holdfast_*.deb)
# Packages added to the base system: init, tools that read our files, an initiator, and our recommended packages.
readonly INCLUDED=systemd,systemd-sysv,udev,man-db,needrestart,libnbd-bin,qemu-system-x86,qemu-utils
readonly DATA=/var/lib/holdfast WRITTEN_BYTES=4194304 REPOSITORY=/var/tmp/repository SIGNED=/var/tmp/signed KEY=/etc/apt/keyrings/holdfast.asc
work=$(mktemp -d "$target/package/test.XXXXXX") image=$target/images/tiny.img
# shellcheck source=../tests/fixtures/debian/container.sh
. "$(dirname "$0")/../tests/fixtures/debian/container.sh"

base() { echo "$target/package/base-$1-$(cksum <<<"$INCLUDED" | cut -d ' ' -f 1).tar"; }

# ---- checks ----------------------------------------------------------------------------------------------

apt() { local where=$1; shift; "$where" apt-get -q -y -o APT::Sandbox::User=root "$@"; }
install() { apt "$1" install --reinstall holdfast; }
# Succeeds if apt refuses the repository while these files of it have one more byte.
refuses_changed() {
    local file
    for file; do echo >>"$root$SIGNED/$file"; done
    rm -f "$root"/var/lib/apt/lists/*signed*
    { apt offline update --error-on=any && apt offline install --download-only holdfast; } 2>&1 | tee "$work/refusal" && return 1
    truncate -s -1 "${@/#/$root$SIGNED/}"
    # The apt of Debian 13 names no reason for a local file.
    grep -F "Failed to fetch copy:$SIGNED/" "$work/refusal"
}
archives_are_signed() (
    gpg --dearmor <"$signed/holdfast.asc" >"$work/key.gpg" && cd "$signed/downloads" &&
        gpgv --keyring "$work/key.gpg" --output - ../SHA256SUMS.asc | sha256sum --check | grep -cE '^(terraform-provider|holdfast-cluster)-.*: OK' | grep -x 2
)
files() { # lists the system's files, except those that every installation changes
    (cd "$root" && find . -xdev \( -path ./proc -o -path ./sys -o -path ./dev -o -path ./run -o -path ./tmp -o -path ./var/tmp \
        -o -path ./var/log -o -path ./var/cache -o -path ./var/lib/apt -o -path ./var/lib/dpkg -o -path ./var/lib/systemd \
        -o -path ./var/backups -o -path .$DATA -o -path .$DATA-guard \) -prune -o -print | sort)
}
nothing_else_is_left() { diff "$work/before" <(files); }

a_page_for_each_command() {
    local page pages
    pages=$(inside holdfast --help | awk '/^Options:/ { done = 1 } !done && /^  [a-z]/ { print "holdfast-" $1 }')
    [ -n "$pages" ] || return 1
    for page in holdfast $pages holdfast-host-run; do
        inside man "$page" | grep SYNOPSIS || { echo "no page $page"; return 1; }
    done
}
completions() {
    inside bash -c '. /usr/share/bash-completion/completions/holdfast && complete -p holdfast' &&
        [ -s "$root/usr/share/zsh/vendor-completions/_holdfast" ] && [ -s "$root/usr/share/fish/vendor_completions.d/holdfast.fish" ]
}
manual_links_work() {
    local docs=$root/usr/share/doc/holdfast/docs page link
    for page in "$docs/README.md" "$docs"/manual/*.md; do
        [ -s "$page" ] || { echo "$page is missing"; return 1; }
        while read -r link; do
            [ -e "${page%/*}/$link" ] || { echo "$page has a broken link to $link"; return 1; }
        done < <(grep -oP '\]\(\K[^)#:]+(?=[)#])' "$page")
    done
}
# By default, systemd gives up on a unit after 5 starts within 10 seconds.
failed_repeatedly() { [ "$(inside systemctl show -P NRestarts holdfast.service)" -ge 10 ]; }
idle() { [ "$(inside systemctl is-enabled holdfast.service)" = "${1:-disabled}" ] && not inside systemctl is-active holdfast.{service,socket}; }
daemon() { inside systemctl show -P MainPID holdfast.service; }
socket_since() { inside systemctl show -P InvocationID holdfast.socket; }
volume_has_it() { inside sh -c "cd /var/tmp && rm -f read && nbdcopy nbd://127.0.0.1/demo read && cmp -n $WRITTEN_BYTES written read"; }
restarted() { [ "$(daemon)" != "$1" ] && inside systemctl is-active holdfast.service; }
unit() { inside systemctl show -P MainPID 'holdfast-vm-web-*.service'; }
runs() { inside holdfast vm show web | grep -x 'state *running'; }
has_a_user_of_its_own() { [ "$(inside stat -c %u "/proc/$(unit)")" -ge 61184 ]; } # the first UID of systemd's dynamic users
has_a_group_of_its_own() { [ "$(inside stat -c %g "/proc/$(unit)")" -ge 2010000000 ]; } # shell/qemu/src/unit.rs
no_unit() { [ -z "$(inside systemctl list-units --all --no-legend 'holdfast-vm-*')" ]; }
goes_on() { [ "$(unit)" = "$1" ] && until_it_does runs; }
# Replaces the C library as an upgrade does, and lets needrestart restart what uses the old one, as Ubuntu does.
needrestart_spares_it() {
    inside sh -c 'cd /usr/lib/*-linux-gnu && cp -p libc.so.6 new && mv new libc.so.6' &&
        inside needrestart -r a -l 2>&1 | tee /dev/stderr | sed -n '/being deferred/,$p' | grep holdfast-vm-web
}
runs_before_guests() { [ "$(inside cut -d ' ' -f 19 "/proc/$(daemon)/stat")" = -10 ]; }
no_process_is_suspect() {
    local found; found=$(inside holdfast guard check --json || true)
    grep -q '"findings"' <<<"$found" && ! grep -A3 -E '"(process|listener)-unexplained"' <<<"$found"
}
guest_said() { grep -r --include=console.log "$1" "$root$DATA/vms"; }
# Shows the reason for a failure, because the container is deleted afterwards.
guest_has_powered_down() {
    guest_said "Power down" && return
    tail -n 4 "$root$DATA"/vms/*/{console,qemu}.log
    journalctl --root "$root" --no-pager -o short-precise | grep -i holdfast | tail -n 20
    return 1
}
purged_with_a_word() { apt inside purge holdfast | tee /dev/stderr | grep "stays in $DATA"; }

# ---- holdfast cluster update -----------------------------------------------------------------------------

pack() {
    mkdir -p "$root$REPOSITORY/$1"
    dpkg-deb -Znone -b "$work/next" "$root$REPOSITORY/$1/package.deb" >/dev/null
    rm -r "$work/next"
    (cd "$root$REPOSITORY" && dpkg-scanpackages "$1" 2>/dev/null >"$1.entry" && cat ./*.entry >Packages)
}
# usage: offer NAME VERSION [CONTROL_FIELD [POSTINST]]. The package has only the configuration file /etc/NAME.
offer() {
    mkdir -p "$work"/next/{DEBIAN,etc}
    printf '%s\n' "Package: $1" "Version: $2" "Architecture: all" "Maintainer: Holdfast <holdfast@localhost>" \
        "Description: test" ${3:+"$3"} >"$work/next/DEBIAN/control"
    printf '#!/bin/sh\n%s\n' "${4:-}" >"$work/next/DEBIAN/postinst"
    chmod 755 "$work"/next/DEBIAN{,/postinst}
    echo "$2" >"$work/next/etc/$1"
    echo "/etc/$1" >"$work/next/DEBIAN/conffiles"
    pack "$1"
}
offer_newer_holdfast() {
    dpkg-deb -R "$package" "$work/next"
    sed -i '/^Version:/s/$/+1/' "$work/next/DEBIAN/control"
    pack holdfast
}
refuses_version_0_1() {
    dpkg-deb -R "$package" "$work/old"
    sed -i 's/^Version:.*/Version: 0.1.0/' "$work/old/DEBIAN/control"
    dpkg-deb -Znone -b "$work/old" "$root/var/tmp/holdfast_0.1.0_amd64.deb" && rm -r "$work/old" &&
        { apt inside install --allow-downgrades /var/tmp/holdfast_0.1.0_amd64.deb 2>&1 || true; } | grep 'could not start on this host' &&
        not has_versions 0.1.0 holdfast
}
update() { inside timeout 900 holdfast cluster update --yes "$@"; }
update_stops_with() { not update "${@:2}" && update --status | grep "has stopped: .*$1"; }
# Succeeds if the update's status has all these fields.
update_has() {
    local status field
    status=$(update --status --json | tr -d ' "' | tr ',{}' '\n') && echo "$status" || return 1
    for field; do grep -qx "$field" <<<"$status" || return 1; done
}
# shellcheck disable=SC2016 # dpkg-query expands this
has_versions() { [ "$(inside dpkg-query -W -f '${Version}' "${@:2}")" = "$1" ]; }
waited_for_a_lock() { inside journalctl -u holdfast-update | grep 'Could not get lock'; }
# Keeps another dpkg at work until the update has met its lock.
update_beside_dpkg() {
    offer test-slow 1 "" "touch /run/slow; while [ -e /run/slow ]; do sleep 0.2; done"
    approved dpkg -i $REPOSITORY/test-slow/package.deb &
    until_it_does inside test -e /run/slow || return 1
    update "$@" &
    until_it_does waited_for_a_lock && inside rm /run/slow && wait $!
}
# systemd-nspawn exits with 133 when its system asks for a reboot.
update_reboots() {
    local status=0
    # A shutdown suspends all processes for a moment, and nsenter would stay suspended.
    inside systemd-run holdfast cluster update --yes "$@"
    until_it_does not kill -0 "$container" || { update --status; return 1; }
    wait "$container" || status=$?
    container=""
    [ $status = 133 ]
}
# Runs a command under an approval. The guard would report a stranger's run of dpkg.
approved() { inside holdfast guard expect --reason test -- "$@"; }
# An unsigned source from a stranger is critical, and an update waits while such a finding is open.
use_source() { approved sh -c "echo 'deb $1 ./' >/etc/apt/sources.list"; }

# Updates a host on which the VM runs, first without a reboot.
test_update() {
    local old machine opened name
    old=$(daemon) machine=$(unit) opened=$(socket_since)
    for name in edited greedy held rival; do offer test-$name 1; done
    check "four other packages are installed" approved sh -ec "dpkg -i $REPOSITORY/*/package.deb; apt-mark hold test-held; echo mine >/etc/test-edited"
    check "a mirror is set" use_source http://user:swordfish@127.0.0.1:9/swordfish
    check "an unreachable mirror stops an update" update_stops_with "could not fetch.*(a source)"
    check "the reason has no secret of that mirror" not grep swordfish <(update --status)

    check "an unsigned source is set" use_source "[trusted=yes] file:$REPOSITORY"
    offer test-edited 2
    offer test-greedy 2 "Conflicts: test-rival"
    offer test-held 2
    offer_newer_holdfast
    check "the update waits for another dpkg, and then upgrades Holdfast itself" update_beside_dpkg --resume
    check "it has counted the packages" update_has installed:2 kept_back:2 needs_reboot:false
    check "it has removed nothing, and has left the held package" has_versions 2111 test-{edited,greedy,held,rival}
    check "it has kept an edited configuration file" grep -x mine "$root/etc/test-edited"
    check "the daemon was restarted by it" restarted "$old"
    check "its sockets stayed open" [ "$(socket_since)" = "$opened" ]
    check "the volume has what was written" volume_has_it
    check "the virtual machine has gone on" goes_on "$machine"
    check "the guard explains every process after the upgrade" no_process_is_suspect

    offer linux-image-test 1 "" "test -e /run/mended"
    offer test-edited 3 "Depends: linux-image-test"
    check "a new kernel that fails stops an update" update_stops_with "error processing package linux-image-test" --allow-downtime
    check "the guest is up" until_it_does guest_said "web, generation"
    shut_down
    check "the guest shut down with its host" guest_has_powered_down
    boot "$1"
    check "the update is still stopped after a boot" until_it_does update_has state:stopped
    check "the incomplete kernel does not pass for up to date" update_stops_with "incomplete: linux-image-test" --resume
    check "the kernel is mended" approved sh -ec 'touch /run/mended; dpkg --configure -a --force-confold'
    check "the update then reboots the host" update_reboots --resume
    boot "$1"
    check "the update ends after the boot" until_it_does update_has state:done rebooted:true
    check "the virtual machine runs again" until_it_does runs
    check "one more update goes through" update
    check "it has found nothing to do" update_has installed:0 rebooted:false needs_reboot:false
    offer linux-image-test 2
    check "a kernel is installed by hand" approved dpkg -i $REPOSITORY/linux-image-test/package.deb
    check "an update that must not reboot goes through" update --reboot never --allow-downtime
    check "it says that a reboot is due" update_has installed:0 rebooted:false needs_reboot:true
    check "the guard has no finding after these updates" inside holdfast guard check
    check "the other packages are purged" inside dpkg --purge --force-hold test-{edited,greedy,held,rival,slow} linux-image-test
}

# ---- the package's life ----------------------------------------------------------------------------------

test_release() {
    local old machine
    mkdir "$root"
    tar -xf "$(base "$1")" --numeric-owner -C "$root"
    cp -r "$signed" "$root$SIGNED"
    cp "$image" "$root/var/tmp/"

    echo "deb [signed-by=$KEY] copy:$SIGNED ./" >"$root/etc/apt/sources.list.d/holdfast.list"
    cp "$root"/etc/apt/trusted.gpg.d/debian-archive-"$1"-stable.asc "$root$KEY"
    check "apt refuses the repository under another key" not apt offline update --error-on=any
    cp "$signed/holdfast.asc" "$root$KEY"
    # If only one form of the list is changed, apt may take the other.
    check "apt refuses a changed list of packages" refuses_changed Packages Packages.gz
    check "apt refuses a changed package" refuses_changed "pool/${package##*/}"
    check "apt accepts the repository" apt offline update --error-on=any
    check "the archives of the provider and the collection are signed" archives_are_signed
    check "it installs, with what it depends on, where no systemd runs" install offline
    check "curl, which sends alarms, was installed with it" offline curl --version
    check "it starts there, and says its version" offline holdfast --version
    check "it can be purged there" apt offline purge holdfast

    boot "$1"
    files >"$work/before"
    check "it installs" install inside
    check "nothing is started or enabled on a host that was not set up" idle
    check "its files are as they were packed" inside dpkg --verify holdfast
    check "systemd finds no fault with the units" inside systemd-analyze verify --man=no holdfast.service holdfast.socket holdfast-{guard,guard-repair,update}.service
    check "the rule for open-iscsi's disks is in place" inside test -s /usr/lib/udev/rules.d/60-holdfast.rules
    check "each command has a manual page" a_page_for_each_command
    check "the manual is installed, and its links work" manual_links_work
    check "shells complete it" completions
    check "the analyser is found" inside holdfast diagnose rule ls

    check "the units can be started before the host is set up" inside systemctl start --no-block holdfast.{socket,service}
    check "the daemon then fails repeatedly" until_it_does failed_repeatedly
    check "a cluster is made" inside holdfast init --addr 127.0.0.1 --disk $DATA/disk0:1G
    check "the daemon recovers by itself" until_it_does inside holdfast status
    check "the socket unit has survived the failures" inside systemctl is-active holdfast.socket
    check "the daemon stops" inside systemctl stop holdfast.service
    check "its sockets close with it" until_it_does not inside systemctl is-active holdfast.socket
    check "its units start" inside systemctl enable --now holdfast.socket holdfast.service
    check "the daemon answers" until_it_does inside holdfast status
    check "the guard has started with it" until_it_does inside holdfast guard changes /etc/passwd
    check "the guard finds nothing on a fresh host" inside holdfast guard check
    check "apt refuses a version that could not read the cluster's formats" refuses_version_0_1
    check "a volume is made" inside holdfast volume create demo --size 64M --copies 1
    head -c $WRITTEN_BYTES /dev/urandom >"$root/var/tmp/written"
    check "it is written" inside nbdcopy /var/tmp/written nbd://127.0.0.1/demo
    check "it is read" volume_has_it
    check "a backup target is added" inside holdfast backup target add $DATA/backups
    check "its password is confirmed" inside holdfast backup target password default --stored
    check "the volume is backed up" inside holdfast backup create demo

    check "an image is made" inside holdfast image add tiny /var/tmp/tiny.img
    check "a virtual machine is made of it" inside holdfast vm run tiny web --memory 128M
    check "it runs" until_it_does runs
    check "it is a unit with a user of its own" has_a_user_of_its_own
    check "it has a group of its own" has_a_group_of_its_own

    test_update "$1"

    old=$(daemon) machine=$(unit)
    check "needrestart notices the virtual machine, and spares it" needrestart_spares_it
    check "the virtual machine has gone on" goes_on "$machine"
    check "the daemon has gone on" not restarted "$old"
    check "the daemon has priority over guests" runs_before_guests

    check "the virtual machine can be deleted" inside holdfast vm rm web --force --yes
    check "no unit is left of it" until_it_does no_unit

    check "it can be removed" apt inside remove holdfast
    check "no daemon is left" not inside pgrep -x holdfast
    check "no guard is left" not inside pgrep -x holdfast-guard
    check "no program is left" not inside test -e /usr/bin/holdfast
    check "it installs again, and leaves the start to the operator" install inside
    check "nothing was started" idle enabled
    check "the daemon starts" inside systemctl start holdfast.socket holdfast.service
    check "the volume still has what was written" until_it_does volume_has_it

    check "it can be purged under a running daemon, and says where the data lies" purged_with_a_word
    check "the data is still there" inside test -s $DATA/holdfast.toml -a -s $DATA/disk0
    check "nothing else is" nothing_else_is_left
    shut_down
    rm -rf --one-file-system "$root"
}

[ "$(id -u)" = 0 ] || fail "the test boots containers: it runs as root"
[ -e "$image" ] || fail "$image is missing: images/tiny/make.sh makes it"
built_on=$(. /etc/os-release && [ "$ID" = debian ] && echo "$VERSION_ID") || built_on=0
for release in $RELEASES; do
    number=${release%:*} name=${release#*:}
    if [ "$number" -lt "$built_on" ]; then
        echo "Debian $number: not tested; a package runs on the release that it was built on and on later ones"
        continue
    fi
    "$(dirname "$0")/../tests/fixtures/debian/bootstrap.sh" "$name" apt $INCLUDED "$(base "$name")"
    echo "Debian $number"
    test_release "$name"
    echo "figure: Debian $number: the package was installed from the signed repository, updated with a reboot, and purged"
done
echo "${package##*/} holds on every release that was tested"
