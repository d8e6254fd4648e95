//! The daemon's place in systemd: the folders that its unit protects, and the units of its jobs.

use holdfast_qemu::DAEMON_UNIT;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};

/// The slice that limits the memory of all jobs together.
pub(crate) const JOBS: &str = "system-holdfast-jobs.slice";
/// The folders that `ProtectSystem` makes read-only (systemd.exec(5)).
const PROTECTED: [&str; 4] = ["/usr", "/boot", "/efi", "/etc"];
/// The folders that systemd empties at boot (file-hierarchy(7)).
const VOLATILE: [&str; 3] = ["/tmp", "/run", "/dev/shm"];
/// The folders whose file systems belong to the system.
const SYSTEM: [&str; 5] = ["/", "/boot", "/tmp", "/usr", "/var"];
const SCOPE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns true if this process runs in the packaged unit.
pub fn is_inside() -> bool {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    groups.lines().any(|line| line.rsplit('/').next() == Some(DAEMON_UNIT))
}

/// Returns the protected folder to which `path` leads, if any. The path need not exist.
pub fn protected_folder(path: &Path) -> Option<&'static str> {
    let real = existing_part(path)?;
    // Inside the unit, the kernel knows which folders the operator has opened with `ReadWritePaths`.
    let is_open = || is_inside() && rustix::fs::access(&real, rustix::fs::Access::WRITE_OK).is_ok();
    PROTECTED.into_iter().find(|folder| real.starts_with(folder) && !is_open())
}

/// Returns the folder to which `path` leads, if a boot empties it. The path need not exist.
pub fn volatile_folder(path: &Path) -> Option<&'static str> {
    let real = existing_part(path)?;
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    // A drive may be mounted below such a folder.
    VOLATILE.into_iter().find(|folder| real.starts_with(folder) && device(&real) == device(Path::new(folder)))
}

/// Returns true if `/etc/fstab` has a file system for this folder, and none is mounted there.
pub(crate) fn awaits_mount(folder: &Path) -> bool {
    MountTables::read().awaits_mount(folder)
}

/// Returns the folder at or above `path` for which `/etc/fstab` has a file system that is not mounted.
pub fn missing_mount(path: &Path) -> Option<PathBuf> {
    MountTables::read().missing_mount(path)
}

/// Returns true if `path` is in memory, or on a file system that holds the system or `data_dir`. It need not exist.
pub fn is_on_own_file_system(path: &Path, data_dir: &Path) -> bool {
    // Resolving a path mounts a share that is mounted on demand, so read the table afterwards.
    let path = resolved(path);
    let own = SYSTEM.iter().map(|folder| resolved(folder.as_ref())).chain(existing_part(data_dir));
    let own = Vec::from_iter(own);
    MountTables::read().shares_file_system(&path, &own)
}

/// The file systems that should be mounted, and those that are, in the format of fstab(5).
struct MountTables {
    wanted: String,
    mounted: String,
}

impl MountTables {
    fn read() -> Self {
        let read = |table| std::fs::read_to_string(table).unwrap_or_default();
        Self { wanted: read("/etc/fstab"), mounted: read("/proc/self/mounts") }
    }

    fn awaits_mount(&self, folder: &Path) -> bool {
        let is_mounted = |folder: &Path| mount_points(&self.mounted).any(|it| it == folder);
        mount_points(&self.wanted).any(|it| it == folder)
            && !is_mounted(folder)
            && !is_mounted(&resolved(folder))
    }

    fn missing_mount(&self, path: &Path) -> Option<PathBuf> {
        let path = resolved(path);
        let mounted = Vec::from_iter(mount_points(&self.mounted));
        let nearest = mounted.iter().filter(|folder| path.starts_with(folder)).max();

        // The kernel lists mount points without links. Only the others are resolved, because a mounted share may hang.
        let mut unmounted =
            mount_points(&self.wanted).filter(|it| it.parent().is_some() && !mounted.contains(it));
        unmounted.find(|folder| {
            let folder = resolved(folder);
            path.starts_with(&folder) && nearest.is_none_or(|nearest| !nearest.starts_with(&folder))
        })
    }

    /// Returns true if `path` is in memory, or on the file system of one of `others`. The paths must have no links.
    ///
    /// The sources of the mounts are compared, because bind mounts and the subvolumes of Btrfs share them.
    fn shares_file_system(&self, path: &Path, others: &[PathBuf]) -> bool {
        let Some(found @ (_, kind)) = self.mount_of(path) else { return false };
        ["tmpfs", "ramfs", "devtmpfs"].contains(&kind)
            || others.iter().any(|it| self.mount_of(it) == Some(found))
    }

    /// Returns the source and the type of the file system that has `path`. A later mount hides an earlier one.
    fn mount_of(&self, path: &Path) -> Option<(&str, &str)> {
        let holds_path = |row: &&str| mount_points(row).any(|folder| path.starts_with(folder));
        let depth = |row: &&str| mount_points(row).map(|folder| folder.components().count()).max();
        let mut words = self.mounted.lines().filter(holds_path).max_by_key(depth)?.split_whitespace();
        words.next().zip(words.nth(1))
    }
}

fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let rows = table.lines().map(str::trim_start).filter(|row| !row.starts_with('#'));
    let places = rows.filter_map(|row| row.split_whitespace().nth(1)).filter(|place| place.starts_with('/'));
    places.map(|place| place.replace("\\040", " ").into())
}

/// Returns the path without the links in its existing part.
fn resolved(path: &Path) -> PathBuf {
    let resolve = |part: &Path| Some(part.canonicalize().ok()?.join(path.strip_prefix(part).ok()?));
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned())
}

/// Returns the longest part of `path` that exists, without links.
fn existing_part(path: &Path) -> Option<PathBuf> {
    std::path::absolute(path).ok()?.ancestors().find_map(|path| path.canonicalize().ok())
}

/// Starts a program that may hang or need much memory, and moves it into a scope of its own, which ends with the daemon.
///
/// `systemd-run` cannot do this, because jobs run from open descriptors and under Landlock.
pub async fn spawn_job(kind: &str, command: &mut Command) -> io::Result<Child> {
    let child = holdfast_subprocess::spawn(command).await?;
    if let Some(pid) = child.id().filter(|_| is_inside()) {
        let call = format!(
            "call org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager \
             StartTransientUnit ssa(sv)a(sa(sv)) holdfast-{kind}-{pid}.scope fail 6 PIDs au 1 {pid} Slice s {JOBS} \
             BindsTo as 1 {DAEMON_UNIT} After as 1 {DAEMON_UNIT} \
             TimeoutStopUSec t 2000000 CollectMode s inactive-or-failed 0"
        );
        if let Err(error) =
            holdfast_subprocess::run_within(SCOPE_TIMEOUT, "busctl", &Vec::from_iter(call.split(' '))).await
        {
            tracing::info!(kind, %error, "a job stays in the daemon's unit, without a memory limit");
        }
    }
    Ok(child)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_lacks_its_mount_only_below_a_listed_folder_that_is_not_mounted() {
        let wanted = "/dev/sda1 / ext4\nnas:/a /srv/up nfs\nnas:/b /srv/down/ nfs\n# nas:/c /srv/old nfs\n\
                      nas:/d /srv/my\\040nas nfs\n";
        let tables = MountTables { wanted: wanted.into(), mounted: "nas:/a /srv/up nfs4 rw 0 0\n".into() };
        let cases = [
            ("/srv/up/backups", None),
            ("/srv/down", Some("/srv/down")),
            ("/srv/down/site/backups", Some("/srv/down")),
            ("/srv/downstairs", None),
            ("/srv/old", None),
            ("/srv/my nas/backups", Some("/srv/my nas")),
        ];
        for (path, expected) in cases {
            assert_eq!(tables.missing_mount(Path::new(path)), expected.map(PathBuf::from), "{path}");
        }
    }

    #[test]
    fn only_a_share_or_another_disk_is_apart_from_the_system() {
        let mounted = "/dev/sda2 / btrfs rw\n/dev/sda3 /var ext4 rw\n/dev/sda2 /data btrfs subvol=/@data\n\
                       /dev/sda3 /srv/bound ext4 rw\nnone /mnt/memory tmpfs rw\n/dev/sdb1 /var/usb ext4 rw\n\
                       systemd-1 /mnt/my\\040nas autofs rw\nnas:/a /mnt/my\\040nas nfs4 rw\n";
        let tables = MountTables { wanted: String::new(), mounted: mounted.into() };
        let own = ["/", "/var/lib/holdfast"].map(PathBuf::from);
        for (path, is_own) in [
            ("/mnt/backup/holdfast", true),
            ("/var/backups", true),
            ("/data/backups", true),
            ("/srv/bound/backups", true),
            ("/mnt/memory/backups", true),
            ("/var/usb-stick", true),
            ("/var/usb/backups", false),
            ("/mnt/my nas", false),
        ] {
            assert_eq!(tables.shares_file_system(Path::new(path), &own), is_own, "{path}");
        }
    }

    #[test]
    fn a_link_hides_no_missing_mount_and_a_mount_below_one_is_enough() {
        let folder = tempfile::tempdir().expect("a folder");
        let at = |name: &str| resolved(folder.path()).join(name);
        std::fs::create_dir_all(at("nas/inner")).expect("the folder can be written");
        std::os::unix::fs::symlink("nas", at("link")).expect("the folder can be written");
        let row = |name| format!("nas:/a {} nfs\n", at(name).display());

        for (wanted, mounted, path, is_missing) in [
            ("nas", "other", "link/backups", true),
            ("link", "other", "nas/backups", true),
            ("nas", "other", "nas/inner/../backups", true),
            ("link", "nas", "link/backups", false),
            ("nas", "nas/inner", "nas/inner/backups", false),
        ] {
            let tables = MountTables { wanted: row(wanted), mounted: row(mounted) };
            assert_eq!(tables.missing_mount(&at(path)), is_missing.then(|| at(wanted)), "{wanted} {path}");
        }
    }
}
