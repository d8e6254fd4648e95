//! Tells an ISO from the image of a hard disk, by the first volume descriptor (ECMA-119 8.1, ECMA-167 2/9.1).

use serde::{Deserialize, Serialize};

/// Position of the identifier in the first volume descriptor, which follows 16 sectors.
const IDENTIFIER_AT: usize = 16 * 2048 + 1;
/// The identifiers of ISO 9660, and of a disc that has only UDF. Each is followed by its version.
const IDENTIFIERS: [&[u8]; 2] = [b"CD001\x01", b"BEA01\x01"];

/// The kind of medium that an image holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ImageKind {
    /// A hard disk with an installed system.
    #[default]
    Disk,
    /// A CD or DVD, such as an installer. It never becomes a hard disk.
    Iso,
}

impl ImageKind {
    /// Number of bytes that [`Self::detect`] needs.
    pub const HEAD_BYTES: usize = IDENTIFIER_AT + IDENTIFIERS[0].len();

    /// Recognises a file by its `qemu-img` format and its first bytes. A hybrid ISO counts as an ISO although it has a
    /// partition table, because nearly every Linux installer is one.
    pub fn detect(format: &str, head: &[u8]) -> Self {
        let identifier = head.get(IDENTIFIER_AT..Self::HEAD_BYTES).unwrap_or_default();
        if format == "raw" && IDENTIFIERS.contains(&identifier) { Self::Iso } else { Self::Disk }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_udf_and_hybrid_isos_are_told_from_disks() {
        for (format, boot_signature, descriptor, expected) in [
            ("raw", [0, 0], &b"\x01CD001\x01"[..], ImageKind::Iso),
            ("raw", [0, 0], b"\0BEA01\x01", ImageKind::Iso),
            ("raw", [0x55, 0xaa], b"\x01CD001\x01", ImageKind::Iso),
            ("raw", [0x55, 0xaa], &[0; 7], ImageKind::Disk),
            ("raw", [0, 0], b"\x01CD", ImageKind::Disk),
            ("qcow2", [0, 0], b"\x01CD001\x01", ImageKind::Disk),
        ] {
            let mut head = [&[0; 0x8000][..], descriptor].concat();
            head[510..512].copy_from_slice(&boot_signature);
            assert_eq!(ImageKind::detect(format, &head), expected, "{format} {descriptor:?}");
        }
    }
}
