#!/bin/bash
# usage: HOSTS_FOLDER=FOLDER boot.sh host run --dir .../hostN
#
# Boots a whole host where the harness would start only a daemon. The harness has entered the host's network namespace.
# Killing this process ends every process of the host.
set -euo pipefail
n=${4##*host}
[ "$(ip netns identify)" = "host$n" ]
[ $$ = 1 ] || exec unshare --mount --uts --ipc --pid --kill-child "$0" "$@"

# The network namespace outlives a power cut, but a real host keeps only its network cards.
nft flush ruleset
for link in /sys/class/net/*/; do
    name=$(basename "$link")
    case $name in lo | net | guests) ;; *) ip link delete "$name" 2>/dev/null || true ;; esac
done
ip link set net up

root=$HOSTS_FOLDER/host-$n disk=$HOSTS_FOLDER/disk-$n
mount --bind "$root" "$root"
cd "$root"
mount --bind -o ro "$HOSTS_FOLDER/usr" usr
mount --bind "$4" var/lib/holdfast
mount --bind --mkdir "$disk" ".$disk"
mount -t proc proc proc
# The kernel is the real machine's. A host may set only its own network's options, and a request for a reset is recorded.
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
touch var/sysrq
[ ! -e proc/sysrq-trigger ] || mount --bind var/sysrq proc/sysrq-trigger
mount -t sysfs -o ro sys sys
for folder in run dev; do mount -t tmpfs -o mode=755 $folder $folder; done
for device in /dev/{null,zero,random,urandom,net/tun,kvm}; do [ ! -e "$device" ] || cp -a --parents "$device" .; done
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
mkdir run/machine
pivot_root . run/machine
/usr/bin/umount --lazy /run/machine
exec /usr/bin/env -i PATH=/usr/bin:/usr/sbin /usr/sbin/init
