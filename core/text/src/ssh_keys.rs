//! Reads public SSH keys, in the forms of OpenSSH and of PuTTY.
//!
//! Source: sshd(8), "AUTHORIZED_KEYS FILE FORMAT"; RFC 4716, which PuTTYgen writes; RFC 4253, 6.6.

use alloc::{format, string::String, vec::Vec};
use base64::{Engine, engine::general_purpose::STANDARD};
use ssh_key::{Algorithm, PublicKey};

const BEGIN: &str = "---- BEGIN SSH2 PUBLIC KEY ----";
const END: &str = "---- END SSH2 PUBLIC KEY ----";
/// The first bytes of a `.ppk` file.
pub const PUTTY_PRIVATE_KEY: &str = "PuTTY-User-Key-File-";

/// A complete public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The key as a line of `authorized_keys`. A line that had this form is unchanged.
    pub line: String,
    /// The key in the protocol's encoding, over which its fingerprint is computed.
    pub bytes: Vec<u8>,
}

/// The reason why a text has no usable keys. No variant shows the content, which may be secret. Keys count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("this is a private key, which must stay on your computer")]
    Private,
    #[error("this is PuTTY's private key (.ppk), which must stay on your computer")]
    PuttyPrivate,
    #[error("SSH key {0} is cut off or damaged")]
    Damaged(usize),
    #[error("SSH key {0} does not begin with the type of a public key")]
    NoType(usize),
}

impl KeyError {
    pub fn advice(self) -> &'static str {
        match self {
            Self::Private => "give the file that ends in .pub, or make it with `ssh-keygen -y -f FILE`",
            Self::PuttyPrivate => "choose \"Save public key\" in PuTTYgen, or run `puttygen FILE -L`",
            Self::Damaged(_) => "copy the whole key again, and do not break its line",
            Self::NoType(_) => {
                "give each key as one line without options, such as \"ssh-ed25519 AAAAC3... name\""
            }
        }
    }
}

/// Returns the keys of a text. Blank lines and lines that begin with `#` are skipped.
pub fn parse(text: &str) -> Result<Vec<Key>, KeyError> {
    // Each of several joined files may have brought its byte order mark.
    let mut lines = text.lines().map(crate::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));

    let mut keys = Vec::new();
    while let Some(line) = lines.next() {
        let number = keys.len() + 1;
        let key = if line == BEGIN {
            from_block(&mut lines).ok_or(KeyError::Damaged(number))?
        } else if line.starts_with(PUTTY_PRIVATE_KEY) {
            return Err(KeyError::PuttyPrivate);
        } else if line.starts_with("----") && line.contains("PRIVATE KEY") {
            return Err(KeyError::Private);
        } else if ["ssh-", "ecdsa-", "sk-"].iter().any(|start| line.starts_with(start)) {
            from_line(line).ok_or(KeyError::Damaged(number))?
        } else {
            return Err(KeyError::NoType(number));
        };
        keys.push(key);
    }
    Ok(keys)
}

fn from_line(line: &str) -> Option<Key> {
    let line = line.replace(char::is_whitespace, " ");
    let (stated_type, rest) = line.split_once(' ')?;
    let rest = rest.trim_start();

    let bytes = STANDARD.decode(rest.split(' ').next()?).ok()?;
    (checked_type(&bytes)? == stated_type).then(|| Key { line: format!("{stated_type} {rest}"), bytes })
}

/// Reads the lines that follow [`BEGIN`]. The library does not know this form.
fn from_block<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<Key> {
    let mut comment = String::new();
    let mut base64 = String::new();
    loop {
        let mut line = String::from(lines.next()?);
        //= RFC 4716 3.3: a header continues after a backslash.
        while line.ends_with('\\') {
            line.pop();
            line.push_str(lines.next()?);
        }
        match line.split_once(':') {
            Some((tag, value)) if tag.eq_ignore_ascii_case("comment") => {
                comment = value.trim().trim_matches('"').into();
            }
            Some(_) => {}
            None if line == END => break,
            None => base64.push_str(&line),
        }
    }

    let bytes = STANDARD.decode(&base64).ok()?;
    from_line(format!("{} {base64} {comment}", checked_type(&bytes)?).trim_end())
}

/// Returns the type of a key, if the key is complete.
fn checked_type(bytes: &[u8]) -> Option<&str> {
    let (name, rest) = split_field(bytes)?;
    let name = str::from_utf8(name).ok()?;
    let is_complete = match Algorithm::new(name) {
        Ok(_) => PublicKey::from_bytes(bytes).is_ok(),
        // The library knows the post-quantum types only with all their cryptography. Their keys are one field.
        Err(_) => split_field(rest).is_some_and(|(_, rest)| rest.is_empty()),
    };
    is_complete.then_some(name)
}

/// Splits off a field that begins with its length.
fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key and a certificate of each type that `ssh-keygen` makes, and the types of security keys.
    const ALL_TYPES: &str = include_str!("../testdata/openssh.pub");
    /// The first key of `ALL_TYPES`, as `puttygen -O public` writes it.
    const PUTTY: &str = include_str!("../testdata/putty.pub");

    fn lines(text: &str) -> Result<Vec<String>, KeyError> {
        Ok(parse(text)?.into_iter().map(|key| key.line).collect())
    }

    #[test]
    fn every_type_is_kept_as_it_is_and_refused_wherever_it_is_cut() {
        for line in ALL_TYPES.lines() {
            assert_eq!(lines(line), Ok([line.into()].into()));
            let (without_comment, _) = line.rsplit_once(' ').unwrap();
            for end in "ecdsa-".len()..without_comment.len() {
                assert_eq!(lines(&line[..end]), Err(KeyError::Damaged(1)), "{}", &line[..end]);
            }
        }
    }

    #[test]
    fn the_forms_of_windows_and_putty_give_the_line_of_openssh() {
        let line = ALL_TYPES.lines().next().unwrap();
        for text in [
            format!("\u{feff}# mine\r\n\r\n  {} \r\n", line.replace(' ', "\t")),
            PUTTY.replace('\n', "\r\n"),
            PUTTY.replace("Comment: \"", "Subject: a\ncomment: \"\\\n"),
        ] {
            assert_eq!(lines(&text), Ok([line.into()].into()), "{text}");
        }
        assert_eq!(lines(&format!("{PUTTY}\u{feff}{line}")).map(|all| all.len()), Ok(2));
    }

    #[test]
    fn a_refusal_names_its_cause() {
        let line = ALL_TYPES.lines().next().unwrap();
        for (text, error) in [
            ("-----BEGIN OPENSSH PRIVATE KEY-----\nb3Bl".into(), KeyError::Private),
            ("---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ----".into(), KeyError::Private),
            ("PuTTY-User-Key-File-3: ssh-rsa\nEncryption: none".into(), KeyError::PuttyPrivate),
            (PUTTY.replace(END, ""), KeyError::Damaged(1)),
            (line.replacen("ssh-rsa", "ssh-ed25519", 1), KeyError::Damaged(1)),
            (format!("{line}\nno-pty {line}"), KeyError::NoType(2)),
        ] {
            assert_eq!(parse(&text), Err(error), "{text}");
        }
    }
}
