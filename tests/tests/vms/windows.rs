//! Tests the hardware for Windows. A Linux with signed loaders stands in for it (tests/fixtures/signed).

use holdfast_tests::cluster::Cluster;
use holdfast_tests::vms::Console;
use serde_json::json;

/// Each case has a VM's name, the arguments of `vm create`, and the expected hardware: UEFI, Secure Boot, TPM, processors,
/// disk bus and adapter model. A rollback must restore these settings too.
#[test]
fn a_new_vm_gets_what_windows_requires_unless_told_otherwise() {
    let cluster = Cluster::start(1);
    cluster.add_image_named("unsigned");

    let hardware = |name| {
        let vm = cluster.vm(name);
        json!([
            vm["uefi"],
            vm["secure_boot"],
            vm["tpm"],
            vm["cpus"],
            vm["disks"][0]["bus"],
            vm["interfaces"][0]["model"]
        ])
    };

    for (name, words, expected) in [
        ("a", "a --windows", json!([true, true, true, 2, "sata", "e1000e"])),
        (
            "b",
            "b --windows --no-tpm --no-compatible --cpus 1",
            json!([true, true, false, 1, "virtio", "virtio"]),
        ),
        ("c", "unsigned c --windows --no-uefi", json!([false, false, false, 2, "sata", "e1000e"])),
        ("d", "d", json!([false, false, false, 1, "virtio", "virtio"])),
    ] {
        cluster.run(1, &format!("vm create {words} --disk 8M --memory 256M"));
        assert_eq!(hardware(name), expected, "{words}");
        cluster.run(1, &format!("vm set {name} --windows"));
        assert_eq!(hardware(name), expected, "an existing VM keeps its hardware");
    }

    let said = cluster.refused(1, &["vm", "create", "unsigned", "e", "--windows"]);
    assert!(said.contains("installed with BIOS") && said.contains("--uefi"), "{said}");
    assert!(cluster.refused(1, &["vm", "set", "c", "--secure-boot"]).contains("Secure Boot needs UEFI"));
    for line in ["vm create e --disk 8M --uefi --memory 255M", "vm set a --memory 128M"] {
        assert!(cluster.refused(1, &Vec::from_iter(line.split(' '))).contains("UEFI needs 256 MiB"));
    }

    let before = hardware("a");
    cluster.run(1, "vm snapshot create a installed");
    let said = cluster.refused(1, &["vm", "set", "a", "--no-uefi"]);
    assert!(said.contains("--secure-boot") && said.contains("--tpm"), "{said}");

    cluster.run(1, "vm set a --no-uefi --no-secure-boot --no-tpm");
    assert_eq!(hardware("a"), hardware("c"));
    cluster.run(1, "vm rollback a installed");
    assert_eq!(hardware("a"), before);
}

#[test]
fn an_unsigned_loader_is_refused_only_while_secure_boot_is_on() {
    let cluster = Cluster::start(1);
    cluster.add_image_named("unsigned");
    cluster.run(1, "vm create unsigned web --uefi --memory 256M");
    for flag in ["--no-secure-boot", "--secure-boot", "--no-secure-boot"] {
        cluster.run(1, &format!("vm set web {flag}"));
        cluster.run(1, "vm start web");
        let mut console = Console::attach(&cluster, cluster.wait_vm_runs("web", None), "web");
        console.wait_for("BdsDxe: loading");
        console.wait_for("BdsDxe: ");
        let verdict = console.wait_for("\n");
        let expected = if flag == "--secure-boot" { "Access Denied" } else { "starting" };
        assert!(verdict.contains(expected), "{flag}: {verdict}");
        cluster.run(1, "vm stop web");
    }
}

/// Waits for the firmware's part of the signed guest's long boot, and returns the guest's host.
fn wait_for_loader(cluster: &Cluster, not_on: Option<usize>) -> usize {
    let host = cluster.wait_vm_runs("signed", not_on);
    Console::attach(cluster, host, "signed").wait_for("BdsDxe: starting");
    host
}

/// The guest lists Microsoft's Secure Boot certificates, and seals the secret `swordfish` in its TPM, as BitLocker does
/// with its key. The TPM releases it only while PCR 7, its record of the Secure Boot state, is unchanged.
#[test]
fn a_sealed_secret_survives_a_power_cut_a_migration_and_a_restore() {
    let mut cluster = Cluster::start(3);
    cluster.add_image_named("signed");
    cluster.run(1, "vm run signed signed --windows --uefi --cpus 1 --memory 384M");
    let home = wait_for_loader(&cluster, None);

    let said = cluster.type_into("signed", home, "certificates KEK; certificates db; seal swordfish\n");
    cluster.cut_power(home);
    for words in [
        "KEK CA 2011",
        "KEK 2K CA 2023",
        "Windows Production PCA 2011",
        "Windows UEFI CA 2023",
        "Corporation UEFI CA 2011",
        "Microsoft UEFI CA 2023",
        "sealed",
    ] {
        assert!(said.contains(words), "{words}: {said}");
    }

    let unseals = |cluster: &Cluster, host| {
        let said = cluster.type_into("signed", host, "secure_boot; unseal\n");
        assert!(said.contains("SecureBoot=1") && said.contains("secret=swordfish."), "{said}");
        host
    };
    let other = unseals(&cluster, wait_for_loader(&cluster, Some(home)));
    cluster.run(other, "vm migrate signed");
    unseals(&cluster, cluster.wait_vm_runs("signed", Some(other)));

    cluster.start_host(home);
    cluster.wait_healthy();
    cluster.run(1, &format!("backup target add {}", cluster.folder().join("nas").display()));
    cluster.run(1, "backup create signed");
    cluster.run(1, "vm rm signed --force --now --yes");
    cluster.run(1, "backup restore signed");
    cluster.run(1, "vm start signed");

    let host = unseals(&cluster, wait_for_loader(&cluster, None));
    let said = cluster.type_into("signed", host, "tpm2 pcrevent -Q 7 /init; unseal\n");
    assert!(said.contains("secret=."), "the secret depends on PCR 7: {said}");
}
