//! Tests the sensors on Debian's own kernel, which has kprobes. The test machine's kernel may have only tracepoints.

use holdfast_tests::guard::GuardedTree;
use holdfast_tests::process::{binary, target_dir};
use holdfast_tests::succeed;

/// The guest's only program. The guard is paused while the job runs, so it reads its events late.
const INIT: &str = r#"#!/bin/sh
export PATH=/bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; mount -t tmpfs mnt /mnt
mkdir /mnt/etc; echo '# old' >/mnt/etc/crontab
printf '#!/bin/sh\n/bin/sed -i s/old/new/ /mnt/etc/crontab\n/bin/ifconfig lo up\ntrue\n' >/job.sh; chmod +x /job.sh
/guard watch /mnt --state /mnt/state 2>/run/log &
until grep -q watching /run/log; do sleep 0.1; done
kill -STOP $!; /job.sh; kill -CONT $!
until [ -e /mnt/state/links.json ]; do sleep 0.1; done
kill -TERM $!; wait
cat /run/log; /guard changes --state /mnt/state; poweroff -f
"#;

/// Boots the test guest's kernel in QEMU, with the guard added to its initramfs. The script `INIT` makes two changes
/// there, and the guard's report on the serial console must name their authors. The run may take 180 seconds.
#[test]
fn the_authors_are_named_on_the_kernel_of_debian() {
    let mut tree = GuardedTree::new();
    tree.root = tree.folder().join("initramfs");
    tree.write("/start", INIT);

    let guard = binary().with_file_name("holdfast-guard");
    let guest = target_dir().join("guest");
    tree.shell(&format!(
        "chmod +x start; mkdir lib; strip -o guard {0}; cp -L $(ldd guard | grep -o '/[^ ]*') lib
        (cat {1}/initramfs; find . | cpio -o -H newc --quiet | gzip -1) >../initrd",
        guard.display(),
        guest.display()
    ));

    let [kernel, initrd] =
        [guest.join("vmlinuz"), tree.folder().join("initrd")].map(|path| path.display().to_string());
    let machine = "180 qemu-system-x86_64 -machine q35,accel=tcg -m 256 -nodefaults -display none -no-reboot -serial stdio";
    let boot = [
        "-kernel",
        &kernel,
        "-initrd",
        &initrd,
        "-append",
        "console=ttyS0 quiet panic=-1 no_timer_check rdinit=/start",
    ];
    let said = succeed("timeout", &Vec::from_iter(machine.split(' ').chain(boot))).replace("\r\n", "\n");

    for change in [
        "/etc/crontab  version 2  changed\n    by sed < job.sh < start\n",
        "lo  raised\n    by ifconfig < job.sh < start\n",
    ] {
        assert!(said.contains(change) && !said.contains("not checked"), "{said}");
    }
}
