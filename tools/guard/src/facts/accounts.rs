//! The effects of passwd(5), shadow(5), group(5) and sudoers(5).
//!
//! A new account is no effect by itself. Its password, its key and its rights are.

use super::shell::{self, Use};
use super::{Effect, Line, Source, all_lines, fingerprint, readings};
use crate::path::{HostPath, escape};
use holdfast_guard_core::{FindingCode, Level};

/// Groups whose members can become root, or read every password's hash.
pub const PRIVILEGED_GROUPS: [&str; 13] = [
    "root",
    "sudo",
    "wheel",
    "admin",
    "disk",
    "shadow",
    "kmem",
    "staff",
    "docker",
    "lxd",
    "incus-admin",
    "libvirt",
    "0",
];
/// The IDs that base-passwd gives root, disk, kmem, sudo, shadow and staff.
const PRIVILEGED_GROUP_IDS: [u32; 6] = [0, 6, 15, 27, 42, 50];
/// The first ID of a person's account (Debian Policy 9.2.2).
pub const FIRST_USER_ID: u32 = 1000;
const NOBODY: u32 = 65534;
/// Options of sudo that run other code, or weaken its checks.
/// The options of sudoers(5) that decide which code root runs, if their value is risky.
const SUDO_CODE_OPTIONS: [&str; 8] =
    ["env_file", "env_keep", "editor", "askpass", "mailerpath", "group_plugin", "secure_path", "pam_"];
const SUDO_OPTIONS: [&str; 17] = [
    "!authenticate",
    "exempt_group",
    "setenv",
    "!env_reset",
    "env_file",
    "env_delete",
    "env_check",
    "env_editor",
    "askpass",
    "mailerpath",
    "group_plugin",
    "runas_",
    "!secure_path",
    "!tty_tickets",
    "timestamp_type",
    "pam_",
    "logfile=/etc",
];
const STOCK_SUDOERS: [&str; 4] = [
    "root ALL=(ALL:ALL) ALL",
    "%sudo ALL=(ALL:ALL) ALL",
    "@includedir /etc/sudoers.d",
    "#includedir /etc/sudoers.d",
];

/// Splits a file as the C library does (fgetpwent(3)). White space at the end of a line belongs to the last field, and
/// a line ends at a NUL byte.
fn entries(content: &[u8]) -> impl Iterator<Item = Line> {
    (1..).zip(content.split(|byte| *byte == b'\n')).filter_map(|(number, line)| {
        let line = line.split(|byte| *byte == 0).next()?.trim_ascii_start();
        let text = str::from_utf8(line).map_or_else(|_| escape(line), str::to_owned);
        (!text.is_empty() && !text.starts_with('#')).then_some(Line { number, text })
    })
}

/// A line of /etc/passwd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub password: String,
    pub uid: u32,
    gid: u32,
    pub home: HostPath,
    shell: String,
}

impl Account {
    pub fn all(content: &[u8]) -> Vec<Account> {
        entries(content).filter_map(|line| Account::parse(&line)).collect()
    }

    fn parse(line: &Line) -> Option<Account> {
        // The C library accepts a line whose last fields are missing.
        let mut fields = line.text.splitn(7, ':');
        let mut next = || fields.next().unwrap_or_default();
        let name = escape(next().as_bytes());
        let password = next().to_owned();
        let uid = next().trim().parse().ok()?;
        let gid = next().trim().parse().ok()?;
        let _ = next();
        let home = HostPath::of_raw(std::path::Path::new(next()));
        Some(Account { name, password, uid, gid, home, shell: next().to_owned() })
    }

    pub fn has_shell(&self) -> bool {
        !["/usr/sbin/nologin", "/sbin/nologin", "/bin/false", "/usr/bin/false", "/bin/sync"]
            .contains(&self.shell.as_str())
    }

    /// Returns true for an account of Debian's base system other than root, and for a service's account without a shell.
    pub fn is_never_for_logins(&self) -> bool {
        let is_of_base_system = (1..100).contains(&self.uid) || self.uid == NOBODY;
        let is_service = self.uid != 0 && !self.is_person();
        is_of_base_system || is_service && !self.has_shell()
    }

    fn is_person(&self) -> bool {
        (FIRST_USER_ID..NOBODY).contains(&self.uid)
    }
}

/// Returns true if some password matches this field of /etc/shadow.
pub fn is_usable(hash: &str) -> bool {
    !hash.starts_with(['!', '*']) && hash != "x"
}

fn invalid(line: &Line) -> Effect {
    let effect = line.effect().saying("a line lacks fields, so its account may be unusable".into());
    Effect { code: Some(FindingCode::FileInvalid), ..effect.at(Level::Critical) }
}

/// Returns true for a line that includes the accounts of NIS.
fn is_nis(line: &Line) -> bool {
    line.text.starts_with(['+', '-'])
}

/// Returns the effects of /etc/passwd, that is, the lines that give an account unusual rights, a password or a suspicious
/// shell.
pub fn passwd(source: &Source<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for line in entries(source.content) {
        let Some(account) = Account::parse(&line) else {
            effects.push(if is_nis(&line) { line.effect() } else { invalid(&line) });
            continue;
        };

        let Account { name, password, uid, gid, shell, .. } = &account;
        let effect = |what: &str, detail: &str| {
            line.effect_of(format!("{name} {what} {detail}")).saying(format!("the account {name} {what}"))
        };

        if *uid == 0 && name != "root" {
            effects.push(effect("has root's user ID", "").at(Level::Critical));
        } else if name != "root" && PRIVILEGED_GROUP_IDS.contains(gid) {
            effects.push(effect("has a privileged group as its own", &gid.to_string()));
        }
        if is_usable(password) {
            effects.push(effect("has its password in /etc/passwd, or needs none", password));
        }

        // Record a missing shell as a harmless (stock) effect, so that the history shows if the account later gets one.
        let locked = Effect { is_stock: true, ..effect("has no shell", "") };
        let was_locked = source.history.has_stock(&fingerprint(source.path, &locked.identity));
        if !account.has_shell() {
            effects.push(locked);
        } else if !shell.bytes().all(|byte| byte.is_ascii_graphic()) {
            effects.push(
                effect("has a shell whose name is disguised with an invisible character", shell)
                    .at(Level::Critical),
            );
        } else if !shell.is_empty() && !shell::is_system_folder(HostPath::new(shell).split().0.as_str()) {
            effects.push(Effect {
                uses: vec![Use::Read(shell.clone())],
                ..effect("has an unusual program as its shell", shell).run_by_root_if(*uid == 0)
            });
        } else if account.is_never_for_logins() || was_locked && !account.is_person() {
            effects.push(effect("belongs to a service, but has a login shell", ""));
        }
    }
    effects
}

pub fn shadow(source: &Source<'_>) -> Vec<Effect> {
    let effect = |line: Line| {
        let [name, hash, ..] = Vec::from_iter(line.text.split(':'))[..] else { return Some(invalid(&line)) };
        let name = escape(name.as_bytes());
        let account = source.host.accounts.iter().find(|account| account.name == name);
        let is_root = account.is_some_and(|account| account.uid == 0);
        // A user's hash is no part of the identity, because people change their own passwords. The passwords of root and
        // of people count as stock at the first look, because they come from the installation.
        let effect = line.effect_of(match account {
            Some(account) if !is_root => account.uid.to_string(),
            _ => format!("{name} {hash}"),
        });
        let is_stock =
            source.host.is_first_look && account.is_none_or(|account| is_root || account.is_person());
        is_usable(hash)
            .then(|| Effect { is_stock, ..effect.saying(format!("the account {name} has a new password")) })
    };
    entries(source.content).filter(|line| !is_nis(line)).filter_map(effect).collect()
}

/// Returns the effects of /etc/group or /etc/gshadow: each member and each password of a privileged group. The third field
/// of /etc/group is the group's ID.
pub fn group(source: &Source<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    let is_shadow = source.path.split().1 == "gshadow";
    for line in entries(source.content).filter(|line| !is_nis(line)) {
        let (name, password, third, members) = match Vec::from_iter(line.text.split(':'))[..] {
            [name, password, third] => (name, password, third, ""),
            [name, password, third, members, ..] => (name, password, third, members),
            _ => {
                effects.push(invalid(&line));
                continue;
            }
        };

        if !PRIVILEGED_GROUPS.contains(&name)
            && !third.parse().is_ok_and(|id| PRIVILEGED_GROUP_IDS.contains(&id))
        {
            continue;
        }

        let effect = |text: String, detail: &str| {
            line.effect_of(format!("{text} {detail}")).saying(escape(text.as_bytes()))
        };

        // The members in /etc/gshadow repeat those in /etc/group. Its third field lists the administrators.
        let users =
            if is_shadow { third } else { members }.split(',').filter(|user| !["", "root"].contains(user));
        effects.extend(
            users.map(|user| effect(format!("the account {user} is in the privileged group {name}"), "")),
        );

        let has_password = !password.is_empty() && is_usable(password);
        if has_password {
            effects.push(effect(format!("a password opens the privileged group {name}"), password));
        }
    }
    effects
}

pub fn sudoers(source: &Source<'_>) -> Vec<Effect> {
    // A "#" also begins a user's ID, and an include.
    let is_comment = |line: &Line| {
        line.text.strip_prefix('#').is_some_and(|rest| {
            !rest.starts_with("include") && !rest.starts_with(|c: char| c.is_ascii_digit())
        })
    };

    let effect = |line: Line| {
        let text = line.words().join(" ");
        let effect = line.effect_of(text.clone());
        match line.words()[..] {
            _ if STOCK_SUDOERS.contains(&text.as_str()) => None,
            [first, path] if first.ends_with("include") => {
                Some(Effect { uses: vec![Use::Read(path.into())], ..effect })
            }
            [first, ..] if first.starts_with("Defaults") => {
                let brings_code = super::lines::has_any(&text, &SUDO_CODE_OPTIONS);
                is_risky_default(&text).then(|| effect.run_by_root_if(brings_code))
            }
            _ => Some(effect),
        }
    };

    let lines = readings(all_lines(source.content).filter(|line| !is_comment(line))).into_iter();
    let may_be_rule = |line: &Line| ["=", "include", "Defaults"].iter().any(|part| line.text.contains(part));
    lines
        .filter(|(line, is_whole)| *is_whole || may_be_rule(line))
        .filter_map(|(line, _)| effect(line))
        .collect()
}

fn is_risky_default(line: &str) -> bool {
    let plain = line
        .replace("! ", "!")
        .replace('"', " ")
        .replace("!!", "")
        .replace("!setenv", "")
        .replace("!env_editor", "");
    let after =
        |option: &str| plain.split_once(option).map(|(_, rest)| rest.trim_start_matches([' ', '+', '=']));
    let keeps_code = |list: &str| {
        list.split([' ', ','])
            .any(|name| name.contains('*') && name != "LC_*" || shell::is_code_variable(name, "/"))
    };
    SUDO_OPTIONS.iter().any(|option| plain.contains(option))
        || after("env_keep").is_some_and(keeps_code)
        || after("editor").is_some_and(|list| {
            list.split(':').any(|editor| shell::is_code_variable("EDITOR", editor.trim()))
        })
        || after("secure_path").is_some_and(|path| shell::is_code_variable("PATH", path.trim_end()))
}
