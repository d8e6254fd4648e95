//! Stores and finds the descriptions of clusters (docs/formats.md, "Backups").
//!
//! A description is a snapshot with one file. It shares no data with the backups, so storing it needs no index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::path::Path;

use holdfast_backup_core::site::{Inventory, LatestBackup, StoredSite, kept_sites};
use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::jiff::{Timestamp, tz::TimeZone};
use rustic_core::repofile::SnapshotFile;
use rustic_core::{BackupOptions, FileType, ReadSource, ReadSourceEntry, RusticResult, StringList};

use crate::read::parse_manifest;
use crate::reader::Reader;
use crate::repository::Snapshots;
use crate::storage::file_name;
use crate::write::{file, folder};
use crate::{Repository, layout, survey};

const FILE: &str = "cluster.json";

/// The files of a description's snapshot.
struct Source(String, Timestamp);

impl ReadSource for Source {
    type Open = Cursor<String>;
    type Iter = std::array::IntoIter<RusticResult<ReadSourceEntry<Self::Open>>, 2>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let Self(text, time) = self;
        let top = Path::new(layout::SITE);
        let only = file(top.join(FILE), text.len() as u64, *time, Cursor::new(text.clone()));
        [Ok(folder(top.into())), Ok(only)].into_iter()
    }
}

/// Returns the descriptions, without their texts, from the newest to the oldest.
fn sites(snapshots: &[SnapshotFile]) -> Vec<(StoredSite, &SnapshotFile)> {
    let site = |snapshot: &SnapshotFile| {
        let predecessors =
            layout::tag(snapshot, "predecessors")?.split('+').filter_map(|it| it.split_once('@'));
        Some(StoredSite {
            adoption: layout::tag(snapshot, "adoption")?.parse().ok()?,
            predecessors: predecessors
                .filter_map(|(id, from)| Some((id.into(), from.parse().ok()?)))
                .collect(),
            cluster: layout::tag(snapshot, "cluster")?.into(),
            version: layout::tag(snapshot, "version")?.parse().ok()?,
            created: snapshot.time.timestamp().as_second().try_into().ok()?,
            text: String::new(),
        })
    };
    let tagged = snapshots.iter().filter(|snapshot| snapshot.tags.contains(layout::SITE));
    let mut all: Vec<_> = tagged.filter_map(|snapshot| Some((site(snapshot)?, snapshot))).collect();
    all.sort_by_key(|(site, snapshot)| Reverse((site.version, snapshot.id)));
    all
}

/// Returns the IDs of the latest backup of each owner, and of the latest description of each cluster.
pub(crate) fn latest_files(all: &Snapshots) -> BTreeSet<String> {
    let sites = sites(&all.readable)
        .into_iter()
        .rev()
        .map(|(site, file)| (site.cluster, file.id.to_hex().to_string()));
    BTreeMap::from_iter(all.backups().into_iter().map(|it| (it.owner, it.id)).chain(sites))
        .into_values()
        .collect()
}

impl Repository {
    /// Reads all snapshot files. Fails if another cluster has replaced the cluster that runs this job. The replaced
    /// cluster may be running again after a power cut.
    pub(crate) fn snapshots_to_change(&self) -> Result<Snapshots> {
        let all = self.snapshots()?;
        let replaces =
            |site: &StoredSite| self.user.as_ref().is_some_and(|(id, number)| site.has_replaced(id, *number));
        let Some(successor) = sites(&all.readable).into_iter().map(|(site, _)| site).find(replaces) else {
            return Ok(all);
        };
        let message = format!(
            "cluster {0:.8} has adopted the backups at {1}, and may run the same VMs; switch this cluster off, or take the \
             target back with `holdfast backup adopt --cluster {0:.8}`",
            successor.cluster, self.storage.location
        );
        Err(Error::new(ErrorKind::WrongRepository, message))
    }

    /// Stores a description, unless its cluster's latest description has the same text and adoption. After storing one,
    /// deletes the expired descriptions.
    ///
    /// A description records a cluster's configuration for a restore of the whole site. It is stored as a restic snapshot,
    /// whose tag `text` has the hash of its text.
    pub fn store_site(&self, site: &StoredSite) -> std::result::Result<(), Error> {
        self.operation(|| {
            let snapshots = self.snapshots_to_change()?.readable;
            let hash = layout::hash(site.text.as_bytes()).to_hex();
            let mut earlier = sites(&snapshots);
            earlier.retain(|(old, _)| old.cluster == site.cluster);
            let is_unchanged = earlier.first().is_some_and(|(old, latest)| {
                old.adoption == site.adoption && layout::tag(latest, "text") == Some(&hash)
            });
            if is_unchanged {
                return Ok(());
            }

            let time = Timestamp::from_second(site.created as i64).unwrap_or_default();
            let predecessors =
                Vec::from_iter(site.predecessors.iter().map(|(id, from)| format!("{id}@{from}")));
            let values = [
                ("cluster", &*site.cluster),
                ("version", &site.version.to_string()),
                ("adoption", &site.adoption.to_string()),
                ("predecessors", &predecessors.join("+")),
                ("text", &hash),
            ];
            self.write_site(site.text.clone(), time, layout::tags(layout::SITE, &values))?;

            // Delete the expired descriptions, if this target allows deletions.
            if self.gate.check_may_delete().is_err() {
                return Ok(());
            }
            let kept = kept_sites(&Vec::from_iter(earlier.iter().map(|(old, _)| old.created)));
            self.remove_snapshots(
                earlier.iter().zip(kept).filter(|(_, kept)| !kept).map(|((_, old), _)| old.id),
            )
        })
    }

    fn write_site(&self, text: String, time: Timestamp, tags: StringList) -> Result<()> {
        let snapshot = SnapshotFile {
            time: time.to_zoned(TimeZone::UTC),
            hostname: layout::SITE.into(),
            tags,
            description: Some(text.clone()),
            ..SnapshotFile::default()
        };
        let mut options = BackupOptions::default();
        options.no_scan = true;
        options.parent_opts.force = true;
        let source = Source(text, time);
        let paths = [Path::new("/").join(layout::SITE)];
        let empty = self.explain(survey::view::open(self, BTreeMap::new())?.to_indexed())?;
        self.explain(empty.archive(&options, &source, snapshot, &paths)).map(drop)
    }

    /// Stores a description that lacks data again, from the copy in its snapshot file. Ignores other snapshots.
    pub(crate) fn renew_site(&self, old: &SnapshotFile) -> Result<()> {
        if !old.tags.contains(layout::SITE) {
            return Ok(());
        }
        // The listing has dropped the copy of the text.
        let whole: SnapshotFile = self.explain(self.opened()?.get_file(&old.id))?;
        whole.description.map_or(Ok(()), |text| self.write_site(text, old.time.timestamp(), old.tags.clone()))
    }

    /// Returns the latest descriptions and backups from before a time, in seconds since 1970. A backup in `avoided` is
    /// taken only if its owner has no other.
    ///
    /// A description (site) records a cluster's configuration, and is stored as a restic snapshot like a backup. A
    /// backup's owner is the VM or volume that it was made of.
    pub fn inventory(
        &self,
        before: u64,
        avoided: &BTreeSet<String>,
    ) -> std::result::Result<Inventory, Error> {
        self.operation(|| {
            let all = self.snapshots()?;
            let mut reader = None;
            let mut unreadable: Vec<_> = all.wrong.iter().chain(all.withheld.keys()).copied().collect();

            // Take the latest readable description of each cluster. `sites` returns the newest first.
            let mut site_by_cluster = BTreeMap::new();
            let mut last_adoption = 0;
            for (site, snapshot) in sites(&all.readable) {
                last_adoption = site.adoption.max(last_adoption);
                if site.created >= before || site_by_cluster.contains_key(&site.cluster) {
                    continue;
                }

                // The listing has dropped the copy of the text.
                let whole = self.explain(self.opened()?.get_file(&snapshot.id));
                match whole.and_then(|whole| self.text_of(&whole, layout::SITE, FILE, &mut reader)) {
                    Ok(text) => _ = site_by_cluster.insert(site.cluster.clone(), StoredSite { text, ..site }),
                    Err(error) if error.kind == ErrorKind::Damaged => unreadable.push(*snapshot.id),
                    Err(error) => return Err(error),
                }
            }

            // The last backup of each key stays in `latest`, so the avoided backups are sorted first.
            let mut backups = all.backups();
            backups.retain(|backup| backup.created < before);
            backups.sort_by_key(|backup| !avoided.contains(&backup.id));
            let rejections =
                |backup: &_| site_by_cluster.values().filter(|site| site.has_rejected(backup)).count();
            let keyed = || backups.iter().map(|backup| ((&backup.owner, rejections(backup)), backup));
            let latest: BTreeMap<_, _> = keyed().collect();
            let whole: BTreeMap<_, _> = keyed().filter(|(_, backup)| backup.missing_bytes == 0).collect();

            // Add each backup's manifest, and the data size of each disk, which the tag `data` joins with `+`.
            let by_id: BTreeMap<_, _> =
                all.readable.iter().map(|snapshot| (snapshot.id.to_hex().to_string(), snapshot)).collect();
            let backups = latest.into_iter().map(|(key, backup)| {
                let snapshot = by_id[&backup.id];
                let text = self.text_of(snapshot, &backup.name, layout::MANIFEST, &mut reader);
                let sizes = layout::tag(snapshot, "data").unwrap_or_default().split('+');
                LatestBackup {
                    manifest: text.and_then(|text| parse_manifest(text.as_bytes())),
                    data_bytes: sizes.map_while(|bytes| bytes.parse().ok()).collect(),
                    last_whole: whole.get(&key).filter(|_| backup.missing_bytes > 0).copied().cloned(),
                    backup: backup.clone(),
                }
            });

            Ok(Inventory {
                sites: site_by_cluster.into_values().collect(),
                last_adoption,
                backups: backups.collect(),
                unreadable: unreadable.iter().map(|id| file_name(FileType::Snapshot, id)).collect(),
            })
        })
    }

    /// Returns the text of a file from the copy in its snapshot file. `restic copy` drops that copy. The text is then read
    /// through `reader`, which loads the index once.
    fn text_of<'a>(
        &'a self,
        snapshot: &SnapshotFile,
        top: &str,
        name: &str,
        reader: &mut Option<Reader<'a>>,
    ) -> Result<String> {
        if let Some(copy) = &snapshot.description {
            return Ok(copy.clone());
        }
        let reader = match reader {
            Some(reader) => reader,
            None => reader.insert(Reader::new(self, &|_, _| {})?),
        };
        reader.enter(snapshot, top)?;
        Ok(String::from_utf8_lossy(&reader.file(name)?).into_owned())
    }
}
