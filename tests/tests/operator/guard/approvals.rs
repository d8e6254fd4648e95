//! Tests of `guard expect` and of the logins behind changes, with the real Ansible, sshd and journald.

use super::exposure::{ssh_host, with_etc};
use super::witnesses::{senders, start, wait_copied};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::guard::GuardedTree;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::post::WebServer;
use holdfast_tests::process::{ChildGuard, binary};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::json;
use std::io::Write;
use std::net::TcpStream;
use std::process::{Command, Stdio};

pub const SSH: &str = "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR";
const JOB: &str = "autostart-unexplained";
/// A quoted command that follows [`job`] in an ssh command, and adds a rule for sudo.
const RULE: &str = "'; echo bob ALL=ALL >>/etc/sudoers.d/rule'";

/// The role that the manual's playbook runs, with a new colleague, a job and its script. `STRANGERS` runs in the middle.
/// The slow task outlasts the time for which the guard remembers a process that has exited.
const ROLE: &str = r##"
- copy: { dest: /var/local/bob/.ssh/, src: authorized_keys, owner: "1000", mode: "600" }
- lineinfile: { path: /etc/passwd, line: "bob:x:1000:1000::/var/local/bob:/bin/sh" }
- raw: STRANGERS
  delegate_to: localhost
  run_once: true
- copy: { dest: /var/local/report, content: "#!/bin/sh\ntrue\n", mode: "755" }
- lineinfile: { path: /etc/cron.d/report, line: "@daily root /var/local/report", create: true, mode: "644" }
- shell: sleep 12; echo @daily root /opt/slow >/etc/cron.d/slow
"##;

/// Returns the playbook as the manual prints it.
fn playbook_of_the_manual() -> String {
    let manual = include_str!("../../../../docs/manual/guard.md");
    let playbook = manual.split("\n\n").find(|paragraph| paragraph.starts_with("    - hosts: all"));
    playbook
        .filter(|it| it.contains("become: true"))
        .expect("the manual has a playbook that uses sudo")
        .into()
}

/// Starts journald and sshd on 127.0.0.N. Their logins see the tree's /etc and /var/local. The account `deploy` may use
/// sudo and su, and the guard's history has accepted that.
pub fn serve(tree: &GuardedTree, number: usize, keys: &str) -> ChildGuard {
    let programs = binary().with_file_name("");
    let state = tree.state.display();
    tree.write("/etc/machine-id", "0123456789abcdef0123456789abcdef\n");
    tree.write("/etc/systemd/journald.conf", "[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=\n");
    tree.write("/etc/ssh/keys", keys);
    tree.write(
        "/etc/ssh/test.conf",
        format!(
            "ListenAddress 127.0.0.{number}\nPermitRootLogin yes\nAuthorizedKeysFile /etc/ssh/keys\nStrictModes no\n\
             KexAlgorithms curve25519-sha256\nSubsystem sftp internal-sftp\nSetEnv PATH={}:/usr/bin HOLDFAST_GUARD_STATE={state}\n",
            programs.display()
        ),
    );
    tree.write(
        "/etc/sudoers",
        "Defaults !fqdn, env_keep += HOLDFAST_GUARD_STATE\ndeploy ALL=(ALL) NOPASSWD: ALL\n",
    );
    tree.shell(
        "mkdir -p var/local/tmp run/log etc/cron.d etc/sudoers.d etc/pam.d; chmod 1777 var/local/tmp
        echo deploy:x:1001:1001::/:/bin/sh >>etc/passwd; printf '%s required pam_permit.so\\n' auth account session >etc/pam.d/other",
    );
    tree.baseline();
    tree.accept_all(&["warning"]);

    let script = "mkdir /run/log /run/systemd /run/dev; mount --bind $0/../run/log /run/log; mount --bind $0/../var/local /var/local
        cp -a /dev/null /dev/urandom /run/dev; ln -s /run/systemd/journal/dev-log /run/dev/log; mount --bind /run/dev /dev
        setpriv --pdeathsig KILL /lib/systemd/systemd-journald &
        until [ -S /dev/log ]; do sleep 0.1; done; exec /usr/sbin/sshd -D -f /etc/ssh/test.conf";
    let sshd = ChildGuard::spawn_quiet(&mut with_etc(tree, script));
    until("sshd listens", LIMIT, || TcpStream::connect(format!("127.0.0.{number}:22")).is_ok());
    sshd
}

/// An approval tells the guards to expect changes from one ssh login. `desk` is the admin's computer, with the keys
/// `admin` and `other`. Ansible logs in as `deploy`, and uses sudo. Strangers change host 2 while the approved playbook
/// runs, so only that host has findings.
#[test]
fn one_approval_covers_a_playbook_on_three_hosts_and_no_stranger() {
    isolated(|| {
        let (cluster, web) = start();
        let desk = GuardedTree::new();
        desk.write("/ask", "#!/bin/sh\necho correct horse\n");
        let keys = desk.shell("chmod +x ask; for key in admin other; do ssh-keygen -q -t ed25519 -N '' -f $key; done; cat *.pub");

        let hosts = [1, 2, 3].map(|host_id| {
            let mut tree = ssh_host();
            let sshd = serve(&tree, host_id, &keys);
            tree.socket = cluster.dir(host_id).join("guard.sock");
            tree.watch();
            (tree, sshd)
        });
        (1..=3).for_each(|host| wait_copied(&cluster, host, "the guard started"));

        run_playbook_with_strangers(&cluster, &desk);

        let [first, second, third] = hosts.each_ref().map(|(tree, _)| tree);
        for host_without_strangers in [first, third] {
            assert_eq!(host_without_strangers.levels(), Vec::<String>::new());
            let log = host_without_strangers.log();
            assert!(!log.contains("warning") && !log.contains("critical") && log.contains("/opt/slow"));
        }
        check_strangers_are_found(&desk, second);

        // The approval has ended. The guard knows the admin's login by now, so the change that was critical from a
        // stranger is only a warning.
        desk.shell(&format!("echo {} {RULE} | ssh {SSH} -i admin deploy@127.0.0.3 sudo sh", job("late")));
        third.wait_finding("access-unexplained", "/etc/sudoers.d/rule");
        assert_eq!(third.levels(), ["warning /etc/cron.d/late", "warning /etc/sudoers.d/rule"]);

        forge_approval(&desk, third, &web);

        // Approved changes are copied to the witnesses, but not notified. The approval itself is announced once, by host
        // 2.
        for host in 1..=3 {
            wait_copied(&cluster, host, "may log in as bob) under the approval");
        }
        assert_eq!(senders(&web, "Ansible run"), [2]);
        assert!(
            web.posts().iter().all(|post| !post.body.contains("report") && !post.body.contains("as bob"))
        );

        desk.shell(&format!(
            "ssh {SSH} -i other root@127.0.0.3 holdfast guard expect --reason intruder --for 8h"
        ));
        let is_offered = || first.json(&["expect"])["of_other_hosts"].to_string().contains("intruder");
        until("the intruder's approval applies on all hosts", LIMIT, is_offered);

        cluster.run(1, "host expel 3 --yes");
        until("the expulsion withdraws it", LIMIT, || !is_offered());
    });
}

/// Returns a quoted command that adds the cron job `name`.
fn job(name: &str) -> String {
    format!("'echo @daily root /opt/{name} >/etc/cron.d/{name}'")
}

/// Returns an ssh command that logs in to host 2 with a password.
fn ssh_by_password() -> String {
    format!(
        "SSH_ASKPASS=$PWD/ask SSH_ASKPASS_REQUIRE=force ssh {SSH} -o PubkeyAuthentication=no root@127.0.0.2"
    )
}

fn fingerprint(desk: &GuardedTree, key: &str) -> String {
    desk.shell(&format!("ssh-keygen -lf {key}.pub | cut -d' ' -f2 | tr -d '\n'"))
}

/// Runs the playbook on all hosts. In its middle, three logins without the approval change host 2.
fn run_playbook_with_strangers(cluster: &Cluster, desk: &GuardedTree) {
    let by_password = ssh_by_password();
    let strangers = [
        format!("ssh {SSH} -i other root@127.0.0.2 {} {RULE}", job("key")),
        format!("echo {} | ssh {SSH} -i admin -b 127.0.0.9 deploy@127.0.0.2 sudo sh", job("address")),
        format!("{by_password} {}", job("password")),
        format!("{} host show 1 --dir {} >shown", binary().display(), cluster.dir(3).display()),
    ];

    desk.write("/strangers", strangers.join("\n"));
    desk.write("/authorized_keys", "ssh-ed25519 AAAAinert bob\n");
    desk.write("/site.yml", playbook_of_the_manual());
    desk.write(
        "/roles/site/tasks/main.yml",
        ROLE.replace("STRANGERS", "cd {{ playbook_dir }}; sh -e strangers"),
    );
    desk.write(
        "/ansible.cfg",
        format!(
            "[defaults]\ngathering=explicit\nhome=ansible\nremote_tmp=/var/local/tmp\ninterpreter_python=/usr/bin/python3\ntimeout=120\ninternal_poll_interval=0.05\n\
             [ssh_connection]\npipelining=true\nusetty=false\ncontrol_path_dir=/run\nssh_args={SSH} -o ControlMaster=auto -o ControlPersist=10\n"
        ),
    );

    desk.shell("LC_ALL=C.UTF-8 ansible-playbook -i 127.0.0.1,127.0.0.2,127.0.0.3 -u deploy --private-key admin site.yml </dev/null");
    assert!(desk.shell("cat shown").contains("on all hosts: Ansible run"));
}

/// Checks that the guard of host 2 reports each stranger with its login, and grants a password login no approval.
fn check_strangers_are_found(desk: &GuardedTree, second: &GuardedTree) {
    assert_eq!(
        second.levels(),
        [
            "critical /etc/cron.d/address",
            "critical /etc/cron.d/key",
            "critical /etc/cron.d/password",
            "critical /etc/sudoers.d/rule",
        ]
    );

    let login = |path| second.wait_finding(JOB, path)["author"]["login"].take();
    assert_eq!(
        login("/etc/cron.d/address"),
        json!({ "account": "deploy", "address": "127.0.0.9", "key": fingerprint(desk, "admin") })
    );
    assert_eq!(
        login("/etc/cron.d/password"),
        json!({ "account": "root", "address": "127.0.0.1", "key": null })
    );

    let story = format!(
        "== 2 findings by the login of root from 127.0.0.1 with the key {}",
        fingerprint(desk, "other")
    );
    assert!(String::from_utf8_lossy(&second.run(&["check"]).stdout).contains(&story));

    let by_password = ssh_by_password();
    let refused =
        desk.shell(&format!("{by_password} setsid -f holdfast guard expect --reason mine -- true 2>&1"));
    assert!(refused.contains("approvals need an ssh key"), "{refused}");
}

/// Tells the guard of host 3, as its root could, of an approval that no witness has seen. A witness must announce it.
fn forge_approval(desk: &GuardedTree, third: &GuardedTree, web: &WebServer) {
    let from: u64 = desk.shell("date +%s").trim().parse().expect("a number");
    let login = json!({ "account": "deploy", "address": "127.0.0.1", "key": fingerprint(desk, "admin") });
    let forged =
        json!({ "reason": "forged", "approver": "", "login": login, "from": from - 600, "seconds": 3600 });
    until("the guard uses the forged approval", LIMIT, || {
        third.ask(&json!({ "exchange": { "foreign": [forged], "own": [] } }).to_string());
        third.log().contains("forged")
    });
    until("a witness announces its use", LIMIT, || !senders(web, "forged").is_empty());
}

/// `guard expect` runs a command whose changes are approved. The command pauses at `read line`, while a stranger changes
/// some of the same files. Each file that the stranger has touched stays a finding, and so does older content that the
/// command only moves, copies or extends. What the stranger has written is critical.
/// The command's own job `grave` is critical, because it runs a program in `/tmp`,
/// so the approval does not cover it.
#[test]
fn the_approval_of_a_command_covers_only_that_commands_own_ordinary_changes() {
    let mut tree = GuardedTree::new();
    tree.write("/etc/cron.d/old", "@daily root /opt/old\n");
    tree.shell("mkdir opt etc/cron.daily etc/sudoers.d; echo false | tee opt/appended opt/replaced");
    tree.watch();

    assert!(tree.refused(&["accept", "0123abcd", "--reason", "x"]).contains("matches 0 open findings"));
    assert!(
        tree.refused(&["expect", "--reason", "x", "--key", "none", "--from", "::1"])
            .contains("neither a file")
    );

    let expect = |script: &str| {
        let mut command = Command::new(binary());
        command.args(["guard", "expect", "--reason", "planned", "--", "sh", "-ec", script]);
        command.env("HOLDFAST_GUARD_STATE", &tree.state).current_dir(&tree.root).stdin(Stdio::piped());
        ChildGuard(command.spawn().expect("holdfast runs"))
    };

    let mut work = expect(
        "mv etc/cron.d/old away; echo 'bob ALL=ALL' >etc/sudoers.d/temporary; umask >began; read line
        cp away etc/cron.d/copy; mv away etc/cron.d/old; rm etc/sudoers.d/temporary; echo true | tee -a opt/own opt/appended etc/cron.daily/edited
        sed -i '$a true' opt/own opt/shared opt/replaced; chmod +x opt/*; echo '@daily root /tmp/a' >etc/cron.d/grave
        echo '@daily root /opt/own; /opt/shared; /opt/planted; /opt/appended; /opt/replaced' >>etc/cron.d/both; exit 7",
    );
    until("the work has begun", LIMIT, || tree.path("/began").exists());

    tree.shell(
        "echo false | tee opt/shared opt/planted etc/cron.daily/edited; chmod +x etc/cron.daily/edited
        echo '@daily root /opt/stranger' >etc/cron.d/both",
    );
    ["/etc/cron.d/both", "/etc/cron.daily/edited"].iter().for_each(|path| _ = tree.wait_finding(JOB, path));

    // Let the command finish. Its exit code, 7, and its umask must be as they would be without the approval.
    writeln!(work.0.stdin.as_ref().expect("it is piped")).expect("the command reads");
    let exit = work.0.wait().expect("the command ends");
    assert_eq!(exit.code(), Some(7));
    let umask_of_command = tree.shell("cat began");
    assert_eq!(umask_of_command, tree.shell("umask"));

    let critical = ["/etc/cron.d/both", "/etc/cron.d/grave", "/opt/planted", "/opt/shared"];
    let warnings =
        ["/etc/cron.d/copy", "/etc/cron.d/old", "/etc/cron.daily/edited", "/opt/appended", "/opt/replaced"];
    let mut expected = Vec::from(critical.map(|path| format!("critical {path}")));
    expected.extend(warnings.map(|path| format!("warning {path}")));
    assert_eq!(tree.levels(), expected);

    assert_eq!(tree.wait_finding(JOB, "/etc/cron.d/both")["line"], 1);
    assert!(tree.changes("/opt/own").iter().any(|change| change["text"].to_string().contains("planned")));

    // The command has added and removed this rule. The same rule is a finding when somebody else adds it later.
    tree.write("/etc/sudoers.d/temporary", "bob ALL=ALL\n");
    tree.wait_finding("access-unexplained", "/etc/sudoers.d/temporary");

    let killed = expect("read line");
    let is_open = || tree.json(&["expect"])["approvals"] != json!([]);
    until("the approval is open", LIMIT, is_open);
    drop(killed);
    until("the approval has ended with its process", LIMIT, || !is_open());
}
