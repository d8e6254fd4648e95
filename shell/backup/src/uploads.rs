//! Aborts the multipart uploads that killed jobs have left in an S3 bucket. No listing of files shows them, but their parts
//! take space, and are billed.
//!
//! `rclone backend cleanup` does not suffice. It takes the repository `a` as a prefix of its neighbour `ab`, and it skips
//! every upload without a start time, which SeaweedFS never sends. Rclone therefore only lists, and curl(1) aborts.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::process::Command;
use std::time::Duration;

use holdfast_backup_core::Target;
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustic_core::jiff::Timestamp;
use rustic_core::{ALL_FILE_TYPES, Id};
use rustix::fs::{MemfdFlags, memfd_create};
use serde::Deserialize;

use crate::transport::Kind;

/// The region that rclone signs for if the target names none.
const DEFAULT_REGION: &str = "us-east-1";
/// The characters that a signed request encodes (RFC 3986, 2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An entry in the output of `rclone backend list-multipart-uploads`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    key: String,
    upload_id: String,
    initiated: Option<String>,
}

/// The unfinished uploads of one repository.
pub(crate) struct Uploads {
    bucket_url: String,
    /// The start of the keys of the repository's files. It is empty, or ends with a slash.
    prefix: String,
    /// The options for curl, with the secret key.
    options: String,
}

impl Uploads {
    /// Prepares the requests. `path` begins with the bucket.
    pub(crate) fn new(target: &Target, endpoint: &str, path: &str) -> Self {
        let (bucket, folder) = path.split_once('/').unwrap_or((path, ""));
        let credential = |name: &str| {
            let value = target.credentials.get(name).filter(|value| !value.is_empty())?;
            Some(value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
        };
        let [user, secret] = ["access-key", "secret-key"].map(|name| credential(name).unwrap_or_default());
        let region = credential("region").unwrap_or_else(|| DEFAULT_REGION.into());

        Self {
            bucket_url: format!("{endpoint}/{}", utf8_percent_encode(bucket, RESERVED)),
            prefix: if folder.is_empty() { String::new() } else { format!("{folder}/") },
            options: format!("user = \"{user}:{secret}\"\naws-sigv4 = \"aws:amz:{region}:s3\"\n"),
        }
    }

    /// Aborts those uploads in rclone's `listing` that belong to the repository, and are at least `age` old.
    pub(crate) fn abort_old(&self, listing: &[u8], age: Duration) -> Result<(), String> {
        // The parser's message is left out, because it would quote the answer of any server that a token names.
        let by_bucket: BTreeMap<String, Option<Vec<Upload>>> =
            serde_json::from_slice(listing).map_err(|_| "rclone sent no valid list of uploads")?;

        // An upload that the server refuses must not keep the later ones.
        let mut outcome = Ok(());
        for upload in by_bucket.into_values().flatten().flatten().filter(|it| self.is_own(&it.key)) {
            let aborted = self.abort_if_old(&upload, age);
            outcome = outcome.and(aborted);
        }
        outcome
    }

    fn abort_if_old(&self, upload: &Upload, age: Duration) -> Result<(), String> {
        if age.is_zero() || self.age_of(upload)?.is_some_and(|its_age| its_age >= age) {
            self.send(&Method::DELETE, upload)?;
        }
        Ok(())
    }

    /// Returns true if a file of this repository may have the key. Other data may lie in folders below the repository.
    fn is_own(&self, key: &str) -> bool {
        let Some(path) = key.strip_prefix(&self.prefix) else { return false };
        let mut kinds = ALL_FILE_TYPES.map(Kind::Content).into_iter().chain([Kind::Lock, Kind::Reserve]);
        match Vec::from_iter(path.split('/'))[..] {
            [name] => name == Kind::CONFIG.dirname(),
            [folder, name] => kinds.any(|kind| kind.dirname() == folder) && name.parse::<Id>().is_ok(),
            [folder, start, name] => {
                folder == Kind::PACK.dirname() && name.get(..2) == Some(start) && name.parse::<Id>().is_ok()
            }
            _ => false,
        }
    }

    /// Returns the time since the upload's start, or else since its last part. Returns `None` if it has neither, and so
    /// takes no space.
    fn age_of(&self, upload: &Upload) -> Result<Option<Duration>, String> {
        let mut time = upload.initiated.as_ref().and_then(|text| text.parse::<Timestamp>().ok());
        if time.is_none()
            && let Some(parts) = self.send(&Method::GET, upload)?
        {
            let parts =
                roxmltree::Document::parse(&parts).map_err(|_| "the server sent no valid list of parts")?;
            let dates = parts.descendants().filter(|node| node.tag_name().name() == "LastModified");
            time = dates.filter_map(|node| node.text()?.parse::<Timestamp>().ok()).max();
        }
        Ok(time.map(|time| Timestamp::now().duration_since(time).try_into().unwrap_or_default()))
    }

    /// Lists the parts of an upload, or aborts it. Returns the answer, or `None` if the upload has ended meanwhile.
    fn send(&self, method: &Method, upload: &Upload) -> Result<Option<String>, String> {
        let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
        let key = Vec::from_iter(upload.key.split('/').map(encode)).join("/");
        let url = format!("{}/{key}?uploadId={}", self.bucket_url, encode(&upload.upload_id));

        let mut curl = Command::new("curl");
        curl.args(["-q", "-gsS", "-X", method.as_str(), "-K", "/proc/self/fd/0", "-w", "%{http_code}"]);
        curl.args(["--connect-timeout", "15", "--max-time", "120"]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", &url]);

        match run_curl(&mut curl, &self.options) {
            Ok((status, body)) if status.is_success() => Ok(Some(String::from_utf8_lossy(&body).into())),
            Ok((StatusCode::NOT_FOUND, _)) => Ok(None),
            Ok((status, body)) => {
                Err(format!("{method} {} failed: {status}{}", upload.key, error_code(&body)))
            }
            Err(cause) => Err(format!("{method} {} failed: {cause}", upload.key)),
        }
    }
}

/// Runs curl, which must append the HTTP status to the body, and returns both. A command line is public, so curl reads
/// the `options` with the secret key from its standard input.
fn run_curl(curl: &mut Command, options: &str) -> io::Result<(StatusCode, Vec<u8>)> {
    const STATUS_DIGITS: usize = 3;
    let mut input = File::from(memfd_create("curl", MemfdFlags::CLOEXEC)?);
    input.write_all(options.as_bytes())?;

    let output = curl.stdin(input).output();
    let mut output = output.map_err(|cause| io::Error::other(format!("cannot start curl: {cause}")))?;
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(complaint.lines().next().unwrap_or("curl was killed")));
    }

    let status = output.stdout.split_off(output.stdout.len().saturating_sub(STATUS_DIGITS));
    Ok((StatusCode::from_bytes(&status).map_err(io::Error::other)?, output.stdout))
}

/// Returns the code in an error of S3, such as ` (AccessDenied)`. The rest of the answer may repeat the request's credentials.
fn error_code(answer: &[u8]) -> String {
    let answer = String::from_utf8_lossy(answer);
    let Ok(document) = roxmltree::Document::parse(&answer) else { return String::new() };
    let code =
        document.descendants().find(|node| node.tag_name().name() == "Code").and_then(|node| node.text());
    let is_word = |code: &&str| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    code.filter(is_word).map(|code| format!(" ({code})")).unwrap_or_default()
}
