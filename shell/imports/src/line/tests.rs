//! Tests the line against OpenSSH's SFTP server, without SSH between them.

use super::*;
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tokio::process::Command;

const SERVER: &str = "/usr/lib/openssh/sftp-server";
const MIB: usize = 1 << 20;

/// A folder with the file `disk`, and a shell script for each login. The last script serves all further logins.
struct Host {
    folder: tempfile::TempDir,
    disk: Vec<u8>,
    scripts: Vec<String>,
    logins: AtomicUsize,
}

impl Client for Host {
    fn start(&self, stream: UnixStream) -> BoxFuture<'_, io::Result<Child>> {
        Box::pin(async {
            let script = &self.scripts[self.logins.fetch_add(1, SeqCst).min(self.scripts.len() - 1)];
            let mut command = Command::new("bash");
            command.args(["-c", script]).current_dir(&self.folder).stderr(Stdio::piped());
            command.stdin(OwnedFd::from(stream.try_clone()?)).stdout(OwnedFd::from(stream));
            holdfast_subprocess::spawn(&mut command).await
        })
    }
}

fn connect(mib: usize, scripts: &[&str]) -> (Arc<Host>, Line) {
    let folder = tempfile::tempdir().unwrap();
    let disk = Vec::from_iter((0..(mib * MIB / 4) as u32).flat_map(u32::to_le_bytes));
    std::fs::write(folder.path().join("disk"), &disk).unwrap();
    let scripts = scripts.iter().map(|script| script.replace("SERVER", SERVER)).collect();
    let host = Arc::new(Host { folder, disk, scripts, logins: 0.into() });
    (host.clone(), Line::new("esx1".into(), host, LiveReport::default()).unwrap())
}

/// Returns a script whose connection breaks after some bytes.
fn breaking_after(bytes: usize) -> String {
    format!("exec 3<&0; stdbuf -o0 head -c {bytes} < <(exec SERVER <&3 2>&-); kill $!")
}

#[tokio::test]
async fn a_lost_connection_costs_one_login_and_little_data() {
    // The second connection has room only for the rest and for one read that was cut off.
    let (host, line) = connect(24, &[&breaking_after(12 * MIB + MIB / 2), &breaking_after(14 * MIB)]);
    let reads = join_all((0..24).map(|index| line.read("disk".into(), (index * MIB) as u64, MIB))).await;
    assert!(Vec::from_iter(reads.into_iter().map(Result::unwrap)).concat() == host.disk);
    assert_eq!(host.logins.load(SeqCst), 2);
}

#[tokio::test]
async fn a_password_is_tried_once_even_if_its_caller_has_left() {
    let denial = format!("printf '{PASSWORD_MARK}Permission denied' >&2; read <gate");
    let (host, line) = connect(1, &[&breaking_after(MIB / 2), &denial]);
    let gate = host.folder.path().join("gate");
    rustix::fs::mkfifoat(rustix::fs::CWD, &gate, rustix::fs::Mode::RWXU).unwrap();
    line.read("disk".into(), 0, 1).await.unwrap();

    // The pipe opens when the second login has begun, and that login fails when the pipe closes.
    tokio::select! {
        _ = line.read("disk".into(), 0, MIB) => panic!("the read has ended before its login"),
        _ = tokio::task::spawn_blocking(move || std::fs::File::create(gate).unwrap()) => {}
    }
    std::fs::remove_file(host.folder.path().join("gate")).unwrap();

    for read in join_all((0..600).map(|offset| line.read("disk".into(), offset, 1))).await {
        let error = read.unwrap_err();
        assert!(
            &*error.code == SOURCE_UNREACHABLE && error.message.ends_with("Permission denied"),
            "{error}"
        );
    }
    line.list(".").await.unwrap_err();
    assert_eq!(host.logins.load(SeqCst), 2);
}

#[tokio::test]
async fn a_listing_sees_no_open_file_even_after_reads_were_dropped_or_left_unpolled() {
    // The listing of the server's own descriptors stands for the locks of ESXi.
    let (host, line) = connect(1, &["ulimit -n 64; exec SERVER"]);
    let open_files = async || line.list("/proc/self/fd").await.unwrap().len();
    let when_idle = open_files().await;
    let names = Vec::from_iter((0..100).map(|number| number.to_string()));
    for name in &names {
        std::fs::write(host.folder.path().join(name), name).unwrap();
    }

    // There are more files than the server can open.
    let reads = stream::iter(&names).map(|name| line.read(name.clone(), 0, name.len())).buffered(8);
    let all: Vec<_> = reads.map(|read| String::from_utf8(read.unwrap()).unwrap()).collect().await;
    assert_eq!(all, names);

    let mut unpolled = Box::pin(join_all((0..32).map(|_| line.read("disk".into(), 0, MIB))));
    _ = (&mut unpolled).now_or_never();
    for name in &names[..8] {
        tokio::select! {
            _ = line.read(name.clone(), 0, 1) => {}
            _ = line.resolve(".") => {}
        }
    }
    let (during, _) = tokio::join!(open_files(), line.read("disk".into(), 0, MIB));
    assert_eq!(during, when_idle);
}

#[tokio::test]
async fn only_a_refusal_of_the_server_has_the_code_of_a_locked_disk() {
    for (script, name, offset, code) in [
        ("exec SERVER -P open", "disk", 0, SOURCE_UNREADABLE),
        ("exec SERVER -P read", "disk", 0, SOURCE_UNREADABLE),
        ("exec SERVER", "absent", 0, "refused"),
        ("exec SERVER", "disk", 1, "refused"),
        ("echo Welcome; exec SERVER", "disk", 0, SOURCE_UNREACHABLE),
        ("exit", "disk", 0, SOURCE_UNREACHABLE),
    ] {
        let (_host, line) = connect(1, &[script]);
        for read in join_all((0..20).map(|_| line.read(name.into(), offset, MIB))).await {
            assert_eq!(&*read.unwrap_err().code, code, "{script}, {name}");
        }
    }
}
