//! The effects of a crontab: its jobs, and the variables that change what they run.
//!
//! Every line is an effect unless its exact bytes are known to be harmless, because cron accepts more than crontab(5)
//! describes.

use crate::path::{HostPath, escape};
use crate::places::{Grammar, Place};
use holdfast_evidence::crontab::{self, CronEntry};
use holdfast_evidence::text::printable;
use holdfast_guard_core::{Fact, FindingCode, Fingerprint, Level};

/// Maximum number of effects that are listed for one crontab.
const MAX_EFFECTS: usize = 200;
const MAX_QUOTE_CHARS: usize = 1000;
const SYSTEM_FOLDERS: [&str; 4] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin"];
const LOCAL_FOLDERS: [&str; 2] = ["/usr/local/bin", "/usr/local/sbin"];
const TEMPORARY_FOLDERS: [&str; 4] = ["/tmp", "/var/tmp", "/dev/shm", "/run/shm"];
/// Variables whose value never decides which code runs.
const HARMLESS_VARIABLES: [&str; 8] =
    ["MAILTO", "MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING", "LANG", "LC_ALL", "TZ", "CRON_TZ"];
/// Words that come before the program of a command.
const PREFIXES: [&str; 10] =
    ["sh", "bash", "nice", "ionice", "nohup", "setsid", "env", "exec", "sudo", "timeout"];

/// Returns the syntax error and the effects of a crontab, or `None` if it has too many. `owner` is the user of a
/// crontab without a user column.
pub fn facts(path: &HostPath, owner: Option<&str>, content: &[u8]) -> Option<Vec<Fact>> {
    let table = crontab::parse(content, owner.is_none());
    let lines = Vec::from_iter(content.split(|byte| *byte == b'\n').map(trim));
    let line = |number: u64| lines.get(number as usize - 1).copied().unwrap_or_default();
    let fact = |code, identity: &[u8], level, number, text| Fact {
        line: Some(number),
        quote: Some(printable(line(number), MAX_QUOTE_CHARS)),
        ..Fact::new(code, Fingerprint::of(&[path.as_str().as_bytes(), identity]), level, text)
    };
    let (mut facts, mut error) =
        (Vec::new(), table.errors.first().map(|first| (first.line, first.kind.message())));
    let mut entries = table.entries.iter().peekable();
    for (number, raw) in (1..).zip(lines.iter().copied()) {
        let (code, entry) =
            (FindingCode::AutostartUnexplained, entries.next_if(|entry| entry.line == number));
        if raw.is_empty() || raw[0] == b'#' || raw.contains(&0) {
            continue;
        } else if let Some(entry) = entry {
            // A new schedule is no new effect.
            let job = skip_words(raw, entry.schedule.split_whitespace().count());
            if owner.is_some() || !is_stock(job) {
                let (level, text) = describe(entry, entry.user.as_deref().or(owner).unwrap_or_default());
                facts.push(Fact {
                    programs: programs(&entry.command),
                    ..fact(code, job, level, number, text)
                });
            }
        } else if let Some((name, value)) = variable(raw) {
            if value.is_empty() || number == lines.len() as u64 {
                error.get_or_insert((number, "a variable lacks its value or its newline"));
            }
            if !is_harmless(name, value) {
                facts.push(fact(
                    code,
                    raw,
                    Level::Warning,
                    number,
                    format!("cron sets {name} for the jobs below"),
                ));
            }
        } else {
            facts.push(fact(code, raw, Level::Warning, number, "cron may run this malformed line".into()));
        }
        if facts.len() > MAX_EFFECTS {
            return None;
        }
    }
    let error = error.map(|(number, why)| {
        let text = format!("{why}; cron probably ignores the whole file");
        fact(FindingCode::FileInvalid, &[b"invalid\n", line(number)].concat(), Level::Critical, number, text)
    });
    Some(error.into_iter().chain(facts).collect())
}

fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// Removes spaces and tabs. Other white space is part of a word for cron and the shell.
fn trim(text: &[u8]) -> &[u8] {
    let text = &text[text.iter().take_while(|byte| is_blank(byte)).count()..];
    &text[..text.len() - text.iter().rev().take_while(|byte| is_blank(byte)).count()]
}

fn skip_words(line: &[u8], count: usize) -> &[u8] {
    (0..count).fold(line, |rest, _| trim(&rest[rest.iter().position(is_blank).unwrap_or(rest.len())..]))
}

/// Returns true for the users and commands of the crontab that Debian and Ubuntu ship. The folders that they run are
/// places.
fn is_stock(job: &[u8]) -> bool {
    let is_stock = |period| {
        let (run, unless) =
            (format!("cd / && run-parts --report /etc/cron.{period}"), "test -x /usr/sbin/anacron ||");
        let stock = [format!("{unless} ( {run} )"), format!("{unless} {{ {run}; }}"), run];
        stock.iter().any(|stock| stock.as_bytes() == skip_words(job, 1))
    };
    job.split(is_blank).next() == Some(b"root")
        && ["hourly", "daily", "weekly", "monthly", "yearly"].into_iter().any(is_stock)
}

/// Returns the name and the value of the variable that a line sets.
fn variable(line: &[u8]) -> Option<(&str, &[u8])> {
    let (name, value) = line.split_at(line.iter().position(|byte| *byte == b'=')?);
    let is_name = |name: &&str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    Some((str::from_utf8(trim(name)).ok().filter(is_name)?, trim(&value[1..])))
}

fn is_harmless(name: &str, value: &[u8]) -> bool {
    let unquoted = [b"\"", b"'"].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    let value = escape(unquoted.unwrap_or(value));
    match name {
        "PATH" => {
            value.split(':').all(|folder| SYSTEM_FOLDERS.contains(&folder) || LOCAL_FOLDERS.contains(&folder))
        }
        "SHELL" => ["/bin/sh", "/bin/bash", "/usr/bin/sh", "/usr/bin/bash"].contains(&value.as_str()),
        name => HARMLESS_VARIABLES.contains(&name),
    }
}

/// Returns the program of each command in a shell line, as far as it can be told without a shell.
fn command_words(line: &str) -> Vec<String> {
    let line = line.replace(">&", ">").replace(['"', '\''], " ");
    let program = |command: &str| {
        let is_prefix = |word: &&str| {
            word.contains('=')
                || word.starts_with(|c: char| c == '-' || c.is_ascii_digit())
                || PREFIXES.contains(&word.rsplit('/').next().unwrap_or(word))
        };
        command.split(['<', '>']).next()?.split_whitespace().find(|word| !is_prefix(word)).map(str::to_owned)
    };
    line.split([';', '|', '&', '(', ')', '{', '}', '`']).filter_map(program).collect()
}

/// Describes a job by its program. The arguments may be secret, and so may everything that needs a shell to read.
fn describe(entry: &CronEntry, user: &str) -> (Level, String) {
    let public =
        command_words(entry.command.split(['"', '\'', '\\', '%', '$', '#', '`']).next().unwrap_or_default());
    let schedule = Vec::from_iter(entry.schedule.split_whitespace()).join(" ");
    let runs = |program: Option<&String>| {
        format!(
            "cron runs {} as {user} ({schedule})",
            program.filter(|word| public.contains(word)).map_or("a command", |word| word)
        )
    };
    match command_words(&entry.command).iter().find_map(|word| Some((word, suspicion(word)?))) {
        Some((program, why)) => (Level::Critical, format!("{}, {why}", runs(Some(program)))),
        None => (
            Level::Warning,
            runs(public.iter().find(|word| !["cd", "test", "[", "command"].contains(&word.as_str()))),
        ),
    }
}

/// Returns the reason why no administrator would keep a job's program at this path.
fn suspicion(program: &str) -> Option<&'static str> {
    let path = Some(program).filter(|word| word.starts_with('/')).map(HostPath::new)?;
    if TEMPORARY_FOLDERS.iter().any(|folder| path.is_within(&HostPath::new(folder))) {
        return Some("from a temporary folder");
    }
    let is_disguised =
        Place::of(&path).is_some_and(|place| place.grammar == Grammar::Job && !place.is_read(path.split().1));
    is_disguised.then_some("which hides among the periodic jobs under a name that run-parts skips")
}

/// Returns the paths that a command names outside the system's own folders.
fn programs(command: &str) -> Vec<String> {
    let words = command.split(|c: char| c.is_whitespace() || ";|&(){}<>`'\"".contains(c));
    let paths = words.filter(|word| word.starts_with('/')).map(HostPath::new);
    let own =
        paths.filter(|path| !SYSTEM_FOLDERS.contains(&path.split().0.as_str()) && !path.split().1.is_empty());
    own.map(|path| path.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(content: &str) -> Vec<Fact> {
        facts(&HostPath::new("/etc/crontab"), None, content.as_bytes()).expect("it is short")
    }

    #[test]
    fn a_job_is_described_by_its_program_and_never_by_its_arguments() {
        for (command, level, program) in [
            ("/opt/dump -psecret >/tmp/log 2>&1", Level::Warning, "/opt/dump"),
            ("cd /srv && KEY=secret ./report", Level::Warning, "./report"),
            ("KEY='a secret' /opt/dump", Level::Warning, "a command"),
            ("test -x /opt/a && /tmp/a secret", Level::Critical, "/tmp/a"),
            ("PW=${PW:-secret} /opt/a", Level::Warning, "a command"),
            ("cd /srv # the password is; secret", Level::Warning, "a command"),
            ("/opt/a >& /tmp/log", Level::Warning, "/opt/a"),
            ("nice -n 5 /tmp/a", Level::Critical, "/tmp/a"),
            ("sh -c '/tmp/a secret'", Level::Critical, "a command"),
            ("/bin/sh /etc/cron.hourly/cron.sh", Level::Critical, "/etc/cron.hourly/cron.sh"),
        ] {
            let fact = read(&format!("@daily root {command}\n")).remove(0);
            assert!(fact.text.starts_with(&format!("cron runs {program} as root")), "{}", fact.text);
            assert!(fact.level == level && !fact.text.contains("secret"), "{fact:?}");
        }
    }

    #[test]
    fn the_identity_of_a_job_is_its_user_and_its_whole_command() {
        let identity = |line: &str| read(&format!("{line}\n")).remove(0).fingerprint;
        assert_eq!(identity("@daily root /opt/a"), identity("# note\n*/5  1\t* * * root /opt/a"));
        assert_ne!(identity("@daily root /opt/a"), identity("@daily nobody /opt/a"));
        let long = format!("@daily root /opt/a {}", "x".repeat(2 * MAX_QUOTE_CHARS));
        assert_ne!(identity(&long), identity(&format!("{long}; /opt/b")));
    }

    #[test]
    fn a_line_that_only_looks_harmless_is_an_effect() {
        let stock = "17 * * * * root cd / && run-parts --report /etc/cron.hourly";
        assert_eq!(read(&format!("{stock} \n")), []);
        let (space, carriage_return) = (format!("{stock}\u{a0}"), format!("{stock}\r"));
        for line in
            [&space, &carriage_return, "PATH=/usr/local/bin'", "SHELL=\"'/bin/sh'\"", "* * * * 0-7! root a"]
        {
            assert!(read(&format!("{line}\n")).iter().any(|fact| !fact.code.is_damage()), "{line}");
        }
    }

    #[test]
    fn a_variable_that_cron_rejects_makes_the_file_invalid() {
        for content in ["MAILTO=\n", "MAILTO=ops"] {
            assert_eq!(read(content)[0].code, FindingCode::FileInvalid, "{content}");
        }
    }

    #[test]
    fn only_variables_that_can_run_code_are_effects() {
        assert_eq!(read("SHELL=/bin/sh\nPATH=/usr/local/bin:/bin\nMAILTO=\"\"\n# A=b\n"), []);
        for line in
            ["SHELL=/opt/sh", "PATH=/opt:/bin", "PATH=:/bin", "LD_PRELOAD = /opt/a.so", "BASH_ENV=/opt/a"]
        {
            assert_eq!(read(&format!("{line}\n")).len(), 1, "{line}");
        }
    }
}
