//! The evidence pack: a short plain text for a ticket or a forum, without secrets, names and addresses.
//!
//! Each name and address has the same stand-in throughout, so that the lines can still be compared.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use regex::{Captures, Regex};

use super::wrap::truncate;
use super::{Lang, first_screen, lines};
use crate::collect::redact;
use crate::model::{Quote, Report};

/// Maximum size of a pack.
pub const MAX_BYTES: usize = 8000;
/// Maximum length of one entry, in columns.
const ENTRY_COLUMNS: usize = 420;
/// Maximum number of entries in each list but the selected lines.
const MAX_LISTED: usize = 4;
/// Accounts of the system, and words that follow "user" or "host" without being a name.
const NOT_NAMES: [&str; 17] = [
    "id",
    "root",
    "nobody",
    "unknown",
    "localhost",
    "cluster",
    "is",
    "was",
    "has",
    "not",
    "to",
    "from",
    "for",
    "of",
    "and",
    "slice",
    "manager",
];

/// Returns the pack, with as many of the most important lines as fit.
///
/// The pack is a short text for a ticket, in which stand-ins replace the names and addresses that are recognised.
pub fn render(report: &Report) -> Result<String, regex::Error> {
    let mut names = StandIns::new(report)?;
    let mut section = |title: &str, entries: Vec<String>| {
        let entries = String::from_iter(entries.iter().take(MAX_LISTED).map(|entry| names.entry(entry)));
        if entries.is_empty() { entries } else { format!("\n{title}\n{entries}") }
    };

    let summary = &report.summary;
    let hosts =
        Vec::from_iter(report.hosts.iter().map(|host| format!("{} ({})", host.name, host.zone))).join(", ");
    let moment = summary.moment.as_deref().unwrap_or("none chosen by the clock");
    let scope = vec![
        format!("hosts: {hosts}"),
        format!("moment: {moment}; read {} lines in {} files", summary.lines, summary.files),
    ];
    let head = "Evidence from holdfast diagnose. Recognised secrets, names and addresses are replaced.\n"
        .to_owned()
        + &section("Findings", first_screen::sentences(report, Lang::En))
        + &section("Scope", scope);

    let unread =
        report.notices.iter().filter(|it| it.is_unread()).map(|it| format!("{}: {}", it.path, it.detail));
    let missing = report.missing_evidence.iter().map(|it| format!("{}: {}", it.file, it.would_show));
    let foot = section("Missing", unread.take(2).chain(missing).collect())
        + &section(
            "Other moments",
            report.other_moments.iter().map(|moment| cited(&moment.lines[0])).collect(),
        )
        + &section("Repeated or at boot", report.recurring.iter().take(2).map(cited).collect());

    // Drop the least important line until the pack fits.
    let mut entries = Vec::from_iter(report.lines.iter().map(|line| (line.rank, names.entry(&cited(line)))));
    loop {
        let lines = String::from_iter(entries.iter().map(|(_, entry)| entry.as_str()));
        let mut pack = format!("{head}\nSelected lines\n{lines}{foot}");
        match entries.iter().enumerate().max_by_key(|(_, (rank, _))| *rank) {
            Some((last, _)) if pack.len() > MAX_BYTES => _ = entries.remove(last),
            _ => {
                pack.truncate(pack.floor_char_boundary(MAX_BYTES));
                return Ok(pack);
            }
        }
    }
}

/// Formats a line with its citation. The message comes last, because the end of a long entry is cut off.
fn cited(line: &Quote) -> String {
    let at = line.logged_at.clone().or(line.at.clone()).or(line.uptime_seconds.map(|up| format!("[{up}]")));
    let mut parts = Vec::from_iter(at.into_iter().chain([line.host.clone(), lines::citation(line)]));
    parts.extend((line.count > 1).then(|| format!("x{}", line.count)));
    parts.extend(line.title.iter().chain(&line.history).map(|note| format!("({note})")));
    parts.extend((!line.speaker.is_empty()).then(|| format!("{}:", line.speaker)));
    parts.extend(line.has_text().then(|| line.message.trim().to_owned()));
    parts.join(" ")
}

/// The placeholders, such as `<host1>`, that have been assigned to names and addresses.
struct StandIns {
    /// Finds the addresses, and each word that may be a known name.
    token: Regex,
    /// Names in lower case, each with its class: `host` or `user`.
    names: BTreeMap<String, &'static str>,
    given: BTreeMap<(&'static str, String), usize>,
}

impl StandIns {
    /// Learns the names of hosts and users from the report and from the places where log lines have them.
    fn new(report: &Report) -> Result<StandIns, regex::Error> {
        let mention = Regex::new(
            r#"(?x) (?:\b(?i:r?user(?:name)?|logname|acct)(?:[\ =]|:\ ?)["']?|(?:password|publickey|pam)\ for\ (?:invalid\ user\ )?|/home/|\bby\ )
                (?P<user>[A-Za-z_][\w.-]*\w)(?P<uid>\(uid)?
            | (?P<sudo>[\w.-]+)\ :\ TTY= | \((?P<cron>[\w.-]+)\)\ CMD
            | \b(?i:r?host(?:name)?|node|peer|server)[\ =:]+["']?(?P<host>[A-Za-z][\w-]*\d[\w-]*)"#,
        )?;

        let mut names = BTreeMap::new();
        let lines = Vec::from_iter(
            report
                .lines
                .iter()
                .chain(&report.recurring)
                .chain(report.other_moments.iter().flat_map(|it| &it.lines)),
        );

        // Learn the names that the lines mention. The word "by" introduces a user only if a UID follows.
        for found in lines
            .iter()
            .filter(|line| !line.message.starts_with('#'))
            .flat_map(|line| mention.captures_iter(&line.message))
        {
            if !found[0].starts_with("by ") || found.name("uid").is_some() {
                let groups = [("user", "user"), ("sudo", "user"), ("cron", "user"), ("host", "host")];
                names.extend(
                    groups.iter().filter_map(|(group, class)| {
                        Some((found.name(group)?.as_str().to_lowercase(), *class))
                    }),
                );
            }
        }

        // Add the short names of the report's hosts, and of the hosts that its facts, quotes, notices and conclusion refer
        // to.
        let peers = report
            .facts
            .iter()
            .flat_map(|fact| ["peer", "p2", "p3", "node", "server"].map(|key| fact.fields.get(key)));
        let hosts = report.hosts.iter().map(|host| &host.name).chain(peers.flatten());
        let hosts = hosts.chain(lines.iter().flat_map(|line| line.names.values().chain([&line.host])));
        let hosts = hosts
            .chain(report.addresses.values())
            .chain(report.notices.iter().filter(|it| it.is_silent_host()).map(|it| &it.path));
        let records = report.conclusion.iter().flat_map(|it| &it.timeline).flat_map(|claim| &claim.evidence);
        let hosts = hosts.chain(records.map(|record| &record.host_name));
        let short = hosts
            .filter_map(|host| host.split(['.', '/', '@']).next())
            .filter(|name| name.starts_with(char::is_alphabetic));
        names.extend(short.map(|name| (name.to_lowercase(), "host")));

        names.retain(|name, _| !NOT_NAMES.contains(&name.as_str()));

        // Longer names come first, because the regular expression takes the first alternative that matches.
        let mut known = Vec::from_iter(names.keys().map(|name| regex::escape(name)));
        known.sort_by_key(|name| std::cmp::Reverse(name.len()));
        let token = Regex::new(&format!(
            r"(?ix) (?P<login>://[^/\s@]+@) | (?P<mac>\b(?:[0-9a-f]{{2}}:){{5}}[0-9a-f]{{2}}\b)
            | (?P<ipv4>(?:\d{{1,3}}\.){{3}}\d{{1,3}}) | (?P<iqn>\biqn\.\d[\w.:-]+\w)
            | \b[0-9a-f]{{1,4}}(?:::?[0-9a-f]{{1,4}}\b){{1,7}}(?:::)?
            | (?P<mail>\b[\w.+-]+@(?:[\w-]+\.)+(?:{DOMAINS}|[a-z]{{2,4}})\b)
            | (?P<domain>\b(?:[a-z0-9][\w-]*\.)+(?:{DOMAINS})\b | \b(?:[a-z][\w-]*\.){{2,}}[a-z]{{2}}\b)
            | (?P<before>^|[^a-z0-9])(?P<name>{})(?:\b|(?P<after>_))",
            if known.is_empty() { r"[^\s\S]".to_owned() } else { known.join("|").replace(' ', r"\ ") }
        ))?;
        Ok(StandIns { token, names, given: BTreeMap::new() })
    }

    /// Formats `text` as a list entry. Removes its secrets, and replaces names and addresses by stand-ins.
    fn entry(&mut self, text: &str) -> String {
        let StandIns { token, names, given } = self;
        let text = String::from_utf8_lossy(&redact(text.as_bytes())).into_owned();
        let text = token.replace_all(text.trim_end(), |found: &Captures<'_>| {
            // A stand-in such as `<host2>` is numbered within its class. The same name always gets the same number.
            let mut stand_in = |class: &'static str, real: &str| {
                let next = given.keys().filter(|(known, _)| *known == class).count() + 1;
                format!("<{class}{}>", given.entry((class, real.to_lowercase())).or_insert(next))
            };

            let whole = &found[0];
            let has = |group: &str| found.name(group).is_some();
            if let Some(name) = found.name("name").map(|name| name.as_str()) {
                let class = names.get(&name.to_lowercase()).copied().unwrap_or("host");
                return format!(
                    "{}{}{}",
                    &found["before"],
                    stand_in(class, name),
                    if has("after") { "_" } else { "" }
                );
            }

            match (whole.parse::<Ipv4Addr>(), whole.parse::<Ipv6Addr>()) {
                (Ok(address), _) if address.is_loopback() || address.is_unspecified() => whole.to_owned(),
                (Ok(_), _) | (_, Ok(_)) => stand_in("address", whole),
                _ if has("login") => "://<redacted>@".to_owned(),
                _ if has("iqn") => stand_in("iqn", whole),
                _ if has("mac") => stand_in("mac", whole),
                _ if has("mail") => stand_in("mail", whole),
                _ if has("domain") && ![".gz", ".xz", ".so", ".ko"].iter().any(|it| whole.ends_with(it)) => {
                    let first = whole.split('.').next().unwrap_or(whole);
                    if names.contains_key(&first.to_lowercase()) {
                        stand_in("host", first)
                    } else {
                        stand_in("domain", whole)
                    }
                }
                _ => whole.to_owned(),
            }
        });

        format!("- {}\n", truncate(&text, ENTRY_COLUMNS))
    }
}

/// Top-level domains that are not also common endings of files.
const DOMAINS: &str = "com|net|org|edu|gov|int|io|dev|biz|cloud|local|localdomain|lan|home|corp|internal|intranet|example|test|arpa\
    |at|au|be|br|ca|ch|cn|cz|de|dk|es|eu|fi|fr|hk|hu|ie|il|it|jp|kr|nl|no|nz|pt|ro|ru|se|sg|tr|tw|ua|uk|us|za";
