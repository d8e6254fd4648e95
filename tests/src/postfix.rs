//! A private instance of Postfix with strict checks. `./x test` unpacks Debian's package into the target folder.
//!
//! Start it inside [`crate::namespaces::isolated`], because it takes port 25 and a folder in `/run`. Postfix changes to
//! another account, which needs root.

use crate::command::succeed;
use crate::process::{ChildGuard, target_dir};
use crate::wait::{LIMIT, until};
use std::fs::{self, File};
use std::net::TcpStream;
use std::process::Command;

pub const URL: &str = "smtp://127.0.0.1:25";
const HOME: &str = "/run/postfix";
const QUEUES: [&str; 9] =
    ["pid", "public", "private", "incoming", "active", "deferred", "bounce", "defer", "trace"];
const SERVICES: &str = "\
127.0.0.1:25 inet n - n - - smtpd
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
proxymap unix - - n - - proxymap
anvil unix - - n - 1 anvil
virtual unix - n n - - virtual
postlog unix-dgram n - n - 1 postlogd
";

/// A running Postfix. Its other processes end with the first one.
pub struct Postfix {
    _master: ChildGuard,
}

impl Postfix {
    /// Starts a server that knows only these users of the domain `example.org`.
    pub fn start(users: &[&str]) -> Self {
        let programs = target_dir().join("postfix/usr/lib/postfix");
        assert!(programs.exists(), "{} is missing; ./x test --all unpacks it", programs.display());

        for folder in QUEUES.into_iter().chain(["data", "mail"]) {
            let folder = format!("{HOME}/{folder}");
            fs::create_dir_all(&folder).expect("/run is private");
            succeed("chown", &["daemon", &folder]);
        }
        let settings = settings(&programs.to_string_lossy(), users);
        fs::write(format!("{HOME}/main.cf"), settings).expect("the folder exists");
        fs::write(format!("{HOME}/master.cf"), SERVICES).expect("the folder exists");

        let log = File::options().create(true).append(true).open(format!("{HOME}/log"));
        let mut master = Command::new(programs.join("sbin/master"));
        master.args(["-c", HOME, "-d"]).env("LD_LIBRARY_PATH", &programs);
        let master =
            ChildGuard(master.stdout(log.expect("the folder exists")).spawn().expect("Postfix runs"));

        until("Postfix listens", LIMIT, || TcpStream::connect("127.0.0.1:25").is_ok());
        Self { _master: master }
    }

    /// Returns the mails in a user's mailbox that contain `words`.
    pub fn mails(&self, user: &str, words: &str) -> Vec<String> {
        let files = fs::read_dir(format!("{HOME}/mail/{user}/new")).into_iter().flatten().flatten();
        let mails = files.filter_map(|file| fs::read_to_string(file.path()).ok());
        mails.filter(|mail| mail.contains(words)).collect()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(format!("{HOME}/log")).expect("it was created")
    }
}

/// Returns `main.cf`. The account `daemon`, whose ID is 1 on every Debian, stands in for the package's own account.
fn settings(programs: &str, users: &[&str]) -> String {
    let mailboxes = String::from_iter(users.iter().map(|user| format!("{user}@example.org={user}/ ")));
    format!(
        "compatibility_level = 3.6
queue_directory = {HOME}
data_directory = {HOME}/data
meta_directory = {HOME}
daemon_directory = {programs}/sbin
shlib_directory = {programs}
import_environment = MAIL_CONFIG LD_LIBRARY_PATH
mail_owner = daemon
setgid_group = mail
maillog_file = /dev/stdout
myhostname = mail.example.org
mydestination =
alias_maps =
inet_protocols = ipv4
smtpd_peername_lookup = no
virtual_mailbox_domains = example.org
virtual_mailbox_base = {HOME}/mail
virtual_mailbox_maps = inline:{{ {mailboxes}}}
virtual_minimum_uid = 1
virtual_uid_maps = static:1
virtual_gid_maps = static:1
smtpd_helo_required = yes
smtpd_helo_restrictions = reject_invalid_helo_hostname, reject_non_fqdn_helo_hostname
smtpd_sender_restrictions = reject_non_fqdn_sender
strict_rfc821_envelopes = yes
strict_7bit_headers = yes
strict_8bitmime_body = yes
"
    )
}
