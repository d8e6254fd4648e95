//! Parses the text that lists the extents and the parent of a VMDK.

use super::{DiskError, SECTOR};
use alloc::{collections::BTreeMap, string::String, vec::Vec};

/// The parent's content ID in a disk without a parent.
const NO_PARENT: u32 = u32::MAX;
/// VMware's largest disk has 62 TiB.
const MAX_DISK_BYTES: u64 = 64 << 40;
const RAW_MAPPING: DiskError = DiskError::Unsupported("a raw device mapping (RDM)");

/// The description of a base disk or of one snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// The content ID, which changes at the first write after the disk was opened.
    pub cid: u32,
    pub parent: Option<Parent>,
    pub extents: Vec<Extent>,
    /// The reason why the data cannot be read. The descriptor still tells which files belong together.
    pub refusal: Option<DiskError>,
    /// False if further extents may have been cut off.
    pub is_complete: bool,
}

/// The disk that has the data which a snapshot lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parent {
    pub file: String,
    pub cid: u32,
}

/// A consecutive part of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    pub bytes: u64,
    /// The name as it is written, which may be any path. It is empty for zeros.
    pub file: String,
    pub kind: ExtentKind,
}

/// The way in which an extent is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtentKind {
    Zero,
    Flat { offset: u64 },
    Sparse,
}

impl Descriptor {
    /// Maximum size of the text, which is enough for ten thousand extents.
    pub const MAX_BYTES: u64 = 1 << 20;

    /// Parses a VMDK descriptor, which may be padded with zeros. It consists of `key = value` lines and of extent lines,
    /// which name the files with the disk's data. Some disks that cannot be imported still parse, with the reason in
    /// `refusal`.
    pub fn parse(bytes: &[u8]) -> Result<Self, DiskError> {
        let head = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
        let encoding = crate::text::declared_encoding(head).map_err(|_| DiskError::Damaged("encoding"))?;
        // Invalid bytes are no error. The padding may have any, and nobody can save the descriptor inside a disk again.
        let (padded, _, _) = encoding.decode(bytes);
        let text = padded.split('\0').next().unwrap_or_default();
        let lower = text.to_ascii_lowercase();
        if lower.contains("encryption.keysafe") || lower.contains("encryption.data") {
            return Err(DiskError::Encrypted);
        } else if !lower.contains("createtype") && !lower.contains("# disk descriptorfile") {
            return Err(DiskError::NotVmdk);
        }

        let mut values = BTreeMap::new();
        let mut extents = Vec::new();
        let mut refusal = None;
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if matches!(line.split_whitespace().next(), Some("RW" | "RDONLY" | "NOACCESS")) {
                let (extent, unreadable) = parse_extent(line).ok_or(DiskError::Line(number))?;
                extents.push(extent);
                refusal = refusal.or(unreadable);
            } else if !line.is_empty() && !line.starts_with('#') {
                let pair = line.split_once('=').filter(|(key, _)| !key.contains('"'));
                let (key, value) = pair.ok_or(DiskError::Line(number))?;
                let key = key.trim().to_ascii_lowercase();
                let value = value.trim().trim_matches('"');

                let may_repeat = key.starts_with("ddb.");
                if values.insert(key, value).is_some_and(|earlier| earlier != value) && !may_repeat {
                    return Err(DiskError::Line(number));
                }
            }
        }

        // A snapshot names its parent disk by file name and by content ID (CID).
        let value = |key: &str| values.get(key).copied().unwrap_or_default();
        let id = |key: &str| u32::from_str_radix(value(key), 16).map_err(|_| DiskError::Damaged("CID"));
        let parent = match (value("parentfilenamehint"), id("parentcid")?) {
            ("", NO_PARENT) => None,
            ("", _) => return Err(DiskError::Damaged("parentFileNameHint")),
            (file, cid) => Some(Parent { file: file.trim_start_matches("./").into(), cid }),
        };

        let form = value("createtype").to_ascii_lowercase();
        if form.contains("device") || form == "vmfsraw" {
            refusal = Some(RAW_MAPPING);
        } else if value("ddb.iofilters").contains("vmcrypt") || !value("encryptionkeys").is_empty() {
            refusal = Some(DiskError::Encrypted);
        } else if !["", "512"].contains(&value("ddb.logicalsectorsize")) {
            refusal = Some(DiskError::Unsupported("a disk whose sectors do not have 512 bytes"));
        }

        // VMware writes the disk database (`ddb`) after the extents, so its presence shows that no extent was cut off.
        let has_one_extent = form.starts_with("monolithic") || form.starts_with("vmfs") || form == "sesparse";
        let has_database = lower.contains("\n#ddb") || lower.contains("\nddb.");
        let is_complete = has_database || (has_one_extent && text.ends_with('\n'));

        let descriptor = Self { cid: id("cid")?, parent, extents, refusal, is_complete };
        match descriptor.size() {
            0 => Err(DiskError::EndMissing("list of extents")),
            1..=MAX_DISK_BYTES => Ok(descriptor),
            _ => Err(DiskError::Damaged("size")),
        }
    }

    /// Returns the size of the disk in bytes.
    pub fn size(&self) -> u64 {
        self.extents.iter().fold(0, |sum, extent| sum.saturating_add(extent.bytes))
    }

    /// Fails unless this disk is as it was when the snapshot in the file `name` was taken.
    pub fn check_parent_of(&self, name: &str, child: &Self) -> Result<(), DiskError> {
        let expected = child.parent.as_ref().map_or(NO_PARENT, |parent| parent.cid);
        if expected != self.cid {
            Err(DiskError::ParentChanged { child: name.into(), expected, found: self.cid })
        } else if child.size() != self.size() {
            Err(DiskError::Size { by: name.into(), expected: child.size(), found: self.size() })
        } else {
            Ok(())
        }
    }
}

/// Parses a line such as `RW 2048 FLAT "erp-flat.vmdk" 0`. Also returns the reason why the extent cannot be read.
fn parse_extent(line: &str) -> Option<(Extent, Option<DiskError>)> {
    let (start, (file, offset)) = match line.split_once('"') {
        Some((start, rest)) => (start, rest.rsplit_once('"')?),
        None => (line, ("", "")),
    };
    let [access, sectors, form] = Vec::from_iter(start.split_whitespace())[..] else { return None };

    let bytes = |text: &str| text.parse::<u64>().ok()?.checked_mul(SECTOR).filter(|it| *it <= MAX_DISK_BYTES);
    let offset = offset.split_whitespace().next().map_or(Some(0), bytes)?;
    let kind = match form {
        "ZERO" => ExtentKind::Zero,
        _ if file.is_empty() => return None,
        "FLAT" | "VMFS" => ExtentKind::Flat { offset },
        _ if offset != 0 => return None,
        _ => ExtentKind::Sparse,
    };

    let refusal = match form {
        _ if file.starts_with("vsan:") => Some(DiskError::Unsupported("a vSAN object")),
        _ if file.starts_with("vvol:") => Some(DiskError::Unsupported("a virtual volume (vVol)")),
        _ if access == "NOACCESS" => Some(DiskError::Unsupported("a disk with an inaccessible extent")),
        "ZERO" | "FLAT" | "VMFS" | "SPARSE" | "VMFSSPARSE" | "SESPARSE" => None,
        "VMFSRDM" | "VMFSRAW" => Some(RAW_MAPPING),
        _ => Some(DiskError::Unsupported("a disk with an unknown type of extent")),
    };

    Some((Extent { bytes: bytes(sectors)?, file: file.trim_start_matches("./").into(), kind }, refusal))
}
