//! An OpenSSH server that shows a folder as `/vmfs/volumes`, and asks for its password as ESXi does.

use crate::process::ChildGuard;
use crate::wait::LIMIT;
use crate::{pattern, succeed, until};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

const BLOCKS_PER_MIB: u64 = 256;
pub const PASSWORD: &str = "-s3cret 'of' $ESXi";

const SET_UP: &str = r#"
mkdir -p vmfs/volumes usr etc dev pam; ln -s usr/lib usr/lib64 .
mkdir -p /run/sshd || true
ssh-keygen -qN '' -t ed25519 -f first; ssh-keygen -qN '' -t ecdsa -f second; ssh-keygen -qN '' -t ecdsa -f user
cat >pam/sshd <<END
auth required pam_exec.so quiet expose_authtok /bin/grep -qzxFf $PWD/password
auth required pam_permit.so
account required pam_permit.so
session required pam_permit.so
END
cat >sftp <<END
for folder in usr etc dev; do mount --rbind /\$folder $PWD/\$folder; done
tee $PWD/requests | unshare --root $PWD /usr/lib/openssh/sftp-server
END
cat >config <<END
HostKey $PWD/first
HostKey $PWD/second
AuthorizedKeysFile $PWD/user.pub
StrictModes no
UsePAM yes
PermitRootLogin yes
PasswordAuthentication no
Subsystem sftp /usr/bin/unshare -rm sh -e $PWD/sftp
END
[ $(id -u) = 0 ] || rights='-c --keep-caps'
echo "exec unshare -m $rights sh -ec 'mount --bind pam /etc/pam.d; exec /usr/sbin/sshd -i -f config -E $PWD/log'" >serve
"#;

/// Writes a VM's folder as ESXi has it. `number` decides its UUID and its data.
pub fn write_vm(folder: &Path, name: &str, number: u8, mib: u64) {
    let vmx = format!(
        "config.version = \"8\"\nvirtualHW.version = \"19\"\ndisplayName = \"{name}\"\nmemSize = \"128\"\n\
         uuid.bios = \"56 4d 00 00 00 00 00 00-00 00 00 00 00 00 00 {number:02x}\"\n\
         sata0.present = \"TRUE\"\nsata0:0.present = \"TRUE\"\nsata0:0.fileName = \"vm.vmdk\"\n"
    );
    let vmdk = format!(
        "# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\ncreateType=\"vmfs\"\n\
         RW {} VMFS \"vm-flat.vmdk\"\n",
        mib << 11
    );
    std::fs::create_dir_all(folder).expect("the folder is writable");
    std::fs::write(folder.join("vm.vmx"), vmx).expect("the folder is writable");
    std::fs::write(folder.join("vm.vmdk"), vmdk).expect("the folder is writable");
    std::fs::write(folder.join("vm-flat.vmdk"), pattern::run(0, mib * BLOCKS_PER_MIB, number.into()))
        .expect("the folder is writable");
}

/// The server. Each connection has its own process, which ends with it.
pub struct Esxi {
    folder: PathBuf,
    address: SocketAddr,
    line: Arc<Line>,
}

struct Line {
    /// Number of bytes that the server may still send.
    budget: AtomicI64,
    must_break: AtomicBool,
}

impl Esxi {
    /// Starts a server in a new folder.
    pub fn start(folder: &Path, address: &str) -> Self {
        std::fs::create_dir(folder).expect("the folder is new");
        std::fs::write(folder.join("password"), PASSWORD).expect("the folder is writable");
        succeed("sh", &["-ec", &format!("cd {}{SET_UP}", folder.display())]);
        let listener = TcpListener::bind((address, 0)).expect("a port is free");
        let line = Arc::new(Line { budget: i64::MAX.into(), must_break: false.into() });
        let server =
            Self { folder: folder.into(), address: listener.local_addr().expect("it is bound"), line };
        let folder = server.folder.clone();
        let line = Arc::downgrade(&server.line);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let folder = folder.clone();
                let line = line.clone();
                std::thread::spawn(move || {
                    serve(&folder, &stream, &line);
                    _ = stream.shutdown(Shutdown::Both);
                });
            }
        });
        server
    }

    pub fn datastores(&self) -> PathBuf {
        self.folder.join("vmfs/volumes")
    }

    pub fn url(&self, path: &str) -> String {
        format!("esxi://{}@{}/{path}", succeed("id", &["-un"]).trim(), self.address)
    }

    /// Returns the fingerprint of the key that a client would not choose by itself.
    pub fn fingerprint(&self) -> String {
        let line = succeed("ssh-keygen", &["-lf", &self.folder.join("second.pub").to_string_lossy()]);
        line.split(' ').nth(1).expect("the line has a fingerprint").into()
    }

    pub fn private_key(&self) -> String {
        std::fs::read_to_string(self.folder.join("user")).expect("the key exists")
    }

    /// Calls `start`, and waits until the server has sent `bytes`. The connection then stalls.
    pub fn stall_after<T>(&self, bytes: i64, start: impl FnOnce() -> T) -> T {
        self.line.budget.store(bytes, SeqCst);
        let started = start();
        until("the line stands still", LIMIT, || self.line.budget.load(SeqCst) < 0);
        started
    }

    /// Kills the stalled connection, and lets new connections work.
    pub fn break_line(&self) {
        self.line.must_break.store(true, SeqCst);
        until("the line is broken", LIMIT, || !self.line.must_break.load(SeqCst));
        self.line.budget.store(i64::MAX, SeqCst);
    }

    /// Returns the number of bytes of files that the newest connection has asked for, whether they are sent or not.
    pub fn asked_bytes(&self) -> u64 {
        const READ: u8 = 5;
        let requests = std::fs::read(self.folder.join("requests")).expect("a client has logged in");
        let mut rest = &requests[..];
        let mut sum = 0;
        while let Some((length, tail)) = rest.split_first_chunk()
            && let Some((request, tail)) = tail.split_at_checked(u32::from_be_bytes(*length) as usize)
        {
            if let ([READ, ..], Some(bytes)) = (request, request.last_chunk()) {
                sum += u64::from(u32::from_be_bytes(*bytes));
            }
            rest = tail;
        }
        sum
    }

    /// Returns the number of bytes that the server has sent since [`Self::break_line`].
    pub fn sent_bytes(&self) -> i64 {
        i64::MAX - self.line.budget.load(SeqCst)
    }
}

fn serve(folder: &Path, mut stream: &TcpStream, line: &Weak<Line>) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut command = Command::new("sh");
    command.arg("serve").current_dir(folder).stdin(Stdio::piped());
    let mut server = ChildGuard(command.stdout(Stdio::piped()).spawn().ok()?);
    // sshd would make a shared socket non-blocking.
    let mut from = stream.try_clone().ok()?;
    let mut to = server.0.stdin.take()?;
    std::thread::spawn(move || std::io::copy(&mut from as &mut dyn Read, &mut to));
    let mut output = server.0.stdout.take()?;
    let mut buffer = vec![0; 1 << 16];
    loop {
        let count = output.read(&mut buffer).ok().filter(|count| *count > 0)?;
        line.upgrade()?.budget.fetch_sub(count as i64, SeqCst);
        while line.upgrade()?.budget.load(SeqCst) < 0 {
            if line.upgrade()?.must_break.swap(false, SeqCst) {
                return None;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        stream.write_all(&buffer[..count]).ok()?;
    }
}
