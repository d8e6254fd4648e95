//! Writes snapshots in seSparse, the format of VMFS 6. No free program writes it, but `qemu-img` reads it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub const GRAIN_BYTES: u64 = 4096;
const SECTOR: u64 = 512;
const TABLE_ENTRIES: u64 = 4096;
const TABLE_SECTORS: u64 = 64;
/// ESXi aligns the parts of the file to this number of sectors.
const ALIGNMENT: u64 = 2048;
const DIRECTORY_SECTOR: u64 = 2 * ALIGNMENT;
/// The position of the field that tells whether the journal must be replayed.
const REPLAY_FIELD: u64 = SECTOR + 24;

/// The change that a guest has made to a grain.
#[derive(Clone, Debug)]
pub enum Grain {
    /// New content of [`GRAIN_BYTES`].
    Data(Vec<u8>),
    Zeroed,
    Unmapped,
}

/// Writes the snapshot `descriptor`, such as `vm-000001.vmdk`, and its `-sesparse.vmdk`. Existing files are replaced.
///
/// `parent` is the descriptor of the disk below, which the snapshot names without its folder. `changes` has the numbers
/// of the grains in the order of the guest's writes, which becomes their order in the file. A later change wins.
pub fn write_snapshot(descriptor: &Path, parent: &Path, changes: &[(u64, Grain)]) {
    let text = fs::read_to_string(parent).expect("the parent has a descriptor");
    let cid = text.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("CID=")?, 16).ok());
    let cid = cid.expect("the parent has a CID");
    let extents =
        text.lines().filter_map(|line| line.strip_prefix("RW ")?.split(' ').next()?.parse::<u64>().ok());
    let sectors: u64 = extents.sum();

    let data = data_file(descriptor);
    write_data(&File::create(&data).expect("the folder is writable"), sectors, changes);

    let name = |path: &Path| path.file_name().expect("it is a file").to_string_lossy().into_owned();
    let text = format!(
        "# Disk DescriptorFile\nversion=1\nencoding=\"UTF-8\"\nCID={:08x}\nparentCID={cid:08x}\n\
         createType=\"seSparse\"\nparentFileNameHint=\"{}\"\n# Extent description\nRW {sectors} SESPARSE \"{}\"\n\n\
         # The Disk Data Base\n#DDB\n\nddb.grain = \"8\"\n",
        cid % 0xffff_fff0 + 1,
        name(parent),
        name(&data),
    );
    fs::write(descriptor, text).expect("the folder is writable");
}

/// Marks the journal of a snapshot as open, as a crash of ESXi leaves it.
pub fn open_journal(descriptor: &Path) {
    let file = File::options().write(true).open(data_file(descriptor)).expect("the snapshot exists");
    put(&file, REPLAY_FIELD, &[1]);
}

fn data_file(descriptor: &Path) -> PathBuf {
    format!("{}-sesparse.vmdk", descriptor.with_extension("").display()).into()
}

fn put(file: &File, at: u64, fields: &[u64]) {
    let bytes = Vec::from_iter(fields.iter().flat_map(|field| field.to_le_bytes()));
    file.write_all_at(&bytes, at).expect("the file is writable");
}

fn write_data(file: &File, sectors: u64, changes: &[(u64, Grain)]) {
    let most_tables = (sectors * SECTOR).div_ceil(GRAIN_BYTES * TABLE_ENTRIES);
    let directory_size = (most_tables * 8).div_ceil(SECTOR).next_multiple_of(ALIGNMENT);
    let tables = DIRECTORY_SECTOR + directory_size;
    let tables_size = (most_tables * TABLE_SECTORS).next_multiple_of(ALIGNMENT);
    let bitmap = tables + tables_size;
    let grains = bitmap + 2 * ALIGNMENT;

    // Each part has a start and a size. The journal, the bitmap and the reverse map stay empty, because no reader uses them.
    let parts = [
        [1, 1], // the second header
        [2, 2], // the journal's header
        [ALIGNMENT, ALIGNMENT],
        [DIRECTORY_SECTOR, directory_size],
        [tables, tables_size],
        [bitmap, ALIGNMENT],
        [bitmap + ALIGNMENT, ALIGNMENT],
        [grains, sectors],
    ];
    file.set_len(grains * SECTOR).expect("the file is writable");
    put(file, 0, &[0xcafe_babe, 0x2_0000_0001, sectors, GRAIN_BYTES / SECTOR, TABLE_SECTORS]);
    put(file, 80, parts.as_flattened());

    let mut table_numbers = BTreeMap::new();
    let mut place = 0;
    for (grain, change) in changes {
        assert!(grain * GRAIN_BYTES < sectors * SECTOR, "the disk has no grain {grain}");
        let next = table_numbers.len() as u64;
        let table = *table_numbers.entry(grain / TABLE_ENTRIES).or_insert(next);
        let entry = match change {
            Grain::Unmapped => 1 << 60,
            Grain::Zeroed => 2 << 60,
            Grain::Data(data) => {
                assert_eq!(data.len() as u64, GRAIN_BYTES);
                file.write_all_at(data, grains * SECTOR + place * GRAIN_BYTES).expect("the file is writable");
                let entry = 3 << 60 | (place & 0xfff) << 48 | place >> 12;
                place += 1;
                entry
            }
        };
        put(file, (tables + table * TABLE_SECTORS) * SECTOR + grain % TABLE_ENTRIES * 8, &[entry]);
    }

    for (index, table) in &table_numbers {
        put(file, DIRECTORY_SECTOR * SECTOR + index * 8, &[1 << 60 | table]);
    }
    put(file, SECTOR, &[0xcafe_cafe, table_numbers.len() as u64, 1, 0]);
}
