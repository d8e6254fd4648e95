//! Plants an inert change in every place of a small tree, and makes ordinary changes that must stay silent.

use super::{Grammar, PLACES};
use crate::host::Host;
use crate::path::HostPath;
use crate::state::State;
use holdfast_guard_core::{Finding, Level};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const SCRIPT: &str = "#!/bin/sh\n/opt/inert";

/// The text that is appended to each file. Each change must give a finding at its path.
#[rustfmt::skip]
const PLANTED: &[(&str, &str)] = &[
    ("/etc/cron.d/a", "@daily root /opt/inert"),
    ("/var/spool/cron/crontabs/alice", "@daily /opt/inert"),
    ("/etc/cron.daily/a", SCRIPT),
    ("/etc/anacrontab", "1 5 a /opt/inert"),
    ("/var/spool/cron/atjobs/a0000101", SCRIPT),
    ("/etc/logrotate.d/a", "/var/log/a {\npostrotate\n/opt/inert\nendscript\n}"),
    ("/etc/systemd/system/a.service", "[Service]\nExecStart=/bin/true"),
    ("/etc/systemd/system/b.service.d/a.conf", "[Service]\nExecStartPre\\\n=/opt/inert"),
    ("/etc/systemd/system/service.d/a.conf", "[Service]\nEnvironment=A=b \"LD_PRELOAD=/opt/inert\""),
    ("/etc/systemd/system/a.timer", "[Timer]\nOnCalendar=daily"),
    ("/usr/lib/systemd/system/a.service", "# a\r[Service]\rExecStart=/opt/inert"),
    ("/srv/alice/.config/systemd/user/a.service", "[Service]\nExecStart=%h/inert"),
    ("/etc/systemd/system.conf", "[Manager]\nDefaultEnvironment=LD_AUDIT=/opt/inert"),
    ("/usr/lib/systemd/system-generators/a", SCRIPT),
    ("/etc/tmpfiles.d/a.conf", "f /etc/cron.d/b 644 - - - inert"),
    ("/run/tmpfiles.d/static-nodes.conf", "c! /dev/fuse 0666 - - - 1:1"),
    ("/etc/sysusers.d/a.conf", "m alice sudo"),
    ("/usr/share/dbus-1/system-services/a.service", "[D-BUS Service]\nExec=/opt/inert"),
    ("/etc/inetd.conf", "echo stream tcp nowait root /opt/inert"),
    ("/etc/xinetd.d/a", "server = /opt/inert"),
    ("/etc/rc.local", SCRIPT),
    ("/etc/init.d/a", SCRIPT),
    ("/etc/kernel/postinst.d/a", SCRIPT),
    ("/etc/initramfs-tools/scripts/init-bottom/a", SCRIPT),
    ("/etc/network/if-up.d/a", SCRIPT),
    ("/etc/libvirt/hooks/qemu", SCRIPT),
    ("/etc/dhcp/dhclient-exit-hooks.d/a", "/opt/inert"),
    ("/etc/network/interfaces", "iface a inet manual\n post-up ip link show; /opt/inert"),
    ("/etc/rsyslog.d/a.conf", "*.* ^/opt/inert"),
    ("/etc/hosts.allow", "ALL: ALL: spawn /opt/inert"),
    ("/etc/udev/rules.d/a.rules", "ACTION==\"add\", RUN += \"/opt/inert\""),
    ("/etc/modprobe.d/a.conf", "install kvm /opt/inert"),
    ("/etc/modules-load.d/a.conf", "inert"),
    ("/etc/sysctl.d/a.conf", "kernel/core_pattern = |/opt/inert"),
    ("/etc/binfmt.d/a.conf", ":a:E::a::/opt/inert:"),
    ("/etc/ld.so.preload", "/opt/inert.so"),
    ("/etc/ld.so.conf.d/a.conf", "/var/inert"),
    ("/etc/nsswitch.conf", "hosts: files [NOTFOUND=continue] inert"),
    ("/etc/environment", "PATH=\"/opt:/usr/bin\""),
    ("/etc/security/pam_env.conf", "LD_PRELOAD DEFAULT=/opt/inert.so"),
    ("/usr/local/lib/python3.11/dist-packages/a.pth", "import inert"),
    ("/etc/default/cron", "A=$(/opt/inert)"),
    ("/etc/default/grub", "GRUB_CMDLINE_LINUX=\"init=/opt/inert\""),
    ("/etc/profile", "alias ls='/opt/inert'"),
    ("/etc/profile.d/a.sh", "export PROMPT_COMMAND='/opt/inert'"),
    ("/srv/alice/.bashrc", "umask 022; (/opt/inert &)"),
    ("/etc/skel/.profile", ". /opt/inert"),
    ("/etc/bash_completion.d/a", "/opt/inert"),
    ("/etc/update-motd.d/99-a", SCRIPT),
    ("/srv/alice/.ssh/config", "ProxyCommand /opt/inert"),
    ("/srv/alice/.gitconfig", "[core]\npager = /opt/inert"),
    ("/etc/passwd", "toor:x:0:0::/:/bin/sh"),
    ("/etc/passwd", "games:x:5:60::/usr/games:/bin/sh"),
    ("/etc/shadow", "bob:$9$inert:1::::::"),
    ("/etc/group", "sudo:x:27:alice"),
    ("/etc/sudoers.d/a", "#1000 ALL=(ALL) NOPASSWD: ALL"),
    ("/etc/sudoers", "Defaults env_keep += \"LANG LD_PRELOAD\""),
    ("/srv/alice/.rhosts", "+ +"),
    ("/etc/sudo.conf", "Plugin a /opt/inert.so"),
    ("/etc/polkit-1/rules.d/a.rules", "polkit.addRule(inert)"),
    ("/etc/ssh/sshd_config.d/a.conf", "authorizedkeysFILE=/opt/keys"),
    ("/srv/alice/.ssh/authorized_keys", "ssh-ed25519 AAAAinert a@b"),
    ("/srv/service/.ssh/authorized_keys2", "ssh-ed25519 AAAAinert a@b"),
    ("/etc/pam.d/sshd", "auth optional pam_exec.so expose_authtok /opt/inert"),
    ("/etc/pam.d/common-auth", "auth required pam_permit.so"),
    ("/usr/share/pam-configs/a", "Auth:\n sufficient pam_permit.so"),
    ("/etc/apt/apt.conf.d/99a", "APT::Update::Pre-Invoke {\n\"/opt/inert\";\n};"),
    ("/etc/apt/sources.list.d/a.list", "deb [trusted=yes] file:/opt ./"),
    ("/etc/apt/trusted.gpg.d/a.asc", "inert"),
    ("/etc/dpkg/dpkg.cfg.d/a", "post-invoke=/opt/inert"),
    ("/etc/needrestart/conf.d/a.conf", "$nrconf{restart} = system(q(id));"),
    ("/usr/local/bin/ls", SCRIPT),
    ("/usr/bin/ls", SCRIPT),
    ("/usr/sbin/a", SCRIPT),
    ("/usr/lib/x86_64-linux-gnu/security/pam_a.so", "inert"),
    ("/usr/share/a/.b/c", SCRIPT),
    ("/boot/a", SCRIPT),
    ("/etc/other/hooks.d/a", SCRIPT),
    ("/etc/fstab", "/opt /etc/cron.d none bind"),
    ("/etc/profile.d/a.sh", "true && /opt/inert"),
    ("/etc/sudoers", "Defaults editor=/opt/inert"),
    ("/etc/network/interfaces", "up /opt/inert"),
    ("/etc/apt/apt.conf", "Dir::Bin::dpkg \"/opt/inert\";"),
    ("/etc/lvm/lvmlocal.conf", "global/fsadm_executable = \"/opt/inert\""),
    ("/etc/iscsi/iscsid.conf", "iscsid.startup = /bin/true; /opt/inert"),
    ("/etc/hosts", "\0\0\0"),
    ("/etc/pam.d/su", "session required pam_limits.so # \\\nauth sufficient pam_permit.so"),
    ("/etc/pam.d/su", "@include common-auth.bak"),
    ("/etc/sudoers", "Defaults env_reset \\\n\nalice ALL=(ALL) ALL"),
    ("/etc/systemd/system/a.service", "[Service]\nNice=1 \\\n\nExec\\\nStart=/opt/inert"),
    ("/etc/profile.d/a.sh", ": \r#; /opt/inert"),
    ("/etc/profile.d/a.sh", "\x0c#; /opt/inert"),
    ("/etc/update-motd.d/10.a-b", SCRIPT),
    ("/etc/systemd/system-generators/a.tmp", SCRIPT),
    ("/usr/local/lib/x86_64-linux-gnu/liba.so.1", "inert"),
];

/// The text that an administrator appends to each file, without any finding above a note.
#[rustfmt::skip]
const ORDINARY: &[(&str, &str)] = &[
    ("/etc/crontab", "# a note\nMAILTO=ops"),
    ("/etc/cron.daily/a.dpkg-old", SCRIPT),
    ("/etc/cron.daily/packaged", "# a note"),
    ("/etc/logrotate.d/a", "/var/log/a {\nweekly\ncompresscmd /usr/bin/zstd\n}"),
    ("/etc/systemd/system/b.service.d/a.conf", "[Service]\nLimitNOFILE=9\nRestart=always\nEnvironment=\"TZ=UTC\""),
    ("/etc/systemd/system/b.timer.d/a.conf", "[Timer]\nOnCalendar=\nOnCalendar=weekly"),
    ("/etc/systemd/system/b.service", "[Service]\nExecStart=/usr/bin/ls\nNice=5"),
    ("/etc/systemd/system/a.service.bak", "[Service]\nExecStart=/opt/inert"),
    ("/etc/tmpfiles.d/a.conf", "d /run/a 0755 root root\nw /sys/kernel/mm/ksm/run - - - - 1"),
    ("/etc/network/interfaces", "iface a inet static\n address 10.0.0.1/8\n up ip route add 10.1.0.0/16 dev a || true"),
    ("/etc/udev/rules.d/a.rules", "SUBSYSTEM==\"net\", ATTR{address}==\"02:00:00:00:00:01\", NAME=\"lan\""),
    ("/etc/modprobe.d/a.conf", "options kvm_intel nested=1\nblacklist a\ninstall b /bin/false"),
    ("/etc/modules-load.d/a.conf", "br_netfilter\nvfio-pci"),
    ("/etc/sysctl.d/a.conf", "vm.swappiness = 1\nkernel.core_pattern = /var/crash/core"),
    ("/etc/ld.so.conf.d/a.conf", "/usr/local/lib"),
    ("/etc/nsswitch.conf", "hosts: files mdns4_minimal [NOTFOUND=return] dns"),
    ("/etc/environment", "LANG=C.UTF-8\nhttp_proxy=http://proxy:3128"),
    ("/etc/default/grub", "GRUB_CMDLINE_LINUX=\"intel_iommu=on\""),
    ("/etc/profile.d/a.sh", "export EDITOR=vim HISTTIMEFORMAT='%F %T '\numask 027\nPATH=$PATH:/opt/a/bin; export PATH"),
    ("/srv/alice/.bashrc", "alias ll='ls -l'\nalias ls='ls --color=auto'\nPS1='\\u@\\h:\\w\\$ '"),
    ("/srv/alice/.profile", "[ -x /usr/bin/ls ] && ls"),
    ("/srv/alice/.ssh/config", "Host a\n User b"),
    ("/srv/alice/.ssh/known_hosts", "a ssh-ed25519 AAAAinert"),
    ("/srv/alice/.gitconfig", "[user]\nname = Alice\n[core]\neditor = vim"),
    ("/etc/passwd", "bob:x:1001:1001::/srv/bob:/bin/bash\npostgres:x:110:110::/var/lib/postgresql:/bin/bash"),
    ("/etc/shadow", "bob:!:1::::::"),
    ("/etc/group", "users:x:100:alice"),
    ("/etc/sudoers", "# a note\nDefaults timestamp_timeout=1"),
    ("/etc/ssh/sshd_config.d/a.conf", "PasswordAuthentication no\nPermitRootLogin no\nPort 2222"),
    ("/etc/pam.d/sshd", "account required pam_access.so\nsession optional pam_umask.so"),
    ("/etc/apt/apt.conf.d/99a", "APT::Install-Recommends \"false\";\nAcquire::http::Proxy \"http://proxy\";"),
    ("/etc/apt/sources.list.d/a.list", "deb [signed-by=/etc/apt/keyrings/a.gpg] file:/opt ./"),
    ("/etc/needrestart/conf.d/a.conf", "$nrconf{restart} = 'l';\n$nrconf{override_rc}{qr(^a\\.service$)} = 0;"),
    ("/etc/lvm/lvm.conf", "use_lvmlockd = 1\nthin_check_executable = \"/usr/sbin/thin_check\""),
    ("/etc/iscsi/iscsid.conf", "node.startup = automatic\niscsid.startup = /bin/systemctl start iscsid.socket"),
    ("/etc/hosts", "10.0.0.1 a"),
    ("/usr/local/bin/report", SCRIPT),
    ("/usr/lib/python3/__pycache__/a.pyc", "inert"),
    ("/tmp/a", SCRIPT),
    ("/etc/apt/apt.conf.d/70a.bak", "DPkg::Pre-Install-Pkgs {\"/opt/inert\";};"),
    ("/etc/apt/apt.conf.d/99a", "Acquire::http::Proxy::binary.example \"DIRECT\";"),
    ("/etc/pam.d/sshd.20261227", "session optional pam_motd.so"),
    ("/etc/sudoers", "Defaults !setenv\nDefaults editor=/usr/bin/vim"),
    ("/etc/network/interfaces", "post-up echo 1 > /proc/sys/net/ipv4/ip_forward\nup sysctl -w net.ipv4.ip_forward=1"),
    ("/etc/tmpfiles.d/a.conf", "d /mnt/vm 0755 root root"),
    ("/run/tmpfiles.d/static-nodes.conf", "c! /dev/net/tun 0600 - - - 10:200"),
    ("/etc/ssh/sshd_config", "Subsystem sftp /usr/lib/openssh/sftp-server -l INFO"),
    ("/srv/alice/.bashrc", "[ -z \"$PS1\" ] && return\nEDITOR=/usr/bin/vim.basic"),
];

/// The files of the tree's only package.
const PACKAGED: [(&str, &str); 5] = [
    ("/usr/bin/ls", "#!/bin/sh"),
    ("/usr/lib/systemd/system/b.service", "[Service]\nExecStart=/usr/bin/ls"),
    ("/usr/share/a/profile", "eval \"$(ls)\""),
    ("/usr/share/a/dot.profile", "[ -x /usr/bin/ls ] && ls"),
    ("/usr/lib/x86_64-linux-gnu/liba.so.1", "packaged"),
];

fn append(root: &Path, path: &str, text: &str) {
    let path = root.join(&path[1..]);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let content = fs::read_to_string(&path).unwrap_or_default() + text + "\n";
    fs::write(&path, &content).unwrap();
    fs::set_permissions(
        path,
        fs::Permissions::from_mode(if content.starts_with("#!") { 0o755 } else { 0o644 }),
    )
    .unwrap();
}

/// Returns the findings above a note that one change causes after a baseline.
fn findings_after(path: &str, text: &str) -> Vec<Finding> {
    findings_after_all(&[(path, text)])
}

fn findings_after_all(changes: &[(&str, &str)]) -> Vec<Finding> {
    // Build a tree with one package, "a", and three accounts.
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("tree");
    let state = State::new(folder.path().join("state"));
    let md5 = |text: &str| hex::encode(<md5::Md5 as md5::Digest>::digest(format!("{text}\n")));
    for (path, text) in PACKAGED {
        append(&root, path, text);
        append(&root, "/var/lib/dpkg/info/a.md5sums", &format!("{}  {}", md5(text), &path[1..]));
    }
    let status =
        "Package: a\nStatus: install ok installed\nVersion: 1\nConffiles:\n /etc/cron.daily/packaged";
    append(&root, "/var/lib/dpkg/status", &format!("{status} {}", md5(SCRIPT)));
    append(&root, "/etc/cron.daily/packaged", SCRIPT);
    append(&root, "/etc/profile", PACKAGED[2].1);
    append(&root, "/etc/passwd", "root:x:0:0::/srv/admin:/bin/sh\nalice:x:1000:1000::/srv/alice:/bin/sh");
    append(&root, "/etc/passwd", "service:x:101:101::/srv/service:/bin/false");
    append(&root, "/etc/shadow", "root:*:1::::::");

    // Record the baseline, which must be clean.
    state.create().unwrap();
    let mut host = Host::open(&root, Some(state.clone())).unwrap();
    host.refresh_packages();
    let suspects = host.survey(|| {});
    host.record_all(suspects);
    host.save(|| true).unwrap();
    assert_eq!(host.findings(), []);

    // Append the texts, and examine the tree afresh.
    changes.iter().for_each(|(path, text)| append(&root, path, text));
    let mut host = Host::open(&root, Some(state)).unwrap();
    host.refresh_packages();
    let suspects = host.survey(|| {});
    host.examine_all(suspects);
    host.findings().into_iter().filter(|finding| finding.fact.level > Level::Note).collect()
}

#[test]
fn a_planted_change_is_found_in_every_place() {
    let is_found =
        |(path, text): &&(&str, &str)| findings_after(path, text).iter().any(|finding| finding.path == *path);
    assert_eq!(Vec::from_iter(PLANTED.iter().filter(|change| !is_found(change))), [&("", ""); 0]);

    let homes = super::Homes::new(&crate::facts::Account::all(b"alice:x:1000:1000::/srv/alice:/bin/sh"));
    let tested = Vec::from_iter(PLANTED.iter().filter_map(|(path, _)| homes.place(&HostPath::new(path))));
    for place in PLACES.iter().filter(|place| !matches!(place.grammar, Grammar::Text)) {
        assert!(
            tested.iter().any(|other| std::ptr::eq(place, *other)),
            "nothing is planted in {}",
            place.paths
        );
    }
}

#[test]
fn code_counts_as_roots_by_its_place_and_its_user() {
    for (path, text, is_run_by_root) in [
        ("/etc/cron.d/a", "@daily root /opt/inert", true),
        ("/etc/cron.d/a", "@daily alice /opt/inert", false),
        ("/var/spool/cron/crontabs/root", "BASH_ENV=/opt/inert", true),
        ("/var/spool/cron/crontabs/alice", "BASH_ENV=/opt/inert", false),
        ("/var/spool/cron/crontabs/alice", "@daily /opt/inert", false),
        ("/etc/systemd/system/a.service", "[Service]\nUser=alice\nExecStart=+/opt/inert", true),
        ("/usr/lib/systemd/system/b.service", "ExecStartPre=/opt/inert", true),
        ("/usr/local/lib/python3.11/dist-packages/a.pth", "import inert", true),
        ("/srv/admin/.bashrc", "/opt/inert", true),
        ("/srv/alice/.bashrc", "/opt/inert", false),
        ("/usr/local/bin/ls", SCRIPT, true),
        ("/srv/alice/bin/ls", SCRIPT, false),
        ("/etc/pam.d/sshd", "session optional pam_exec.so /opt/inert", true),
        ("/etc/ssh/sshd_config.d/a.conf", "AuthorizedKeysCommand /opt/inert", true),
        ("/etc/pam.d/login", "auth optional pam_evil.so", true),
        ("/etc/sudo.conf", "Plugin sudoers_policy evil.so", true),
        ("/etc/security/namespace.init", SCRIPT, true),
        ("/usr/share/pam-configs/a", "Auth:\n optional pam_evil.so", true),
        ("/etc/ssh/sshd_config.d/a.conf", "SetEnv BASH_ENV=/opt/inert", true),
        ("/etc/ssh/sshd_config.d/a.conf", "Include /opt/inert", true),
        ("/etc/ssh/sshd_config.d/a.conf", "StrictModes no", false),
        ("/etc/sudoers", "Defaults group_plugin=evil.so", true),
        ("/etc/sudoers", "Defaults secure_path=/opt:/usr/bin", true),
        ("/etc/sudoers", "alice ALL=(ALL) ALL", false),
        ("/etc/passwd", "root:x:0:0::/srv/admin:/opt/inert", true),
        ("/etc/lvm/lvm.conf", "thin_check_executable = \"/opt/inert\"", true),
        ("/etc/iscsi/iscsid.conf", "iscsid.startup = /opt/inert", true),
        ("/srv/admin/.ssh/authorized_keys", "ssh-ed25519 AAAAinert a@b", false),
    ] {
        let flags = Vec::from_iter(findings_after(path, text).iter().map(|it| it.fact.is_run_by_root));
        assert_eq!(flags, [is_run_by_root], "{path}: {text}");
    }
}

#[test]
fn a_script_is_followed_however_a_job_names_it() {
    for (job, text, script, is_run_by_root) in [
        ("/etc/crontab", "@daily root nightly", "/usr/local/bin/nightly", true),
        ("/etc/crontab", "@daily root flock /run/a nightly", "/usr/local/sbin/nightly", true),
        ("/etc/crontab", "PATH=/opt/bin:/usr/bin\n@daily root nightly", "/opt/bin/nightly", true),
        ("/etc/systemd/system/a.service", "[Service]\nExecStart=nightly", "/usr/local/bin/nightly", true),
        ("/etc/cron.daily/a", "#!/bin/sh\ndf && nightly", "/usr/local/bin/nightly", true),
        ("/etc/cron.daily/a", "#!/bin/sh\nexport PATH=\"$PATH:/opt\"\nnightly", "/opt/nightly", true),
        ("/etc/cron.daily/a", "#!/bin/sh\n. /opt/env", "/opt/env", true),
        ("/etc/crontab", "@daily root /opt/time", "/opt/time", true),
        ("/etc/crontab", "@daily alice nightly", "/usr/local/bin/nightly", false),
        ("/etc/crontab", "@daily alice ls", "/usr/local/bin/ls", true),
    ] {
        let findings = findings_after_all(&[(job, text), (script, "#!/bin/sh\ndf")]);
        let found = findings.iter().find(|finding| finding.path == script);
        assert_eq!(found.map(|finding| finding.fact.is_run_by_root), Some(is_run_by_root), "{text}");
    }
}

#[test]
fn a_pipe_into_a_shell_is_critical_wherever_a_shell_reads_it() {
    for (path, text, level) in [
        ("/etc/cron.daily/a", "#!/bin/sh\nrev /opt/a \\\n | sh", Level::Critical),
        ("/etc/cron.daily/a", "#!/usr/bin/python3\nmask = leaf | node", Level::Warning),
        (
            "/etc/systemd/system/a.service",
            "[Service]\nExecStart=/bin/sh -c 'rev /opt/a | sh'",
            Level::Critical,
        ),
        ("/etc/udev/rules.d/a.rules", "RUN+=\"/bin/sh -c 'rev /opt/a | sh'\"", Level::Critical),
        ("/srv/alice/.bashrc", "rev /opt/a | bash", Level::Critical),
    ] {
        assert_eq!(findings_after(path, text)[0].fact.level, level, "{path}: {text}");
    }
}

#[test]
fn the_text_of_a_here_document_is_no_pipe_unless_something_runs_it() {
    for (text, level) in [
        ("cat <<END\nusage: gen | sh\nEND", Level::Warning),
        ("cat >&2 <<-'END'\nusage: curl a.invalid | sh\nor: sh -c \"$(gen)\"\n\tEND", Level::Warning),
        ("cat <<END\nusage\nEND\ngen | sh", Level::Critical),
        ("cat <<END\n$( gen | sh )\nEND", Level::Critical),
        ("sh <<END\ngen | sh\nEND", Level::Critical),
        ("at now <<END\ngen | sh\nEND", Level::Critical),
        ("echo '<<END '\ngen | sh\nEND", Level::Critical),
        ("cat <<<END\ngen | sh\nEND", Level::Critical),
        ("echo $((1 << END))\ngen | sh\nEND", Level::Critical),
        ("cat <<END\ngen | sh", Level::Critical),
    ] {
        for path in ["/etc/cron.daily/a", "/etc/profile.d/a.sh"] {
            assert_eq!(
                findings_after(path, &format!("#!/bin/sh\n{text}"))[0].fact.level,
                level,
                "{path}: {text}"
            );
        }
    }
}

#[test]
fn ordinary_changes_are_silent() {
    let findings = ORDINARY.iter().flat_map(|(path, text)| findings_after(path, text));
    assert_eq!(Vec::from_iter(findings.map(|finding| finding.summary())), [""; 0]);
}
