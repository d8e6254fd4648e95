//! The effects of sshd_config(5) and of the authorized keys of sshd(8).

use super::shell::{self, Use};
use super::{Effect, Line, Source, lines_of};
use holdfast_evidence::text::printable;

const MAX_COMMENT_CHARS: usize = 60;
/// Number of characters from a key's end by which a finding names it.
const KEY_END_CHARS: usize = 8;

/// Returns the keyword of a line in lower case, and its value without quotes or a comment.
pub fn option(line: &Line) -> (String, String) {
    let text = line.text.replace(['"', '\''], "");
    let text = text.trim_start_matches(['=', ' ', '\t']);
    let (keyword, value) = text.split_once([' ', '\t', '=']).unwrap_or((text, ""));
    let words = value
        .trim_start_matches([' ', '\t', '='])
        .split_ascii_whitespace()
        .take_while(|word| !word.starts_with('#'));
    (keyword.to_ascii_lowercase(), Vec::from_iter(words).join(" "))
}

/// Returns the options of sshd's configuration that grant access or run a command, each with the files that it reads or
/// runs. The usual key files and the standard SFTP server are left out.
pub fn server(source: &Source<'_>) -> Vec<Effect> {
    let effect = |line: Line| {
        let (keyword, value) = option(&line);
        let effect = line.effect_of(format!("{keyword} {value}"));
        let is = |expected: &str| value.eq_ignore_ascii_case(expected);
        let reading = |paths: Vec<String>| Effect {
            uses: paths.into_iter().map(Use::Read).collect(),
            ..effect.clone()
        };
        let unusual_files = || {
            value.split(' ').filter(|file| {
                !["none", ".ssh/authorized_keys", ".ssh/authorized_keys2"]
                    .contains(&file.trim_start_matches("%h/"))
            })
        };

        let effect = match keyword.as_str() {
            "permitrootlogin" | "permitemptypasswords" | "hostbasedauthentication" if is("yes") => effect,
            "ignorerhosts" | "strictmodes" if is("no") => effect,
            "permituserenvironment" if !is("no") => effect,
            "authorizedkeysfile" | "authorizedprincipalsfile" | "trustedusercakeys"
                if unusual_files().next().is_some() =>
            {
                reading(unusual_files().flat_map(|file| for_each_account(source, file)).collect())
            }
            "include" if !is("/etc/ssh/sshd_config.d/*.conf") => {
                reading(value.split(' ').map(str::to_owned).collect()).run_by_root_if(true)
            }
            "forcecommand" | "subsystem" if value.split(' ').take(2).any(|word| word == "internal-sftp") => {
                return None;
            }
            "subsystem"
                if value.split(' ').nth(1) == Some("/usr/lib/openssh/sftp-server")
                    && !value.contains([';', '&', '|', '$', '`', '>', '<']) =>
            {
                return None;
            }
            "authorizedkeyscommand"
            | "authorizedprincipalscommand"
            | "forcecommand"
            | "subsystem"
            | "xauthlocation"
            | "securitykeyprovider"
            | "sshdsessionpath"
            | "sshdauthpath"
            | "pamservicename"
                if !is("none") =>
            {
                effect.running(&value).run_by_root_if(true)
            }
            "setenv" if value.split(' ').any(shell::environment) => effect.run_by_root_if(true),
            "acceptenv" if value.split(' ').any(|name| name == "*" || shell::is_code_variable(name, "/")) => {
                effect
            }
            _ => return None,
        };

        Some(effect.saying(format!("sshd's option {keyword} grants access or runs a command")))
    };

    lines_of(source.content).filter_map(effect).collect()
}

/// Returns the paths that a file name with sshd's tokens stands for.
fn for_each_account(source: &Source<'_>, file: &str) -> Vec<String> {
    let file = if file.starts_with(['/', '%']) { file.to_owned() } else { format!("%h/{file}") };
    let accounts = source.host.accounts.iter().filter(|account| account.has_shell());
    accounts
        .map(|it| {
            file.replace("%h", it.home.as_str()).replace("%u", &it.name).replace("%U", &it.uid.to_string())
        })
        .collect()
}

pub fn keys(source: &Source<'_>) -> Vec<Effect> {
    let home = source.host.homes.of(source.path);
    let owners = source.host.accounts.iter().filter(|account| Some(&account.home) == home.as_ref());
    let owner = owners.min_by_key(|account| account.uid);
    // Many sites let their backup server log in under Debian's account for backups.
    let is_for_system = owner.is_some_and(|it| it.is_never_for_logins() && it.name != "backup");
    let owner = owner.map_or("every new account", |account| &account.name);
    let effect = |line: Line| {
        let words = line.words();
        // The options come before the key, and a comment after it. Every key begins with the length of its type.
        let Some(at) = words.iter().rposition(|word| word.starts_with("AAAA")) else { return line.effect() };
        let end = &words[at][words[at].floor_char_boundary(words[at].len().saturating_sub(KEY_END_CHARS))..];
        let name = printable([&[end], &words[at + 1..]].concat().join(" ").as_bytes(), MAX_COMMENT_CHARS);
        let effect =
            line.effect_of(if line.text.contains('"') { line.text.clone() } else { words[..=at].join(" ") });
        effect.saying(format!("the ssh key ...{name} may log in as {owner}"))
    };
    lines_of(source.content).map(|line| effect(line).critical_if(is_for_system)).collect()
}
