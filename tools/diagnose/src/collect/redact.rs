//! Redacts secrets in text, journal exports and the content of compressed files.
//!
//! Only the secret is replaced, and every line keeps its number. Anybody can write a word such as "password" into a
//! log, and that must not erase the evidence beside it.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::LazyLock;

use holdfast_evidence::format::{JournalExport, JournalPart};
use regex::bytes::{Captures, Regex};

/// Name suffixes of the settings and options whose value is a secret.
const NAMES: &str = r"(?:password|passwd|passphrase|secret|api[_-]?key|access[_-]?key|signature|credentials?)(?:[_-](?:in|key|hash))?";
/// A value in quotes, or up to the next space.
const VALUE: &str = r#"(?:"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|\S+)"#;
/// The part of a notification URL that is kept. It is only the scheme if a user or a password follows.
const SERVER: &str = r"https?://(?:[\w.-]+(?::\d+)?[/?])?";
/// Programs that take a password directly after `-p`. Many others have a harmless option `-p`.
const PROGRAMS: &str = r"(?:mysql|mariadb|mydumper|xtrabackup|innobackupex|mongo|7z|unrar|rar\b)";
/// Options that take `USER:SECRET`.
const USER: &str = r"(?:-u\ *|--(?:proxy-)?user[\ =]+)";
/// A character of a QR code in a terminal, in UTF-8 or escaped for JSON.
const QR_MODULE: &str = r"(?:\xE2\x96[\x80\x84\x88]|\\u258[048])";
/// The text before a value that a program has printed on a line of its own. An unindented line is missing here, because
/// `/etc/machine-id` looks like a password of version 0.1.
const PRINTED: &str = r"(?:(?:^|:|\\n|\#012)\ {4}|\]:|^MESSAGE=|\bstdout=|\becho(?:\ -n)?)";
/// Maximum line length in bytes. The rest of a longer line is removed, because no pattern finds a secret across the cut.
const MAX_LINE: u64 = 1 << 20;

struct Patterns {
    /// Each matches a secret. One group has the text before it, and `after` the text after it. They are applied in turn,
    /// because the text that one keeps may contain a secret of another.
    secrets: [Regex; 3],
    /// Matches the first line of a private key, with any part of the key on that line.
    key_start: Regex,
    /// Matches the end of a further line of a key.
    key_line: Regex,
}

static PATTERNS: LazyLock<Option<Patterns>> = LazyLock::new(|| {
    let secret = format!(
        r#"(?ix-u) ((?:{NAMES}\\?["']?[\ \t]*[=:] | token(?:\\?["']\ ?:|\ ?=) | -token:)[\ \t]*) {VALUE}
        | (--[\w-]*(?:{NAMES}|token|bearer)\ + | shared-secret\ +) {VALUE}
        | (authorization\\?"?:\ *)(?:(?:basic|bearer)\ )? {VALUE}
        | (://[^/\s:@]*:)[^/\s]+(?P<after>@)
        | (\s{USER}"[a-z_][\w.@+-]*:)[^"]+ | (\s{USER}'[a-z_][\w.@+-]*:)[^']+ | (\s{USER}[a-z_][\w.@+-]*:)\S+"#
    );
    let after_program = format!(
        r#"(?x-u) (\b(?:ipmitool\b.*?\ -P|sshpass\ -p)\ * | \b{PROGRAMS}.*?\ -p) {VALUE}
        | (\bcurl\b.*?\ -[a-zA-Z]*[uU]\ *) {VALUE}"#
    );
    // Holdfast's own secrets are known by their shape, whatever stands before them. shell/api/src/token.rs has the tokens.
    let own = format!(
        r#"(?x-u) \b(hf1)[\w-]{{20,}} | (hf1)[0-9a-f]{{40,}}   # a join token
        | ([0-9a-f]{{64}}\.)[0-9a-f]{{32}}                    # an API token or the admin token
        | (hfs1)[\w.-]{{20,}}                                 # a session, in a cookie or a personal token
        | (holdfast-(?:backup|recovery)-)[0-9a-f]{{32,}}      # a repository's password, or a disk's recovery key
        | ()\b[A-Z2-7]{{32}}\b                                # the secret of a second factor
        | (){QR_MODULE}(?:\ *{QR_MODULE}){{7,}} | (")[01]{{21,}}(\\?")   # a row of its QR code, or of a login link's
        | ({PRINTED}[\ "']*)[0-9a-f]{{32}}(["']?(?:\r?$|\\n|\#012|\ *[|>]))   # a repository's password of version 0.1
        | (__Host-holdfast[\w-]*=)[\w.-]+
        | (/login\?code=)[\w-]+                               # a login link
        | ()\b[0-9a-f]{{4}}(?:-[0-9a-f]{{4}}){{4}}\b          # a recovery code
        | ( (?:--(?:chat|webhook|alertmanager) | alarm\ target\ set\ .*?--url) [\ =]+["']?{SERVER}
          | (?:chat|webhook|alertmanager)\\?":\ *\{{\ *\\?"url\\?":\ *\\?"{SERVER}
          | https?://hooks\.[\w.-]+/
          | https?://[\w.:-]+/(?:[\w-]+/)*?(?:hooks?|webhook\w*|workflows)/
          ) [^\s"']+                                          # a notification URL
        "#
    );
    Some(Patterns {
        secrets: [Regex::new(&own).ok()?, Regex::new(&secret).ok()?, Regex::new(&after_program).ok()?],
        key_start: Regex::new(r"(?-u)-----BEGIN [A-Z ]*PRIVATE KEY-----(?:(?:\\n|#012| )*[\w+/=]{16,})*")
            .ok()?,
        key_line: Regex::new(r"(?m-u)(?:^[\w+/=]*|[\w+/=]{40,}|[\w+/]+=+|^(?:Proc-Type|DEK-Info): .*)\r?$")
            .ok()?,
    })
});

/// State for redacting text line by line.
#[derive(Default)]
struct Redactor {
    in_key: bool,
}

impl Redactor {
    fn line(&mut self, line: &[u8], out: &mut impl Write) -> io::Result<()> {
        let patterns =
            PATTERNS.as_ref().ok_or_else(|| io::Error::other("the patterns of secrets are invalid"))?;
        let (text, end) = line.split_at(line.len() - usize::from(line.ends_with(b"\n")));
        let key =
            patterns.key_start.find(text).or_else(|| self.in_key.then(|| patterns.key_line.find(text))?);
        self.in_key = key.is_some();
        let without_key =
            key.map(|key| [&text[..key.start()], b"<private key removed>", &text[key.end()..]].concat());
        let blank = |found: &Captures<'_>| {
            let mut kept = found.iter().skip(1).flatten().map(|group| group.as_bytes());
            [kept.next().unwrap_or_default(), b"<redacted>", kept.next().unwrap_or_default()].concat()
        };
        let mut text = without_key.map_or(Cow::Borrowed(text), Cow::Owned);
        for secret in &patterns.secrets {
            if secret.is_match(&text) {
                text = secret.replace_all(&text, blank).into_owned().into();
            }
        }
        out.write_all(&text)?;
        out.write_all(end)
    }
}

/// Copies text, redacting private keys and other secrets.
pub(super) fn redact_into(from: &mut dyn Read, out: &mut impl Write) -> io::Result<()> {
    let mut from = BufReader::with_capacity(256 * 1024, from);
    let mut redactor = Redactor::default();
    let mut line = Vec::new();
    let mut is_rest = false;
    loop {
        line.clear();
        let read = from.by_ref().take(MAX_LINE).read_until(b'\n', &mut line);
        let is_cut = line.len() as u64 == MAX_LINE && !line.ends_with(b"\n");

        if is_rest {
            // A private key may begin in the removed part, and continue on the next lines.
            redactor.line(&line, &mut io::sink())?;
            if !is_cut {
                out.write_all(b" <rest of a long line removed>\n")?;
            }
        } else {
            redactor.line(&line, out)?;
        }
        is_rest = is_cut;

        if read? == 0 {
            return Ok(());
        }
    }
}

/// Redacts text in memory, like `redact_into`.
pub fn redact(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    let mut redactor = Redactor::default();
    for line in bytes.split_inclusive(|b| *b == b'\n') {
        // Writing to a `Vec` cannot fail.
        let _ = redactor.line(line, &mut out);
    }
    out
}

/// Redacts a newest-first journal export (`journalctl -r`) and restores chronological order. Drops an
/// incomplete entry. Long values such as core dumps are truncated to the length that the analysis reads.
pub(super) fn journal(newest_first: &[u8]) -> Vec<u8> {
    let mut entries: Vec<Vec<u8>> = Vec::new();
    let mut entry = Vec::new();
    JournalExport::default().feed(newest_first, 0, 1, |part| match part {
        JournalPart::Field { name, value, .. } => {
            let clean = redact(&[name, b"=", value].concat());
            let clean = clean.strip_suffix(b"\n").unwrap_or(&clean);
            let value = &clean[(name.len() + 1).min(clean.len())..];

            // The export format writes a value with control characters in binary form, preceded by its length.
            entry.extend_from_slice(name);
            if value.iter().any(|b| *b < b' ' && *b != b'\t') {
                entry.push(b'\n');
                entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
            } else {
                entry.push(b'=');
            }
            entry.extend_from_slice(value);
            entry.push(b'\n');
        }
        JournalPart::End => {
            entry.push(b'\n');
            entries.push(std::mem::take(&mut entry));
        }
    });

    entries.into_iter().rev().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_secret_hides_at_the_cut_of_a_long_line() {
        let text = format!("{} password=hunter2 more\nnext line\n", "x".repeat(MAX_LINE as usize - 6));
        let mut out = Vec::new();
        redact_into(&mut text.as_bytes(), &mut out).unwrap();
        assert!(out.ends_with(b"x passw <rest of a long line removed>\nnext line\n"));
    }

    #[test]
    fn secrets_are_blanked_and_attacks_are_kept() {
        let text = b"node.session.auth.password = hunter2\nsshd[1]: Failed password for root from 203.0.113.9 port 1 ssh2\nAPI_KEY: abc\n-----BEGIN RSA PRIVATE KEY-----\nMIIE\n-----END RSA PRIVATE KEY-----\nx\n";
        let mut streamed = Vec::new();
        redact_into(&mut &text[..], &mut streamed).unwrap();
        for shown in [redact(text), streamed] {
            let shown = String::from_utf8(shown).unwrap();
            assert!(!shown.contains("hunter2") && !shown.contains("abc") && !shown.contains("MIIE"));
            assert!(shown.contains("Failed password for root from 203.0.113.9") && shown.ends_with("x\n"));
        }
        // The first keyword (`passwd`) has no value. The value of the second (`secret`) must still be
        // redacted.
        let two = redact(b"passwd changed for a; then secret=s3\n");
        assert_eq!(String::from_utf8(two).unwrap(), "passwd changed for a; then secret=<redacted>\n");
    }

    #[test]
    fn secrets_in_options_addresses_and_json_are_blanked() {
        for line in [
            "COMMAND=/usr/bin/holdfast join hf1LEAKaaaaaaaaaaaaaaaaaaaaaaaa --addr",
            "curl --token LEAK --db-password 'a LEAK' --addr",
            "ipmitool -H bmc -p 623 -P LEAK --addr",
            r#"{"token":"a \" LEAK","passphrase": "LEAK"} --addr"#,
            "GET https://bob:LE@LEAK@s3/a?X-Amz-Signature=LEAK --addr",
            "AWS_SECRET_ACCESS_KEY=LEAK Authorization: Bearer LEAK --addr",
            "shared-secret \"LEAK\"; --addr",
            r"key -----BEGIN PRIVATE KEY-----\nLEAKaaaaaaaaaaaaaaaaaaaa\n --addr",
        ] {
            let shown = String::from_utf8(redact(line.as_bytes())).unwrap();
            assert!(!shown.contains("LEAK") && shown.ends_with(" --addr"), "{shown}");
        }
    }

    #[test]
    fn passwords_of_programs_and_the_paths_of_notification_urls_are_blanked() {
        for line in [
            "mysqldump -uroot -pLEAK db; mariadb -e 'a; b' -p'a LEAK' --addr",
            "mysql --password=LEAK -h db -pLEAK --addr",
            "curl -H 'Authorization: Bearer LEAK' -u bob:LEAK -U proxy:LEAK --addr",
            "curl -fsSLu 1234:LEAK --addr",
            r#"$CURL -ubob:LEAK --user "bob:a LEAK" --proxy-user='bob:a LEAK' --addr"#,
            "curl --oauth2-bearer LEAK -b __Host-holdfast-login=LEAK --addr",
            "holdfast alarm target add ops --chat https://chat.example.org/LEAK --addr",
            "holdfast alarm target add a --webhook='https://[::1]:8/LEAK' --alertmanager http://a?LEAK --addr",
            "holdfast alarm target add a --alertmanager http://bob:LEAK@a:9093/LEAK --addr",
            "holdfast alarm target set ops --min-severity info --url https://a/LEAK --addr",
            r#"-d {"name":"a","via":{"chat":{"url":"https://a/LEAK"}}} --addr"#,
            "+ echo https://hooks.slack.com/services/LEAK https://a.example/api/webhooks/1/LEAK --addr",
        ] {
            let shown = String::from_utf8(redact(line.as_bytes())).unwrap();
            assert!(!shown.contains("LEAK") && shown.ends_with(" --addr"), "{shown}");
        }
    }

    #[test]
    fn the_secrets_that_holdfast_generates_or_prints_are_blanked() {
        let hex = "3d5f6257ec473a8c37d8fb9cb4c566d3";
        let base32 = "7LBBDXSIP4KGADKKQL6P3HET3DFVDFCY";
        for (line, secret) in [
            ("restic said holdfast-backup-@ is wrong", hex),
            ("+ printf %s holdfast-recovery-0123456789abcdef@", hex),
            ("Scan this with your authenticator app, or enter the secret @", base32),
            ("\x1b[30;107m@\x1b[0m", "████ ▄▄▄▄▄ █▀ █"),
            (r#""stderr": "@""#, r"\u2588\u2588 \u2584\u2584\u2584\u2584 \u2580\u2588"),
            (r#""qr_code":["@"]"#, "1111111001011010001111111"),
            ("Its password is:\n\n    @\n", hex),
            (r#""stdout": "Its password is:\n\n    @\n\nKeep""#, hex),
            ("Jan  4 13:00:00 h setup:     @", hex),
            ("Jan  4 13:00:00 h sh[1]: @", hex),
            ("MESSAGE=@", hex),
            ("Jan  4 13:00:00 h sh[1]: + echo @", hex),
            ("sh -c echo -n '@' >file", hex),
        ] {
            let shown = String::from_utf8(redact(line.replace('@', secret).as_bytes())).unwrap();
            assert_eq!(shown, line.replace("0123456789abcdef", "").replace('@', "<redacted>"));
        }
    }

    #[test]
    fn options_and_ids_that_only_resemble_secrets_are_kept() {
        for line in [
            "0123456789abcdef0123456789abcdef",
            "_BOOT_ID=0123456789abcdef0123456789abcdef",
            "holdfast[1]: opened disk 0123456789abcdef0123456789abcdef",
            "mkdir -pv /a; ssh -p2222 a; mysql -P3306 -p db",
            "docker run -u 1000:1000 a; date -u +%H:%M; journalctl -u holdfast",
            "curl http://203.0.113.9/a.sh --url http://203.0.113.9/b.sh",
            "disk 0a1b2c3d-1111-2222-3333-444455556666, alarm target add ops --chat-file chat-url",
        ] {
            assert_eq!(String::from_utf8(redact(line.as_bytes())).unwrap(), line);
        }
    }

    #[test]
    fn redaction_erases_no_evidence() {
        let rules = crate::rules::RuleSet::read(Vec::new()).unwrap();
        let examples = rules.rules.iter().flat_map(|rule| rule.examples());
        for line in examples.chain(["Failed password for root from 2001:db8::9 port 1 ssh2"]) {
            let forged =
                format!("Invalid user -----BEGIN PRIVATE KEY----- from a\nand so on\nSECRET=1; {line}");
            let shown = String::from_utf8(redact(forged.as_bytes())).unwrap();
            assert_eq!(
                shown,
                format!("Invalid user <private key removed> from a\nand so on\nSECRET=<redacted> {line}")
            );
        }
    }

    #[test]
    fn a_journal_that_was_cut_keeps_its_newest_entries_in_order_and_no_secret() {
        let entry = |n: u64, message: &str| {
            let mut out = format!("__CURSOR={n}\n__REALTIME_TIMESTAMP={n}\nMESSAGE\n").into_bytes();
            out.extend_from_slice(&(message.len() as u64).to_le_bytes());
            out.extend_from_slice(format!("{message}\n_PID=1\n\n").as_bytes());
            out
        };
        let cut = [entry(3, "new"), entry(2, "two\n\nlines: password=hunter2"), entry(1, "old")].concat();
        let kept = journal(&cut[..cut.len() - 3]);
        let mut seen = Vec::new();
        JournalExport::default().feed(&kept, 0, 1, |part| {
            if let JournalPart::Field { name: b"MESSAGE", value, .. } = part {
                seen.push(String::from_utf8_lossy(value).into_owned());
            }
        });
        assert_eq!(seen, ["two\n\nlines: password=<redacted>", "new"]);
    }
}
