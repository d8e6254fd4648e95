//! Probes, downloads and verifies remote images.
//!
//! Downloads use curl(1). Verification uses sha256sum(1) and sha512sum(1).

use super::image_file::{SourceInfo, check_not_foreign};
use crate::{last_line, last_stderr_line};
use holdfast_api::size::show;
use holdfast_api::tasks::Progress;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::ImageKind;
use holdfast_host::system::curl::{Curl, failure, url_secrets, without_secrets};
use holdfast_host::system::host_paths::only_at_socket;
use holdfast_types::text::quote_server;
use std::net::IpAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

/// The protocols that curl may use, also after a redirect.
const ONLY_HTTP: &str = "=http,https";
/// Number of bytes read to detect a file's format and kind.
const HEAD_BYTES: u64 = ImageKind::HEAD_BYTES as u64;
/// Maximum number of bytes read from a checksum list.
const LIST_BYTES: u64 = 1 << 20;
/// Timeout for connecting to the server.
const CONNECT_TIMEOUT_SECONDS: &str = "20";
const STALL_TIMEOUT_SECONDS: &str = "60";
/// Space that a download or an upload must leave in the data directory, where the control plane has its database.
const SPARE_BYTES: u64 = 256 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

const MAX_REDIRECTS: usize = 20;
/// The HTTP statuses that come with a whole file. curl also succeeds with others, such as a redirect without an address.
const WHOLE_FILE: [&str; 2] = ["200", "203"];

/// Prepares a request. Unless `may_be_local` is set, it goes only to checked addresses, and follows no redirect.
async fn curl(url: &str, may_be_local: bool) -> Result<Curl, ApiError> {
    let mut curl = Curl::default();
    curl.set("url", url).set("proto", ONLY_HTTP).set("proto-redir", ONLY_HTTP);
    curl.set("connect-timeout", CONNECT_TIMEOUT_SECONDS);
    // Abort if the server stops sending data.
    curl.set("speed-limit", "1").set("speed-time", STALL_TIMEOUT_SECONDS);

    if may_be_local {
        curl.flag("location");
        return Ok(curl);
    }

    let shown = without_secrets(url);
    let failed = |what: String| {
        ApiError::new(ErrorKind::Refused, format!("{shown}: {what}"))
            .hint("check the URL, and that this host can reach it")
    };
    let (host, port) = server_of(url).ok_or_else(|| failed("invalid scheme, host name or port".into()))?;
    let addresses = match tokio::net::lookup_host(format!("{host}:{port}")).await {
        Ok(found) => Vec::from_iter(found.map(|address| address.ip())),
        // Perhaps only the proxy knows the name. curl itself resolves the names below `localhost`.
        Err(_) if proxies().next().is_some() && !host.trim_end_matches('.').ends_with("localhost") => {
            return Ok(curl);
        }
        Err(error) => return Err(failed(error.to_string())),
    };

    if let Some(address) = addresses.iter().find(|address| is_local(**address)) {
        return Err(only_at_socket(format!("download {shown}, which has the local address {address}")));
    }

    if !host.starts_with('[') {
        // Pin the checked addresses, because curl's own lookup could get another answer.
        let list = addresses.iter().map(|ip| if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() });
        curl.set("resolve", &format!("{host}:{port}:{}", Vec::from_iter(list).join(",")));
    }
    Ok(curl)
}

/// Returns the host and port of a URL. Refuses spellings that curl might read differently.
fn server_of(url: &str) -> Option<(String, u16)> {
    let url = url.to_ascii_lowercase();
    let (usual_port, rest) = match url.split_once("://")? {
        ("http", rest) => (80, rest),
        ("https", rest) => (443, rest),
        _ => return None,
    };
    let server = rest.split(['/', '?', '#']).next()?.splitn(2, '@').last()?;
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if !server.ends_with(']') => (host, port.parse().ok()?),
        _ => (server, usual_port),
    };
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._[:]".contains(c));
    (is_plain && !host.is_empty()).then(|| (host.into(), port))
}

/// The start of a remote file.
struct Prefix {
    /// The URL that has answered.
    url: String,
    bytes: Vec<u8>,
    /// The total length, if the server reports it.
    length: Option<u64>,
}

enum Answer {
    Content(Prefix),
    Redirect(String),
}

/// Downloads the first `most` bytes of a URL.
async fn fetch_prefix(url: &str, may_be_local: bool, most: u64) -> Result<Prefix, ApiError> {
    let mut next = url.to_owned();
    for _ in 0..=MAX_REDIRECTS {
        match request_prefix(&next, may_be_local, most).await? {
            Answer::Content(prefix) => return Ok(prefix),
            Answer::Redirect(target) => next = target,
        }
    }
    Err(ApiError::new(ErrorKind::Refused, format!("{}: too many redirects", without_secrets(url))))
}

/// Sends one request for `url`, and returns up to `most` bytes from the start of its content. Unless `may_be_local` is
/// set, a redirect is returned and not followed, so that the caller can check its address.
async fn request_prefix(url: &str, may_be_local: bool, most: u64) -> Result<Answer, ApiError> {
    let mut curl = curl(url, may_be_local).await?;
    if !may_be_local {
        curl.set("write-out", "%{stderr}%{redirect_url}");
    }

    let failed =
        |what: String| ApiError::new(ErrorKind::Refused, format!("{}: {what}", without_secrets(url)));
    // Print the headers of all responses, including redirects, before the body.
    let child = curl.set("dump-header", "-").flag("no-fail").spawn(Stdio::piped()).await;
    let mut child = child.map_err(|e| failed(e.to_string()))?;

    const HEADER_BYTES: u64 = 64 << 10;
    let mut said = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(most + HEADER_BYTES).read_to_end(&mut said).await.map_err(|e| failed(e.to_string()))?;
    }

    // Skip the headers of each response. The last response gives the length and the status.
    let mut length = None;
    let mut status = String::new();
    let mut secrets = url_secrets(url);
    let mut content = said.as_slice();
    while content.starts_with(b"HTTP/") {
        let end = content
            .windows(4)
            .position(|w| w == b"\r\n\r\n")
            .ok_or_else(|| failed("invalid response".into()))?;
        let head = String::from_utf8_lossy(&content[..end]);
        length = header(&head, "content-length").and_then(|n| n.parse().ok());
        status = head.split_whitespace().nth(1).unwrap_or_default().into();
        secrets.extend(header(&head, "location").map(url_secrets).unwrap_or_default());
        content = &content[end + 4..];
    }

    if status.starts_with('3') && !may_be_local {
        let target = last_stderr_line(&mut child).await;
        if target.contains("://") {
            return Ok(Answer::Redirect(target));
        }
    }

    // If the output has ended by itself, the transfer may have been cut short.
    let refused = |what: String| failed(what).hint("check the URL, and that this host can reach it");
    if (said.len() as u64) < most + HEADER_BYTES
        && let Some(why) = failure(&child.wait_with_output().await.map_err(|e| failed(e.to_string()))?)
    {
        return Err(refused(quote_server(&why, &secrets)));
    }
    if !WHOLE_FILE.contains(&status.as_str()) {
        let reason = quote_server(&String::from_utf8_lossy(content), &secrets);
        return Err(refused(format!("the server answered {status} {reason}").trim_end().into()));
    }
    if content.is_empty() {
        return Err(refused("the file is empty".into()));
    }

    let bytes = content[..content.len().min(most as usize)].to_vec();
    Ok(Answer::Content(Prefix { url: url.into(), bytes, length }))
}

/// Returns the value of a header in the head of an HTTP response.
fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    headers.find(|(it, _)| it.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// Examines the first bytes of the image at `url`.
pub async fn probe_url(url: &str, may_be_local: bool) -> Result<SourceInfo, ApiError> {
    let Prefix { bytes: head, length, .. } = fetch_prefix(url, may_be_local, HEAD_BYTES).await?;
    check_not_foreign(&without_secrets(url), &head)?;
    let info =
        |(size, format): (u64, String)| SourceInfo { size, kind: ImageKind::detect(&format, &head), format };
    detect_format(&head, length).map(info).ok_or_else(|| {
        let url = without_secrets(url);
        ApiError::new(
            ErrorKind::Invalid,
            format!("cannot import {url}: an image from a URL must be a plain qcow2 or raw file"),
        )
        .hint("download it, unpack it if necessary, and add the local file")
    })
}

/// Detects the virtual size and format of a qcow2 or raw image from its first bytes. qcow2 stores the size at
/// byte 24 (QEMU's docs/interop/qcow2.txt), and a raw image's size is the file's `length`. Returns `None` for
/// other image formats, compressed files and text.
fn detect_format(head: &[u8], length: Option<u64>) -> Option<(u64, String)> {
    const OTHERS: [&[u8]; 8] = [
        b"KDMV",
        b"COWD",
        b"# Disk",
        b"vhdxfile",
        b"conectix",
        b"\xfd7zXZ",
        b"\x1f\x8b",
        b"\x28\xb5\x2f\xfd",
    ];
    if head.starts_with(b"QFI\xfb") {
        let size = u64::from_be_bytes(head.get(24..32)?.try_into().ok()?);
        return (size > 0).then(|| (size, "qcow2".into()));
    }
    let is_text = head.iter().take(512).all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    let is_raw = !is_text && !OTHERS.iter().any(|magic| head.starts_with(magic));
    length.filter(|length| is_raw && *length > 0).map(|length| (length, "raw".into()))
}

/// Looks up the checksum of `source` in the checksum list at the URL `list`.
pub async fn published_checksum(list: &str, source: &str, may_be_local: bool) -> Result<String, ApiError> {
    let text = fetch_prefix(list, may_be_local, LIST_BYTES).await?.bytes;
    let list = without_secrets(list);
    let path =
        if holdfast_api::images::is_url(source) { source.split(['?', '#']).next() } else { Some(source) };
    let file = path.and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    let text = holdfast_text::decode(&text)
        .map_err(|why| ApiError::new(ErrorKind::Refused, format!("{list} is no list of checksums: {why}")))?;
    find_checksum(&text, file)
        .ok_or_else(|| ApiError::new(ErrorKind::Refused, format!("{list} has no checksum for {file}")))
}

fn find_checksum(list: &str, file: &str) -> Option<String> {
    let line = list.lines().find_map(|line| {
        let (sum, name) = line.split_once(char::is_whitespace)?;
        (name.trim().trim_start_matches('*') == file).then_some(sum)
    })?;
    normalise_checksum(line)
}

/// Returns a checksum in the form `sha256:DIGITS` or `sha512:DIGITS`, in lower case. Its length tells the algorithm, so
/// the text need not name it.
pub fn normalise_checksum(text: &str) -> Option<String> {
    let text = holdfast_text::trim(text).to_ascii_lowercase();
    let (named, digits) =
        text.split_once(':').map_or((None, &*text), |(named, digits)| (Some(named), digits.trim()));
    let algorithm = match digits.len() {
        64 => "sha256",
        128 => "sha512",
        _ => return None,
    };

    let is_as_named = named.is_none_or(|named| named.replace('-', "") == algorithm);
    (is_as_named && digits.bytes().all(|b| b.is_ascii_hexdigit())).then(|| format!("{algorithm}:{digits}"))
}

/// Downloads `url` to `file`, reporting progress through `tell`. Unless `may_be_local` is set, fails if the data
/// came from a server that only this host reaches.
pub async fn fetch(
    url: &str,
    may_be_local: bool,
    file: &Path,
    mut tell: impl FnMut(Progress),
) -> Result<(), String> {
    // Ask for one byte first, to learn the length and the URL after all redirects.
    let Prefix { url: target, length, .. } =
        fetch_prefix(url, may_be_local, 1).await.map_err(|e| e.to_string())?;
    check_space(file, length.unwrap_or(0)).await?;

    let mut curl = curl(&target, may_be_local).await.map_err(|e| e.to_string())?;
    if !may_be_local {
        // A further redirect must fail, or its text would become the image.
        curl.flag("location").set("max-redirs", "0");
    }
    let child = curl
        .set("retry", "5")
        .set("output", &file.to_string_lossy())
        .set("write-out", "%{http_code} %{remote_ip} %{remote_port}")
        .spawn(Stdio::piped())
        .await;
    let mut child = child.map_err(|e| e.to_string())?;

    // Report the progress until curl exits.
    let url = without_secrets(url);
    let total_bytes = length.unwrap_or(0);
    loop {
        tokio::select! {
            _ = child.wait() => break,
            () = tokio::time::sleep(PROGRESS_INTERVAL) => {
                let done_bytes = tokio::fs::metadata(file).await.map_or(0, |m| m.len());
                // Other downloads share the folder, and a server need not announce the length.
                check_space(file, total_bytes.saturating_sub(done_bytes)).await?;
                tell(Progress::new(done_bytes, total_bytes.max(done_bytes)));
            }
        }
    }

    let ended = child.wait_with_output().await.map_err(|e| e.to_string())?;
    if let Some(why) = failure(&ended) {
        return Err(format!("{url}: {}", quote_server(&why, &url_secrets(&target))));
    }
    let printed = String::from_utf8_lossy(&ended.stdout);
    let (status, server) = printed.split_once(' ').unwrap_or_default();
    if !WHOLE_FILE.contains(&status) {
        return Err(format!("{url}: the server answered {status}"));
    }

    // Check the server that curl has really used, which it has printed. It may have bypassed the proxy for a name that the
    // daemon could not resolve.
    let (address, port) = server.split_once(' ').unwrap_or_default();
    let is_remote = address.parse().is_ok_and(|address| !is_local(address));
    if may_be_local || is_remote || is_proxy_port(port) {
        return Ok(());
    }
    Err(only_at_socket(format!("download {url}, which comes from the local address {address}")).to_string())
}

pub fn is_local(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_special = match address {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local(),
    };
    // The route lookup fails for an IPv6 address on a host without IPv6.
    let is_listed = |_| holdfast_net::host_addresses().map(|all| all.iter().any(|(own, _)| *own == address));
    is_special || holdfast_net::is_local((address, 0).into()).or_else(is_listed).unwrap_or(true)
}

/// Returns true if the daemon's proxy has this port. A proxy may run on this host, and has its own rules.
fn is_proxy_port(port: &str) -> bool {
    proxies().any(|proxy| proxy.trim_end_matches('/').ends_with(&format!(":{port}")))
}

fn proxies() -> impl Iterator<Item = String> {
    ["http_proxy", "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"].into_iter().flat_map(std::env::var)
}

async fn check_space(file: &Path, bytes: u64) -> Result<(), String> {
    let file = file.to_owned();
    holdfast_consensus::blocking(move || check_room("download", &file, bytes)).await
}

/// Fails if `bytes` more in `file` would leave too little space for the daemon. This call blocks.
pub fn check_room(transfer: &str, file: &Path, bytes: u64) -> Result<(), String> {
    let folder = file.parent().unwrap_or(file);
    match rustix::fs::statvfs(folder).map(|fs| fs.f_bavail.saturating_mul(fs.f_frsize)) {
        Ok(free) if free < bytes.saturating_add(SPARE_BYTES) => Err(format!(
            "the {transfer} needs {} and must leave {} free, but {} has only {}: free space there, or add the image from a file on a host",
            show(bytes),
            show(SPARE_BYTES),
            folder.display(),
            show(free)
        )),
        _ => Ok(()),
    }
}

/// Verifies a file against `checksum`, if there is one.
pub async fn verify(path: &str, checksum: Option<&str>) -> Result<(), String> {
    let Some((kind, wanted)) = checksum.and_then(|sum| sum.split_once(':')) else { return Ok(()) };
    let program = match kind {
        "sha256" => "sha256sum",
        "sha512" => "sha512sum",
        _ => return Err(format!("unknown kind of checksum {kind:?}; use sha256 or sha512")),
    };
    let mut command = Command::new(program);
    command.args(["--", path]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let run = async {
        holdfast_host::system::unit::spawn_job("import", &mut command).await?.wait_with_output().await
    };
    let output = run.await.map_err(|e| format!("cannot run {program}: {e}"))?;
    if !output.status.success() {
        return Err(format!("cannot read the image: {}", last_line(&output.stderr)));
    }
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let found = said.split_whitespace().next().unwrap_or_default();
    match found == wanted {
        true => Ok(()),
        false => Err(format!("checksum mismatch: the image's {kind} is {found}, expected {wanted}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_known_by_its_first_bytes() {
        let mut qcow2 = b"QFI\xfb\0\0\0\x03".to_vec();
        qcow2.resize(24, 0);
        qcow2.extend(7_u64.to_be_bytes());
        assert_eq!(detect_format(&qcow2, None), Some((7, "qcow2".into())));
        assert_eq!(detect_format(&qcow2[..20], Some(9)), None, "cut off");
        assert_eq!(detect_format(&[0; 600], Some(4096)), Some((4096, "raw".into())));
        assert_eq!(detect_format(&[0; 600], None), None, "nobody knows how large it is");
        assert_eq!(detect_format(b"<html>not found</html>", Some(22)), None);
        assert_eq!(detect_format(b"\xfd7zXZ\0\0", Some(4096)), None);
    }

    /// Each row has the server's answers to the probe and to the download.
    #[tokio::test]
    async fn only_a_whole_file_is_a_download_and_a_refusal_has_its_reason() {
        use std::io::{BufRead, BufReader, Write};
        const FILE: &str = "200 OK\r\n\r\nfile";

        for (answers, expected) in [
            ([FILE, FILE], "file"),
            ([FILE, "302 Found\r\n\r\nLog in"], "the server answered 302"),
            ([FILE, "206 Partial Content\r\n\r\nfi"], "the server answered 206"),
            (["300 Multiple Choices\r\n\r\nChoose", FILE], "the server answered 300 Choose;"),
            (["403 No\r\n\r\n<Error>Expired: s1gn4tur3</Error>", FILE], "answered 403 Expired: (hidden);"),
            (["200 OK\r\nContent-Length: 9\r\n\r\nfi", FILE], "(18) "),
            (["200 OK\r\n\r\n", FILE], "the file is empty"),
        ] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let url = format!("http://{}/disk.raw?signature=s1gn4tur3", listener.local_addr().unwrap());
            std::thread::spawn(move || {
                for (answer, mut stream) in answers.into_iter().zip(listener.incoming().flatten()) {
                    BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                    write!(stream, "HTTP/1.0 {answer}").unwrap();
                }
            });

            let file = tempfile::NamedTempFile::new().unwrap();
            match fetch(&url, true, file.path(), |_| {}).await {
                Ok(()) => assert_eq!(std::fs::read_to_string(file.path()).unwrap(), expected),
                Err(error) => assert!(answers != [FILE, FILE] && error.contains(expected), "{error}"),
            }
        }
    }

    #[tokio::test]
    async fn a_checksum_in_the_map_cannot_name_a_program() {
        let error = verify("/dev/null", Some("/usr/bin/md5:0")).await.unwrap_err();
        assert!(error.contains("unknown kind"), "{error}");
    }

    #[test]
    fn a_checksum_may_be_spelt_as_other_tools_print_it() {
        let digits = "aB".repeat(32);
        for start in ["", "sha256:", "SHA256:", " SHA-256: "] {
            let expected = format!("sha256:{}", "ab".repeat(32));
            assert_eq!(normalise_checksum(&format!("{start}{digits}\n")), Some(expected));
        }
        assert!(normalise_checksum(&digits.repeat(2)).is_some_and(|it| it.starts_with("sha512:")));
        for wrong in [format!("sha512:{digits}"), digits[..32].into(), digits.replace('a', "g")] {
            assert_eq!(normalise_checksum(&wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_checksum_is_found_in_a_published_list() {
        let a = "a1".repeat(32);
        let b = "B2".repeat(64);
        let list = format!("{a} *ubuntu.img\n{b}  debian.qcow2\nshort  other\n");
        assert_eq!(find_checksum(&list, "ubuntu.img"), Some(format!("sha256:{a}")));
        assert_eq!(find_checksum(&list, "debian.qcow2"), Some(format!("sha512:{}", b.to_lowercase())));
        assert_eq!(find_checksum(&list, "other"), None);
        assert_eq!(find_checksum(&list, "bian.qcow2"), None);
    }
}
