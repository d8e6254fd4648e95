//! Imports from folders, archives and a server with the layout of ESXi. No guest runs.

use holdfast_tests::cluster::Options;
use holdfast_tests::esxi::{Esxi, PASSWORD, write_vm};
use holdfast_tests::namespaces::{self, isolated};
use holdfast_tests::se_sparse::{Grain, write_snapshot};
use holdfast_tests::systemd::SystemdHost;
use holdfast_tests::wait::{LIMIT, wait_for};
use holdfast_tests::{Cluster, run, succeed, until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

pub const PLAN: &str = "/v1/import-plans";
const IMPORT: &str = "/v1/imports";

const OVF: &str = r#"<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1">
<References><File ovf:id="f" ovf:href="disk.vmdk"/></References>
<DiskSection><Disk ovf:diskId="d" ovf:fileRef="f" ovf:capacity="1048576"
 ovf:format="http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized"/></DiskSection>
<VirtualSystem ovf:id="Shop"><VirtualHardwareSection>
<Item><InstanceID>1</InstanceID><ResourceType>3</ResourceType><VirtualQuantity>1</VirtualQuantity></Item>
<Item><InstanceID>2</InstanceID><ResourceType>4</ResourceType><VirtualQuantity>128</VirtualQuantity>
 <AllocationUnits>byte * 2^20</AllocationUnits></Item>
<Item><InstanceID>3</InstanceID><ResourceType>5</ResourceType><Address>0</Address></Item>
<Item><InstanceID>4</InstanceID><ResourceType>17</ResourceType><Parent>3</Parent><AddressOnParent>0</AddressOnParent>
 <HostResource>ovf:/disk/d</HostResource></Item>
</VirtualHardwareSection></VirtualSystem></Envelope>"#;

pub fn shell(folder: &Path, script: &str) -> String {
    succeed("sh", &["-ec", &format!("cd '{}'; {script}", folder.display())])
}

pub fn start_cluster(hosts: usize) -> Cluster {
    let cluster = Cluster::start(hosts);
    let vm = json!({ "name": "a", "memory": 128 << 20, "disks": [{ "size": 1 << 20 }] });
    until("a host can run VMs", LIMIT, || cluster.post(1, "/v1/vms?dry_run=true", &vm).is_some());
    cluster
}

fn begin(cluster: &Cluster, path: &str, request: &Value) -> String {
    cluster.post(1, path, request).expect("the request is accepted")["id"].to_string()
}

/// Waits for a task, and returns its state and its report as the last host gives them.
fn finish(cluster: &Cluster, task: &str) -> (Value, Value) {
    let get = |path: String| cluster.request(cluster.size(), "GET", &path);
    let ended = wait_for("the task ends", LIMIT * 3, || {
        get(format!("/v1/tasks/{task}?wait_ms=1000")).filter(|task| task["state"] != "running")
    });
    (ended["state"].clone(), get(format!("/v1/imports/{task}")).unwrap_or_default())
}

pub fn report(cluster: &Cluster, path: &str, request: &Value) -> Value {
    finish(cluster, &begin(cluster, path, request)).1
}

/// Compares each row with its key, its state and some words of its error.
#[track_caller]
pub fn assert_rows(report: &Value, expected: &[(&str, &str, &str)]) {
    let rows = report["vms"].as_array().unwrap();
    assert_eq!(rows.len(), expected.len(), "{report}");
    for (row, (key, state, words)) in rows.iter().zip(expected) {
        let holds = row["key"] == *key && row["state"] == *state && row["error"].to_string().contains(words);
        assert!(holds, "expected {key} {state} {words}: {row}");
    }
}

pub fn assert_disk(cluster: &Cluster, vm: &str, raw: &Path) {
    let export =
        format!("nbd://{}/{}", cluster.address(1), cluster.vm(vm)["disks"][0]["volume"].as_str().unwrap());
    succeed("qemu-img", &["compare", "-f", "raw", "-F", "raw", &raw.to_string_lossy(), &export]);
}

pub fn count(cluster: &Cluster, noun: &str) -> usize {
    cluster.json(1, &[noun, "ls"]).as_array().unwrap().len()
}

/// A folder has fourteen sources, of which only the first and the last are sound. `rows` lists each with its state and
/// words of its refusal. Each of `vms` has a folder, a name and the number from which its UUID derives.
#[test]
fn a_folder_is_one_import_and_its_plan_refuses_the_same_vms() {
    let cluster = start_cluster(2);
    // The disk of the first VM must get another name.
    cluster.cli(1, &["volume", "create", "srv-a", "--size", "1M", "--copies", "2"]);
    let root = cluster.folder().join("share");

    let vms = [
        ("a", "SRV-A", 1),
        ("b", "Copy", 3),
        ("c", "数据库", 3),
        ("d", "D", 4),
        ("e", "E", 5),
        ("f", "F", 6),
        ("m", "M", 8),
    ];
    vms.into_iter().for_each(|(folder, name, number)| write_vm(&root.join(folder), name, number, 1));
    write_vm(&root.join(".export"), "Hidden", 7, 1);
    fs::write(root.join(".export/shop.ovf"), OVF).unwrap();
    shell(
        &root,
        "touch d/.lck-0100; ln -sf ../a/vm-flat.vmdk e/; rm f/vm-flat.vmdk; mkfifo f/vm-flat.vmdk; ln -s . loop
         mv m/vm.vmdk m/base.vmdk; ln -s base.vmdk m/vm.vmdk
         echo \"<domain type='kvm'><name>x</name><memory>131072</memory><devices><disk type='file'>
           <source file='/etc/passwd'/><target dev='vda' bus='virtio'/></disk></devices></domain>\" >g.ovf
         cd .export; qemu-img convert -f raw -O vmdk -o subformat=streamOptimized vm-flat.vmdk disk.vmdk
         sum() { echo \"SHA$1($2)= $(sha$1sum <$3 | cut -d' ' -f1)\"; }
         all='shop.ovf disk.vmdk shop.mf'
         sed s/Shop/Bad/ shop.ovf >bad.ovf; sum 256 disk.vmdk shop.ovf >bad.mf; tar cf ../h.ova bad.* disk.vmdk
         sed 's/Shop/Big/; s/1048576/2097152/' shop.ovf >big.ovf; tar cf ../l.ova big.ovf disk.vmdk
         (sum 1 shop.ovf shop.ovf; sum 512 disk.vmdk disk.vmdk) >shop.mf; tar cf ../z.ova --format=pax $all
         head -c 9000 ../z.ova >../i.ova; tar cf ../j.ova --hard-dereference $all ./disk.vmdk
         ln -sf /etc/passwd disk.vmdk; tar cf ../k.ova $all",
    );

    let rows = |good| {
        [
            ("a/vm.vmx", good, ""),
            ("b/vm.vmx", "refused", "new_identity"),
            ("c/vm.vmx", "refused", "no name can be derived"),
            ("d/vm.vmx", "refused", "is running"),
            ("e/vm.vmx", "refused", "vm-flat.vmdk"),
            ("f/vm.vmx", "refused", "vm-flat.vmdk"),
            ("g.ovf", "refused", "can name any file"),
            ("h.ova", "refused", "checksum"),
            ("i.ova", "refused", "truncated"),
            ("j.ova", "refused", "twice"),
            ("k.ova", "refused", "a link"),
            ("l.ova", "refused", "states 2 MiB"),
            ("m/vm.vmx", "refused", "is a link"),
            ("z.ova", good, ""),
        ]
    };

    let request = json!({ "source": root });
    let listing = || shell(&root, "find . -printf '%p %s %C@\\n'");
    let before = listing();
    let plan = report(&cluster, PLAN, &request);
    assert_rows(&plan, &rows("ready"));
    assert!(plan["vms"][0]["estimated_ms"].as_u64() > Some(0) && count(&cluster, "vm") == 0, "{plan}");

    assert_rows(&report(&cluster, IMPORT, &request), &rows("imported"));
    cluster.wait_event("task-failed", "import", "12 of 14");
    assert_disk(&cluster, "srv-a", &root.join("a/vm-flat.vmdk"));
    assert_disk(&cluster, "shop", &root.join(".export/vm-flat.vmdk"));

    cluster.cli(1, &["vm", "rename", "shop", "store"]);
    assert_rows(
        &report(&cluster, IMPORT, &json!({ "source": root.join("loop") })),
        &rows("already-imported"),
    );
    assert_eq!(listing(), before);

    shell(&root, "touch a/vm-flat.vmdk");
    let some = json!({ "source": root, "only": ["SRV-A", "copy", "c"], "names": { "数据库": "c" }, "new_identity": true });
    let expected =
        [("a/vm.vmx", "refused", "have changed"), ("b/vm.vmx", "imported", ""), ("c/vm.vmx", "imported", "")];
    assert_rows(&report(&cluster, IMPORT, &some), &expected);
    assert_eq!(
        report(&cluster, PLAN, &json!({ "source": root, "except": ["typo"] }))["error"]["field"],
        "except"
    );
}

/// Three pairs of VMs collide: in their UUID (the number in `vms`), their name and their MAC address. An import of the
/// whole folder must refuse both of each pair.
#[test]
fn no_stale_copy_and_no_changed_source_passes_as_imported() {
    let cluster = start_cluster(1);
    cluster.run(1, "network add lan --bridge absent0");
    let root = cluster.folder().join("share");
    let vms = [
        ("a", "erp", 1),
        ("b", "old", 1),
        ("c", "web", 2),
        ("d", "WEB", 3),
        ("e", "e", 4),
        ("f", "f", 5),
        ("#snapshot", "erp", 1),
    ];
    vms.into_iter().for_each(|(folder, name, number)| write_vm(&root.join(folder), name, number, 1));
    shell(&root, "printf 'ethernet0.%s\\n' present=TRUE addressType=static address=00:50:56:00:00:01 | tee -a e/vm.vmx f/vm.vmx
         qemu-img create -f vmdk a/data.vmdk 1M; touch a/vm-ctk.vmdk");

    let import = |path: &str| {
        report(&cluster, IMPORT, &json!({ "source": root.join(path), "interface_networks": ["lan"] }))
    };
    let expected = [
        ("a/vm.vmx", "refused", "b/vm.vmx"),
        ("b/vm.vmx", "refused", "the UUID"),
        ("c/vm.vmx", "refused", "d/vm.vmx"),
        ("d/vm.vmx", "refused", "the name web"),
        ("e/vm.vmx", "refused", "f/vm.vmx"),
        ("f/vm.vmx", "refused", "the MAC address"),
    ];
    assert_rows(&import(""), &expected);

    let said = cluster.run(1, &format!("vm import {}/a --network LAN=user", root.display()));
    assert!(said.contains("does not use: data.vmdk\n") && said.contains("has no interface"), "{said}");
    cluster.run(1, &format!("vm import {} --network lan --only c/vm.vmx,e", root.display()));

    fs::write(root.join("c/shop.ovf"), OVF.replace("disk.vmdk", "vm.vmdk")).unwrap();
    let domain = format!(
        "<domain type='kvm'><name>x</name><memory>131072</memory><devices><disk><driver type='raw'/>
         <source file='{}/x.raw'/><target dev='vda'/></disk></devices></domain>",
        root.display()
    );
    fs::write(root.join("x.xml"), domain).unwrap();

    // Each case changes the source with a shell command, imports a path, and expects a state and words of its reason.
    // The cases build on each other, because the changes and the imported VMs stay.
    for (change, path, state, words) in [
        // The other VM of each pair was imported above.
        ("", "b/vm.vmx", "refused", "moved here already"),
        ("", "d/vm.vmx", "refused", "another name"),
        ("", "f/vm.vmx", "refused", "new_identity"),
        // The source of an imported VM gets another setting, begins to run, or gets another disk.
        ("echo ethernet0.startConnected=FALSE >>e/vm.vmx", "e/vm.vmx", "already-imported", ""),
        ("touch e/vm.vswp", "e/vm.vmx", "refused", "is running"),
        (
            "printf 'sata0:1.%s\\n' present=TRUE fileName=data.vmdk >>a/vm.vmx",
            "a/vm.vmx",
            "refused",
            "have changed",
        ),
        // An OVF is imported, and then its disk changes.
        ("", "c/shop.ovf", "imported", ""),
        ("touch c/vm-flat.vmdk", "c/shop.ovf", "refused", "have changed"),
        // A libvirt domain is imported, is recognised at the second attempt, and then its disk changes.
        ("cp a/vm-flat.vmdk x.raw", "x.xml", "imported", ""),
        ("", "x.xml", "already-imported", ""),
        ("cp c/vm-flat.vmdk x.raw", "x.xml", "refused", "have changed"),
    ] {
        shell(&root, change);
        assert_rows(&import(path), &[(path.rsplit('/').next().unwrap(), state, words)]);
    }
}

#[test]
fn a_vm_that_was_not_shut_down_is_refused() {
    isolated(|| {
        let cluster = start_cluster(1);
        let root = cluster.folder().join("copy");
        write_vm(&root, "Copy", 1, 1);
        shell(&root, "echo 'cleanShutdown = \"FALSE\"' >>vm.vmx");
        for path in [PLAN, IMPORT] {
            let report = report(&cluster, path, &json!({ "source": root }));
            assert_rows(&report, &[("vm.vmx", "refused", "source-unclean")]);
        }
        assert!(cluster.refused(1, &["vm", "import", &root.to_string_lossy()]).contains("--accept-unclean"));
        assert_eq!(count(&cluster, "vm"), 0);

        let said = cluster.run(1, &format!("vm import {} --accept-unclean", root.display()));
        assert!(said.contains("Check the guest's file systems"), "{said}");
        assert_disk(&cluster, "copy", &root.join("vm-flat.vmdk"));

        // libvirt's XML does not show that a domain has a saved state.
        let xml = format!(
            "<domain type='kvm'><name>saved</name><memory>131072</memory><devices><disk type='file'><driver type='raw'/>
             <source file='{}/vm-flat.vmdk'/><target dev='vda' bus='virtio'/></disk></devices></domain>",
            root.display()
        );
        fs::write(root.join("saved.xml"), xml).unwrap();
        let request = json!({ "source": root.join("saved.xml") });
        assert_rows(&report(&cluster, PLAN, &request), &[("saved.xml", "ready", "")]);
        shell(
            &root,
            "mount -t tmpfs lib /var/lib; install -D /dev/null /var/lib/libvirt/qemu/save/saved.save",
        );
        assert_rows(&report(&cluster, IMPORT, &request), &[("saved.xml", "refused", "is suspended")]);
    });
}

#[test]
fn eighty_vms_are_one_import_and_a_plan_adds_up_the_space() {
    let cluster = start_cluster(1);
    let large = cluster.folder().join("large");
    let many = cluster.folder().join("many");
    write_vm(&large.join("10"), "vm10", 100, 64);
    shell(&large, "for n in $(seq 11 27); do cp -al 10 $n; sed -i s/vm10/vm$n/ $n/vm.vmx; done");
    let plan = report(&cluster, PLAN, &json!({ "source": large, "new_identity": true }));
    let may_not_fit = |vm: usize| plan["vms"][vm]["warnings"].to_string().contains("may not fit");
    assert_eq!([may_not_fit(0), may_not_fit(17)], [false, true], "{plan}");

    (1..=80).for_each(|n| write_vm(&many.join(n.to_string()), &format!("VM {n}"), n, 1));
    let start = std::time::Instant::now();
    let (state, report) = finish(&cluster, &begin(&cluster, IMPORT, &json!({ "source": many })));
    println!("80 VMs took {:?}", start.elapsed());
    assert!(state == "done" && count(&cluster, "vm") == 80, "{report}");
    assert_disk(&cluster, "vm-80", &many.join("80/vm-flat.vmdk"));
}

/// `halfway` starts an import from a fake ESXi host, which stalls after 32 of the disk's 48 MiB. The import is then
/// cancelled, and must leave nothing. If it finds its VM running, or loses its daemon, it leaves a VM to delete. A broken connection alone must only make
/// it resume.
#[test]
fn an_import_over_ssh_resumes_and_an_unfinished_one_leaves_nothing() {
    let mut cluster = start_cluster(1);
    let esxi = Esxi::start(&cluster.folder().join("esxi"), cluster.address(1));
    let erp = esxi.datastores().join("5f00-01/erp");
    write_vm(&erp, "ERP", 1, 48);
    write_vm(&esxi.datastores().join("5f00-02/link"), "Link", 2, 1);
    shell(
        &esxi.datastores(),
        "ln -s 5f00-01 'store (1)'; ln -sf ../../5f00-01/erp/vm-flat.vmdk 5f00-02/link/",
    );

    let url = esxi.url("store (1)/erp/vm.vmx");
    let fingerprint = esxi.fingerprint();
    assert!(cluster.refused(1, &["vm", "import", &url]).contains(&fingerprint));

    let login = |fingerprint: &str, password| json!({ "source": url, "fingerprint": fingerprint, "password": password });
    assert_eq!(cluster.post(1, PLAN, &login("SHA256:other", PASSWORD)), None);
    let denied = report(&cluster, PLAN, &login(&fingerprint, "wrong"));
    assert!(denied["error"].to_string().contains("Permission denied"), "{denied}");

    let request = login(&fingerprint, PASSWORD);
    let halfway = |cluster: &Cluster| {
        let task = esxi.stall_after(32 << 20, || begin(cluster, IMPORT, &request));
        assert_eq!(count(cluster, "vm"), 1);
        task
    };

    let clients = format!("^ssh .* {} sftp", cluster.address(1));
    let assert_nothing_left = |cluster: &Cluster| {
        assert_eq!((count(cluster, "vm"), count(cluster, "volume")), (0, 1));
        until("the SSH client has ended", LIMIT, || run("pgrep", &["-f", &clients]).is_err());
    };

    let task = halfway(&cluster);
    assert_eq!(begin(&cluster, IMPORT, &request), task, "a repeated request finds its task");

    // The password must be in neither the SSH client's arguments and environment, nor the log and the data directory.
    let client = format!("/proc/{}", succeed("pgrep", &["-f", &clients]).trim());
    let places = format!("{client}/cmdline {client}/environ {} .", cluster.log(1).display());
    assert_eq!(
        shell(cluster.dir(1), &format!("find {places} -type f -size -200M | xargs grep -l s3cret || true")),
        ""
    );

    cluster.cli(1, &["task", "cancel", &task]);
    assert_nothing_left(&cluster);
    let (_, outcome) = finish(&cluster, &task);
    assert_rows(&outcome, &[("vm.vmx", "cancelled", "")]);
    esxi.break_line();

    let task = halfway(&cluster);
    shell(&erp, "touch vm.vmx.lck");
    esxi.break_line();
    let (_, outcome) = finish(&cluster, &task);
    assert_rows(&outcome, &[("vm.vmx", "failed", "is running")]);
    assert_eq!(cluster.vm("erp")["imported_bytes"], 48 << 20);
    cluster.run(1, "vm rm erp");
    assert_nothing_left(&cluster);
    shell(&erp, "rm vm.vmx.lck");

    let task = halfway(&cluster);
    cluster.kill(1);
    esxi.break_line();
    cluster.start_host(1);
    let (state, _) = finish(&cluster, &task);
    assert_eq!(state, "failed");
    cluster.wait_event("task-failed", "import", "stopped");
    until("the copy has ended too", LIMIT, || cluster.vm("erp")["state"] == "unfinished");
    cluster.run(1, "vm rm erp");
    assert_nothing_left(&cluster);
    cluster.wait_healthy();

    let task = halfway(&cluster);
    until("the task shows its progress", LIMIT, || {
        let task = cluster.request(1, "GET", &format!("/v1/tasks/{task}"));
        task.is_some_and(|task| task["progress"]["done_bytes"].as_u64() > Some(0))
    });

    esxi.break_line();
    let (_, outcome) = finish(&cluster, &task);
    assert_rows(&outcome, &[("vm.vmx", "imported", "")]);
    assert!(esxi.sent_bytes() < 32 << 20, "the copy began again");
    assert_disk(&cluster, "erp", &erp.join("vm-flat.vmdk"));

    let host = json!({ "source": esxi.url(""), "fingerprint": fingerprint, "ssh_key": esxi.private_key() });
    let expected = [
        ("5f00-02/link/vm.vmx", "refused", "vm-flat.vmdk"),
        ("store (1)/erp/vm.vmx", "already-imported", ""),
    ];
    assert_rows(&report(&cluster, IMPORT, &host), &expected);
}

/// The VM `erp` has a disk on each of two datastores, with the same names and the same CID. `clone` is a linked clone, whose
/// lower snapshot names its parent with `../`, and whose upper one with an absolute path into the same folder.
#[test]
fn disks_in_other_folders_arrive_if_the_source_includes_them() {
    let cluster = start_cluster(1);
    let esxi = Esxi::start(&cluster.folder().join("esxi"), cluster.address(1));
    let root = esxi.datastores();
    for (folder, name, number, mib) in
        [("u1/erp", "erp", 1, 1), ("u2/erp", "", 2, 4), ("u1/base", "", 3, 1), ("u1/clone", "clone", 4, 1)]
    {
        write_vm(&root.join(folder), name, number, mib);
    }
    let lower = root.join("u1/clone/vm-000001.vmdk");
    write_snapshot(&lower, &root.join("u1/base/vm.vmdk"), &[(1, Grain::Data(vec![7; 4096]))]);
    write_snapshot(&root.join("u1/clone/vm-000002.vmdk"), &lower, &[(2, Grain::Zeroed)]);
    shell(
        &root,
        "ln -s u1 fast; rm u2/erp/vm.vmx u1/base/vm.vmx u1/clone/vm.vmdk u1/clone/vm-flat.vmdk
         printf 'sata0:1.%s\\n' present=TRUE fileName=/vmfs/volumes/u2/erp/vm.vmdk >>u1/erp/vm.vmx
         touch u1/base/.lck-0100 u1/base/sibling.vswp; cd u1/clone
         sed -i s,vm.vmdk,vm-000002.vmdk, vm.vmx; sed -i s,vm.vmdk,../base/vm.vmdk, vm-000001.vmdk
         qemu-img convert vm-000002.vmdk ../../../clone.raw
         sed -i s,vm-000001.vmdk,/vmfs/volumes/fast/clone/vm-000001.vmdk, vm-000002.vmdk",
    );

    let remote = |path: &str, only: &[&str]| json!({ "source": esxi.url(path), "only": only, "fingerprint": esxi.fingerprint(), "ssh_key": esxi.private_key() });
    let wider = format!("name {} as the source", esxi.url("").trim_end_matches('/'));
    let expected = [("clone/vm.vmx", "imported", ""), ("erp/vm.vmx", "refused", &*wider)];
    assert_rows(&report(&cluster, IMPORT, &remote("fast", &[])), &expected);
    assert_disk(&cluster, "clone", &root.join("../clone.raw"));

    // The disk on the second datastore is written during the copy.
    let task = esxi.stall_after(3 << 20, || begin(&cluster, IMPORT, &remote("", &["erp"])));
    shell(&root, "touch -d tomorrow u2/erp/vm-flat.vmdk");
    esxi.break_line();
    assert_rows(
        &finish(&cluster, &task).1,
        &[("fast/erp/vm.vmx", "failed", "u2/erp/vm-flat.vmdk has changed")],
    );
    cluster.run(1, "vm rm erp");

    // The same files are now mounted, and no folder has the second UUID. Each case makes a change, and takes it back.
    shell(&root, "mv u2 large");
    let snapshot = |folder: &str| {
        format!(
            "sed 's,^parentCID.*,parentCID=fffffffe\\nparentFileNameHint=/vmfs/volumes/u2/erp/vm.vmdk,; s,vm-flat,s-flat,' \\
             large/erp/vm.vmdk >{folder}/s.vmdk"
        )
    };
    for (change, folder, words, undo) in [
        ("", None, "u2=FOLDER", ""),
        ("", Some("u1"), "lead to the same disk", ""),
        ("cp -r large ..; ln -s ../large out", Some("out"), "outside the source", "rm out"),
        (
            "sed -i s,vm-flat,../base/vm-flat, u1/erp/vm.vmdk",
            Some("large"),
            "which is no disk",
            "sed -i s,../base/,, u1/erp/vm.vmdk",
        ),
        ("touch large/erp/.lck-0200", Some("large"), "may be in use", "rm large/erp/.lck-0200"),
        (&snapshot("large/erp"), Some("large"), "large/erp/vm.vmdk lacks the newer", "rm large/erp/s.vmdk"),
        (&snapshot("u1/erp"), Some("large"), "large/erp/vm.vmdk lacks the newer", "rm u1/erp/s.vmdk"),
    ] {
        shell(&root, change);
        let datastores = folder.map_or(json!({}), |folder| json!({ "u2": folder }));
        let request = json!({ "source": root, "only": ["erp"], "datastores": datastores });
        assert_rows(&report(&cluster, PLAN, &request), &[("u1/erp/vm.vmx", "refused", words)]);
        shell(&root, undo);
    }

    let import = format!("vm import {} --only erp", root.display());
    let said = cluster.refused(1, &Vec::from_iter(import.split(' ')));
    assert!(said.contains("--datastore u2=FOLDER"), "{said}");
    let said = cluster.run(1, &format!("{import} --datastore u2={}/large", root.display()));
    assert!(said.contains(&format!("its files in {}/large/erp", root.display())), "{said}");
    assert_disk(&cluster, "erp", &root.join("u1/erp/vm-flat.vmdk"));
    shell(
        &root,
        &format!("qemu-img compare -f raw -F raw large/erp/vm-flat.vmdk nbd://{}/erp-2", cluster.address(1)),
    );
}

#[test]
fn an_import_keeps_a_slow_line_busy_and_shows_its_remaining_time() {
    let cluster = start_cluster(1);
    let esxi = Esxi::start(&cluster.folder().join("esxi"), cluster.address(1));
    write_vm(&esxi.datastores().join("store/a"), "A", 1, 32);
    let request =
        json!({ "source": esxi.url("store"), "fingerprint": esxi.fingerprint(), "password": PASSWORD });
    let task = esxi.stall_after(2 << 20, || begin(&cluster, IMPORT, &request));
    until("several reads are in flight on the stalled line", LIMIT, || esxi.asked_bytes() > 6 << 20);

    // The line now carries one MiB in a second, so the rest cannot take only a few seconds.
    let progress = (0..20).find_map(|_| {
        esxi.stall_after(1 << 20, || ());
        let task = cluster.request(1, "GET", &format!("/v1/tasks/{task}?wait_ms=1000"))?;
        task["progress"]["remaining_seconds"].as_u64()
    });
    assert!(progress > Some(4), "{progress:?}");
    let tasks = cluster.run(1, "task ls");
    assert!(tasks.contains(" left"), "{tasks}");
}

#[test]
fn a_password_that_has_changed_is_tried_only_once() {
    let cluster = start_cluster(1);
    let folder = cluster.folder().join("esxi");
    let esxi = Esxi::start(&folder, cluster.address(1));
    write_vm(&esxi.datastores().join("store/a"), "A", 1, 8);
    write_vm(&esxi.datastores().join("store/b"), "B", 2, 1);
    let request =
        json!({ "source": esxi.url("store"), "fingerprint": esxi.fingerprint(), "password": PASSWORD });
    let task = esxi.stall_after(6 << 20, || begin(&cluster, IMPORT, &request));
    fs::write(folder.join("password"), "another").unwrap();
    esxi.break_line();
    let expected = [("a/vm.vmx", "failed", "cannot log in"), ("b/vm.vmx", "refused", "cannot log in")];
    assert_rows(&finish(&cluster, &task).1, &expected);
    let log = fs::read_to_string(folder.join("log")).unwrap();
    assert_eq!(log.matches("PAM: ").count(), 1, "{log}");
}

#[test]
fn ssh_gets_its_password_under_the_packaged_unit() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(1) });
        let host = SystemdHost::join(&mut cluster);
        let cable = format!(
            "ip link add esxi type veth peer name esxi netns {0}; ip address add 192.0.2.1/24 dev esxi
             ip -n {0} address add 192.0.2.2/24 dev esxi; ip link set esxi up; ip -n {0} link set esxi up",
            namespaces::name(host.host)
        );
        shell(cluster.folder(), &cable);
        let esxi = Esxi::start(&cluster.folder().join("esxi"), "192.0.2.1");
        write_vm(&esxi.datastores().join("store/erp"), "ERP", 1, 1);
        // The container has no accounts, and OpenSSH needs its own.
        let script = r#"echo root:x:0:0::/root:/bin/sh >>/etc/passwd; echo "$1" >/run/password
            holdfast vm import "$2" --fingerprint "$3" --password-file /run/password"#;
        host.succeed(&["sh", "-ec", script, "sh", PASSWORD, &esxi.url("store"), &esxi.fingerprint()]);
        assert_eq!(cluster.vm("erp")["state"], "stopped");
    });
}
