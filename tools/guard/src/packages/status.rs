//! Parses dpkg's status file (deb-control(5)).

use super::{Md5, parse_md5, raw_path};
use crate::path::{HostPath, escape};

/// A configuration file as its package shipped it.
#[derive(Debug)]
pub struct Conffile {
    pub path: HostPath,
    pub md5: Md5,
    pub is_obsolete: bool,
}

/// A package that is installed, on its way, or removed without its configuration files.
#[derive(Debug, Default)]
pub struct Package {
    /// The name under which dpkg keeps its lists. It ends with the architecture if several can be installed.
    pub name: String,
    pub version: String,
    /// True if the package is unpacked and configured.
    pub is_installed: bool,
    pub(super) conffiles: Vec<Conffile>,
}

impl Package {
    pub fn base_name(&self) -> &str {
        self.name.split(':').next().unwrap_or_default()
    }

    /// Returns the advice for a package that has been changed.
    pub fn reinstall(&self) -> String {
        format!(
            "if an intruder did this, reinstall the host; `apt-get reinstall {}` only puts the files back",
            holdfast_text::shell_word(&self.name)
        )
    }
}

/// Parses dpkg's status file, which has one paragraph of `Name: value` lines for each package. A line that begins with a
/// space continues the previous field.
pub fn parse(content: &[u8]) -> Vec<Package> {
    let mut packages = Vec::new();
    let mut package = Package::default();
    let mut field = &b""[..];
    let mut architecture = String::new();
    let mut is_multiarch = false;

    // An empty line ends a package. One more is added, so that the last package ends too.
    for line in content.split(|byte| *byte == b'\n').chain([&b""[..]]) {
        if line.is_empty() {
            if std::mem::take(&mut is_multiarch) {
                package.name = format!("{}:{architecture}", package.name);
            }
            // Advice repeats the name, so it must not hold anything that a shell would run.
            let is_name = |name: &str| {
                !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-._:".contains(&b))
            };
            packages.extend(Some(std::mem::take(&mut package)).filter(|package| is_name(&package.name)));
        } else if line[0] == b' ' {
            package.conffiles.extend((field == b"Conffiles").then(|| conffile(&line[1..])).flatten());
        } else {
            let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':').unwrap_or(0));
            let value = value[1..].trim_ascii();
            field = name;
            match name {
                b"Package" => package.name = escape(value),
                b"Version" => package.version = escape(value),
                b"Architecture" => architecture = escape(value),
                b"Multi-Arch" => is_multiarch = value == b"same",
                b"Status" => package.is_installed = value.ends_with(b" installed"),
                _ => {}
            }
        }
    }
    packages
}

fn conffile(line: &[u8]) -> Option<Conffile> {
    let line = line.strip_suffix(b" remove-on-upgrade").unwrap_or(line);
    let (line, is_obsolete) = line.strip_suffix(b" obsolete").map_or((line, false), |line| (line, true));
    let (path, md5) = line.split_at(line.iter().rposition(|byte| *byte == b' ')?);
    Some(Conffile { path: raw_path(path), md5: parse_md5(&md5[1..])?, is_obsolete })
}
