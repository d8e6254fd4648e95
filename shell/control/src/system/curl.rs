//! Runs curl(1), which knows this host's proxies and certificate authorities (docs/decisions/0044).
//!
//! URLs can contain passwords and signatures, and every user of the host can read a command line. curl therefore
//! reads its options from a pipe.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::process::{Output, Stdio};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// The options of one run of curl, in the syntax of its configuration file.
#[derive(Default)]
pub(crate) struct Curl {
    options: String,
    files: Vec<File>,
}

/// The reason why curl was not started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotStarted {
    /// curl would drop the text after the NUL, and so use another value than the one that was checked.
    #[error("a URL, name or password contains a NUL character; remove it")]
    Nul,
    #[error("cannot run curl: {0}; install it on every host")]
    Program(#[from] io::Error),
}

impl Curl {
    pub(crate) fn set(&mut self, name: &str, value: &str) -> &mut Self {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace(['\n', '\r'], " ");
        self.options += &format!("{name} = \"{value}\"\n");
        self
    }

    pub(crate) fn flag(&mut self, name: &str) -> &mut Self {
        self.options += &format!("{name}\n");
        self
    }

    /// Returns a path at which curl can read `content`. The file is in memory, because the disk may be full or hang.
    pub(crate) fn file(&mut self, content: &str) -> io::Result<String> {
        let mut file = File::from(rustix::fs::memfd_create("curl", rustix::fs::MemfdFlags::empty())?);
        file.write_all(content.as_bytes())?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        self.files.push(file);
        Ok(path)
    }

    /// Starts curl, with its error messages in a pipe. Dropping the child kills it.
    pub(crate) async fn spawn(&self, stdout: Stdio) -> Result<Child, NotStarted> {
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
}

/// Returns the reason why curl has failed, or `None` if it has succeeded.
pub(crate) fn failure(output: &Output) -> Option<String> {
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
