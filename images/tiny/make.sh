#!/usr/bin/env bash
# Builds tiny.img, a disk that boots a small Linux with the distribution's kernel, for demonstrations and tests.
# Needs the project's Rust toolchain and these packages: busybox-static cpio dosfstools kmod mtools syslinux
# syslinux-common syslinux-efi.
# The guest's packages are only unpacked, so the script does not need root.
set -euo pipefail
here=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
out=$(readlink -m "${1:?the folder to make it in}")
[ ! -e "$out/tiny.img" ] || [ -n "$(find "$here" -type f -newer "$out/tiny.img")" ] || exit 0
mkdir -p "$out"
work=$out/tiny.part
rm -rf "$work"
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/{unpacked,guest/{bin,lib/modules,proc,sys,dev,run,tmp,mnt}}
cd "$work"
export PATH=$PATH:/usr/sbin:/sbin

# Prints the dependencies of package $1 whose names are $2 followed by a version.
find_dependency() { apt-cache depends "$1" 2>/dev/null | sed -n "s/^ *Depends: \($2[0-9].*\)/\1/p"; }
image=$(find_dependency linux-image-cloud-amd64 linux-image-)
[ -n "$image" ] || image=$(find_dependency linux-image-virtual linux-image-) # Ubuntu
# Ubuntu has the modules in a package of their own.
# shellcheck disable=SC2046
apt-get download -q -o APT::Sandbox::User=root "$image" $(find_dependency "$image" linux-modules-) >/dev/null
for package in *.deb; do dpkg -x "$package" unpacked; done

release=${image#linux-image-}
# Distributions differ in whether modules are found below /lib or /usr/lib: here both are the same.
mkdir -p all/lib/modules
ln -s . all/usr
ln -s . guest/usr
mv "$(find unpacked -path "*/modules/$release")" all/lib/modules/
depmod -b all "$release"
mkdir "guest/lib/modules/$release"
for module in virtio_pci virtio_blk virtio_net virtio_scsi sd_mod virtio_console virtio_rng qemu_fw_cfg button evdev efivarfs \
    pvpanic-mmio vmw_pvscsi vmxnet3; do
    modprobe -d all -S "$release" --show-depends "$module"
done | awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | xargs cp -t "guest/lib/modules/$release"
find guest -name '*.ko.xz' -exec xz -d {} +
find guest -name '*.ko.zst' -exec zstd -q -d --rm {} +
cp all/lib/modules/"$release"/modules.{order,builtin*} "guest/lib/modules/$release/"
depmod -b guest "$release"
find guest -name 'modules.*' ! -name modules.dep ! -name modules.alias -delete

# Run rustc inside the source tree, so that rustup picks the project's toolchain.
(cd "$here" && rustc --edition 2024 -O -C target-feature=+crt-static -C panic=abort -C strip=symbols disk.rs \
    -o "$work/guest/bin/disk")
cp "$(command -v busybox)" guest/bin/
for applet in $(busybox --list | grep -vx busybox); do ln -s busybox "guest/bin/$applet"; done
cp -r "$here/etc" guest/
echo 'root:x:0:0::/:/bin/sh' >guest/etc/passwd
cp "$here/init" guest/init
(cd guest && find . | cpio -o -H newc -R 0:0 --quiet) | gzip -9 >initramfs

skipped=$(grep -v '^#' "$here/kernel-options" | xargs)
cat >syslinux.cfg <<END
DEFAULT linux
LABEL linux
    LINUX vmlinuz
    INITRD initramfs
    APPEND console=tty0 console=ttyS0,115200 quiet panic=5 maxcpus=1 $skipped
END
cp unpacked/boot/vmlinuz-* vmlinuz
# The file system fills the image except for the last block. The disk checker (disk.rs) uses that block, and finds it
# from the file system's size.
size=$(($(cat vmlinuz initramfs | wc -c) / 1048576 + 2))
truncate -s $((size * 1048576 - 4096)) tiny.img
mkfs.fat -R 4 -n TINY tiny.img >/dev/null
export MTOOLS_SKIP_CHECK=1
mcopy -i tiny.img vmlinuz initramfs syslinux.cfg ::
mmd -i tiny.img ::EFI ::EFI/BOOT
mcopy -i tiny.img /usr/lib/SYSLINUX.EFI/efi64/syslinux.efi ::EFI/BOOT/BOOTX64.EFI
mcopy -i tiny.img /usr/lib/syslinux/modules/efi64/ldlinux.e64 ::EFI/BOOT/
syslinux --install tiny.img
# preload.s takes the place of SYSLINUX's boot sector, which moves to a reserved one.
as --32 --defsym BYTES="$(wc -c <tiny.img)" "$here/preload.s" -o preload.o
ld -m elf_i386 -Ttext 0x7c00 -e 0x7c00 --oformat binary preload.o -o preload
dd if=tiny.img of=tiny.img count=1 seek=2 conv=notrunc status=none
dd if=preload of=tiny.img bs=1 skip=90 seek=90 count=$((1024 - 90)) conv=notrunc status=none
truncate -s ${size}M tiny.img
mv tiny.img "$out/tiny.img"
