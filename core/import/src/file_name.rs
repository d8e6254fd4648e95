//! File names in descriptors, which are confined to the source's folder.

use crate::Refusal;
use crate::text::is_unprintable;
use alloc::{format, string::String};
use core::fmt;

/// Maximum length of a file name on Linux file systems.
const MAX_BYTES: usize = 255;

/// The name of a file directly in the source's folder. The file may still be a symbolic link.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName(String);

impl FileName {
    /// Accepts a plain name, which may follow `./`.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        let name = text.strip_prefix("./").unwrap_or(text);
        if name.contains(['/', '\\']) {
            return Err(Refusal::new(
                format!("the file {text:?} is outside the folder of the virtual machine"),
                "move all its disks into its folder, or export it as OVF",
            ));
        }
        if matches!(name, "" | "." | "..") || name.len() > MAX_BYTES || name.contains(is_unprintable) {
            return Err(Refusal::malformed(format!("{text:?} is not a file name")));
        }
        Ok(Self(name.into()))
    }

    /// Accepts a plain name, or an absolute path in `folder`. `folder` is the real path of the source's folder, or empty.
    ///
    /// The whole path must match: ESXi gives a disk on a second datastore the same folder and name as the first disk.
    pub fn in_folder(text: &str, folder: &str) -> Result<Self, Refusal> {
        let below = text.strip_prefix(folder.trim_end_matches('/')).and_then(|rest| rest.strip_prefix('/'));
        Self::new(below.filter(|_| !folder.is_empty()).unwrap_or(text))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leaves_the_folder() {
        for inside in ["a b.vmdk", "./a b.vmdk", "/ds1/erp/a b.vmdk"] {
            assert_eq!(FileName::in_folder(inside, "/ds1/erp").unwrap().as_str(), "a b.vmdk");
        }
        for outside in
            "|..|./..|../a|/ds2/erp/a|/ds1/erp2/a|/ds1/erp/../a|C:\\a|http://h/a|a\0|a\nb".split('|')
        {
            assert!(FileName::in_folder(outside, "/ds1/erp").is_err(), "{outside:?}");
        }
        assert!(FileName::in_folder("/a", "").is_err());
    }
}
