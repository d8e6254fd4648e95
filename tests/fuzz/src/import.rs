//! Gives one file to every parser of an import: OVF, VMX, libvirt's XML, manifests, disk images, gzip and chunks.
//!
//! Besides panics, it finds file names that leave their folder, lost disks, and control characters in messages.

use holdfast_import::disk::{self, Descriptor, Directory, DiskError, SparseHeader, Stored};
use holdfast_import::{
    Choices, Chunks, Description, Differences, DiskSource, Format, Manifest, PackagedFile, Places, Reference,
    Refusal, Scope,
};
use holdfast_imports::gunzip;
use std::ops::Range;

/// The length to which an image is repeated, so that a short input reaches the tables of a VHDX.
const IMAGE_BYTES: u64 = 256 << 10;

/// Returns the number of VMs, manifests and VMDK files that were accepted.
pub fn run(input: &[u8]) -> usize {
    let found =
        holdfast_import::parse(input, "/vmfs/volumes/ds1/dc").inspect_err(check_refusal).unwrap_or_default();
    let planned = found.into_iter().filter_map(|vm| {
        check_text(&vm.name);
        vm.description.and_then(|vm| plan(&vm)).inspect_err(check_refusal).ok()
    });
    check_lengths(input);
    planned.count()
        + usize::from(Manifest::parse(input).inspect_err(check_refusal).is_ok())
        + usize::from(Descriptor::parse(input).inspect_err(|error| check_text(&error.to_string())).is_ok())
        + usize::from(read_sparse(input).is_some())
        + usize::from(unpack(input))
}

/// Unpacks the input, and gives the result to the reader of VMDK, as an import does.
fn unpack(input: &[u8]) -> bool {
    let mut file = Vec::new();
    let length = gunzip("a", input, IMAGE_BYTES, |start, piece| {
        assert!(start >= file.len() as u64 && start + piece.len() as u64 <= IMAGE_BYTES);
        file.resize(start as usize, 0);
        file.extend(piece);
        Ok(())
    });
    read_sparse(&file);
    length.is_ok_and(|length| length >= file.len() as u64)
}

/// Splits a file as its descriptor states, and checks that the chunks cover a range exactly.
fn check_chunks(file: &PackagedFile) {
    let Some(bytes) = file.chunk_size else { return };
    let lengths = [bytes, bytes, file.size.unwrap_or(0).saturating_sub(bytes.saturating_mul(2))];
    let names = [0, 1, 2].map(|number| format!("{}.{number:09}", file.name));
    let found = Chunks::find(file, names.iter().map(String::as_str).zip(lengths));
    let Ok(Some(chunks)) = found.inspect_err(check_refusal) else { return };

    let start = file.capacity.unwrap_or(0) % chunks.length();
    let parts = chunks.locate(start..chunks.length()).expect("the range is within the file");
    assert_eq!(parts.iter().map(|(_, part)| part.end - part.start).sum::<u64>(), chunks.length() - start);
    for (name, part) in parts {
        assert!(part.end <= lengths[chunks.number(&name).expect("it is a chunk") as usize]);
    }
}

fn check_text(text: &str) {
    assert!(!text.contains(char::is_control), "{text:?}");
}

fn check_refusal(refusal: &Refusal) {
    check_text(&refusal.what);
    check_text(&refusal.hint);
}

fn plan(vm: &Description) -> Result<(), Refusal> {
    holdfast_import::plan(vm, &Choices::default(), &[]).refusals.iter().for_each(check_refusal);
    check_leaving_out(vm);
    let choices =
        Choices { networks_in_order: vec!["lan".into(); vm.interfaces.len()], ..Choices::default() };
    let plan = holdfast_import::plan(vm, &choices, &[]);
    if let Some(refusal) = plan.refusals.first() {
        return Err(refusal.clone());
    }

    assert!(plan.disks.iter().map(|disk| &disk.source).eq(vm.disks.iter().map(|disk| &disk.source)));
    for disk in &plan.disks {
        check_text(&disk.label);
        if let DiskSource::Packaged(file) = &disk.source {
            check_chunks(file);
        }
        match &disk.source {
            DiskSource::Vmdk(reference) => check_reference(reference),
            DiskSource::Packaged(PackagedFile { name, .. }) => {
                check_text(name.as_str());
                assert_eq!(std::path::Path::new(name.as_str()).file_name(), Some(name.as_str().as_ref()));
            }
            DiskSource::Path { .. } => assert_eq!(vm.format, Format::Libvirt),
            DiskSource::Blank { .. } => {}
        }
    }
    let Differences { left_out, changed, preparations, filtered, .. } = plan.differences;
    check_text(&[left_out, changed, preparations, filtered, vec![plan.name, plan.note]].concat().concat());
    Ok(())
}

/// Follows a path on a machine where every folder exists.
fn check_reference(reference: &Reference) {
    check_text(reference.as_str());
    assert_eq!(std::path::Path::new(reference.file()).file_name(), Some(reference.file().as_ref()));

    for server in [None, Some("esxi://h".into())] {
        let root = "/vmfs/volumes/ds1";
        let scope = Scope { root: root.into(), home: format!("{root}/dc"), server, ..Scope::default() };
        let places = match scope.places(reference, &scope.home) {
            Places::Exactly(place) => vec![place],
            Places::AnyOf(places) => places,
        };
        for place in places {
            if let Ok(folder) = scope.choose(reference, &[place].into()).inspect_err(check_refusal) {
                let is_below = std::path::Path::new(&folder).starts_with(root);
                assert!(is_below && folder.split('/').all(|part| part != ".."), "{folder}");
            }
        }
    }
}

/// Checks that a name removes exactly one device.
fn check_leaving_out(vm: &Description) {
    let devices = vm.devices();
    devices.iter().for_each(|device| check_text(&format!("{}{}", device.label, device.detail)));
    let Some((last, others)) = devices.split_last() else { return };
    let mut rest = vm.clone();
    rest.leave_out(std::slice::from_ref(&last.label));
    assert_eq!(rest.devices(), others);
}

fn check_lengths(input: &[u8]) {
    let read = |at: u64, bytes: usize| {
        assert!(at + bytes as u64 <= IMAGE_BYTES);
        let start = (at as usize).checked_rem(input.len()).ok_or(DiskError::NotVmdk)?;
        Ok::<_, DiskError>(input.repeat(bytes / input.len() + 2)[start..][..bytes].to_vec())
    };
    for format in ["qcow2", "vhdx", disk::REFUSED_VHDX, "vpc", "raw"] {
        // The check may accept or refuse the image. It only must not panic.
        let _ = disk::check_length(format, IMAGE_BYTES, read);
    }
}

/// Follows the tables of a sparse extent to its grains.
fn read_sparse(file: &[u8]) -> Option<()> {
    let length = file.len() as u64;
    let read = |range: Range<u64>| file.get(range.start as usize..range.end as usize);
    let mut header = SparseHeader::parse(file).ok()?;
    if header.needs_footer() {
        header = SparseHeader::parse_footer(read(length.checked_sub(SparseHeader::FOOTER_BYTES)?..length)?)
            .ok()?;
    }
    if let Some(place) = header.journal_state() {
        SparseHeader::check_journal(read(place)?).ok()?;
    }

    let mut directory = Directory::default();
    header.add_to_directory(&mut directory, read(header.directory())?).ok()?;
    header.check(length, header.capacity, "a.vmdk").ok()?;
    // A whole table of ESXi's formats is longer than any input.
    header.check_directory(&directory, IMAGE_BYTES).ok()?;

    for index in 0..header.capacity.div_ceil(header.table_span()) {
        let Some(table) = directory.get(index) else { continue };
        let range = index * header.table_span()..header.capacity.min((index + 1) * header.table_span());
        let Some(entries) = header.entries(table, &range).ok()? else { continue };
        for piece in header.pieces(range.start, read(entries)?).ok()? {
            assert!(range.contains(&piece.range.start) && piece.range.end <= range.end, "{piece:?}");
            match piece.stored {
                Stored::Compressed(at) => _ = disk::compressed_data(read(at..length)?, piece.range.start)?,
                Stored::Plain(at) => assert!(at.checked_add(header.table_span()).is_some(), "{piece:?}"),
                Stored::Zeros => {}
            }
        }
    }
    Some(())
}

/// Returns a file of zeros with these bytes at these offsets.
fn image(fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut file = vec![0; 4096];
    fields.iter().for_each(|(at, bytes)| file[*at..][..bytes.len()].copy_from_slice(bytes));
    file
}

/// Returns a small file of each format.
///
/// `image` builds a file from pairs of an offset and the bytes there. The binary files are, in order: a sparse VMDK, a
/// compressed VMDK with a footer, an ESXi delta (`COWD`), a seSparse snapshot, a qcow2 image, a disk with a GPT, and a
/// file with the signatures of ISO and VHD.
pub fn seeds() -> Vec<Vec<u8>> {
    // An extent of two sectors. The numbers in a VMDK are little-endian.
    let sparse: &[(usize, &[u8])] = &[
        (0, b"KDMV\x01"), // the signature and the version
        (12, &[2]),       // the capacity in sectors
        (20, &[1]),       // the sectors in a grain
        (45, &[2]),       // 512 entries in a table
        (56, &[1]),       // the directory's sector
        (512, &[2]),      // in the directory: the table's sector
        (1024, &[3]),     // in the table: the grain's sector
    ];

    // These two fields set the flags for compression and markers, and the compression algorithm.
    let compressed = image(&[sparse, &[(10, &[3]), (77, &[1])]].concat());

    vec![
        include_bytes!("../../../core/import/testdata/shop.ovf").into(),
        include_bytes!("../../../core/import/testdata/esxi.vmx").into(),
        include_bytes!("../../../core/import/testdata/domain.xml").into(),
        format!("SHA1(a.vmdk)= {:040}\nSHA256(a.ovf)= {:064}\n", 1, 2).into(),
        b"CID=2\nparentCID=1\ncreateType=\"vmfsSparse\"\nparentFileNameHint=\"a.vmdk\"\n\
          RW 8 VMFSSPARSE \"b.vmdk\"\nRW 8 FLAT \"c.vmdk\" 0\nRW 8 ZERO\n#DDB\n"
            .into(),
        image(sparse),
        // The header says that the directory's place is in the footer, which repeats the header after a marker of type 3.
        image(&[(0, &compressed), (56, &[0xff; 8]), (2572, &[3]), (3072, &compressed[..512])]),
        image(&[
            (0, b"COWD\x01"), // the signature and the version
            (12, &[2]),       // the capacity in sectors
            (16, &[1]),       // the sectors in a grain
            (20, &[1]),       // the directory's sector
            (24, &[1]),       // the entries in the directory
        ]),
        image(&[
            (0, b"\xbe\xba\xfe\xca"),   // the signature
            (8, &[1, 0, 0, 0, 2]),      // the version
            (16, &[32]),                // the capacity in sectors
            (24, &[8]),                 // the sectors in a grain
            (32, &[64]),                // the sectors in a table
            (80, &[1]),                 // the second header's sector
            (128, &[2]),                // the directory's sector
            (136, &[1]),                // the sectors in the directory
            (144, &[3]),                // the first table's sector
            (192, &[4]),                // the first grain's sector
            (512, b"\xfe\xca\xfe\xca"), // the second header's signature
            (1031, &[0x10]),            // in the directory: the first table
            (1543, &[0x10]),            // in the table: an unmapped grain
            (1551, &[0x20]),            // a zeroed grain
            (1559, &[0x30]),            // the first grain
            (1566, &[1, 0x30]),         // the second grain
        ]),
        image(&[
            (0, b"QFI\xfb\0\0\0\x03"), // the signature and the version, in big-endian like all its numbers
            (23, &[9]),                // clusters of 2^9 bytes
            (30, &[2]),                // a size of 512 bytes
            (39, &[1]),                // one entry in the L1 table
            (46, &[2]),                // the L1 table is at byte 512
            (518, &[4]),               // in the L1 table: the L2 table is at byte 1024
            (1030, &[6]),              // in the L2 table: the data is at byte 1536
        ]),
        image(&[
            (450, &[0xee]),             // the type of the protective MBR partition
            (510, b"\x55\xaaEFI PART"), // the signatures of the MBR and the GPT
            (584, &[2]),                // the sector of the partition entries
            (592, &[1]),                // their number
            (596, &[128]),              // the bytes in each
            (1024, &[1]),               // the first partition's type
        ]),
        image(&[(0, b"\x01CD001"), (3584, b"conectix")]),
        // A gzip file with the letter `a`: the header, the compressed data, the checksum and the length.
        [&b"\x1f\x8b\x08\0\0\0\0\0\0\x03"[..], b"\x4b\x04\0", b"\x43\xbe\xb7\xe8", b"\x01\0\0\0"].concat(),
    ]
}
