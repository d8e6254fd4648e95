//! Recognises files that are mistaken for disk images. `qemu-img` would call most of them raw disks.

/// The first bytes of archives and compressed files, by the name of the format.
const ARCHIVES: [(&str, &[u8]); 12] = [
    ("lzma", b"\x5d\0\0"),
    ("zstd", b"\x50\x2a\x4d\x18"),
    ("gzip", b"\x1f\x8b\x08"),
    ("xz", b"\xfd7zXZ\0"),
    ("zstd", b"\x28\xb5\x2f\xfd"),
    ("bzip2", b"BZh"),
    ("lz4", b"\x04\x22\x4d\x18"),
    ("lzop", b"\x89LZO\0"),
    ("zip", b"PK\x03\x04"),
    ("7z", b"7z\xbc\xaf\x27\x1c"),
    ("rar", b"Rar!\x1a\x07"),
    ("vma", b"VMA\0"),
];
/// Position of the magic in a tar header, which begins with the name of the first member.
const TAR_MAGIC_AT: usize = 257;

/// Returns true if the fields of a tar header from mode to checksum are octal. The oldest format has no magic.
fn has_tar_numbers(head: &[u8]) -> bool {
    let Some(fields) = head.get(100..156) else { return false };
    fields.iter().all(|byte| matches!(*byte, 0 | b' ' | b'0'..=b'7')) && fields.ends_with(b"\0 ")
}

/// A file that is mistaken for a disk image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForeignFile {
    #[error("an archive ({0}), not a disk image")]
    Archive(&'static str),
    #[error("a VMware archive (OVA), not a disk image")]
    Ova,
    #[error("a VMware description of a VM (OVF), not a disk image")]
    Ovf,
    #[error("a VMware description of a VM (VMX), not a disk image")]
    Vmx,
    #[error("a VMware disk descriptor, which depends on another file for its data")]
    VmdkDescriptor,
    #[error("a VMware snapshot (seSparse), which depends on another file for its data")]
    SeSparse,
    #[error("a web page, not a disk image")]
    Html,
}

impl ForeignFile {
    /// Number of bytes that [`Self::detect`] reads.
    pub const HEAD_BYTES: usize = 64 << 10;

    /// Recognises a file by its first bytes.
    pub fn detect(head: &[u8]) -> Option<Self> {
        if let Some((name, _)) = ARCHIVES.iter().find(|(_, magic)| head.starts_with(magic)) {
            return Some(Self::Archive(name));
        }

        let head = head.get(..Self::HEAD_BYTES).unwrap_or(head);
        // Most of these files are binary, so invalid bytes are no error.
        let (text, _, _) = encoding_rs::UTF_8.decode(head);
        let text = text.split('\0').next()?.to_ascii_lowercase();
        let begins_a_line = |start: &str| text.lines().any(|line| line.trim_start().starts_with(start));

        if head.get(TAR_MAGIC_AT..).is_some_and(|rest| rest.starts_with(b"ustar")) || has_tar_numbers(head) {
            Some(if text.ends_with(".ovf") { Self::Ova } else { Self::Archive("tar") })
        } else if head.starts_with(b"\xbe\xba\xfe\xca\0\0\0\0") {
            Some(Self::SeSparse)
        } else if begins_a_line("<!doctype html") || begins_a_line("<html") {
            Some(Self::Html)
        } else if begins_a_line("# disk descriptorfile") {
            Some(Self::VmdkDescriptor)
        } else if text.contains("<envelope") || text.contains("<ovf:envelope") {
            Some(Self::Ovf)
        } else {
            (begins_a_line("virtualhw.version") || begins_a_line("config.version")).then_some(Self::Vmx)
        }
    }

    /// Tells the operator what to do with the file.
    pub fn hint(self) -> &'static str {
        match self {
            Self::Archive(_) => "unpack it, and use the file that it contains",
            Self::Html => "check the address from which it was downloaded",
            Self::SeSparse => "consolidate the snapshots in VMware, and add the resulting disk",
            Self::Ova | Self::Ovf | Self::Vmx => "import the whole virtual machine with `holdfast vm import`",
            Self::VmdkDescriptor => {
                "put all files of the disk into one folder on the host, and name the descriptor, which ends in .vmdk"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_and_vmware_files_are_told_from_disks() {
        let tar = |member: &str| alloc::format!("{member:\0<TAR_MAGIC_AT$}ustar");
        for (head, expected) in [
            (&*tar("app.ovf"), Some(ForeignFile::Ova)),
            (&*tar("disk.raw"), Some(ForeignFile::Archive("tar"))),
            ("PK\x03\x04", Some(ForeignFile::Archive("zip"))),
            ("<?xml version='1.0'?><Envelope>", Some(ForeignFile::Ovf)),
            (".encoding = \"UTF-8\"\nvirtualHW.version = \"19\"", Some(ForeignFile::Vmx)),
            ("# Disk DescriptorFile\n", Some(ForeignFile::VmdkDescriptor)),
            ("\u{feff}# Disk DescriptorFile\r\n", Some(ForeignFile::VmdkDescriptor)),
            ("KDMV\x01\0\n# Disk DescriptorFile\n", None),
            ("<domain type='kvm'/>", None),
            ("<html>404</html>", Some(ForeignFile::Html)),
            ("]\0\0", Some(ForeignFile::Archive("lzma"))),
            ("P*M\x18", Some(ForeignFile::Archive("zstd"))),
            ("", None),
        ] {
            assert_eq!(ForeignFile::detect(head.as_bytes()), expected, "{head:?}");
        }
    }
}
