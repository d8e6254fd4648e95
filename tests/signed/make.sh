#!/usr/bin/env bash
# Builds two disks for the tests of Secure Boot and the TPM. signed.img boots the distribution's signed shim, GRUB and
# kernel into a shell with tpm2-tools. unsigned.img has only a loader without a signature.
#
# usage: make.sh FOLDER
set -euo pipefail
here=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")") out=$(readlink -m "${1:?the folder to make them in}")
options=$here/../../images/tiny/kernel-options
[ ! -e "$out/signed.img" ] || [ -n "$(find "$here" "$options" -type f -newer "$out/signed.img")" ] || exit 0
work=$out/signed.part
rm -rf "$work"
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/{root/{bin,etc,lib,lib64,proc,sys,dev},{signed,unsigned}/EFI/BOOT}
cd "$work"
export PATH=$PATH:/usr/sbin:/sbin MTOOLS_SKIP_CHECK=1

# Prints the dependencies of package $1 whose names begin with $2.
find_dependency() { apt-cache depends "$1" 2>/dev/null | sed -n "s/^ *Depends: \($2.*\)/\1/p"; }
kernel=$(find_dependency linux-image-cloud-amd64 linux-image-)
[ -n "$kernel" ] || kernel=$(find_dependency linux-image-virtual linux-image-) # Ubuntu
# shellcheck disable=SC2046
apt-get download -q -o APT::Sandbox::User=root "$kernel" shim-signed grub-efi-amd64-signed tpm2-tools \
    $(find_dependency tpm2-tools libtss2-) $(apt-cache pkgnames libtss2-tcti-device) >/dev/null
for package in *.deb; do dpkg -x "$package" unpacked; done

libraries=$work/unpacked/usr/lib/x86_64-linux-gnu
cp unpacked/usr/bin/tpm2 "$(command -v busybox)" root/bin/
if LD_LIBRARY_PATH=$libraries ldd root/bin/tpm2 | grep 'not found' >&2; then exit 1; fi
LD_LIBRARY_PATH=$libraries ldd root/bin/tpm2 | grep -o '/[^ ]*' | xargs cp -L -t root/lib "$libraries/libtss2-tcti-device.so.0"
mv root/lib/ld-linux-x86-64.so.2 root/lib64/
for applet in $(busybox --list | grep -vx busybox); do ln -s busybox "root/bin/$applet"; done
find unpacked -name 'efivarfs.ko*' -exec cp -t root {} +
cp "$here/init" root/
cp "$here/profile" root/etc/
# An emulated CPU reads the archive faster than it would unpack it.
(cd root && find . | cpio -o -H newc -R 0:0 --quiet) >signed/initramfs

cp unpacked/boot/vmlinuz-* signed/vmlinuz
cp "$(find unpacked -name shimx64.efi.signed -o -name shimx64.efi.signed.latest | head -n 1)" signed/EFI/BOOT/BOOTX64.EFI
cp unpacked/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed signed/EFI/BOOT/grubx64.efi
# With Secure Boot, the kernel needs the keys for its modules.
skipped=$(sed '/^#/d; s/load_system_certificate_list,//' "$options" | xargs)
# GRUB's module would hash both files with four algorithms for PCR 9. The shim still verifies and measures the kernel.
cat >signed/EFI/BOOT/grub.cfg <<END
rmmod tpm
linux /vmlinuz console=ttyS0,115200 quiet $skipped
initrd /initramfs
boot
END
cp /usr/lib/SYSLINUX.EFI/efi64/syslinux.efi unsigned/EFI/BOOT/BOOTX64.EFI

for name in unsigned signed; do
    truncate -s $(($(du -sm --apparent-size $name | cut -f 1) + 1))M $name.img
    mkfs.fat $name.img >/dev/null
    mcopy -s -i $name.img $name/* ::
    mv $name.img "$out/"
done
