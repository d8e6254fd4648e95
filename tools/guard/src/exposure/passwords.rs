//! Tries common passwords against the hashes of a host. A match is never printed or stored.

use super::Exposure;
use crate::facts::accounts::{Account, is_usable};
use crate::facts::lines_of;
use crate::path::{HostPath, escape};
use crate::sensors::sys::crypt;
use crate::tree::{MAX_CONTENT_BYTES, Root, sha256};
use holdfast_guard_core::{FindingCode, Level};
use std::io;

const SHADOW: &str = "/etc/shadow";
/// Maximum number of new hashes that one survey tries. Each takes about 4 s with Debian's method.
const MAX_NEW_HASHES: usize = 4;
const COMMON: &str = "123456 12345678 123456789 1234567890 12345 1234 123 1 1234567 111111 000000 123123 654321 666666 \
    888888 88888888 11111111 112233 121212 123321 qwerty qwerty123 qwertyuiop 1q2w3e 1q2w3e4r 1q2w3e4r5t 1qaz2wsx \
    1qaz@WSX 1qazxsw2 !QAZ2wsx zaq12wsx qazwsx qwe123 123qwe asdfgh asdf1234 zxcvbnm abc123 abcd1234 abc@123 a123456 \
    Aa123456 Aa123456. 123456a 123.com password password1 password123 Password Password1 Password123 Password1! \
    Password@123 passw0rd Passw0rd p@ssw0rd P@ssw0rd P@ssword P@ssw0rd123 P@55w0rd pass pass123 passwd secret changeme \
    default letmein welcome welcome1 Welcome1 Welcome123 iloveyou monkey dragon master shadow sunshine princess football \
    baseball superman trustno1 hunter2 test test123 test1234 testing guest user user123 demo temp login system manager \
    support service backup server root toor r00t root123 root1234 root@123 Root@123 rootroot rootpass root123456 admin \
    admin1 admin123 admin1234 admin@123 Admin@123 Admin123 administrator linux debian ubuntu centos redhat raspberry \
    vagrant alpine kali oracle postgres mysql proxmox vmware VMware1! calvin cisco huawei Huawei@123 Huawei12#$ h3c \
    holdfast cluster storage kvm qemu";
/// The endings that people add to the name of an account or a host.
const ENDINGS: [&str; 8] = ["", "1", "123", "1234", "123456", "@123", "!", "2026"];

/// Returns each account with its password's hash, root first.
pub fn hashes(root: &Root) -> io::Result<Vec<(Account, String)>> {
    let read = |path| root.bytes(&HostPath::new(path), MAX_CONTENT_BYTES);
    let shadow = Vec::from_iter(lines_of(&read(SHADOW)?));
    let with_hash = |account: Account| {
        let mut fields = shadow.iter().map(|line| line.text.split(':'));
        let hash = fields.find_map(|mut fields| {
            (escape(fields.next()?.as_bytes()) == account.name).then(|| fields.next())?
        });
        let hash = hash.filter(|_| account.password == "x").unwrap_or(&account.password).to_owned();
        (account, hash)
    };
    let mut hashes = Vec::from_iter(Account::all(&read("/etc/passwd")?).into_iter().map(with_hash));
    hashes.sort_by_key(|(account, _)| account.uid);
    Ok(hashes)
}

/// Returns true if a hash's method and cost are such that a try takes well under a second (crypt(5)).
fn is_affordable(hash: &str) -> bool {
    match Vec::from_iter(hash.split('$'))[..] {
        ["", "y" | "gy", cost, _, _] => ["j75", "j85", "j7T", "j8T", "j9T", "jAT", "jBT"].contains(&cost),
        ["", "5" | "6", rounds, _, _] => {
            rounds.strip_prefix("rounds=").and_then(|n| n.parse::<u32>().ok()).is_some_and(|n| n <= 100_000)
        }
        ["", "2a" | "2b" | "2y", cost, _] => cost.parse::<u32>().is_ok_and(|cost| cost <= 10),
        ["", "1" | "5" | "6", salt, _] => !salt.starts_with("rounds="),
        [des] => des.len() <= 13 && !des.starts_with('_'),
        _ => false,
    }
}

fn is_weak(root: &Root, account: &Account, hash: &str) -> bool {
    let host = root.bytes(&HostPath::new("/etc/hostname"), 64).unwrap_or_default();
    let host = String::from_utf8_lossy(&host).trim().split('.').next().unwrap_or_default().to_owned();
    let names =
        [&account.name, &host].into_iter().flat_map(|name| ENDINGS.map(|ending| format!("{name}{ending}")));
    let mut tries =
        [String::new()].into_iter().chain(names).chain(COMMON.split_whitespace().map(str::to_owned));
    tries.any(|password| {
        root.step();
        crypt(&password, hash).as_deref() == Some(hash)
    })
}

impl Exposure {
    /// Reports each account whose password is empty or easy to guess. Guessing is slow, so the verdict on each hash is
    /// remembered, and one survey tries only a few new hashes.
    pub(super) fn add_passwords(&mut self, root: &Root, hashes: &[(Account, String)]) {
        let known = std::mem::take(&mut self.memory.weak);
        let mut tried = 0;

        for (account, hash) in hashes.iter().filter(|(_, hash)| is_usable(hash)) {
            let key = sha256(hash.as_bytes());
            let name = &account.name;
            let is_weak = match known.get(&key) {
                _ if hash.is_empty() => true,
                Some(is_weak) => *is_weak,
                None if is_affordable(hash) && tried < MAX_NEW_HASHES => {
                    tried += 1;
                    is_weak(root, account, hash)
                }
                None => {
                    let why = if is_affordable(hash) {
                        "its turn has not come yet"
                    } else {
                        "its hash is unknown or too slow to try"
                    };
                    self.not_checked.push(format!("the password of {name}: {why}"));
                    continue;
                }
            };
            self.memory.weak.insert(key, is_weak);

            if is_weak {
                let text = format!(
                    "the password of {name} is {}",
                    if hash.is_empty() { "empty" } else { "easy to guess" }
                );
                let level = if account.uid == 0 { Level::Critical } else { Level::Warning };
                self.add(
                    FindingCode::PasswordWeak,
                    level,
                    SHADOW,
                    text,
                    "",
                    "set a long random password with passwd, or lock it with passwd -l",
                );
            }
        }
    }
}
