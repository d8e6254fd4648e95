#!/bin/sh
# Runs the tool that prepares a guest, in a root of its own (docs/design/vms.md#guest-preparation). This script is the first process of
# new namespaces, so all processes and files vanish with it. It ends when its input closes.
#
# usage: sandbox.sh TOOL DOMAIN_XML DISK...
# Each DISK is a file name for QEMU. The tool finds it on the socket /disks/N, counted from 0.
set -eu
tool=$1 domain=$2
shift 2
# Neither Debian nor systemd gives this ID to an account.
user=65527
new=/run
export PATH="$PATH:/usr/sbin:/usr/bin:/sbin:/bin"

trap 'exit 1' TERM
exec 3<&0 </dev/null
{ read -r _ <&3 || kill $$; } &
exec 3<&-

show() {
    [ -e "$1" ] || return 0
    mkdir -p "$new${1%/*}"
    if [ -d "$1" ]; then mkdir -p "$new$1"; else [ -e "$new$1" ] || touch "$new$1"; fi
    mount -n --bind -o ro "$1" "$new$1"
}

# The tool demands 1 GiB of free space, and builds its appliance there.
umask 022
mount -n -t tmpfs -o size=1536M,mode=755,nosuid tmpfs $new
mkdir -p $new/proc $new/disks $new/var/tmp $new/tmp
chmod 1777 $new/var/tmp $new/tmp
mount -n -t proc proc $new/proc
for path in /bin /sbin /lib /lib64; do
    if [ -L $path ]; then cp -P $path $new; else show $path; fi
done
for path in /usr /etc /boot /sys /var/lib/dpkg /var/lib/usbutils /dev/null /dev/zero /dev/random /dev/urandom /dev/kvm \
    "$tool" "${SUPERMIN_KERNEL:-}" "${SUPERMIN_MODULES:-}"; do
    show "$path"
done
ln -s /proc/self/fd $new/dev/fd
printf %s "$domain" >$new/disks/domain.xml

# Each server has one volume. It ignores the tool's trimming, which would only move free blocks into the snapshot.
number=0
for disk; do
    qemu-nbd --fork --persistent --format raw --discard ignore --socket $new/disks/$number "$disk"
    chown $user $new/disks/$number
    number=$((number + 1))
done

group=$(stat -c %g /dev/kvm 2>/dev/null) && [ "$group" != 0 ] || group=$user
chroot $new setpriv --reuid $user --regid $user --groups "$group" --bounding-set -all --inh-caps -all --no-new-privs -- \
    "$tool" --machine-readable=stream:stdout --root single -i libvirtxml /disks/domain.xml &
wait $!

# The appliance never flushes.
for disk; do qemu-io --format raw --cmd flush "$disk"; done
