//! A foreign disk arrives byte by byte, or is refused. QEMU's own reading of each file is the reference.

use holdfast_tests::process::ChildGuard;
use holdfast_tests::se_sparse::{self, GRAIN_BYTES, Grain};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, command, pattern, succeed, until};
use serde_json::json;
use std::fs;
use std::path::PathBuf;

const SECTOR: usize = 512;
const GRAIN: usize = 64 << 10;
/// The size of most disks. It ends within a grain.
const SECTORS: usize = 6 * 1024 + 8;

/// A host, and a folder with the disk `plain.raw`.
struct Site(Cluster);

impl Site {
    fn start() -> Self {
        let site = Self(Cluster::start(1));
        fs::create_dir(site.path("")).unwrap();
        site.write("plain.raw", content());
        site
    }

    fn path(&self, name: &str) -> String {
        format!("{}/source/{name}", self.0.folder().display())
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.path(name), bytes).unwrap();
    }

    fn shell(&self, script: &str) -> String {
        succeed("sh", &["-ec", &format!("cd {}; {script}", self.path(""))])
    }

    /// Adds `file` as an image, and compares that with `expected`.
    #[track_caller]
    fn assert_arrives(&self, file: &str, expected: &str) {
        let name = file.to_lowercase().replace('.', "-");
        self.0.cli(1, &["image", "add", &name, &self.path(file)]);
        // Over NBD, `qemu-img compare` asks for the status of a long hole again and again.
        self.shell(&format!("qemu-img convert -f raw nbd://{}/image-{name} arrived", self.0.address(1)));
        self.shell(&format!("qemu-img compare -F raw {expected} arrived"));
    }

    #[track_caller]
    fn assert_refused(&self, file: &str, words: &str) {
        let said = self.0.refused(1, &["image", "add", "refused", &self.path(file)]);
        assert!(said.contains(words), "{file} should be refused with {words:?}: {said}");
    }

    fn passes_dry_run(&self, file: &str, format: Option<&str>) -> bool {
        let disks = json!([{ "source": self.path(file), "format": format }]);
        let vm = json!({ "name": "trial", "memory": 128 << 20, "disks": disks });
        self.0.post(1, "/v1/vms?dry_run=true", &vm).is_some()
    }

    /// Writes `esx.vmdk` with two snapshots, as ESXi does.
    fn write_esxi_chain(&self) {
        self.write("esx-flat.vmdk", content());
        self.write("esx.vmdk", descriptor("vmfs", 1, None, &format!("RW {SECTORS} VMFS \"esx-flat.vmdk\"")));
        for (n, parent, sectors) in [
            (1, "esx.vmdk", [5, 6, 7, 4096, 4095, 2047, 2048, SECTORS - 1]),
            (2, "esx-000001.vmdk", [6, 3000, 0, 2, 4097, 4096, 9, 8]),
        ] {
            let delta = format!("esx-00000{n}-delta.vmdk");
            self.write(&delta, esxi_delta(n, &sectors));
            let extent = format!("RW {SECTORS} VMFSSPARSE \"{delta}\"");
            self.write(&format!("esx-00000{n}.vmdk"), descriptor("vmfsSparse", n + 1, Some(parent), &extent));
        }
    }
}

/// Returns a disk with a hole, whose other sectors all differ.
fn content() -> Vec<u8> {
    let sector = |n| match n {
        300..4000 => vec![0; SECTOR],
        _ => format!("{n:8}").repeat(SECTOR / 8).into_bytes(),
    };
    Vec::from_iter((0..SECTORS).map(sector)).concat()
}

/// Returns a descriptor. The parent has the preceding `cid`.
fn descriptor(form: &str, cid: usize, parent: Option<&str>, extents: &str) -> String {
    let parent =
        parent.map_or("ffffffff".into(), |name| format!("{:08x}\nparentFileNameHint=\"{name}\"", cid - 1));
    format!(
        "# Disk DescriptorFile\nversion=1\nencoding=\"UTF-8\"\nCID={cid:08x}\nparentCID={parent}\n\
         createType=\"{form}\"\n\n# Extent description\n{extents}\n\n# The Disk Data Base\n#DDB\n"
    )
}

fn words(numbers: &[usize]) -> Vec<u8> {
    numbers.iter().flat_map(|number| (*number as u32).to_le_bytes()).collect()
}

/// Appends whole sectors, and returns the number of the first.
fn append(file: &mut Vec<u8>, parts: &[&[u8]]) -> usize {
    let first = file.len() / SECTOR;
    file.extend(parts.concat());
    file.resize(file.len().next_multiple_of(SECTOR), 0);
    first
}

/// Returns a delta in which the guest has written these sectors, in this order.
fn esxi_delta(seed: usize, sectors: &[usize]) -> Vec<u8> {
    const FIRST_GRAIN: usize = 69;
    let mut file = Vec::new();
    let mut tables = vec![0; 2 * 4096];
    append(&mut file, &[b"COWD", &words(&[1, 3, SECTORS, 1, 4, 2, FIRST_GRAIN + sectors.len()]), &[0; 2000]]);
    append(&mut file, &[&words(&[5, 37])]);
    sectors.iter().zip(FIRST_GRAIN..).for_each(|(sector, place)| tables[*sector] = place);
    append(&mut file, &[&words(&tables)]);
    sectors.iter().for_each(|sector| file.extend(words(&[sector * seed; SECTOR / 4])));
    file
}

/// Rearranges a stream of `qemu-img` as VMware writes it: the tables follow the grains, and a footer points to them.
fn with_footer(stream: &[u8]) -> Vec<u8> {
    let word = |at: usize| u32::from_le_bytes(stream[at..at + 4].try_into().unwrap()) as usize;

    let mut file = stream[..2 * SECTOR].to_vec();
    let mut table = [0; 512];
    file[8..12].copy_from_slice(&words(&[0x30001]));
    file[48..64].copy_from_slice(&words(&[0, 0, usize::MAX, usize::MAX]));
    file.resize(GRAIN, 0);

    for (index, entry) in table.iter_mut().enumerate() {
        let at = word(word(word(56) * SECTOR) * SECTOR + 4 * index) * SECTOR;
        if at != 0 {
            *entry = append(&mut file, &[&stream[at..at + 12 + word(at + 8)]]);
        }
    }

    let mut footer = file[..SECTOR].to_vec();
    let mut marked = |kind, bytes: &[u8]| {
        append(&mut file, &[&words(&[bytes.len().div_ceil(SECTOR), 0, 0, kind])]);
        append(&mut file, &[bytes])
    };
    let table = marked(1, &words(&table));
    footer[56..64].copy_from_slice(&words(&[marked(2, &words(&[table])), 0]));
    marked(3, &footer);
    marked(0, &[]);
    file
}

/// `assert_arrives` imports the first file, and compares the result with the content of the second. `plain.raw` is the
/// reference disk, and `esx-000002.vmdk` the newest snapshot of an ESXi chain.
#[test]
fn every_form_of_vmdk_arrives_with_its_snapshots() {
    let site = Site::start();
    for form in ["monolithicSparse", "monolithicFlat", "streamOptimized"] {
        site.shell(&format!(
            "qemu-img convert -O vmdk -o subformat={form} plain.raw first.vmdk; mv first.vmdk {form}.vmdk"
        ));
        site.assert_arrives(&format!("{form}.vmdk"), "plain.raw");
    }

    site.write("export.vmdk", with_footer(&fs::read(site.path("streamOptimized.vmdk")).unwrap()));
    site.shell("qemu-img compare plain.raw export.vmdk; cp plain.raw lone-flat.vmdk");
    site.assert_arrives("export.vmdk", "plain.raw");
    site.assert_arrives("lone-flat.vmdk", "plain.raw");

    site.write_esxi_chain();
    site.assert_arrives("esx-000002.vmdk", "esx-000002.vmdk");

    // The writes cross the border between two files, and the snapshots zero a part of their parents.
    site.shell(
        "create='qemu-img create -f vmdk -o'; sparse=subformat=twoGbMaxExtentSparse
         $create subformat=twoGbMaxExtentFlat a.vmdk 2052M; qemu-io -c 'write -P 1 2046M 4M' a.vmdk
         $create $sparse,zeroed_grain=on -F vmdk -b a.vmdk b.vmdk
         qemu-io -c 'write -P 2 2047M 1500k' -c 'write -z 2049M 128k' b.vmdk
         $create zeroed_grain=on -F vmdk -b b.vmdk c.vmdk
         qemu-io -c 'write -P 3 5k 1k' -c 'write -z 2047M 64k' -c 'write -P 0 2048M 64k' c.vmdk",
    );
    site.assert_arrives("c.vmdk", "c.vmdk");

    // This disk consists of 1,100 files. Each gives its second sector, and three sectors of zeros follow.
    let mut extents = String::new();
    let mut expected = Vec::new();
    for n in 0..1100 {
        let data = words(&[n; SECTOR / 4]);
        site.write(&format!("größe {n}"), [&[9; SECTOR], &data[..]].concat());
        extents += &format!("RW 1 FLAT \"größe {n}\" 1\r\nRW 3 ZERO\r\n");
        append(&mut expected, &[&data, &[0; 3 * SECTOR]]);
    }

    site.write("many.vmdk", descriptor("twoGbMaxExtentFlat", 1, None, &extents));
    site.write("many.raw", expected);
    site.assert_arrives("many.vmdk", "many.raw");
}

/// Three snapshots lie on a disk that ends within a table. The first has more than 4,096 grains, so that their numbers
/// need both parts of an entry. The last is empty.
#[test]
fn random_se_sparse_snapshots_arrive_as_qemu_reads_them() {
    const GRAINS: u64 = 3 * 4096 + 77;
    let site = Site::start();
    let layer = |n: usize| PathBuf::from(site.path(&format!("se-00000{n}.vmdk")));
    site.write("se-flat.vmdk", pattern::run(0, GRAINS, 1));
    let extent = format!("RW {} VMFS \"se-flat.vmdk\"", GRAINS * 8);
    site.write("se.vmdk", descriptor("vmfs", 1, None, &extent));

    let mut state = 1_u64;
    let mut random = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    let mut parent = PathBuf::from(site.path("se.vmdk"));
    for (n, runs) in [(1, 1500), (2, 200), (3, 0)] {
        let mut changes = Vec::new();
        for run in 0..runs {
            let first = if run == 0 { GRAINS - 1 } else { random(GRAINS) };
            let kind = random(8);
            changes.extend((first..GRAINS.min(first + 1 + random(8))).map(|grain| match kind {
                0 => (grain, Grain::Zeroed),
                1 => (grain, Grain::Unmapped),
                _ => (grain, Grain::Data(pattern::run(grain, 1, 2 + run + 2000 * n as u64))),
            }));
        }
        se_sparse::write_snapshot(&layer(n), &parent, &changes);
        parent = layer(n);
    }
    site.assert_arrives("se-000003.vmdk", "se-000003.vmdk");

    site.assert_refused("se-000002.vmdk", "lacks the newer data");
    site.assert_refused("se-000003-sesparse.vmdk", "seSparse");
    se_sparse::write_snapshot(&layer(3), &layer(2), &[(5, Grain::Data(vec![1; GRAIN_BYTES as usize]))]);
    site.shell("truncate -s -1 se-000003-sesparse.vmdk");
    site.assert_refused("se-000003.vmdk", "is truncated");
    se_sparse::open_journal(&layer(3));
    site.assert_refused("se-000003.vmdk", "its journal");
}

#[test]
fn zeros_of_a_vmdk_take_no_space() {
    let site = Site::start();
    // These zeros are written data, not holes. They would not fit in the pool if the import stored them.
    site.write("zeros", vec![0; 8 << 20]);
    let extents = "RW 16384 FLAT \"zeros\" 0\n".repeat(140) + &format!("RW {SECTORS} FLAT \"plain.raw\" 0");
    site.write("thick.vmdk", descriptor("twoGbMaxExtentFlat", 1, None, &extents));
    site.assert_arrives("thick.vmdk", "thick.vmdk");

    // These few zeros would fit in the pool, so they reach the copy step, which must skip them.
    site.write("small.vmdk", descriptor("vmfs", 1, None, "RW 16384 VMFS \"zeros\""));
    site.assert_arrives("small.vmdk", "zeros");
    let map = site.shell(&format!("qemu-img map --output=json nbd://{}/image-small-vmdk", site.0.address(1)));
    assert!(map.contains("\"data\": false") && !map.contains("\"data\": true"), "{map}");
}

/// The ESXi chain has the base disk `esx.vmdk` and the snapshots `esx-000001` and `esx-000002`. `assert_refused` takes a
/// file and words of the expected refusal. An import must fail whenever it could yield outdated, damaged or foreign data.
#[test]
fn a_vmdk_that_would_be_a_wrong_disk_is_refused() {
    let site = Site::start();
    site.write_esxi_chain();
    site.assert_refused("esx.vmdk", "lacks the newer data");
    site.assert_refused("esx-000001.vmdk", "snapshot esx-000002.vmdk");
    site.assert_refused("esx-flat.vmdk", "part of the VMware disk esx.vmdk");
    site.assert_refused("esx-000002-delta.vmdk", "only a part");
    assert!(
        site.passes_dry_run("plain.raw", Some("raw")) && !site.passes_dry_run("esx-flat.vmdk", Some("raw"))
    );

    site.shell("cp plain.raw ../secret; ln -s ../secret link; ln -s gone unreadable.vmdk");
    site.assert_refused("esx-000002.vmdk", "unreadable.vmdk");
    site.shell("rm unreadable.vmdk");

    // Each case edits one descriptor of the chain with sed. A CID is the ID by which a snapshot recognises its parent.
    for (edit, file, words) in [
        ("s/^CID=.*/CID=77/", "esx", "has changed since its snapshot"),
        ("s/RW 6152/RW 6144/", "esx", "expects"),
        ("s/esx.vmdk/esx-000002.vmdk/", "esx-000001", "occurs twice"),
        ("s/esx.vmdk/gone.vmdk/", "esx-000001", "is missing"),
        ("/Hint/d", "esx-000001", "parentFileNameHint"),
        ("s,esx.vmdk,../source/esx.vmdk,", "esx-000001", "outside its folder"),
        ("s,esx-flat.vmdk,/etc/passwd,", "esx", "outside its folder"),
        ("s,esx-flat.vmdk,link,", "esx", "outside its folder"),
        ("s/VMFS/VMFSRDM/", "esx", "RDM"),
        ("s,esx-flat.vmdk,vsan://52ab,", "esx", "vSAN"),
        ("s,esx-flat.vmdk,vvol://52ab,", "esx", "vVol"),
        ("$a encryption.keySafe = x", "esx", "encrypted"),
    ] {
        site.shell(&format!("sed -i.old '{edit}' {file}.vmdk"));
        site.assert_refused("esx-000002.vmdk", words);
        site.shell(&format!("mv {file}.vmdk.old {file}.vmdk"));
    }

    site.shell("cp esx.vmdk guest.img; rm esx.vmdk esx-00000?.vmdk");
    site.assert_refused("guest.img", "depends on another file");
    site.assert_refused("esx-flat.vmdk", "lacks the newer data");

    // A guest has written an image to the start of its disk.
    for format in ["qcow2", "vmdk"] {
        let flat = format!("{format}-flat.vmdk");
        let named = format!("{format}.vmdk");
        site.shell(&format!("qemu-img convert -O {format} plain.raw {flat}; truncate -s 4M {flat}"));
        site.assert_refused(&flat, "begins like an image");
        site.write(&named, descriptor("vmfs", 1, None, &format!("RW 8192 VMFS \"{flat}\"")));
        site.assert_arrives(&named, &format!("-f raw {flat}"));
    }

    site.shell("qemu-img convert -O vmdk -o subformat=streamOptimized plain.raw bit.vmdk");
    site.shell(&format!("printf x | dd of=bit.vmdk bs=1 seek={} conv=notrunc", GRAIN + 100));
    site.assert_refused("bit.vmdk", "compressed data");

    // The directory takes one sector, and the first table follows it.
    for after_directory in [0, 1] {
        site.shell(&format!(
            "qemu-img convert -O vmdk plain.raw lost.vmdk; at=$(od -An -tu8 -j56 -N8 lost.vmdk)
             dd if=/dev/zero of=lost.vmdk seek=$((at + {after_directory})) count=1 conv=notrunc"
        ));
        site.assert_refused("lost.vmdk", "grain table");
    }

    // A VM names its base disk, and nothing tells whether the snapshot beside it is newer.
    site.write_esxi_chain();
    let vmx = "config.version=\"8\"\nmemsize=\"128\"\nsata0.present=\"TRUE\"\nsata0:0.present=\"TRUE\"\n";
    site.write("esx.vmx", format!("{vmx}sata0:0.fileName=\"esx.vmdk\"\n"));
    let import = ["vm", "import", &site.path("esx.vmx"), "--dry-run"];

    site.shell("sed -i 's/^parentCID=.*/parentCID=77/' esx-000001.vmdk");
    site.0.cli(1, &import);
    for damage in [": >", "rm"] {
        site.shell(&format!("{damage} esx-000001.vmdk"));
        let said = site.0.refused(1, &import);
        assert!(said.contains("lacks the newer data"), "{said}");
    }

    site.shell("qemu-img create -f vmdk busy.vmdk 1M");
    let busy = site.path("busy.vmdk");
    let socket = tempfile::tempdir().unwrap();
    let pid = socket.path().join("pid");
    let socket = socket.path().join("nbd");
    let mut server = std::process::Command::new("qemu-nbd");
    let _writer = ChildGuard::spawn_quiet(server.arg("--pid-file").arg(&pid).arg("-k").arg(socket).arg(busy));
    until("the file is open", LIMIT, || pid.exists());
    site.assert_refused("busy.vmdk", "is in use");

    site.write("setup.iso", [&[0; 32 << 10][..], b"\x01CD001\x01", &[0; 4089]].concat());
    assert!(!site.passes_dry_run("setup.iso", Some("raw")));
}

/// Builds a disk in each format, and cuts its file at several lengths. A dry run may accept a cut file only if its content
/// is still complete. `named` is the file to import, and `cut` the one that is shortened.
#[test]
fn a_dry_run_refuses_a_truncated_file_in_every_format() {
    let site = Site::start();
    site.write_esxi_chain();
    site.shell(
        "make() { qemu-img convert -O $1 plain.raw $2; }
         make qcow2 a.qcow2; make 'qcow2 -c' b.qcow2; make 'qcow2 -o extended_l2=on' c.qcow2
         make 'vhdx -o block_size=1M' a.vhdx; make 'vpc -o force_size' a.vhd
         make 'vpc -o force_size,subformat=fixed' b.vhd; make vdi a.vdi; make qed a.qed
         make vmdk a.vmdk; make 'vmdk -o subformat=streamOptimized' b.vmdk
         qemu-img create -f vmdk -o subformat=twoGbMaxExtentSparse d.vmdk 5G; qemu-io -c 'write 4G 64k' d.vmdk",
    );

    site.write("c.vmdk", with_footer(&fs::read(site.path("b.vmdk")).unwrap()));

    // A raw disk reveals its size only in its partition table. The type 0x83 is a Linux partition, and 0xee announces a
    // GPT.
    for (name, kind) in [("mbr.raw", 0x83), ("gpt.raw", 0xee)] {
        let mut disk = Vec::new();
        append(&mut disk, &[&[0; 446], &words(&[0, kind, 1, SECTORS - 1]), &[0; 48], b"\x55\xaa"]);
        append(&mut disk, &[b"EFI PART", &[0; 64], &words(&[2, 0, 1, 128])]);
        append(&mut disk, &[&[1; 32], &words(&[34, 0, SECTORS - 1, 0])]);
        disk.resize(SECTORS * SECTOR, 1);
        site.write(name, disk);
    }

    site.assert_refused("a.vdi", "supported formats");
    site.assert_refused("a.qed", "supported formats");
    assert_hyper_v_refusals(&site);

    let whole = "a.qcow2 b.qcow2 c.qcow2 a.vhdx a.vhd b.vhd a.vmdk b.vmdk c.vmdk d.vmdk mbr.raw gpt.raw";
    let top = "esx-000002.vmdk";
    let parts = [(top, "esx-flat.vmdk"), (top, "esx-000001-delta.vmdk"), ("d.vmdk", "d-s003.vmdk")];
    for (named, cut) in whole.split(' ').map(|file| (file, file)).chain(parts) {
        assert!(site.passes_dry_run(named, None), "{named} is complete");
        site.shell(&format!("qemu-img convert -O qcow2 {named} expected"));

        let bytes = fs::read(site.path(cut)).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        // A VMDK descriptor has one line for each extent, which begins with `RW`.
        let last_extent_line = String::from_utf8_lossy(&bytes[..end.min(400)]).rfind("RW ").unwrap_or(2048);
        let lengths = [
            end,                   // Before the last byte that is not zero.
            end / SECTOR * SECTOR, // Before the sector of that byte.
            end / 2,
            4 * GRAIN + 4, // These two are at the tables of qcow2.
            3 * GRAIN,
            last_extent_line,
        ];
        for length in lengths.into_iter().filter(|length| *length <= end) {
            site.write(cut, &bytes[..length]);
            if site.passes_dry_run(named, None) {
                let same = command::run("qemu-img", &["compare", &site.path(named), &site.path("expected")]);
                assert!(same.is_ok(), "{cut} is accepted with {length} of {} bytes", bytes.len());
            }
        }

        site.write(cut, bytes);
    }
}

/// Changes `a.vhdx` into a checkpoint, and into a file with an open log that QEMU cannot replay.
fn assert_hyper_v_refusals(site: &Site) {
    let whole = fs::read(site.path("a.vhdx")).unwrap();
    let number = |at: usize| u32::from_le_bytes(whole[at..][..4].try_into().unwrap()) as usize;

    // The first item of the metadata has the file's parameters, and their second bit announces a parent.
    let metadata =
        (0..whole.len()).step_by(1 << 20).find(|at| whole[*at..].starts_with(b"metadata")).unwrap();
    let mut checkpoint = whole.clone();
    checkpoint[metadata + number(metadata + 48) + 4] |= 2;
    site.write("a.avhdx", checkpoint);
    site.assert_refused("a.avhdx", "Merge-VHD");

    let mut open = whole.clone();
    [64 << 10, 128 << 10].into_iter().for_each(|header| open[header + 48] = 1);
    site.write("open.vhdx", open);
    site.assert_refused("open.vhdx", "open log");
}
