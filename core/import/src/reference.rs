//! Decides where the path of a disk leads, when a VMX file or a VMDK descriptor names one (docs/design/vms.md#sources).
//!
//! The one rule: the folder, with all links resolved, must lie below the source that the operator has named. A datastore
//! is recognised only by its name or UUID, never by its files, because two datastores often have the same paths.

use crate::{FileName, Refusal};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec, vec::Vec};
use holdfast_text::shell_word;

/// The folder in which ESXi shows each datastore, by its UUID and by its name.
pub const DATASTORES: &str = "/vmfs/volumes";
/// Maximum length of a path on Linux.
const MAX_BYTES: usize = 4096;

/// The path of a file as VMware has written it. It may lead anywhere, until a [`Scope`] has accepted its folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    text: String,
    file: FileName,
}

impl Reference {
    /// Accepts a name, a relative path or an absolute path. Workstation on Windows writes backslashes.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        let path = text.replace('\\', "/");
        let has_drive = path.split_once('/').is_some_and(|(first, _)| first.ends_with(':'));
        if has_drive || path.starts_with("//") {
            return Err(Refusal::new(
                format!("the file {text:?} is on a drive or a server of another machine"),
                "replace that path with one relative to the file that has it, or export the virtual machine as OVF",
            ));
        }
        if path.len() > MAX_BYTES || path.contains(crate::text::is_unprintable) {
            return Err(Refusal::malformed(format!("{text:?} is not a path")));
        }

        let path = path.trim_start_matches("./");
        let file = FileName::new(path.rsplit('/').next().unwrap_or_default())?;
        Ok(Self { text: path.into(), file })
    }

    /// Shortens an absolute path in `folder` to a plain name. `folder` is the real path of the VM's folder, or empty.
    ///
    /// The whole path must match: ESXi gives a disk on a second datastore the same folder and name as the first disk.
    pub(crate) fn in_folder(text: &str, folder: &str) -> Result<Self, Refusal> {
        let reference = Self::new(text)?;
        let is_own = folder.starts_with('/') && reference.folder() == Some(folder);
        if is_own { Self::new(reference.file()) } else { Ok(reference) }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the last part of the path.
    pub fn file(&self) -> &str {
        self.file.as_str()
    }

    /// Returns the path without its last part, or `None` for a plain name.
    pub fn folder(&self) -> Option<&str> {
        self.text.rsplit_once('/').map(|(folder, _)| if folder.is_empty() { "/" } else { folder })
    }

    /// Returns the datastore that an absolute path of ESXi names, and the folder in it.
    fn datastore(&self) -> Option<(&str, &str)> {
        let below = self.folder()?.strip_prefix(DATASTORES)?.strip_prefix('/')?;
        let (datastore, rest) = below.split_once('/').unwrap_or((below, ""));
        (!matches!(datastore, "" | "." | "..")).then_some((datastore, rest))
    }
}

/// The part of a machine in which the files of one VM may lie. Its paths are absolute and have no links.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The folder that the operator has named, or the folder of the file that the operator has named.
    pub root: String,
    /// The folder of the VMX file.
    pub home: String,
    /// The source that names the whole ESXi host; `None` for the files of a host of the cluster.
    pub server: Option<String>,
    /// The operator's folder for each datastore, by the name or UUID in the references.
    pub datastores: BTreeMap<String, String>,
}

/// The paths at which the folder of a reference may be. They may have links.
#[derive(Debug, PartialEq, Eq)]
pub enum Places {
    Exactly(String),
    /// The paths of a mounted datastore, if its folder is named as the reference names it. Most do not exist.
    AnyOf(Vec<String>),
}

impl Scope {
    /// Returns where to look for the folder of a reference that a file in the folder `from` makes.
    pub fn places(&self, reference: &Reference, from: &str) -> Places {
        let Some((datastore, rest)) = reference.datastore() else {
            return Places::Exactly(join(from, reference.folder().unwrap_or_default()));
        };

        let within = |top: &str| join(top, rest.trim_start_matches('/'));
        if let Some(folder) = self.datastores.get(datastore) {
            Places::Exactly(within(&join(&self.root, folder)))
        } else if self.server.is_some() {
            Places::Exactly(within(&join(DATASTORES, datastore)))
        } else {
            let above = self.home.rmatch_indices('/').map(|(at, _)| &self.home[..=at]);
            Places::AnyOf(above.map(|folder| within(&join(folder, datastore))).collect())
        }
    }

    /// Returns the folder of a reference. `found` has those of its [`Places`] that exist, with their links resolved.
    pub fn choose(&self, reference: &Reference, found: &BTreeSet<String>) -> Result<String, Refusal> {
        let path = reference.as_str();
        let (datastore, _) = reference.datastore().unwrap_or_default();
        let option = format!(
            "give `datastores` {}, with the folder below the source at which it is mounted",
            shell_word(&format!("{datastore}=FOLDER"))
        );
        match Vec::from_iter(found)[..] {
            [folder] if parts(folder).starts_with(&parts(&self.root)) => Ok(folder.clone()),
            [folder] => Err(Refusal::new(
                format!("the file {path:?} is in {folder}, which is outside the source"),
                self.wider_source(folder),
            )),
            [] => Err(Refusal::new(
                format!(
                    "the file {path:?} is on the datastore {datastore}, and no folder of that name has it"
                ),
                format!("{option}; `esxcli storage filesystem list` on ESXi shows the name for a UUID"),
            )),
            [first, second, ..] => {
                Err(Refusal::new(format!("the file {path:?} may be in {first} or in {second}"), option))
            }
        }
    }

    /// Names the smallest source that has both the present one and `folder`.
    fn wider_source(&self, folder: &str) -> String {
        let pairs = parts(&self.root).into_iter().zip(parts(folder));
        let common = String::from_iter(pairs.take_while(|(a, b)| a == b).flat_map(|(part, _)| ["/", part]));
        let source = match &self.server {
            Some(server) if parts(&common).starts_with(&parts(DATASTORES)) => {
                format!("{server}{}", &common[DATASTORES.len()..])
            }
            Some(_) => return "move the disk to a datastore".into(),
            None if common.is_empty() => {
                return "mount or copy all its folders below one folder, and name that as the source".into();
            }
            None => common,
        };
        format!("name {} as the source, and select the virtual machine with `only`", shell_word(&source))
    }
}

fn parts(path: &str) -> Vec<&str> {
    path.split('/').filter(|part| !matches!(*part, "" | ".")).collect()
}

/// Returns the absolute form of `path`, which is absolute or relative to `folder`, without `.` and `..`.
fn join(folder: &str, path: &str) -> String {
    let mut all = if path.starts_with('/') { vec![] } else { parts(folder) };
    for part in parts(path) {
        match part {
            ".." => _ = all.pop(),
            _ => all.push(part),
        }
    }
    format!("/{}", all.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows a reference on a machine that has these folders. Each is a path, or a link as `PATH>TARGET`.
    fn follow(scope: &Scope, folders: &str, text: &str) -> String {
        let resolve = |path: &String| {
            let mut folders = folders.split(' ').map(|it| it.split_once('>').unwrap_or((it, it)));
            folders.find(|(name, _)| name == path).map(|(_, real)| String::from(real))
        };
        let chosen = Reference::new(text).and_then(|reference| {
            let places = match scope.places(&reference, &scope.home) {
                Places::Exactly(place) => vec![place],
                Places::AnyOf(places) => places,
            };
            scope.choose(&reference, &places.iter().filter_map(resolve).collect())
        });
        chosen.unwrap_or_else(|refusal| format!("refused: {refusal}; {}", refusal.hint))
    }

    #[track_caller]
    fn check(said: &str, expected: &str) {
        let holds = if expected.starts_with('/') { said == expected } else { said.contains(expected) };
        assert!(holds, "expected {expected}: {said}");
    }

    #[test]
    fn a_reference_on_esxi_stays_below_the_source() {
        let folders = "/vmfs/volumes/u1/erp /vmfs/volumes/u1/base /vmfs/volumes/u10/erp /etc \
                       /vmfs/volumes/fast/erp>/vmfs/volumes/u1/erp /vmfs/volumes/u1/link>/etc";
        for (root, text, expected) in [
            ("/u1/erp", "/vmfs/volumes/u1/erp/a", "/vmfs/volumes/u1/erp"),
            ("/u1/erp", "/vmfs/volumes/fast/erp/a", "/vmfs/volumes/u1/erp"),
            ("/u1/erp", "../base/a", "name esxi://h/u1 as"),
            ("/u1", "../base/a", "/vmfs/volumes/u1/base"),
            ("/u1", "..\\base\\a", "/vmfs/volumes/u1/base"),
            ("/u1", "/vmfs/volumes/u10/erp/a", "name esxi://h as"),
            ("", "/vmfs/volumes/u10/erp/a", "/vmfs/volumes/u10/erp"),
            ("", "/vmfs/volumes/u1/../../../etc/a", "outside the source; move"),
            ("", "../link/a", "outside the source; move"),
            ("", "C:\\vms\\a", "another machine"),
            ("", "\\\\server\\a", "another machine"),
            ("", "../base/..", "not a file name"),
            ("", "a\n/b", "not a path"),
        ] {
            let scope = Scope {
                root: format!("{DATASTORES}{root}"),
                home: "/vmfs/volumes/u1/erp".into(),
                server: Some("esxi://h".into()),
                ..Scope::default()
            };
            check(&follow(&scope, folders, text), expected);
        }
    }

    #[test]
    fn a_mounted_datastore_is_never_guessed() {
        let folders =
            "/mnt/fast/erp /mnt/large/erp /mnt/u2/erp>/mnt/large/erp /mnt/twice/erp /twice/erp /srv/erp";
        for (root, datastore, stated, expected) in [
            ("/mnt", "large", "", "/mnt/large/erp"),
            ("/mnt", "u2", "", "/mnt/large/erp"),
            ("/mnt/fast/erp", "fast", "", "/mnt/fast/erp"),
            ("/mnt/fast", "large", "", "name /mnt as"),
            // Only the VM's own folder has such a path, and it may still be another disk.
            ("/mnt/fast", "u3", "", "give `datastores` u3=FOLDER"),
            ("/mnt", "twice", "", "may be in /mnt/twice/erp or in /twice/erp"),
            ("/mnt", "u3", "large", "/mnt/large/erp"),
            ("/mnt", "large", "/mnt/fast/", "/mnt/fast/erp"),
            ("/mnt/fast/erp", "u3", "/mnt/fast", "/mnt/fast/erp"),
            ("/mnt", "u3", "/srv", "below one folder"),
        ] {
            let stated = (!stated.is_empty()).then(|| (datastore.into(), stated.into()));
            let scope = Scope {
                root: root.into(),
                home: "/mnt/fast/erp".into(),
                server: None,
                datastores: stated.into_iter().collect(),
            };
            check(&follow(&scope, folders, &format!("{DATASTORES}/{datastore}/erp/a")), expected);
        }
    }

    #[test]
    fn only_the_whole_path_of_the_own_folder_is_dropped() {
        for (text, expected) in [("/ds1/erp/a", "a"), ("./a", "a"), ("/ds2/erp/a", "/ds2/erp/a")] {
            assert_eq!(Reference::in_folder(text, "/ds1/erp").unwrap().as_str(), expected);
        }
    }
}
