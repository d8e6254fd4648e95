//! The table of the files that the guard watches. Sources: cron(8), crontab(5) and run-parts(8) of Debian.

use crate::path::HostPath;

/// The way in which a file's reader understands it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grammar {
    /// A crontab with a user column.
    SystemCrontab,
    /// The crontab of the user whose name the file has.
    UserCrontab,
    /// A program that run-parts starts as root.
    Job,
    /// Text that is only versioned and checked for damage.
    Text,
    /// Like `Text`, but it grants access. It is never shown, and never restored without being asked.
    Credentials,
}

impl Grammar {
    pub fn is_crontab(self) -> bool {
        matches!(self, Grammar::SystemCrontab | Grammar::UserCrontab)
    }
}

/// The files that a place consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A file that the host needs, so that losing its content is damage.
    RequiredFile,
    File,
    /// The files in a folder.
    Folder,
}

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub path: &'static str,
    pub shape: Shape,
    pub grammar: Grammar,
}

const fn place(path: &'static str, shape: Shape, grammar: Grammar) -> Place {
    Place { path, shape, grammar }
}

pub const PLACES: &[Place] = {
    use Grammar::{Credentials, Job, SystemCrontab, Text, UserCrontab};
    use Shape::{File, Folder, RequiredFile};
    &[
        place("/etc/crontab", RequiredFile, SystemCrontab),
        place("/etc/cron.d", Folder, SystemCrontab),
        place("/var/spool/cron/crontabs", Folder, UserCrontab),
        place("/etc/cron.hourly", Folder, Job),
        place("/etc/cron.daily", Folder, Job),
        place("/etc/cron.weekly", Folder, Job),
        place("/etc/cron.monthly", Folder, Job),
        place("/etc/cron.yearly", Folder, Job),
        place("/etc/fstab", RequiredFile, Text),
        place("/etc/hostname", RequiredFile, Text),
        place("/etc/hosts", RequiredFile, Text),
        place("/etc/lvm/lvm.conf", File, Text),
        place("/etc/multipath.conf", File, Text),
        place("/etc/iscsi/initiatorname.iscsi", RequiredFile, Text),
        place("/etc/network/interfaces", RequiredFile, Text),
        place("/etc/network/interfaces.d", Folder, Text),
        place("/etc/netplan", Folder, Text),
        place("/etc/systemd/network", Folder, Text),
        place("/etc/iscsi/iscsid.conf", File, Credentials),
        place("/etc/passwd", RequiredFile, Credentials),
        place("/etc/shadow", RequiredFile, Credentials),
        place("/etc/group", RequiredFile, Credentials),
        place("/etc/gshadow", RequiredFile, Credentials),
        place("/etc/sudoers", RequiredFile, Credentials),
        place("/etc/sudoers.d", Folder, Credentials),
        place("/etc/ssh/sshd_config", RequiredFile, Credentials),
        place("/etc/ssh/sshd_config.d", Folder, Credentials),
    ]
};

/// Endings of the files that editors, dpkg and atomic writers use while they replace another one. No reader takes them.
const SCRATCH_ENDINGS: [&str; 6] = ["~", ".swp", ".swx", ".tmp", ".dpkg-new", ".dpkg-tmp"];

impl Place {
    /// Returns the place of a watched file.
    pub fn of(path: &HostPath) -> Option<&'static Place> {
        let (folder, name) = path.split();
        PLACES.iter().find(|place| match place.shape {
            Shape::Folder if place.path != folder.as_str() => false,
            // Users can leave any number of files there that cron never reads.
            Shape::Folder if place.grammar == Grammar::UserCrontab => place.is_read(name),
            Shape::Folder => !SCRATCH_ENDINGS.iter().any(|ending| name.ends_with(ending)),
            Shape::File | Shape::RequiredFile => place.path == path.as_str(),
        })
    }

    /// Returns true if the place's reader uses a file of this name. Other files have only a history.
    pub fn is_read(&self, name: &str) -> bool {
        match (self.shape, self.grammar) {
            (Shape::File | Shape::RequiredFile, _) => true,
            (_, Grammar::SystemCrontab | Grammar::Job) => {
                name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b))
            }
            // crontab(1) writes tmp.XXXXXX first.
            (_, Grammar::UserCrontab) => {
                !name.starts_with('.') && name.strip_prefix("tmp.").is_none_or(|rest| rest.len() != 6)
            }
            (_, Grammar::Text | Grammar::Credentials) => !name.starts_with('.'),
        }
    }

    /// Returns the folder that holds the place's files.
    pub fn folder(&self) -> HostPath {
        let path = HostPath::new(self.path);
        if self.shape == Shape::Folder { path } else { path.split().0 }
    }
}

/// Returns true if a path is watched as one of the files in a folder, of which there may be thousands.
pub fn is_in_folder(path: &HostPath) -> bool {
    Place::of(path).is_some_and(|place| place.shape == Shape::Folder)
}
