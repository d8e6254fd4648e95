#!/usr/bin/env bash
# Builds the lab's two systems from Debian's packages: server.img with its kernel, and the guest debian.img.
# It also unpacks Pacemaker's fence agents.
#
# usage: images.sh FOLDER
set -euo pipefail
here=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")") out=$(readlink -m "${1:?the folder to make them in}")
readonly COMMON=systemd,systemd-sysv,udev,kmod,iproute2,openssh-server
# The package's dependencies and recommendations come with the system, because a server has no mirror.
readonly SERVER=$COMMON,linux-image-amd64,dbus,systemd-timesyncd,procps,iputils-ping,curl,qemu-system-x86,qemu-utils,ovmf,swtpm,nftables,ethtool,smartmontools,openvswitch-switch,open-iscsi,multipath-tools,sg3-utils,python3-pexpect,python3-pycurl,cryptsetup-bin,tpm2-tools,e2fsprogs
readonly GUEST=$COMMON,linux-image-cloud-amd64,tiny-initramfs,cloud-init,sudo
mkdir -p "$out"
root=$out/root
trap 'rm -rf --one-file-system "$root"' EXIT

is_current() { [ "$out/$1" -nt "$here/images.sh" ]; }

unpack() {
    local base; base=$out/base-$(cksum <<<"$1" | cut -d ' ' -f 1).tar
    "$here/../fixtures/debian/bootstrap.sh" "$(. /etc/os-release && echo "$VERSION_CODENAME")" apt "$1" "$base"
    rm -rf --one-file-system "$root"
    mkdir "$root"
    tar -xf "$base" --numeric-owner -C "$root"
    # Remove what came from this machine.
    rm -f "$root"/etc/{hostname,resolv.conf,apt/sources.list,apt/apt.conf.d/99mmdebstrap}
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    systemctl --root "$root" --quiet enable systemd-networkd
    systemctl --root "$root" --quiet mask e2scrub_reap.service getty@.service apt-daily{,-upgrade}.timer
}

make_server() {
    unpack "$SERVER"
    [ -e "$out/id_ed25519" ] || ssh-keygen -q -t ed25519 -N '' -C lab -f "$out/id_ed25519"
    chroot "$root" sh -ec 'umask 077; cd ~root; mkdir -p .ssh; cat >.ssh/authorized_keys' <"$out/id_ed25519.pub"
    mkdir -p "$root"/mnt/{backup,lab}
    cat >"$root/etc/fstab" <<END
/dev/vda / ext4 defaults 0 0
backup /mnt/backup 9p trans=virtio,msize=512000 0 0
lab /mnt/lab 9p trans=virtio,msize=512000,ro 0 0
END
    printf '[Time]\nNTP=198.51.100.254\n' >"$root/etc/systemd/timesyncd.conf"
    local network=$root/etc/systemd/network n
    printf '[NetDev]\nName=bond0\nKind=bond\n[Bond]\nMode=active-backup\nMIIMonitorSec=100ms\n' >"$network/bond0.netdev"
    printf '[NetDev]\nName=storage\nKind=vlan\n[VLAN]\nId=10\n' >"$network/storage.netdev"
    printf '[Match]\nName=eth0 eth1\n[Link]\nRequiredForOnline=no\n[Network]\nBond=bond0\n' >"$network/members.network"
    printf '[Match]\nName=eth2\n[Link]\nRequiredForOnline=no\n[Network]\nLinkLocalAddressing=no\nKeepMaster=yes\n' >"$network/guests.network"
    for n in 1 2 3; do
        printf '[Match]\nName=bond0\nKernelCommandLine=lab.server=%s\n[Network]\nAddress=198.51.100.%s/24\nVLAN=storage\nIPv6AcceptRA=no\n' $n $n >"$network/bond0-$n.network"
        printf '[Match]\nName=storage\nKernelCommandLine=lab.server=%s\n[Network]\nAddress=10.0.2.%s/24\nIPv6AcceptRA=no\n' $n $n >"$network/storage-$n.network"
    done
    # Open vSwitch 3.1.0 counts no processor in the first ten seconds after a boot. If it starts then, it passes no frames.
    mkdir -p "$root/etc/systemd/system/ovs-vswitchd.service.d"
    printf '[Service]\nExecStartPre=sh -c "until grep -q ^[0-9][0-9] /proc/uptime; do sleep 1; done"\n' \
        >"$root/etc/systemd/system/ovs-vswitchd.service.d/lab.conf"
    # A small initramfs boots much faster on an emulated CPU.
    echo MODULES=list >"$root/etc/initramfs-tools/conf.d/lab"
    printf '%s\n' virtio_pci virtio_blk ext4 crc32c_generic 9pnet_virtio >>"$root/etc/initramfs-tools/modules"
    chroot "$root" update-initramfs -u >/dev/null 2>&1
    cp "$root"/boot/vmlinuz-* "$out/vmlinuz"
    cp "$root"/boot/initrd.img-* "$out/initrd"
    mkfs.ext4 -q -F -E lazy_itable_init=0 -d "$root" "$out/part" 6G >/dev/null
    mv "$out/part" "$out/server.img"
}

make_guest() {
    unpack "$GUEST"
    systemctl --root "$root" --quiet mask systemd-networkd-wait-online.service
    # An RSA key takes minutes on an emulated CPU.
    printf 'datasource_list: [NoCloud]\nssh_genkeytypes: [ed25519]\nsystem_info: {network: {renderers: [networkd]}}\n' >"$root/etc/cloud/cloud.cfg.d/90-lab.cfg"
    chroot "$root" mktirfs -o /initrd -m no -M no --include-modules=virtio_pci,virtio_blk "$(ls "$root/lib/modules")"
    cat >"$root/syslinux.cfg" <<END
DEFAULT linux
LABEL linux
    LINUX linux
    INITRD initrd
    APPEND root=/dev/vda2 rw console=ttyS0,115200 quiet norandmaps mitigations=off cryptomgr.notests no_timer_check systemd.default_timeout_start_sec=900
END
    mv "$root"/boot/vmlinuz-* "$root/linux"
    rm -f "$out/part"
    truncate -s 512M "$out/part"
    printf '1M,31M,e,*\n32M,,L\n' | sfdisk -q "$out/part"
    dd if=/usr/lib/syslinux/mbr/mbr.bin of="$out/part" conv=notrunc status=none
    mkfs.fat --offset 2048 -h 2048 -F 16 "$out/part" $((31 << 10)) >/dev/null 2>&1
    MTOOLS_SKIP_CHECK=1 mcopy -i "$out/part@@1M" "$root"/{linux,initrd,syslinux.cfg} ::
    syslinux --offset $((1 << 20)) --install "$out/part"
    # Each byte of the image crosses the emulated network twice.
    rm -rf "${root:?}"/{linux,initrd,syslinux.cfg,boot/*} "$root"/usr/share/{doc,man,locale,i18n,info} \
        "$root"/lib/modules/*/kernel/{drivers/{infiniband,net/ethernet,scsi,md},fs/{btrfs,xfs,ocfs2,nfs*,smb,ceph},net/{netfilter,sched,sunrpc}}
    mkfs.ext4 -q -F -b 4096 -E offset=$((32 << 20)),nodiscard -d "$root" "$out/part" 480M >/dev/null
    mv "$out/part" "$out/debian.img"
}

# An installation would bring the clients of several clouds. Since Debian 13, each agent has a package of its own.
unpack_fence_agents() (
    rm -rf --one-file-system "$root" "$out/fence-agents"
    mkdir "$root"
    cd "$root"
    apt-cache pkgnames fence-agents | grep -xE 'fence-agents(-base|-common|-scsi|-mpath)?' |
        xargs apt-get download -q -o APT::Sandbox::User=root >/dev/null
    for package in *.deb; do dpkg -x "$package" .; done
    install -D -t "$out/fence-agents" usr/sbin/fence_{scsi,mpath} usr/share/fence/fencing.py
)

is_current fence-agents || unpack_fence_agents
is_current server.img || make_server
is_current debian.img || make_guest
