//! Paths as the host sees them, in a form that is safe to print and to store.

use std::ffi::OsString;
use std::fmt::{self, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

/// The folders that are links into /usr.
pub const MERGED_FOLDERS: [&str; 6] = ["bin", "sbin", "lib", "lib32", "lib64", "libx32"];

/// The folders of the packaged programs on root's PATH.
pub const SYSTEM_FOLDERS: [&str; 4] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin"];

/// An absolute path in the examined tree. Every byte that is not printable ASCII is written as `\xNN`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPath(String);

impl HostPath {
    /// Reads a path from the command line, the table of places or the history. It may be escaped already.
    pub fn new(text: impl AsRef<Path>) -> HostPath {
        HostPath::of_raw(Path::new(&unescape(text.as_ref().as_os_str().as_bytes())))
    }

    /// Reads a path from a file of the host.
    pub fn of_raw(raw: &Path) -> HostPath {
        let names =
            raw.components().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
        names.fold(HostPath("/".into()), |path, name| path.join(name.as_os_str().as_bytes()))
    }

    #[must_use]
    pub fn join(&self, name: &[u8]) -> HostPath {
        HostPath([self.0.trim_end_matches('/'), "/", &escape(name)].concat())
    }

    /// Returns the folder and the name. The root is its own folder.
    pub fn split(&self) -> (HostPath, &str) {
        let (folder, name) = self.0.rsplit_once('/').unwrap_or_default();
        (HostPath(if folder.is_empty() { "/" } else { folder }.into()), name)
    }

    /// Returns true if this path is `folder`, or lies below it.
    pub fn is_within(&self, folder: &HostPath) -> bool {
        self.is_within_any(&[folder.0.trim_end_matches('/')])
    }

    /// Returns the path itself and the folders above it, the root last.
    pub fn ancestors(&self) -> impl Iterator<Item = HostPath> + use<> {
        std::iter::successors(Some(self.clone()), |path| Some(path.split().0).filter(|parent| parent != path))
    }

    /// Returns the names of the path. /bin, /sbin and /lib count as being in /usr, as they are since Debian 12.
    pub fn names(&self) -> Vec<&str> {
        let names = self.0.split('/').filter(|name| !name.is_empty());
        let is_merged = names.clone().next().is_some_and(|top| MERGED_FOLDERS.contains(&top));
        is_merged.then_some("usr").into_iter().chain(names).collect()
    }

    /// Returns true if the path is one of these folders, or lies below one.
    pub fn is_within_any(&self, folders: &[&str]) -> bool {
        folders.iter().any(|folder| {
            self.0.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the bytes that the kernel knows the path by.
    pub fn raw(&self) -> PathBuf {
        unescape(self.0.as_bytes()).into()
    }
}

impl fmt::Display for HostPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Writes every byte that is not printable ASCII, and every backslash, as `\xNN`.
pub fn escape(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, &byte| {
        match byte {
            b' '..=b'~' if byte != b'\\' => text.push(byte.into()),
            _ => _ = write!(text, "\\x{byte:02x}"),
        }
        text
    })
}

/// Reverses [`escape`], and leaves all other bytes as they are.
pub fn unescape(mut text: &[u8]) -> OsString {
    let mut bytes = Vec::new();
    while let Some((&first, rest)) = text.split_first() {
        let escaped = text.strip_prefix(b"\\x").and_then(|digits| hex::decode(digits.get(..2)?).ok());
        text = if escaped.is_some() { &text[4..] } else { rest };
        bytes.extend(escaped.unwrap_or(vec![first]));
    }
    OsString::from_vec(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_file_name_is_printable_and_round_trips() {
        for name in [&b"plain"[..], b"a\nb", b"\xff\x1b[2J", br"back\x41slash"] {
            let path = HostPath::new("/etc//cron.d/").join(name);
            assert!(path.as_str().bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{path}");
            assert_eq!(path.raw().as_os_str().as_bytes(), [b"/etc/cron.d/", name].concat());
            assert_eq!(HostPath::new(path.as_str()), path);
        }
    }
}
