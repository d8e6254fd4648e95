//! Works out whether sshd accepts passwords (sshd_config(5)). The tests compare the answer with `sshd -T`.

use crate::facts::{lines_of, ssh};
use crate::path::HostPath;
use crate::places::matches_name;
use crate::tree::{MAX_CONTENT_BYTES, Root};

pub const CONFIG: &str = "/etc/ssh/sshd_config";
const MAX_FILES: usize = 100;
/// Maximum number of `Match` blocks that are tried, and of options that are kept.
const MAX_OPTIONS: usize = 1000;
const KEYWORDS: [&str; 10] = [
    "permitrootlogin",
    "passwordauthentication",
    "kbdinteractiveauthentication",
    "usepam",
    "authenticationmethods",
    "port",
    "allowusers",
    "denyusers",
    "allowgroups",
    "denygroups",
];

/// The options that decide about passwords, in the order in which sshd reads them.
#[derive(Debug, Default)]
pub struct Config {
    /// The criteria of each `Match` block.
    blocks: Vec<String>,
    /// The options, each with its `Match` block, its keyword and its value.
    options: Vec<(Option<usize>, String, String)>,
    files: usize,
    /// The first file that lets root log in with a password.
    pub permitting_file: Option<HostPath>,
}

fn lists_root(patterns: &str) -> bool {
    let has = |prefix| {
        patterns
            .split([',', ' '])
            .filter_map(|it| it.strip_prefix(prefix))
            .any(|it| matches_name(it.split('@').next().unwrap_or(it), "root"))
    };
    has("") && !has("!")
}

fn is_private(network: &str) -> bool {
    let (address, bits) = network.split_once('/').unwrap_or((network, "32"));
    bits.parse::<u8>().is_ok_and(|bits| bits >= 7)
        && address.parse().is_ok_and(|address| !super::ports::is_public(address))
}

impl Config {
    /// Reads sshd's configuration. Returns `None` if the host has no ssh server.
    pub fn read(root: &Root) -> Option<Config> {
        let path = HostPath::new(CONFIG);
        let mut config = Config::default();
        root.metadata(&path).ok()?;
        config.include(root, &path, None);
        Some(config)
    }

    /// Reads a configuration file of sshd and the files that it includes, and collects the options that matter for
    /// password logins. `block` is the index of the `Match` block in force, if any.
    fn include(&mut self, root: &Root, path: &HostPath, mut block: Option<usize>) {
        self.files += 1;
        let content = if self.files > MAX_FILES {
            Vec::new()
        } else {
            root.bytes(path, MAX_CONTENT_BYTES).unwrap_or_default()
        };

        for (keyword, value) in lines_of(&content).map(|line| ssh::option(&line)) {
            // ChallengeResponseAuthentication is the old name of KbdInteractiveAuthentication.
            let keyword = keyword.replace("challengeresponse", "kbdinteractive");
            if keyword == "match" && self.blocks.len() < MAX_OPTIONS {
                block = Some(self.blocks.len());
                self.blocks.push(value.to_ascii_lowercase());
            } else if keyword == "include" {
                for pattern in
                    value.split(' ').map(|it| HostPath::new(std::path::Path::new("/etc/ssh").join(it)))
                {
                    let (folder, name) = pattern.split();
                    let mut files = if self.files > MAX_FILES {
                        Vec::new()
                    } else {
                        root.list(&folder).unwrap_or_default()
                    };

                    // As in a shell, a wildcard does not match a leading dot.
                    files.retain(|file| {
                        matches_name(name, file.split().1)
                            && (name.starts_with('.') || !file.split().1.starts_with('.'))
                    });
                    files.sort();

                    files.iter().for_each(|file| self.include(root, file, block));
                }
            } else if KEYWORDS.contains(&keyword.as_str()) && self.options.len() < MAX_OPTIONS {
                if keyword == "permitrootlogin" && value.eq_ignore_ascii_case("yes") {
                    self.permitting_file.get_or_insert_with(|| path.clone());
                }
                self.options.push((block, keyword, value.to_ascii_lowercase()));
            }
        }
    }

    pub fn has_port(&self, port: u16) -> bool {
        let ports = Vec::from_iter(
            self.options
                .iter()
                .filter(|(_, keyword, _)| keyword == "port")
                .flat_map(|(.., port)| port.parse::<u16>()),
        );
        ports.contains(&port) || ports.is_empty() && port == 22
    }

    /// Returns true if a password is enough for root from some address, or else for some user from the internet.
    ///
    /// A block is a `Match` section of sshd's configuration. `is_root` chooses between the two questions.
    pub fn takes_password(&self, is_root: bool) -> bool {
        // `None` means that the block applies to some connections.
        let applies = |block: usize| match Vec::from_iter(self.blocks[block].split(' '))[..] {
            ["all"] => Some(true),
            ["user", users, ref rest @ ..] if is_root && (rest.is_empty() || !lists_root(users)) => {
                Some(lists_root(users))
            }
            ["address", networks] if !is_root && networks.split(',').all(is_private) => Some(false),
            _ => None,
        };

        // Try each block that applies only to some connections, and then none of them.
        let optional = (0..self.blocks.len()).filter(|block| applies(*block).is_none());
        optional.map(Some).chain([None]).any(|chosen| {
            let is_in_force = |block: usize| Some(block) == chosen || applies(block) == Some(true);

            // The first value in a matching block wins, and then the first one outside the blocks.
            let value = |keyword: &str, default| {
                let mut all = self.options.iter().filter(|(_, name, _)| name == keyword);
                let in_block = all.clone().find(|(block, ..)| block.is_some_and(is_in_force));
                let outside_blocks = all.find(|(block, ..)| block.is_none());
                in_block.or(outside_blocks).map_or(default, |(.., value)| value.as_str())
            };

            let has_method = value("passwordauthentication", "yes") == "yes"
                || value("kbdinteractiveauthentication", "yes") == "yes" && value("usepam", "no") == "yes";
            let needs_key =
                value("authenticationmethods", "any").split(' ').all(|list| list.contains("publickey"));

            // Repeated lists of users or groups add up. Root's group is also named "root".
            let list = |keyword: &str| {
                let all = self
                    .options
                    .iter()
                    .filter(|(block, name, _)| name == keyword && block.is_none_or(is_in_force));
                Vec::from_iter(all.map(|(.., value)| value.as_str())).join(" ")
            };
            let is_root_allowed = || {
                ["allowusers", "allowgroups"].map(list).iter().all(|list| list.is_empty() || lists_root(list))
            };
            // An entry such as `root@host` denies only some addresses, so it must not count as naming root.
            let is_root_denied = || {
                ["denyusers", "denygroups"].map(list).iter().any(|list| lists_root(&list.replace('@', "?")))
            };
            let admits_root = value("permitrootlogin", "") == "yes" && is_root_allowed() && !is_root_denied();

            has_method && !needs_key && (admits_root || !is_root)
        })
    }
}
