//! Checks docs/formats.md against the code. Changing a field must change exactly the encoded bytes at its
//! documented offset and size.

use holdfast_store::format::journal::{
    BATCH_HEADER_BYTES, BatchHeader, ENTRY_HEADER_BYTES, Entry, MAX_BATCH_BYTES, MAX_ENTRIES_BYTES, NewBatch,
    SegmentState, encode_entry,
};
use holdfast_store::format::page::Page;
use holdfast_store::format::superblock::Superblock;
use holdfast_store::format::{FIRST_VERSION, VERSION};
use holdfast_store::{BatchPosition, DiskIdentity, Layout, StoreConfig, layout};
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, ClusterId, DiskId, DiskIncarnation, Epoch, ExtentIndex, GatewayId,
    HostId, LogPosition, Lsn, PeerPath, ProcessIncarnation, Record, RecordBody, RequestTag, SegmentId,
    SegmentIncarnation, SegmentKey, SessionId, VolumeId, WriteData,
};

/// A field: offset, size, and the first word of its name.
type Field = (usize, usize, String);

fn document() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/formats.md");
    std::fs::read_to_string(path).expect("docs/formats.md is there")
}

fn section(document: &str, heading: &str) -> String {
    let at = document.find(heading).unwrap_or_else(|| panic!("there is no {heading}"));
    let rest = &document[at + heading.len()..];
    rest[..rest.find("\n#").unwrap_or(rest.len())].to_owned()
}

/// Returns the cells of the nth table in a section, without the header.
fn table(section: &str, n: usize) -> Vec<Vec<String>> {
    let mut tables: Vec<Vec<Vec<String>>> = Vec::new();
    let mut inside = false;
    for line in section.lines() {
        if !line.starts_with('|') {
            inside = false;
            continue;
        }
        if !inside {
            tables.push(Vec::new());
            inside = true;
        }
        let cells = line.trim_matches('|').split('|').map(|c| c.trim().to_owned()).collect();
        tables.last_mut().expect("one was begun").push(cells);
    }
    tables.get(n).unwrap_or_else(|| panic!("table {n} lacks in {section}"))[2..].to_vec()
}

fn fields(section: &str, n: usize) -> Vec<Field> {
    let number = |text: &String| text.parse().unwrap_or_else(|_| panic!("'{text}' is no number"));
    let first_word = |text: &str| text.split([' ', ',', ':']).next().unwrap_or_default().to_owned();
    table(section, n).iter().map(|c| (number(&c[0]), number(&c[1]), first_word(&c[2]))).collect()
}

/// Returns the offset and length of the range in which two encodings differ, ignoring the checksum.
fn difference(a: &[u8], b: &[u8], name: &str) -> (usize, usize) {
    assert_eq!(a.len(), b.len(), "{name}");
    let differ: Vec<usize> = (0..a.len()).filter(|i| a[*i] != b[*i] && !(8..12).contains(i)).collect();
    let first = *differ.first().expect("the field is encoded");
    let last = *differ.last().expect("it is");
    assert_eq!(differ.len(), last - first + 1, "{name} is in one piece");
    (first, differ.len())
}

/// Asserts that `documented` lists the fields of `cases` in order. Each case must differ from `base` in every
/// byte of its field.
fn compare(documented: &[Field], base: &[u8], cases: Vec<(&str, Vec<u8>)>) {
    let coded: Vec<Field> = cases
        .iter()
        .map(|(name, bytes)| {
            let (at, size) = difference(base, bytes, name);
            (at, size, (*name).to_owned())
        })
        .collect();
    assert_eq!(documented, coded, "left: docs/formats.md, right: the code");
}

const KEY: SegmentKey =
    SegmentKey { segment: SegmentId { volume: VolumeId(0), index: 0 }, incarnation: SegmentIncarnation(0) };

fn superblock() -> Superblock {
    let identity = DiskIdentity {
        cluster: ClusterId(0),
        host: HostId(0),
        disk: DiskId(0),
        incarnation: DiskIncarnation(0),
        boot_nonce: 0,
    };
    let layout = Layout { size: 0, journal: 0..0, metadata: 0..0, extents: 0..0, grown: Vec::new() };
    let tail = BatchPosition { sequence: 0, offset: 0 };
    Superblock {
        version: FIRST_VERSION,
        generation: 0,
        identity,
        format_nonce: 0,
        layout,
        page_limit: 0,
        tail,
    }
}

#[test]
fn the_superblock_is_as_documented() {
    const ALL: u64 = u64::MAX;
    let with = |change: &dyn Fn(&mut Superblock)| {
        let mut changed = superblock();
        change(&mut changed);
        changed.encode()
    };

    let cases = vec![
        ("host", with(&|s| s.identity.host = HostId(u16::MAX))),
        ("generation", with(&|s| s.generation = ALL)),
        ("cluster", with(&|s| s.identity.cluster = ClusterId(u128::MAX))),
        ("disk", with(&|s| s.identity.disk = DiskId(u128::MAX))),
        ("incarnation", with(&|s| s.identity.incarnation = DiskIncarnation(u32::MAX))),
        ("page", with(&|s| s.page_limit = u32::MAX)),
        ("boot", with(&|s| s.identity.boot_nonce = ALL)),
        ("format", with(&|s| s.format_nonce = ALL)),
        ("size", with(&|s| s.layout.size = ALL)),
        ("journal", with(&|s| s.layout.journal = ALL..ALL)),
        ("pages", with(&|s| s.layout.metadata = ALL..ALL)),
        ("extents", with(&|s| s.layout.extents = ALL..ALL)),
        ("tail", with(&|s| s.tail = BatchPosition { sequence: ALL, offset: ALL })),
    ];

    let drawn = fields(&section(&document(), "### Superblock"), 0);
    let base = superblock().encode();
    assert_eq!((&base[..8], base.len()), (&b"HOLDFAST"[..], BLOCK_BYTES));
    compare(&drawn, &base, cases);
}

#[test]
fn every_structure_on_a_disk_begins_as_documented() {
    let head = fields(&section(&document(), "# Formats"), 0);
    let drawn: Vec<(usize, usize)> = head.iter().map(|(at, size, _)| (*at, *size)).collect();
    assert_eq!(drawn, [(0, 8), (8, 4), (12, 2)]);
    let zero = BatchPosition { sequence: 0, offset: 0 };
    let page = Page::empty(KEY, 0, ExtentIndex(0)).encode(0);
    let batch = NewBatch::default().encode(zero, [].into_iter()).1.to_vec();
    assert!(
        document()
            .contains(&format!("| format version: {FIRST_VERSION}; in a superblock, up to {VERSION} |"))
    );
    for bytes in [superblock().encode(), batch, page] {
        assert_eq!(bytes[8..12], holdfast_checksum::crc32c(&bytes[12..]).to_le_bytes());
        assert_eq!(bytes[12..14], FIRST_VERSION.to_le_bytes());
    }
}

/// An extent page is the metadata of one extent on disk. Each case sets all bits of one field, and names that field as the
/// document's diagram does. `compare` checks that the bytes change where the diagram says.
#[test]
fn the_extent_page_is_as_documented() {
    let empty = || {
        let mut page = Page::empty(KEY, 0, ExtentIndex(0));
        page.references = 0;
        page.location = Some(0);
        page
    };

    /// Encodes a page and zeroes the header checksum, which would change with every header field.
    fn encoded(page: &Page, nonce: u64) -> Vec<u8> {
        let mut bytes = page.encode(nonce);
        let sum = holdfast_checksum::crc32c(&bytes[12..76]).to_le_bytes();
        assert_eq!(bytes.splice(76..80, [0; 4]).collect::<Vec<u8>>(), sum);
        bytes
    }

    let with = |change: &dyn Fn(&mut Page)| {
        let mut page = empty();
        change(&mut page);
        encoded(&page, 0)
    };

    let mut summed = encoded(&empty(), 0);
    summed[76..80].fill(0xff);
    let key = SegmentKey {
        segment: SegmentId { volume: VolumeId(u64::MAX), index: u32::MAX },
        incarnation: SegmentIncarnation(u32::MAX),
    };
    let cases = vec![
        ("format", encoded(&empty(), u64::MAX)),
        ("sequence", with(&|p| p.sequence = u64::MAX)),
        ("segment", with(&|p| p.key = key)),
        ("life", with(&|p| p.life = u64::MAX)),
        ("extent", with(&|p| p.extent = ExtentIndex(u32::MAX))),
        ("extent", with(&|p| p.location = None)),
        ("references", with(&|p| p.references = u32::MAX)),
        ("key", with(&|p| p.key_id = u32::MAX)),
        ("compression", with(&|p| p.compression = u32::MAX)),
        ("checksum", summed),
        ("applied", with(&|p| p.applied = Lsn(u64::MAX))),
        ("tally", with(&|p| (p.tally.until, p.tally.sum, p.tally.replaced) = (u64::MAX, u64::MAX, u64::MAX))),
        ("present", with(&|p| p.present.fill(u64::MAX))),
        ("checksum", with(&|p| p.checksums.fill(u32::MAX))),
        ("LSN", with(&|p| p.lsns.fill(Lsn(u64::MAX)))),
    ];

    compare(&fields(&section(&document(), "### Extent page"), 0), &encoded(&empty(), 0), cases);
}

/// Each case sets all bits of one field of the batch header, and `compare` checks that the bytes change where the
/// document's diagram says. A drawn field is a tuple of its offset, its length and its name.
#[test]
fn the_journal_batch_is_as_documented() {
    const ALL: u64 = u64::MAX;
    let place = |sequence, offset| BatchPosition { sequence, offset };
    let zero = place(0, 0);
    let batch = |batch: NewBatch, at| batch.encode(at, [].into_iter()).1.to_vec();
    let empty = NewBatch::default;
    let base = batch(empty(), zero);

    let cases = vec![
        ("format", batch(NewBatch { nonce: ALL, ..empty() }, zero)),
        ("number", batch(empty(), place(ALL, 0))),
        ("offset", batch(empty(), place(0, ALL))),
        ("opening", batch(NewBatch { opening: ALL, ..empty() }, zero)),
        ("data", batch(NewBatch { data_blocks: u32::MAX, ..empty() }, zero)),
        ("entries", batch(NewBatch { count: u32::MAX, ..empty() }, zero)),
        ("pages", batch(NewBatch { pages: ALL, ..empty() }, zero)),
    ];

    let text = section(&document(), "### Journal batch");
    let mut drawn = fields(&text, 0);
    // These fields are derived from the batch's entries, so they are checked separately below.
    assert_eq!(drawn.remove(8), (68, 4, "end".to_owned()));
    assert_eq!(drawn.remove(5), (56, 4, "header".to_owned()));
    assert_eq!(drawn.remove(4), (48, 4, "end".to_owned()));
    compare(&drawn, &base, cases);
    assert!(text.contains(&format!("At {BATCH_HEADER_BYTES} the entries begin")));

    // One block of entries makes the header two blocks long.
    let long = batch(NewBatch { entries: vec![7; BLOCK_BYTES], ..empty() }, zero);
    assert_eq!(long[48..52], long[68..72], "the batch has no echoes");
    assert_eq!((&long[56..60], long.len()), (&[2, 0, 0, 0][..], 2 * BLOCK_BYTES));
    assert_eq!(long[68..72], ((BATCH_HEADER_BYTES + BLOCK_BYTES) as u32).to_le_bytes());
    assert_eq!(BatchHeader::peek(&long, 0).map(|h| h.header_blocks), Some(2));

    assert!(text.contains(&format!("at\nmost {} MiB (`MAX_BATCH_BYTES`)", MAX_BATCH_BYTES >> 20)));
    assert!(text.contains(&format!("at most {} KiB (`MAX_ENTRIES_BYTES`)", MAX_ENTRIES_BYTES >> 10)));
}

fn encoded(entry: &Entry) -> Vec<u8> {
    let mut out = Vec::new();
    encode_entry(&mut out, KEY, entry);
    out
}

fn record(body: RecordBody, request: Option<RequestTag>) -> Entry {
    let position = LogPosition::new(Epoch(1), Lsn(2));
    Entry::Record { record: Record { position, body, request }, data_block: 0, direct: None }
}

/// Returns a write entry whose data is stored outside the journal batch.
fn direct_write() -> Entry {
    let Entry::Record { record, data_block, .. } = record(write_of_one_block(), None) else {
        unreachable!("it is a record")
    };
    Entry::Record { record, data_block, direct: Some(1 << 20) }
}

fn gateway() -> GatewayId {
    GatewayId { host: HostId(1), incarnation: ProcessIncarnation(9) }
}

fn tag() -> RequestTag {
    RequestTag { gateway: gateway(), session: SessionId(1), seq: 2, low: 1 }
}

fn write_of_one_block() -> RecordBody {
    let range = BlockRange::new(BlockIndex(0), 1);
    RecordBody::Write(WriteData { range, data: Default::default(), checksums: vec![0].into() })
}

/// Compares encoded journal entries with the document's diagram and its table of kinds. A drawn field is a tuple of its
/// offset, its length and its name. An entry begins with its length in four bytes, its kind and its flags, and the
/// segment's key follows.
#[test]
fn the_journals_entries_are_as_documented() {
    let text = section(&document(), "### Journal batch");
    let drawn = fields(&text, 1);

    let key_of = |volume, index, incarnation| SegmentKey {
        segment: SegmentId { volume: VolumeId(volume), index },
        incarnation: SegmentIncarnation(incarnation),
    };
    let with = |key| {
        let mut out = Vec::new();
        encode_entry(&mut out, key, &Entry::Cut(Lsn(0)));
        out
    };

    let changes = [key_of(u64::MAX, 0, 0), key_of(0, u32::MAX, 0), key_of(0, 0, u32::MAX)];
    // The first four fields precede the key.
    for (key, (offset, length, name)) in changes.into_iter().zip(&drawn[4..]) {
        let base = with(KEY);
        let changed = with(key);
        let differ: Vec<usize> = (0..base.len()).filter(|i| base[*i] != changed[*i]).collect();
        assert_eq!((differ[0], differ.len()), (*offset, *length), "{name}");
    }

    assert_eq!(ENTRY_HEADER_BYTES, 24);
    let heads: Vec<(usize, usize)> =
        drawn[..4].iter().map(|(offset, length, _)| (*offset, *length)).collect();
    assert_eq!(heads, [(0, 4), (4, 1), (5, 1), (6, 2)]);

    let fence = |session| RecordBody::Fence { gateway: gateway(), session };
    let zero = RecordBody::Zero(BlockRange::new(BlockIndex(0), 1));
    let session = Some(SessionId(3));
    // Each sample is (kind, entry, expected flags, expected length without the entry header). A record's
    // common fields take 16 bytes and a request tag takes 34.
    let samples = [
        ("start", record(RecordBody::Start, None), 0, 16),
        ("start", record(RecordBody::Start, Some(tag())), 1, 16 + 34),
        ("write", record(write_of_one_block(), Some(tag())), 1, 16 + 34 + 12 + 4),
        ("write", direct_write(), 4, 16 + 16 + 4),
        ("zero", record(zero, None), 0, 16 + 8),
        ("fence", record(fence(None), None), 0, 16 + 10),
        ("fence", record(fence(session), Some(tag())), 3, 16 + 34 + 10 + 8),
        ("seal", Entry::Seal(Epoch(1)), 0, 8),
        ("cut", Entry::Cut(Lsn(1)), 0, 8),
        ("mark", Entry::Mark(Lsn(1)), 0, 8),
    ];

    let kinds = table(&text, 2);
    let kind = |name: &str| kinds.iter().find(|k| k[1] == name).expect("the kind is drawn")[0].clone();
    for (name, entry, flags, len) in samples {
        let bytes = encoded(&entry);
        assert_eq!((bytes[4].to_string(), bytes[5]), (kind(name), flags), "{name}");
        assert_eq!(bytes.len(), ENTRY_HEADER_BYTES + len, "{name}");
        assert_eq!(bytes[..4], (len as u32).to_le_bytes(), "{name}");
    }

    assert_eq!(encoded(&Entry::State(SegmentState::default()))[4].to_string(), kind("state"));
    assert_eq!(kinds.len(), 9);
}

#[test]
fn the_cost_of_a_write_is_as_documented() {
    let entry = encoded(&record(write_of_one_block(), Some(tag()))).len();
    let share = (BLOCK_BYTES - BATCH_HEADER_BYTES) / entry;
    let blocks = |writes: usize| {
        let entries = vec![0; entry * writes];
        NewBatch { entries, data_blocks: writes as u32, ..NewBatch::default() }.len(0) as usize / BLOCK_BYTES
    };
    let text = section(&document(), "### What a 4 KiB write costs");
    for said in [
        format!("{} KiB to the journal", blocks(1) * 4),
        format!("takes {entry} bytes"),
        format!("\n{share} such writes"),
        format!("32 of them cost {} blocks, {} KiB each", blocks(32), blocks(32) as f64 * 4.0 / 32.0),
    ] {
        assert!(text.contains(&said), "'{said}' is what the code does, and lacks");
    }
    assert_eq!((blocks(share), blocks(share + 1)), (share + 1, share + 3));
}

#[test]
fn a_disk_is_divided_as_documented() {
    let parts = layout(6 << 30, &StoreConfig::default()).expect("6 GiB are enough");
    let drawn: Vec<[u64; 2]> = table(&section(&document(), "## A disk"), 0)
        .iter()
        .map(|c| [&c[1], &c[2]].map(|n| n.replace(',', "").parse().expect("a number of bytes")))
        .collect();
    let coded = [parts.journal, parts.metadata, parts.extents].map(|r| [r.start, r.end]);
    assert_eq!(drawn, coded, "left: docs/formats.md, right: the code");
}

/// Changes one field of the hello at a time, and checks that exactly the bytes of that field in the document's diagram
/// differ. A drawn field is a tuple of its offset, its length and its name. Byte 6 has the purpose in a hello, and the
/// code in a response.
#[test]
fn the_handshake_between_hosts_is_as_documented() {
    use holdfast_net::hello::{ANSWER_BYTES, Hello, HelloResponse, Purpose, WIRE_VERSION};
    let hello_by = |path, purpose, host, run| {
        Hello { purpose, host: HostId(host), incarnation: ProcessIncarnation(run), path }.encode()
    };
    let hello = |purpose, host, run| hello_by(PeerPath::Direct, purpose, host, run);
    let base = hello(Purpose::Data, 0, 0);

    let text = section(&document(), "### Hello");
    let drawn = fields(&text, 0);
    assert_eq!(base[..6], [b'H', b'F', b'h', b'i', WIRE_VERSION as u8, 0]);

    for (changed, (offset, length, name)) in [
        (hello(Purpose::Bulk, 0, 0), &drawn[2]),
        (hello_by(PeerPath::Relayed, Purpose::Data, 0, 0), &drawn[3]),
        (hello(Purpose::Data, u16::MAX, 0), &drawn[4]),
        (hello(Purpose::Data, 0, u64::MAX), &drawn[5]),
    ] {
        let differ: Vec<usize> = (0..base.len()).filter(|i| base[*i] != changed[*i]).collect();
        assert_eq!((differ[0], differ.len()), (*offset, *length), "{name}");
    }

    let (last_offset, last_length, _) = drawn.last().expect("there are fields");
    assert_eq!(last_offset + last_length, base.len());

    assert!(text.contains(&format!("The answer has {ANSWER_BYTES} bytes")));
    let codes = [
        HelloResponse::Welcome,
        HelloResponse::OtherVersion(1),
        HelloResponse::OtherHost,
        HelloResponse::Garbage,
        HelloResponse::NotAMember,
        HelloResponse::Unreachable,
    ];
    assert_eq!(codes.map(|a| a.encode()[6]), [0, 1, 2, 3, 4, 5]);

    let between = section(&document(), "## Between hosts");
    for purpose in Purpose::ALL {
        let code = hello(purpose, 0, 0)[6];
        let words = between.replace('\n', " ");
        assert!(words.contains(&format!(" {code} {purpose}")), "{code} {purpose} lacks");
    }
}

#[test]
fn bounds_and_versions_on_the_wire_are_as_documented() {
    use holdfast_net::frame::{MAX_HEADER_BYTES, MAX_PAYLOAD_BYTES};
    use holdfast_replication::wire;
    let frame = section(&document(), "### Frame");
    assert!(frame.contains(&format!("of the header, at most {} MiB", MAX_HEADER_BYTES >> 20)));
    assert!(frame.contains(&format!("of the payload, at most {} MiB", MAX_PAYLOAD_BYTES >> 20)));
    let text = section(&document(), "### Messages");
    assert!(text.contains(&format!("a version byte, {},", wire::VERSION)));
    assert!(text.contains(&format!("{} records (`MAX_RECORDS`)", wire::MAX_RECORDS)));
    let control = section(&document(), "### Control plane requests");
    assert!(control.contains(&format!("The first format is {}.", holdfast_cluster::Format::FIRST)));
}

#[test]
fn the_snapshot_messages_are_numbered_as_documented() {
    use holdfast_replication::{Message, wire};
    use holdfast_types::{RequestId, SnapshotAnswer, SnapshotOp};
    let id = RequestId { gateway: gateway(), seq: 1 };
    let rows = table(&section(&document(), "### Messages"), 0);
    for (name, message) in [
        ("request about", Message::SnapshotRequest { id, segment: KEY, op: SnapshotOp::Boundaries }),
        ("reply about", Message::SnapshotReply { id, answer: SnapshotAnswer::Damaged(Vec::new()) }),
    ] {
        let row = rows.iter().find(|row| row[1].starts_with(name)).expect("the message is drawn");
        assert_eq!(row[0], wire::encode(&message).header[1].to_string(), "{name}");
    }
}

#[test]
fn the_files_of_a_data_folder_are_as_documented() {
    let source = |name: &str| {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../shell/");
        std::fs::read_to_string(format!("{folder}{name}")).expect("the code is there")
    };

    let folder = source("host/src/config/mod.rs");
    let disks = source("storage/src/disks/mod.rs");
    let folder = folder.split("self.0.join(\"").skip(1);
    let disks = disks.split("dir.path().join(\"").skip(1);
    let copies = source("journal/src/copy.rs");
    let copies = copies.split("COPIES: &str = \"").skip(1);
    let charts = source("recorder/src/archive.rs");
    let charts = charts.split("_FILE: &str = \"").skip(1);
    let mut coded: Vec<&str> =
        folder.chain(disks).chain(copies).chain(charts).filter_map(|rest| rest.split('"').next()).collect();

    let rows = table(&section(&document(), "## In the data folder"), 0);
    let mut drawn: Vec<&str> = rows
        .iter()
        .flat_map(|r| r[0].split(", "))
        .map(|name| name.trim_matches('`').trim_end_matches('/'))
        .collect();

    coded.sort_unstable();
    drawn.sort_unstable();
    assert_eq!(drawn, coded, "left: docs/formats.md, right: the code");
}
