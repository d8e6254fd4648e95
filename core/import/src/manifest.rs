//! Reads the checksums of an OVF package: lines of `SHA256(name)= digits` (DSP0243, 5.1).

use crate::{FileName, Refusal, text};
use alloc::{collections::BTreeMap, format, string::String};

/// A hash function that a manifest may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Sha1,
    Sha256,
    Sha512,
}

/// The checksum of a whole file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checksum {
    pub algorithm: Algorithm,
    /// The digest in lower case.
    pub hex: String,
}

/// The content of a `.mf` file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest(BTreeMap<FileName, Checksum>);

impl Manifest {
    /// Parses a manifest. Refuses any unknown line, because the file that the line names would go unchecked.
    pub fn parse(bytes: &[u8]) -> Result<Self, Refusal> {
        let text = text::decode(bytes)?;
        let mut files = BTreeMap::new();
        let lines = (1..).zip(text.trim_end_matches('\0').lines());
        for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty()) {
            let (name, checksum) = entry(line).ok_or_else(|| {
                Refusal::malformed(format!(
                    "line {number} of the manifest is no SHA1, SHA256 or SHA512 checksum"
                ))
            })?;
            let earlier = files.insert(FileName::new(name)?, checksum.clone());
            if earlier.is_some_and(|it| it.algorithm == checksum.algorithm && it != checksum) {
                return Err(Refusal::malformed(format!("the manifest has two checksums for {name}")));
            }
        }
        if files.is_empty() { Err(Refusal::malformed("the manifest is empty")) } else { Ok(Self(files)) }
    }

    pub fn get(&self, file: &FileName) -> Option<&Checksum> {
        self.0.get(file)
    }
}

fn entry(line: &str) -> Option<(&str, Checksum)> {
    let (algorithm, rest) = line.split_once('(')?;
    let (name, rest) = rest.rsplit_once(')')?;
    let hex = rest.trim().strip_prefix('=')?.trim().to_ascii_lowercase();
    // OpenSSL 3 writes SHA2-256.
    let algorithm = match (&*algorithm.trim().to_ascii_uppercase(), hex.len()) {
        ("SHA1", 40) => Algorithm::Sha1,
        ("SHA256" | "SHA2-256", 64) => Algorithm::Sha256,
        ("SHA512" | "SHA2-512", 128) => Algorithm::Sha512,
        _ => return None,
    };
    hex.bytes().all(|digit| digit.is_ascii_hexdigit()).then_some((name, Checksum { algorithm, hex }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_understood_or_refused() {
        let text = format!("SHA256(a.ovf)= {}\r\n\nSHA1 (a (2).vmdk) = {}", "0".repeat(64), "F".repeat(40));
        assert_eq!(
            Manifest::parse(text.as_bytes()).unwrap().get(&FileName::new("a (2).vmdk").unwrap()),
            Some(&Checksum { algorithm: Algorithm::Sha1, hex: "f".repeat(40) })
        );
        let twice = format!("{text}\n{}", text.replace('0', "1"));
        for bad in [
            "",
            &text[..text.len() - 1],
            &text.replace("SHA1", "MD5"),
            &text.replace("a.ovf", "../a"),
            &twice,
        ] {
            assert!(Manifest::parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
