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
        for inside in ["a b.vmdk", "./a b.vmdk"] {
            assert_eq!(FileName::new(inside).unwrap().as_str(), "a b.vmdk");
        }
        for outside in
            "|..|./..|../a|/ds2/erp/a|/ds1/erp2/a|/ds1/erp/../a|C:\\a|http://h/a|a\0|a\nb".split('|')
        {
            assert!(FileName::new(outside).is_err(), "{outside:?}");
        }
    }
}
