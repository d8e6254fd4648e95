//! Tests the findings about passwords, ports and logins, with the real sshd and ssh.

use holdfast_tests::guard::GuardedTree;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::ChildGuard;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

const SSHD_CONFIG: &str = "/etc/ssh/sshd_config";

fn texts(tree: &GuardedTree, code: &str) -> Vec<String> {
    let findings = tree.findings().into_iter().filter(|finding| finding["code"] == code);
    findings.map(|finding| finding["text"].as_str().expect("a text").to_owned()).collect()
}

fn hash(method: &str, password: &str) -> String {
    succeed("openssl", &["passwd", method, password]).trim().to_owned()
}

/// Runs a script with the tree's /etc, in which sshd finds its key, its accounts and its configuration.
pub fn with_etc(tree: &GuardedTree, script: &str) -> Command {
    let mut command = Command::new("unshare");
    let start = "mount --bind \"$0\" /etc; mount -t tmpfs run /run; mkdir /run/sshd";
    command.args(["--mount", "sh", "-ec", &format!("{start}; {script}")]).arg(tree.path("/etc"));
    command
}

pub fn ssh_host() -> GuardedTree {
    let tree = GuardedTree::new();
    tree.write("/etc/passwd", "root:x:0:0::/:/bin/sh\nsshd:x:101:101::/run/sshd:/bin/false\n");
    tree.write("/etc/shadow", format!("root:{}:19000::::::\n", hash("-1", "correct horse")));
    tree.shell("mkdir etc/ssh; ssh-keygen -q -t ed25519 -N '' -f etc/ssh/ssh_host_ed25519_key");
    tree
}

#[test]
fn weak_and_empty_passwords_are_named_but_never_printed() {
    let tree = GuardedTree::new();
    // The third hash is of "root123", with the method that Debian uses.
    let accounts = [
        ("strong", hash("-6", "correct horse")),
        ("named", hash("-1", "named123")),
        ("common", "$y$j9T$abcdefghijklmnop$egWyie3x6.wHZhdAt4j/RaGnlZxejssfLpVH0Cg7HUC".into()),
        ("empty", String::new()),
        ("locked", format!("!{}", hash("-1", "123456"))),
        ("costly", "$6$rounds=999999999$salt$hash".into()),
    ];

    let lines = |line: fn(usize, &str, &str) -> String| {
        String::from_iter(accounts.iter().enumerate().map(|(at, (name, hash))| line(at, name, hash)))
    };
    tree.write("/etc/passwd", lines(|at, name, _| format!("{name}:x:100{at}:100::/:/bin/sh\n")));
    tree.write("/etc/shadow", lines(|_, name, hash| format!("{name}:{hash}:1::::::\n")));
    tree.baseline();

    let expected = ["named is easy to guess", "common is easy to guess", "empty is empty"];
    assert_eq!(texts(&tree, "password-weak"), expected.map(|text| format!("the password of {text}")));

    let report = tree.json(&["check"]);
    assert!(report["not_checked"].to_string().contains("password of costly"), "{report:#}");
    assert_eq!(
        (report["findings"][3].is_null(), tree.shell("grep -rl -e named123 -e root123 ../state || true")),
        (true, String::new())
    );
    assert!(!report.to_string().contains("123\""), "{report:#}");
}

#[test]
fn the_guard_and_sshd_agree_on_whether_root_may_use_a_password() {
    let tree = ssh_host();
    tree.write("/etc/ssh/sshd_config.d/a.conf", "PermitRootLogin yes\n");
    tree.baseline();

    for config in [
        "",
        "#PermitRootLogin yes",
        "permitrootlogin=\"yes\" # for now",
        "PermitRootLogin no\nPermitRootLogin yes",
        "Include sshd_config.d/*.conf\nPermitRootLogin no",
        "PermitRootLogin yes\nPasswordAuthentication no",
        "PermitRootLogin yes\nPasswordAuthentication no\nUsePAM yes",
        "PermitRootLogin yes\nMatch User root\nPasswordAuthentication no",
        "PermitRootLogin no\nMatch User alice\nPermitRootLogin yes",
        "PermitRootLogin no\nMatch Address 203.0.113.0/24\nPermitRootLogin yes",
    ] {
        tree.write(SSHD_CONFIG, format!("{config}\n"));
        let output = with_etc(&tree, "/usr/sbin/sshd -T -C user=root,host=a,addr=203.0.113.9")
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{output:?}");

        let has = |option: &str| String::from_utf8_lossy(&output.stdout).contains(&format!("{option} yes\n"));
        let asks_through_pam = has("kbdinteractiveauthentication") && has("usepam");
        let accepts_passwords = has("passwordauthentication") || asks_through_pam;
        let is_open = has("permitrootlogin") && accepts_passwords;
        assert_eq!(texts(&tree, "root-password-login").len(), usize::from(is_open), "{config}");
    }

    // `sshd -T` prints these lists but does not apply them, so the test states the expected results.
    for (lists, count) in
        [("AllowUsers alice\nAllowUsers root", 1), ("AllowGroups sudo", 0), ("DenyUsers root", 0)]
    {
        tree.write(SSHD_CONFIG, format!("PermitRootLogin yes\n{lists}\n"));
        assert_eq!(texts(&tree, "root-password-login").len(), count, "{lists}");
    }
}

#[test]
fn a_storage_port_is_a_finding_only_on_a_public_address() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        succeed("ip", &["address", "add", "10.9.0.1/32", "dev", "lo"]);
        let _listeners = ["0.0.0.0:3260", "10.9.0.1:10809", "0.0.0.0:80"]
            .map(|address| TcpListener::bind(address).expect("it is free"));
        tree.watch();
        assert_eq!(texts(&tree, "port-public"), [""; 0]);
        succeed("ip", &["address", "add", "203.0.113.1/32", "dev", "lo"]);
        assert_eq!(texts(&tree, "port-public"), ["port 3260 (iSCSI) is open on a public address"]);
        until("the watching guard reports the port", LIMIT, || tree.log().contains("port 3260"));
    });
}

/// A client on a public address gives eleven wrong passwords and then the right one, to a real sshd. Its session adds a
/// cron job. The script `/ask` supplies the passwords, and counts its calls in a file.
#[test]
fn a_guessed_password_is_critical_and_so_is_what_its_session_changes() {
    isolated(|| {
        let mut tree = ssh_host();
        succeed("ip", &["address", "add", "203.0.113.9/32", "dev", "lo"]);
        tree.write(SSHD_CONFIG, "PermitRootLogin yes\nMaxAuthTries 20\n");
        tree.write("/var/log/auth.log", "");
        tree.write("/ask", "#!/bin/sh\necho >>\"$0.log\"\n[ $(wc -l <\"$0.log\") -gt 11 ] && echo correct horse || echo wrong\n");
        tree.shell("chmod +x ask; mkdir etc/cron.d");
        tree.watch();

        let log = tree.folder().join("sshd.log").display().to_string();
        let _sshd =
            ChildGuard::spawn_quiet(&mut with_etc(&tree, &format!("exec /usr/sbin/sshd -D -E {log}")));
        until("sshd listens", LIMIT, || TcpStream::connect("203.0.113.9:22").is_ok());

        tree.shell(
            "SSH_ASKPASS=$PWD/ask SSH_ASKPASS_REQUIRE=force ssh -F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
             -o NumberOfPasswordPrompts=20 -o PreferredAuthentications=password root@203.0.113.9 \"echo '@daily root /opt/a' >/etc/cron.d/a\"",
        );
        let job = tree.wait_finding("autostart-unexplained", "/etc/cron.d/a");

        // The test stands in for syslog, which adds the time and the program's name.
        let time = job["since"].as_str().expect("a time");
        tree.shell(&format!("sed 's/^/{time} host-1 sshd[1]: /' {log} >var/log/auth.log"));

        assert_eq!(
            texts(&tree, "login-after-failures"),
            ["root logged in from 203.0.113.9 after a burst of wrong passwords"]
        );
        assert_eq!(tree.wait_finding("autostart-unexplained", "/etc/cron.d/a")["level"], "critical");
        assert_eq!(
            texts(&tree, "port-public"),
            ["sshd accepts passwords, and can be reached from the internet"]
        );
        until("the watching guard reports the login", LIMIT, || tree.log().contains("after a burst"));

        // Debian 12 has only a journal.
        let other = ssh_host();
        other.write("/etc/machine-id", "0123456789abcdef0123456789abcdef\n");
        other.write("/etc/systemd/journald.conf", "[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=\n");
        let script = format!(
            "mkdir -p /run/log /run/systemd $0/../run/log; mount --bind $0/../run/log /run/log; /lib/systemd/systemd-journald &
            until [ -S /run/systemd/journal/stdout ]; do sleep 0.1; done; systemd-cat -t sshd <{log}
            until journalctl -q -D /run/log/journal | grep -q Accepted; do sleep 0.1; done; kill $!; wait"
        );

        assert!(with_etc(&other, &script).status().expect("it runs").success());
        other.baseline();
        assert_eq!(texts(&other, "login-after-failures"), texts(&tree, "login-after-failures"));
    });
}
