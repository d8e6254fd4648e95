//! Decides which device has the files of each mount point in a guest's fstab(5).
//!
//! `guestfish` takes `/dev/vdc` for the third disk of the backup, whatever its slot and bus were. This module resolves
//! such names from the backup's description instead, and refuses those that are uncertain (docs/design/backups.md#single-files).

use holdfast_api::backup_files::escape;
use holdfast_backup::Manifest;
use holdfast_worker::GuestDevices;
use std::collections::BTreeMap;

/// Maximum number of file systems and of mount points.
pub(super) const MOUNTS_MAX: usize = 1000;
/// Maximum length of a name, of a link's target, or of a line that describes one.
pub(super) const NAME_BYTES_MAX: usize = 4096;
/// The start of the appliance's name for a subvolume of Btrfs.
const SUBVOLUME: &str = "btrfsvol:";
/// The file system types in fstab that hold no persistent files of the guest.
const TRANSIENT_FORMATS: &str = "swap ignore iso9660 udf tmpfs ramfs devtmpfs devpts proc sysfs debugfs tracefs \
    securityfs selinuxfs configfs efivarfs cgroup cgroup2 hugetlbfs mqueue bpf pstore binfmt_misc usbfs fusectl \
    nfsd rpc_pipefs";

/// The appliance's device for each mount point, or the reason why it has none. Outer mount points come first.
pub(super) type Mounts = BTreeMap<String, Result<String, String>>;

/// The disks of a backup, and the guest's names for them.
pub(super) struct Layout {
    /// The names of the volumes, in the appliance's order.
    stored: Vec<String>,
    guest: GuestDevices,
}

/// A line of fstab, escaped.
struct Line {
    source: String,
    path: String,
    options: String,
}

impl Layout {
    pub(super) fn of(manifest: &Manifest) -> Self {
        let stored = manifest.disks.iter().map(|disk| disk.name.clone()).collect();
        // Without a description, the names of all disks but that of the root are uncertain.
        Self { stored, guest: serde_json::from_str(&manifest.description).unwrap_or_default() }
    }

    /// Returns the name of the volume that has a device of the appliance.
    pub(super) fn disk_of(&self, device: &str) -> Option<&String> {
        let (name, _) = kernel_name(device.trim_start_matches(SUBVOLUME))?;
        self.attached().find(|(its, _)| its == name).map(|(_, disk)| disk)
    }

    /// Returns the mounts of the system on `root`. `guessed` has the mount points and devices that `guestfish` proposes.
    pub(super) fn mounts(&self, root: &str, fstab: &[u8], guessed: &[(String, String)]) -> Mounts {
        let lines: Vec<Line> =
            fstab.split(|byte| *byte == b'\n').filter_map(Line::parse).take(MOUNTS_MAX).collect();
        let mut devices = self.guest.devices.clone();
        let named_root =
            lines.iter().find(|line| line.path == "/").and_then(|line| kernel_name(&line.source));
        // The root was found by its content, so it tells the name of one disk, or disproves the recorded names.
        if let Some(((name, _), disk)) = named_root.zip(self.disk_of(root))
            && devices.entry(name.into()).or_insert_with(|| disk.clone()) != disk
        {
            devices.clear();
        }
        let mut mounts = Mounts::new();
        for line in lines {
            let device = self.device(&line, &devices, guessed);
            if device.is_ok() || !line.has_option("noauto") {
                let explain = |why| format!("the guest mounts {} at {}, and {why}", line.source, line.path);
                mounts.insert(line.path.clone(), device.map_err(explain));
            }
        }
        // The guest's fstab may lack the root, or use a name that only the guest knows.
        mounts.insert("/".into(), Ok(root.into()));
        mounts
    }

    /// Returns the `guestfish` appliance's device for a line of the guest's fstab, or the reason why it has none.
    ///
    /// `devices` maps the guest's kernel names of disks, such as `vda`, to the backup's disks. `guessed` has the mount
    /// points and devices that `guestfish` proposes.
    fn device(
        &self,
        line: &Line,
        devices: &BTreeMap<String, String>,
        guessed: &[(String, String)],
    ) -> Result<String, String> {
        const UNCERTAIN: &str = "the backup does not tell which disk had that name";
        if line.is_bind() {
            return Err(format!("bind mounts are not followed; read {} instead", line.source));
        }
        let disk_prefixes = ["/dev/", "UUID=", "LABEL=", "PARTUUID=", "PARTLABEL="];
        if !disk_prefixes.iter().any(|prefix| line.source.starts_with(prefix)) {
            return Err("that is not a disk or a partition of the backup".into());
        }

        // For a source without a kernel name, such as a UUID, take the device that `guestfish` proposes.
        let Some((name, partition)) = kernel_name(&line.source) else {
            let found = guessed.iter().rfind(|(path, _)| mount_point(path) == line.path);
            let (_, device) = found.ok_or("the backup has no such file system")?;

            // Among several disks, only a name that is stored on the disk itself identifies one.
            let is_by_content = !line.source.starts_with('/')
                || ["uuid/", "label/"].iter().any(|it| line.source.contains(it));
            let could_be_another = |disk: &String| {
                devices.is_empty() || devices.values().chain(&self.stored).any(|other| other != disk)
            };
            let is_guess = !is_by_content && self.disk_of(device).is_some_and(could_be_another);
            return if is_guess { Err(UNCERTAIN.into()) } else { Ok(device.clone()) };
        };

        // Translate the guest's name of the disk into the appliance's name.
        let disk = devices.get(name).ok_or(UNCERTAIN)?;
        let (appliance_name, _) = self
            .attached()
            .find(|(_, attached_disk)| *attached_disk == disk)
            .ok_or_else(|| format!("its disk {disk} is excluded from the backup"))?;
        Ok(match line.options.split(',').find_map(|option| option.strip_prefix("subvol=")) {
            Some(subvolume) => format!("{SUBVOLUME}/dev/{appliance_name}{partition}/{subvolume}"),
            None => format!("/dev/{appliance_name}{partition}"),
        })
    }

    /// Returns the appliance's name for each disk, with the name of its volume.
    fn attached(&self) -> impl Iterator<Item = (String, &String)> {
        ('a'..='z').map(|letter| format!("sd{letter}")).zip(&self.stored)
    }
}

impl Line {
    /// Parses a line of fstab. Returns `None` unless it mounts a file system with persistent files.
    fn parse(line: &[u8]) -> Option<Self> {
        let line = Some(line).filter(|line| line.len() <= NAME_BYTES_MAX)?;
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).map(escape);
        let source = words.next()?;
        let path = words.next()?;
        let format = words.next()?;
        if source.starts_with('#')
            || !path.starts_with('/')
            || format.split(',').any(|it| TRANSIENT_FORMATS.split(' ').any(|transient| it == transient))
        {
            return None;
        }
        let line = Self { source, path: mount_point(&path), options: words.next().unwrap_or_default() };
        let from = mount_point(&line.source);
        let adds_nothing =
            from == line.path || matches!(from.split('/').nth(1), Some("dev" | "proc" | "sys"));
        (!(line.is_bind() && adds_nothing)).then_some(line)
    }

    fn has_option(&self, name: &str) -> bool {
        self.options.split(',').any(|option| option == name)
    }

    fn is_bind(&self) -> bool {
        self.has_option("bind") || self.has_option("rbind")
    }
}

/// Returns the usual form of a path from fstab, where `\040` is a space.
fn mount_point(path: &str) -> String {
    format!("/{}", path.trim_matches('/').replace(&escape(br"\040"), " "))
}

/// Splits a path such as `/dev/vdb1` into the name of the disk and the number of the partition, which may be empty.
fn kernel_name(device: &str) -> Option<(&str, &str)> {
    let whole = device.strip_prefix("/dev/")?.split('/').next()?;
    let name = whole.trim_end_matches(|c: char| c.is_ascii_digit());
    let bus = name.strip_suffix(|c: char| c.is_ascii_lowercase())?;
    ["vd", "sd", "hd", "xvd"].contains(&bus).then(|| whole.split_at(name.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_from_elsewhere_do_not_pass_for_an_empty_folder() {
        let layout = Layout { stored: vec!["system".into()], guest: GuestDevices::default() };
        let fstab =
            b"/srv/www /bound none bind\nnas:/a /nfs nfs4\ntank/a /zfs zfs\nnas:/b /idle nfs noauto\n\
            proc /proc proc\n/dev /jail/dev none rbind\n/home /home none bind,nodev\n# /old was here";
        let mut mounts = layout.mounts("/dev/sda1", fstab, &[]);
        mounts.retain(|_, device| device.is_err());
        assert_eq!(Vec::from_iter(mounts.keys()), ["/bound", "/nfs", "/zfs"]);
    }

    #[test]
    fn a_mount_point_gets_its_own_disk_or_none() {
        let devices = [("vda", "system"), ("vdb", "scratch"), ("vdc", "data")];
        let guest = GuestDevices { devices: devices.map(|(name, disk)| (name.into(), disk.into())).into() };
        let layout = Layout { stored: vec!["data".into(), "system".into()], guest };
        for (root, source, wanted) in [
            ("/dev/vda1", "/dev/vdc2", Some("/dev/sda2")),
            ("/dev/vda1", "/dev/vdb", None),
            ("/dev/vda1", "/dev/sdb", None),
            ("/dev/vda1", "UUID=7", Some("/dev/sda9")),
            ("/dev/vda1", "/dev/disk/by-id/virtio-7-part9", None),
            ("/dev/sdc1", "/dev/sdc2", Some("/dev/sdb2")),
            ("/dev/vdb1", "/dev/vdc2", None),
        ] {
            let fstab = format!("{root} / ext4\n#/dev/vda3 /old ext4\n{source}\t/srv/ xfs defaults 0 0\n");
            let mounts = layout.mounts("/dev/sdb1", fstab.as_bytes(), &[("/srv".into(), "/dev/sda9".into())]);
            assert_eq!((mounts.len(), mounts["/srv"].as_deref().ok()), (2, wanted), "{fstab}");
        }
    }
}
