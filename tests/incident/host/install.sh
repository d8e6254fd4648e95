#!/bin/bash
# usage: install.sh FOLDER HOLDFAST HOSTS
#
# Installs a small system for each host into FOLDER/host-N. The hosts share FOLDER/usr. They get this machine's
# programs, but none of its configuration, jobs or logs.
set -euo pipefail
umask 022
here=$(dirname "$(readlink -f "$0")") holdfast=$(readlink -f "$2")
mkdir "$1/system"
cd "$1/system"
mkdir -p usr/{bin,sbin,lib,lib64,share} etc/{cron.d,cron.hourly,pam.d,openvswitch} dev proc sys run tmp root \
    var/{log/openvswitch,spool/cron/crontabs,lib/{holdfast,dpkg/info}}
ln -s usr/{bin,sbin,lib,lib64} .
ln -s /run var/run

for program in sh busybox cat cp chmod df env free head hostname mkdir ps setsid sleep setpriv unshare qemu-nbd touch umount ip bridge tc nft \
    ethtool ovs-{appctl,ofctl,vsctl,vswitchd} ovsdb-server qemu-system-x86_64 qemu-img wipefs partx timeout; do
    cp "$(type -P "$program" || echo "$program")" usr/bin/
done
cp "$holdfast" usr/bin/holdfast
cp "${holdfast%/*}"/holdfast-{guard,diagnose} usr/bin/
shopt -s nullglob
modules=(/usr/lib/*/security/pam_permit.so /usr/lib/*/qemu/{accel-tcg-x86_64,hw-display-virtio-{gpu,gpu-pci,vga}}.so)
{ ldd usr/bin/* "${modules[@]}" 2>/dev/null || true; } | grep -oP '/\S+(?= \(0x)' | sed 's,^/lib,/usr/lib,' | sort -u |
    xargs cp --parents -t . "${modules[@]}"
cp -a --parents /usr/share/{qemu,seabios} /usr/lib/ipx[e]/qemu .
install /usr/sbin/cron "$here/init" "$here/storage.sh" usr/sbin/

echo 'root:x:0:0::/root:/bin/sh' >etc/passwd
printf '%s\n' root:x:0: crontab:x:1: >etc/group
printf '%s required pam_permit.so\n' auth account session | tee etc/pam.d/other >etc/pam.d/cron
echo Etc/UTC >etc/timezone
touch etc/{simulated-host,resolv.conf,hosts}
cat >etc/crontab <<'END'
SHELL=/bin/sh
@reboot root touch /run/cron-works
END
ovsdb-tool create etc/openvswitch/conf.db /usr/share/openvswitch/vswitch.ovsschema

# The guard asks dpkg's database what belongs on a host, so the system is one package.
find usr -type f -exec md5sum {} + >var/lib/dpkg/info/system.md5sums
find usr etc -printf '/%p\n' >var/lib/dpkg/info/system.list
{
    printf '%s\n' 'Package: system' 'Status: install ok installed' 'Version: 1' 'Conffiles:'
    md5sum etc/crontab etc/pam.d/* | awk '{ print " /" $2, $1 }'
} >var/lib/dpkg/status

mv usr ..
mkdir usr
for n in $(seq "$3"); do
    cp -a . "../host-$n"
    echo "host-$n" >"../host-$n/etc/hostname"
done
