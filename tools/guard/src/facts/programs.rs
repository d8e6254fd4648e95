//! Judges programs and libraries by the package database, and by the rights that their modes grant.
//!
//! dpkg records no modes, so the set-id programs and capabilities of Debian are listed here.

use super::accounts::FIRST_USER_ID;
use super::{Context, applies_to_root, fingerprint};
use crate::packages::{DOCUMENT_FOLDERS, Database, Shipped};
use crate::path::{HostPath, SYSTEM_FOLDERS};
use crate::places::{Place, is_backup};
use crate::tree::HostFile;
use holdfast_guard_core::{Fact, FindingCode, Level};

pub const CAPABILITIES: &str = "security.capability";
const SET_UID_PROGRAMS: [&str; 34] = [
    "lldpcli",
    "at",
    "chfn",
    "chsh",
    "gpasswd",
    "mount",
    "umount",
    "newgrp",
    "passwd",
    "su",
    "sudo",
    "doas",
    "pkexec",
    "ksu",
    "fusermount",
    "fusermount3",
    "newuidmap",
    "newgidmap",
    "ntfs-3g",
    "mount.nfs",
    "mount.cifs",
    "exim4",
    "pppd",
    "procmail",
    "ping",
    "ssh-keysign",
    "dbus-daemon-launch-helper",
    "polkit-agent-helper-1",
    "dmcrypt-get-device",
    "lxc-user-nic",
    "qemu-bridge-helper",
    "spice-client-glib-usb-acl-helper",
    "Xorg.wrap",
    "chrome-sandbox",
];
const SET_GID_PROGRAMS: [&str; 25] = [
    "mail-lock",
    "mail-unlock",
    "mail-touchlock",
    "at",
    "chage",
    "crontab",
    "expiry",
    "ssh-agent",
    "unix_chkpwd",
    "pam_extrausers_chkpwd",
    "wall",
    "write",
    "write.ul",
    "bsd-write",
    "utempter",
    "postdrop",
    "postqueue",
    "dotlockfile",
    "dotlock.mailutils",
    "lockfile",
    "procmail",
    "mutt_dotlock",
    "plocate",
    "mlocate",
    "Xorg.wrap",
];
/// Programs to which their packages give capabilities for the network.
const CAPABLE_PROGRAMS: [&str; 8] = [
    "ping",
    "arping",
    "clockdiff",
    "fping",
    "mtr-packet",
    "traceroute6.iputils",
    "dumpcap",
    "gst-ptp-helper",
];
/// CAP_NET_BIND_SERVICE, CAP_NET_ADMIN, CAP_NET_RAW and CAP_SYS_NICE (capabilities(7)).
const NETWORK_CAPABILITIES: u32 = 1 << 10 | 1 << 12 | 1 << 13 | 1 << 23;
const CODE_ENDINGS: [&str; 12] =
    [".so", ".ko", ".ko.xz", ".ko.zst", ".ko.gz", ".py", ".pth", ".pm", ".pl", ".sh", ".bash", ".lua"];
/// The folders whose files are read as code, whatever their names are.
const SOURCED_FOLDERS: [&str; 4] = [
    "/usr/lib/lsb/init-functions.d",
    "/usr/share/bash-completion",
    "/usr/share/zsh",
    "/usr/share/initramfs-tools",
];

/// Returns true if others than root may write a file or folder. `owner` owns the tree, which a user may have unpacked.
pub fn is_loose(mode: u32, uid: u32, gid: u32, owner: u32) -> bool {
    // A service's account may own a folder or a set-user-ID program, because packages install those.
    let may_be_service = uid < FIRST_USER_ID && (mode & libc::S_IFMT == libc::S_IFDIR || mode & 0o4000 != 0);
    let is_writable_by_all = mode & 0o002 != 0;
    let is_owned_by_user = uid != owner && !may_be_service;
    let is_writable_by_user_group = mode & 0o020 != 0 && owner == 0 && gid >= FIRST_USER_ID;
    is_writable_by_all || is_owned_by_user || is_writable_by_user_group
}

/// Returns true for a path at which only packages install code.
pub fn is_territory(path: &HostPath) -> bool {
    match path.names()[..] {
        ["usr", "local" | "src", ..] | ["boot", "grub" | "efi" | "firmware", ..] => false,
        [top, ..] => ["usr", "boot"].contains(&top),
        [] => false,
    }
}

fn has_code_name(path: &HostPath) -> bool {
    let name = path.split().1;
    CODE_ENDINGS.iter().any(|ending| name.ends_with(ending))
        || name.contains(".so.")
        || path.is_within_any(&SOURCED_FOLDERS)
}

/// Returns true for a path in /etc from which some package may run programs, although no place lists it.
fn is_hook(database: &Database, path: &HostPath) -> bool {
    let (folder, name) = path.split();
    let is_hook_folder = folder.as_str().ends_with(".d")
        || folder.as_str().contains("hooks") && !folder.as_str().contains("/.");
    path.is_within_any(&["/etc"])
        && !is_backup(name)
        && Place::of(path).is_none()
        && (is_hook_folder || database.shipped(path).is_some())
}

/// Returns true if a regular file may have a fact, although its checksum is right or it has none.
pub fn needs_look(database: &Database, path: &HostPath, is_executable: bool, is_loose: bool) -> bool {
    match database.shipped(path) {
        _ if database.packages.is_empty() => false,
        Some(Shipped::File(_)) => is_loose && is_territory(path),
        _ if is_territory(path) => is_executable || has_code_name(path) || Place::of(path).is_some(),
        _ => is_executable && is_hook(database, path),
    }
}

/// Returns true if a symbolic link may have a fact. `target` resolves it.
pub fn link_needs_look(database: &Database, path: &HostPath, target: impl FnOnce() -> HostPath) -> bool {
    let is_read = || Place::of(path).is_some_and(|place| place.is_configuration());
    let is_place_for_code = || is_territory(path) && !is_document(path) || is_hook(database, path);
    let replaces_packaged_file = || matches!(database.shipped(path), Some(Shipped::File(_)));
    let has_unpackaged_target = || database.shipped(&target()).is_none();
    !database.packages.is_empty()
        && is_place_for_code()
        && (is_read() || replaces_packaged_file() || has_unpackaged_target())
}

fn is_document(path: &HostPath) -> bool {
    matches!(path.names()[..], ["usr", "share", folder, ..] if DOCUMENT_FOLDERS.contains(&folder))
}

/// Returns the facts about a file as a program. `is_read` is true if a grammar judges its content.
pub fn facts(host: Context<'_>, path: &HostPath, file: &HostFile, is_read: bool) -> Vec<Fact> {
    let database = host.database;
    let state = &file.state;
    let is_intact = |path| database.md5(path).is_some_and(|md5| state.md5 == Some(md5));
    let is_executable = state.mode & 0o111 != 0;
    let is_code = is_executable || has_code_name(path);

    let fact = |level, text: String, identity: &str, remedy: Option<String>| Fact {
        remedy,
        ..Fact::new(
            FindingCode::ProgramChanged,
            fingerprint(path, &format!("{text} {identity}")),
            level,
            text,
        )
    };

    // Judge the content. The territory is the set of folders that belong to the package manager.
    let package = database.package(path);
    let of_content = match database.shipped(path) {
        Some(Shipped::File(_)) if is_intact(path) && file.target.is_none() => None,
        Some(Shipped::File(_) | Shipped::Forged) => {
            let is_data = is_document(path)
                || !is_territory(path)
                || path.split().1.ends_with(".cache")
                || path.split().1.starts_with("modules.");
            let level = if is_code {
                Level::Critical
            } else if is_data && !is_read {
                Level::Note
            } else {
                Level::Warning
            };
            Some((
                level,
                format!("the file is not as the package {} shipped it", package.map_or("", |it| &it.name)),
            ))
        }
        _ if is_read || is_intact(path) || database.packages.is_empty() => None,
        _ => unpackaged(host, path, file, is_code),
    };

    let remedy = package
        .filter(|_| database.shipped(path) != Some(Shipped::Listed))
        .map(|package| package.reinstall());
    let of_content = of_content.map(|(level, text)| Fact {
        is_run_by_root: applies_to_root(host, path),
        ..fact(level, text, &state.sha256, remedy)
    });

    // A link has no mode of its own, and the set-id bits of a configuration file mean nothing.
    let mode_matters =
        file.target.is_none() && (!is_read || is_binary(file) || database.shipped(path).is_some());
    let counts_as_packaged = is_intact(path) || database.packages.is_empty();
    let of_mode = rights(host, path, file, counts_as_packaged).filter(|_| mode_matters);
    let of_mode = of_mode.map(|(level, text, identity)| {
        fact(
            level,
            text.into(),
            &identity,
            Some("unless its package needs that right, take it away with chmod, chown or setcap -r".into()),
        )
    });

    of_content.into_iter().chain(of_mode).collect()
}

/// Returns true for an unpackaged program in a folder in which packages keep their helpers. Administrators put their own
/// programs elsewhere.
pub fn hides_among_helpers(database: &Database, path: &HostPath, file: &HostFile) -> bool {
    path.is_within_any(&["/usr/lib", "/usr/libexec", "/lib"])
        && file.state.mode & 0o111 != 0
        && file.target.is_none()
        && database.shipped(path).is_none()
        && database.shipped(&path.split().0).is_some()
}

fn is_binary(file: &HostFile) -> bool {
    file.content.as_ref().is_none_or(|content| content.starts_with(b"\x7fELF"))
}

/// Returns the level and the description of a file that no package has shipped, or `None` if it is harmless. The territory
/// is the set of folders that belong to the package manager.
fn unpackaged(host: Context<'_>, path: &HostPath, file: &HostFile, is_code: bool) -> Option<(Level, String)> {
    let database = host.database;
    let (folder, name) = path.split();
    let is_alternative = file.target.as_ref().is_some_and(|target| database.md5(target).is_some());
    let is_script =
        is_binary(file) || file.content.as_ref().is_some_and(|content| content.starts_with(b"#!"));
    let is_on_path = ["bin", "sbin"].contains(&folder.split().1) && host.homes.place(path).is_some();

    // A file shadows a packaged program or library if it has the same name, in another folder that is searched.
    let has_library = || {
        ["x86_64", "aarch64"]
            .iter()
            .any(|cpu| database.shipped(&HostPath::new(format!("/usr/lib/{cpu}-linux-gnu/{name}"))).is_some())
    };
    let is_shadow = if is_on_path {
        // A link such as `vi`, which leads to the packaged `vim`, only chooses a variant of the program.
        let links_to_variant =
            is_alternative && file.target.as_ref().is_some_and(|target| target.split().1.starts_with(name));
        database.has_program(name) && !links_to_variant
    } else {
        let is_in_local_lib =
            matches!(folder.names()[..], ["usr", "local", "lib"] | ["usr", "local", "lib", _]);
        is_in_local_lib && has_library()
    };
    let is_packaged_library_link = file.target.is_some()
        && is_territory(path)
        && database.shipped(path).is_some()
        && name.contains(".so");

    let (level, text) = match () {
        () if !is_code => return None,
        () if is_shadow && !is_territory(path) => {
            (Level::Warning, "this file takes the place of a packaged one with the same name")
        }
        () if is_alternative => return None,
        () if is_packaged_library_link => {
            (Level::Critical, "a package's link to a library leads to a file that no package has shipped")
        }
        () if is_territory(path) || folder.as_str() == "/etc/alternatives" => {
            (Level::Warning, "no package has shipped this program or library")
        }
        () if is_script && is_hook(database, path) => {
            (Level::Warning, "a service may run this program, which no package has shipped in this form")
        }
        () if is_on_path && path.is_within_any(&["/usr/local"]) => {
            (Level::Note, "no package has shipped this program, and no watched job names it")
        }
        () => return None,
    };
    Some((level, text.into()))
}

/// Returns the level, the description and the identity of an unusual right that a file's mode grants.
fn rights(
    host: Context<'_>,
    path: &HostPath,
    file: &HostFile,
    is_packaged: bool,
) -> Option<(Level, &'static str, String)> {
    let state = &file.state;
    let name = path.split().1;

    // A backup or a guest's tree holds copies of the system's programs.
    let is_copy = || {
        SYSTEM_FOLDERS.iter().any(|folder| {
            state.md5.is_some()
                && host.database.md5(&host.database.canonical(HostPath::new(format!("{folder}/{name}"))))
                    == state.md5
        })
    };
    let is_known = |names: &[&str]| names.contains(&name) && (is_packaged && is_territory(path) || is_copy());

    let identity = format!(
        "{:o} {}:{} {} {:?}",
        state.mode,
        state.uid,
        state.gid,
        state.sha256,
        state.xattrs.get(CAPABILITIES)
    );

    // The permitted set's two words are at the offsets 4 and 12 of vfs_cap_data.
    let is_for_network = |data: &Vec<u8>| match data.as_chunks().0 {
        [_, low, _, [0, 0, 0, 0], ..] => u32::from_le_bytes(*low) & !NETWORK_CAPABILITIES == 0,
        _ => false,
    };
    let has_unusual_capabilities = || {
        let is_usual = |data: &Vec<u8>| is_known(&CAPABLE_PROGRAMS) && is_for_network(data);
        state.xattrs.get(CAPABILITIES).is_some_and(|data| !is_usual(data))
    };

    // The owner of /etc counts as the owner of the tree.
    let owner = || {
        host.tree
            .metadata(&HostPath::new("/etc"))
            .ok()
            .flatten()
            .map_or(0, |about| std::os::unix::fs::MetadataExt::uid(&about))
    };

    // The bit 0o4000 is set-user-ID, and 0o2000 is set-group-ID. Each matters only with an execute bit.
    let is_set_uid = state.mode & 0o4000 != 0 && state.mode & 0o111 != 0;
    let is_set_gid = state.mode & 0o2010 == 0o2010;
    let (level, text) = if is_set_uid && !is_known(&SET_UID_PROGRAMS) {
        (
            if state.uid == 0 { Level::Critical } else { Level::Warning },
            "this program runs with the rights of its owner (set-user-ID)",
        )
    } else if is_set_gid && !is_known(&SET_GID_PROGRAMS) {
        (Level::Warning, "this program runs with the rights of its group (set-group-ID)")
    } else if has_unusual_capabilities() {
        (Level::Warning, "this program has capabilities, which are parts of root's rights")
    } else if matches!(host.database.shipped(path), Some(Shipped::File(_)))
        && is_territory(path)
        && is_loose(state.mode, state.uid, state.gid, owner())
    {
        (Level::Warning, "ordinary users may change this packaged file")
    } else {
        return None;
    };
    Some((level, text, identity))
}
