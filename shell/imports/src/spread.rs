//! The files of a VM that are spread over several folders or datastores (docs/design/vms.md#sources).
//!
//! A file in the folder of the VMX file has its plain name. Any other has its absolute path without links, so each file has
//! exactly one name. Another folder joins the listing when a reference first leads to it.

use super::source::{Source, split};
use super::{invalid, refused};
use futures::future::BoxFuture;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_image_files::folder::{Entry, Folder, Referrer};
use holdfast_import::disk::names;
use holdfast_import::{Places, Reference, Scope, printable};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of different paths of folders in one VM's references. A local folder takes a process.
const MAX_PATHS: usize = 64;

/// The folder of a VMX file, together with those to which its disks lead.
pub(super) struct Spread {
    source: Source,
    home: Arc<dyn Folder>,
    home_path: String,
    locks: Locks,
    reached: Mutex<Reached>,
}

/// The effect of a lock beside a file that the VM writes in another folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locks {
    Refuse,
    /// The VM may run, because that file is not read.
    Ignore,
}

#[derive(Default)]
struct Reached {
    /// The real folder for a referring file's folder and the folder in its reference.
    paths: BTreeMap<(String, String), String>,
    /// The other folders, by their real paths.
    folders: BTreeMap<String, Arc<dyn Folder>>,
    /// The reference by which a drive names each top layer.
    drives: BTreeMap<String, Reference>,
    /// The files that the VM writes when it runs, by their real folders. Parents are only read, also by other VMs.
    written: BTreeMap<String, BTreeSet<String>>,
}

impl Spread {
    /// Extends `home`, whose path has no links.
    pub(super) fn new(source: &Source, home: Arc<dyn Folder>, home_path: &str, locks: Locks) -> Self {
        Self { source: source.clone(), home, home_path: home_path.into(), locks, reached: Mutex::default() }
    }

    /// Returns the real folder of a file, and its name in there.
    fn split<'a>(&'a self, name: &'a str) -> (&'a str, &'a str) {
        if name.contains('/') { split(name) } else { (&self.home_path, name) }
    }

    fn name(&self, folder: &str, file: &str) -> String {
        if folder == self.home_path {
            file.into()
        } else {
            format!("{}/{file}", folder.trim_end_matches('/'))
        }
    }

    /// Returns the open folder of a file, and its name in there.
    fn route<'a>(&'a self, name: &'a str) -> Result<(Arc<dyn Folder>, &'a str), ApiError> {
        let (path, file) = self.split(name);
        let folder = match path == self.home_path {
            true => Some(self.home.clone()),
            false => self.reached.lock().folders.get(path).cloned(),
        };
        Ok((folder.ok_or_else(|| invalid(format!("no disk leads to {name}")))?, file))
    }

    /// Opens the folder of a reference that a file in the folder `from` makes, and returns its real path.
    async fn reach(&self, reference: &Reference, from: &str) -> Result<String, ApiError> {
        let Some(folder) = reference.folder() else { return Ok(from.into()) };
        let key = (from.to_owned(), folder.to_owned());
        if let Some(known) = self.reached.lock().paths.get(&key) {
            return Ok(known.clone());
        }
        if self.reached.lock().paths.len() >= MAX_PATHS {
            return Err(invalid(format!("its disks name more than {MAX_PATHS} folders"))
                .hint("move its disks into fewer folders, or export it as OVF"));
        }

        let path = self.locate(reference, from).await?;
        if path != self.home_path && !self.reached.lock().folders.contains_key(&path) {
            let folder = self.source.folder(&path).await?;
            self.reached.lock().folders.insert(path.clone(), folder);
        }
        self.reached.lock().paths.insert(key, path.clone());
        Ok(path)
    }

    /// Returns the real path of a reference's folder, if the source includes it.
    async fn locate(&self, reference: &Reference, from: &str) -> Result<String, ApiError> {
        let (named, is_folder) = self.source.resolve(&self.source.path()).await?;
        let scope = Scope {
            root: if is_folder { &named } else { split(&named).0 }.into(),
            home: self.home_path.clone(),
            server: self.source.server(),
            datastores: self.source.request.datastores.clone(),
        };

        let mut found = BTreeSet::new();
        match scope.places(reference, from) {
            Places::Exactly(place) => {
                let (real, _) = self.source.resolve(&place).await.map_err(|mut error| {
                    let what =
                        format!("cannot find the folder of {:?}: {}", reference.as_str(), error.message);
                    error.message = printable(&what);
                    error
                        .hint
                        .get_or_insert_with(|| "mount or copy all folders of the virtual machine".into());
                    error
                })?;
                found.insert(real);
            }
            Places::AnyOf(places) => {
                for place in places {
                    match self.source.resolve(&place).await {
                        Ok((real, true)) => _ = found.insert(real),
                        // A share that does not answer may have the folder too.
                        Err(error) if error.kind == ErrorKind::Refused => return Err(error),
                        _ => {}
                    }
                }
            }
        }
        scope.choose(reference, &found).map_err(refused)
    }

    /// Notes whether the VM writes the file. Fails if two drives lead to it, because their copies would diverge.
    fn note_use(&self, name: &str, reference: &Reference, by: Referrer<'_>) -> Result<(), ApiError> {
        let mut reached = self.reached.lock();
        let is_written = match by {
            Referrer::Drive => {
                let first = reached.drives.entry(name.into()).or_insert_with(|| reference.clone());
                if first != reference {
                    let what =
                        format!("{:?} and {:?} lead to the same disk", first.as_str(), reference.as_str());
                    return Err(invalid(what).hint("check `datastores`, or attach the disk only once"));
                }
                true
            }
            Referrer::ExtentOf(descriptor) => reached.drives.contains_key(descriptor),
            Referrer::ParentOf(_) => false,
        };
        if is_written {
            let (folder, file) = self.split(name);
            reached.written.entry(folder.into()).or_default().insert(file.into());
        }
        Ok(())
    }

    /// Fails if another folder shows that a file which the VM writes may be in use.
    fn check_not_in_use(&self, folder: &str, entries: &[Entry]) -> Result<(), ApiError> {
        let reached = self.reached.lock();
        let Some(written) = reached.written.get(folder).filter(|_| self.locks == Locks::Refuse) else {
            return Ok(());
        };
        let Some(lock) = entries.iter().find(|entry| names::may_lock(&entry.name, written)) else {
            return Ok(());
        };
        let what = format!("its disk in {folder} may be in use: that folder has the file {}", lock.name);
        Err(ApiError::new(ErrorKind::Conflict, printable(&what)).hint(
            "shut down the virtual machines that use that folder, or move the disk; \
             if they are certainly off on all hosts, that file is a leftover, which you can remove",
        ))
    }
}

/// Fails for a path to anything but the descriptor of a disk. It could make any file of the source a part of the guest.
fn check_may_lead_away(reference: &Reference, by: Referrer<'_>) -> Result<(), ApiError> {
    let names_descriptor = !matches!(by, Referrer::ExtentOf(_)) && names::is_vmdk(reference.file());
    if reference.folder().is_none() || names_descriptor {
        return Ok(());
    }
    let what =
        format!("{} takes data from {:?}, which is no disk", by.file().unwrap_or("it"), reference.as_str());
    Err(invalid(printable(&what))
        .hint("VMware writes no such path; if you trust it, move that file into the same folder, and name it without a path"))
}

impl Folder for Spread {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async {
            let mut all = self.home.list().await?;
            let others = self.reached.lock().folders.clone();
            for (path, folder) in others {
                let entries = folder.list().await?;
                self.check_not_in_use(&path, &entries)?;
                all.extend(entries.into_iter().map(|it| Entry { name: self.name(&path, &it.name), ..it }));
            }
            Ok(all)
        })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        Box::pin(async move {
            let (folder, file) = self.route(name)?;
            folder.read(file, offset, length).await
        })
    }

    fn data_ranges<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Vec<Range<u64>>>, ApiError>> {
        Box::pin(async move {
            let (folder, file) = self.route(name)?;
            folder.data_ranges(file).await
        })
    }

    fn follow<'a>(&'a self, path: &'a str, by: Referrer<'a>) -> BoxFuture<'a, Result<String, ApiError>> {
        Box::pin(async move {
            let reference = Reference::new(path).map_err(refused)?;
            check_may_lead_away(&reference, by)?;
            let from = by.file().map_or(self.home_path.as_str(), |file| self.split(file).0);
            let name = self.name(&self.reach(&reference, from).await?, reference.file());
            self.note_use(&name, &reference, by)?;
            Ok(name)
        })
    }
}
