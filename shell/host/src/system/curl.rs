//! Runs curl(1), which knows this host's proxies and certificate authorities (docs/design/alarms.md#notifications).
//!
//! URLs can contain passwords and signatures, and every user of the host can read a command line. curl therefore
//! reads its options from a pipe.

use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::percent_decode_str;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::process::{Output, Stdio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// The options of one run of curl, in the syntax of its configuration file.
#[derive(Default)]
pub struct Curl {
    options: String,
    files: Vec<File>,
}

/// The reason why curl was not started.
#[derive(Debug, thiserror::Error)]
pub enum NotStarted {
    /// curl would drop the text after the NUL, and so use another value than the one that was checked.
    #[error("a URL, name or password contains a NUL character; remove it")]
    Nul,
    #[error("cannot run curl: {0}; install it on every host")]
    Program(#[from] io::Error),
}

/// The result of a run of curl. Its texts come from another server, and may repeat secrets.
#[derive(Default)]
pub struct Answer {
    /// The server's last status code, or 0 if it has sent none.
    pub status: u16,
    /// The URL to which the server redirects. Empty if it does not.
    pub redirect: String,
    /// The start of curl's standard output.
    pub output: String,
    /// The reason why curl has failed. No HTTP status is such a reason.
    pub failure: Option<String>,
}

impl Curl {
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace(['\n', '\r'], " ");
        self.options += &format!("{name} = \"{value}\"\n");
        self
    }

    pub fn flag(&mut self, name: &str) -> &mut Self {
        self.options += &format!("{name}\n");
        self
    }

    /// Returns a path at which curl can read `content`. The file is in memory, because the disk may be full or hang.
    pub fn file(&mut self, content: &str) -> io::Result<String> {
        let mut file = File::from(rustix::fs::memfd_create("curl", rustix::fs::MemfdFlags::empty())?);
        file.write_all(content.as_bytes())?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        self.files.push(file);
        Ok(path)
    }

    /// Starts curl, with its error messages in a pipe. Dropping the child kills it.
    pub async fn spawn(&self, stdout: Stdio) -> Result<Child, NotStarted> {
        if self.options.contains('\0') {
            return Err(NotStarted::Nul);
        }

        let mut curl = Command::new("curl");
        // `-q` ignores `.curlrc`, and must come first. `-g` keeps `[1-9]` in a URL from becoming many requests.
        curl.args(["-q", "-g", "-fsS", "-K", "-"])
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(Stdio::piped());
        let mut child = holdfast_subprocess::spawn(&mut curl).await?;
        if let Some(mut stdin) = child.stdin.take() {
            // Ignore write errors. If curl has already exited, its stderr gives the reason.
            let _ = stdin.write_all(self.options.as_bytes()).await;
        }
        Ok(child)
    }

    /// Runs curl to its end, and keeps the first `max_bytes` of its output. The options must limit its time.
    pub async fn answer(&mut self, max_bytes: u64) -> Result<Answer, NotStarted> {
        self.flag("no-fail").set("write-out", r"%{stderr}\n%{http_code} %{redirect_url}");
        let mut child = self.spawn(Stdio::piped()).await?;

        let mut stdout = child.stdout.take().expect("it is piped");
        let mut output = Vec::new();
        let read = async {
            (&mut stdout).take(max_bytes).read_to_end(&mut output).await?;
            tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await
        };
        let (_, ended) = tokio::try_join!(read, child.wait_with_output())?;

        let said = String::from_utf8_lossy(&ended.stderr);
        let (status, redirect) = said.lines().last().and_then(|it| it.split_once(' ')).unwrap_or_default();
        Ok(Answer {
            status: status.parse().unwrap_or_default(),
            redirect: redirect.into(),
            output: String::from_utf8_lossy(&output).into_owned(),
            failure: failure(&ended),
        })
    }
}

/// Returns the reason why curl has failed, or `None` if it has succeeded.
pub fn failure(output: &Output) -> Option<String> {
    let said = String::from_utf8_lossy(&output.stderr);
    // After an error about a certificate, curl prints general advice, so the reason need not be the last line.
    let reason = said.lines().rev().find_map(|line| line.strip_prefix("curl: "));
    (!output.status.success()).then(|| reason.unwrap_or("curl failed without an error message").into())
}

/// Returns a URL without its user name, password and query, for messages and viewers. Returns a file's path
/// unchanged.
pub fn without_secrets(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    // A password that contains one of these characters looks like a port and a path.
    if authority.contains(':') && rest.contains('@') {
        return format!("{scheme}://(hidden)");
    }
    let path = rest.split(['?', '#']).next().unwrap_or_default();
    format!("{scheme}://{}{path}", authority.rsplit('@').next().unwrap_or_default())
}

/// Returns only the scheme and the server of a URL whose path may be a secret too.
pub fn only_server(url: &str) -> String {
    Vec::from_iter(without_secrets(url).split('/').take(3)).join("/")
}

/// Returns the `user:password` in a URL.
pub fn url_login(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    Some(rest.split(['/', '?', '#']).next()?.rsplit_once('@')?.0)
}

/// Returns the forms in which a server may repeat the secret of a `user:password`. A login without a password is a key.
pub fn login_secrets(login: &str) -> Vec<String> {
    let (user, password) = login.split_once(':').unwrap_or(("", login));
    // HTTP sends the first of these in Base64, and SMTP one of the others.
    let sent = [login, password, &format!("\0{user}\0{password}")].map(|it| BASE64_STANDARD.encode(it));
    sent.into_iter().chain([password.into()]).collect()
}

/// Returns the secrets in a URL's login and query, for [`holdfast_types::text::quote_server`].
pub fn url_secrets(url: &str) -> Vec<String> {
    let mut secrets = url_login(url).map_or_else(Vec::new, |login| login_secrets(&decoded(login)));
    let query = url.split_once('?').map_or("", |(_, query)| query);
    for parameter in query.split(['&', '#']) {
        let value = parameter.split_once('=').map_or(parameter, |(_, value)| value);
        secrets.extend([value.into(), decoded(value)]);
    }
    secrets
}

/// Returns the secrets in the path of a URL that is a key. The last part of the path is the key itself, however short.
pub fn path_secrets(url: &str) -> Vec<String> {
    let url = url.split(['?', '#']).next().unwrap_or(url).trim_end_matches('/');
    let Some(path) = url.splitn(4, '/').nth(3) else { return Vec::new() };
    let last = path.rsplit('/').next().unwrap_or(path);
    vec![format!("/{path}"), decoded(path), last.into()]
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_nul_in_any_option_starts_no_curl() {
        for name in ["url", "user", "header", "mail-rcpt"] {
            let started = Curl::default().set(name, "a\0b").spawn(Stdio::null()).await;
            assert!(matches!(started, Err(NotStarted::Nul)), "{name}");
        }
    }

    #[test]
    fn credentials_and_signatures_are_removed_from_a_url() {
        for (url, shown) in [
            (
                "https://me:p@ss@example.org:8443/a/disk.raw?signature=1#x",
                "https://example.org:8443/a/disk.raw",
            ),
            ("http://me:secret@example.org?token=1", "http://example.org"),
            ("https://example.org/a@b/disk.raw", "https://example.org/a@b/disk.raw"),
            ("https://me:12/34@example.org/disk.raw", "https://(hidden)"),
            ("https://me:p@s?s@example.org/disk.raw", "https://(hidden)"),
            ("/srv/what?.raw", "/srv/what?.raw"),
        ] {
            assert_eq!(without_secrets(url), shown);
        }
    }
}
