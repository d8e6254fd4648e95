//! The grammars in which a line by itself tells whether it is an effect. Each function names its manual page.

use super::shell::{self, Use};
use super::{Effect, Line, Source, accounts, all_lines, lines_of, readings};
use crate::path::HostPath;
use holdfast_guard_core::Level;

/// Modules that hosts of VMs commonly load. The kernel's package may be outside the examined tree.
const USUAL_MODULES: [&str; 22] = [
    "kvm*",
    "vhost*",
    "vfio*",
    "nbd",
    "loop",
    "tun",
    "fuse",
    "overlay",
    "bridge",
    "br_netfilter",
    "bonding",
    "8021q",
    "openvswitch",
    "vxlan",
    "wireguard",
    "nf_*",
    "ip_vs*",
    "dm_*",
    "iscsi_tcp",
    "nvme*",
    "ipmi_*",
    "softdog",
];
const NSS_SOURCES: [&str; 20] = [
    "files",
    "compat",
    "db",
    "dns",
    "nis",
    "systemd",
    "resolve",
    "myhostname",
    "mymachines",
    "mdns",
    "mdns4",
    "mdns_minimal",
    "mdns4_minimal",
    "ldap",
    "sss",
    "winbind",
    "wins",
    "libvirt",
    "libvirt_guest",
    "extrausers",
];
const NETWORK_TOOLS: [&str; 11] = [
    "ip",
    "ifconfig",
    "route",
    "bridge",
    "brctl",
    "ethtool",
    "ovs-vsctl",
    "iptables",
    "ip6tables",
    "tc",
    "sleep",
];

pub fn has_any(line: &str, words: &[&str]) -> bool {
    let line = line.to_ascii_lowercase();
    words.iter().any(|word| line.contains(word))
}

/// Makes an effect of a line in which any path may be a program.
fn naming(line: &Line) -> Effect {
    let text = line.text.replace(['=', '"', '|', '^', ','], ";");
    line.effect().running(&text).critical_if(shell::hidden_code(&line.text).is_some())
}

/// Returns the lines for which `is_effect` holds.
pub fn matching(content: &[u8], is_effect: impl Fn(&str) -> bool) -> Vec<Effect> {
    let mut effects = Vec::new();
    let mut is_covered = false;
    for (line, is_whole) in readings(lines_of(content)) {
        is_covered &= !is_whole;
        if !is_covered && is_effect(&line.text) && effects.len() <= super::MAX_EFFECTS {
            effects.push(naming(&line));
            is_covered = is_whole;
        }
    }
    effects
}

/// Returns true if a line of fstab(5) covers a system folder with a bind mount or an overlay.
pub fn mounts_over_system_folder(line: &str) -> bool {
    let [_, point, kind, options, ..] = Vec::from_iter(line.split_whitespace())[..] else { return false };
    let is_system =
        HostPath::new(point).is_within_any(&["/etc", "/usr", "/bin", "/sbin", "/lib", "/root/.ssh"]);
    is_system && (kind == "overlay" || options.contains("bind"))
}

/// Returns true if a line of anacrontab(5) adds a job, or changes which code the jobs run.
pub fn changes_anacron_jobs(line: &str) -> bool {
    let is_stock = |period| {
        line.ends_with(&format!("run-parts --report /etc/cron.{period}"))
            && line.split_whitespace().count() == 6
    };
    match line.split_once('=').filter(|(name, _)| !name.trim().contains([' ', '\t'])) {
        Some((name, _)) => name != "HOME" && shell::environment(line) && line != "SHELL=/bin/sh",
        None => !["daily", "weekly", "monthly"].into_iter().any(is_stock),
    }
}

/// Returns the scripts, unusual compressors and includes in a configuration of logrotate(8).
pub fn logrotate(source: &Source<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    let mut in_script = false;
    for line in lines_of(source.content) {
        let is_start =
            has_any(&line.text, &["prerotate", "postrotate", "firstaction", "lastaction", "preremove"]);
        match line.words()[..] {
            ["endscript"] => in_script = false,
            _ if in_script => effects.push(line.effect().running(&line.text)),
            [_] if is_start => in_script = true,
            ["include", "/etc/logrotate.d"] => {}
            ["compresscmd" | "uncompresscmd", program]
                if shell::is_system_folder(HostPath::new(program).split().0.as_str())
                    && has_any(program, &["zip", "xz", "zstd"]) => {}
            _ if is_start || has_any(&line.text, &["compresscmd"]) || line.text.starts_with("include") => {
                in_script = is_start && !line.text.starts_with('/');
                effects.push(naming(&line));
            }
            _ => {}
        }
    }
    effects
}

/// Returns true if a line of tmpfiles.d(5) sets the set-user-ID bit, or changes a file outside the folders for data.
pub fn changes_system_file(line: &str) -> bool {
    let words = Vec::from_iter(line.split_whitespace().map(|word| word.trim_matches(['"', '\''])));
    let [kind, path, rest @ ..] = &words[..] else { return false };

    let is_data =
        HostPath::new(path).is_within_any(&[
            "/run",
            "/var/run",
            "/var/log",
            "/var/cache",
            "/var/lib",
            "/var/tmp",
            "/tmp",
            "/sys",
            "/srv",
        ]) && !has_any(path, &["..", "systemd", "udev", "dpkg", "uevent_helper", "modprobe", "/.", "*"]);

    let is_setting =
        kind.starts_with('w') && path.starts_with("/proc/sys/") && !sets_kernel_helper(&format!("{path}=|"));
    let is_set_id = rest
        .first()
        .and_then(|mode| u32::from_str_radix(mode.trim_start_matches(['~', ':']), 8).ok())
        .is_some_and(|mode| mode & 0o4000 != 0);
    let is_roots_folder = kind.starts_with(['d', 'D'])
        && matches!(rest, [] | ["0755" | "755" | "0750" | "0700" | "-", "root" | "-", ..]);
    // kmod lists the devices of the kernel's modules in this way at every boot.
    let is_roots_device = *kind == "c!"
        && path.starts_with("/dev/")
        && !path.contains("..")
        && matches!(rest, ["0600", "-", "-", "-", _]);
    let is_cleanup = kind.starts_with(['x', 'X', 'r', 'R']);

    let is_harmless = is_roots_folder || is_roots_device || is_cleanup;
    let is_system_file = !is_data && !is_setting;
    !is_harmless && (is_set_id || is_system_file)
}

/// Returns true if a line of sysusers.d(5) gives an account root's ID or a privileged group.
pub fn makes_privileged_account(line: &str) -> bool {
    match Vec::from_iter(line.split_whitespace())[..] {
        ["m", _, group, ..] => accounts::PRIVILEGED_GROUPS.contains(&group),
        ["u" | "u!" | "g", name, id, ..] => {
            name != "root"
                && id
                    .split(':')
                    .any(|id| id.parse() == Ok(0_u32) || accounts::PRIVILEGED_GROUPS.contains(&id))
        }
        _ => false,
    }
}

/// Returns true for a command that only writes a value to one of the kernel's network settings.
fn is_network_setting(command: &str) -> bool {
    let is_plain = !command.contains("..")
        && command.chars().all(|c| c.is_ascii_alphanumeric() || " \t/._-=>".contains(c));
    is_plain
        && match Vec::from_iter(command.split_whitespace())[..] {
            ["echo", _, ">", path] => {
                path.starts_with("/proc/sys/net/") || path.starts_with("/sys/class/net/")
            }
            ["sysctl" | "/sbin/sysctl" | "/usr/sbin/sysctl", "-w", setting] => setting.starts_with("net."),
            _ => false,
        }
}

/// Returns true if a line of interfaces(5) can run anything but the usual network tools.
pub fn runs_interface_hook(line: &str) -> bool {
    let (key, rest) = line.split_once([' ', '\t']).unwrap_or_default();
    let is_tool = |words: &Vec<String>| {
        let (folder, name) =
            words.first().map_or(("", ""), |word| word.rsplit_once('/').unwrap_or(("/bin", word)));
        shell::is_system_folder(folder)
            && NETWORK_TOOLS.contains(&name)
            && !words.iter().any(|word| has_any(word, &["exec", "netns", "vrf", "batch", "modprobe"]))
    };
    match key {
        "pre-up" | "up" | "post-up" | "pre-down" | "down" | "post-down" if !is_network_setting(rest) => {
            !shell::simple_commands(rest.trim_end_matches("|| true"))
                .is_some_and(|commands| commands.iter().all(is_tool))
        }
        "source" | "source-directory" => {
            !rest.trim().trim_start_matches("/etc/network/").trim_end_matches(['/', '*']).eq("interfaces.d")
                && !rest.trim().eq("/run/network/interfaces.d")
        }
        // ifupdown passes the values of options to a shell.
        _ => key == "script" || line.contains(['`', ';']) || line.contains("$("),
    }
}

/// Returns true if a line makes a service run a command. Sources: rsyslog.conf(5), hosts_options(5), aliases(5),
/// crypttab(5), smartd.conf(5) and mdadm.conf(5).
pub fn runs_service_hook(line: &str) -> bool {
    let words = Vec::from_iter(line.split([' ', '\t', ':', '"', ',']).filter(|word| !word.is_empty()));
    has_any(line, &["omprog", "improg", "mmexternal", "keyscript=", "-m exec", ":include:"])
        || words
            .iter()
            .any(|word| ["spawn", "twist", "aclexec", "PROGRAM"].contains(word) || word.starts_with("^/"))
        || words.iter().any(|word| word.starts_with('|') && !word.starts_with("|/dev/"))
}

/// Returns the rules of udev(7) that run a program, or open a disk to users.
pub fn udev(source: &Source<'_>) -> Vec<Effect> {
    let mut effects = matching(source.content, is_udev_effect);
    for Effect { identity, uses, .. } in &mut effects {
        // udev looks for a program without a path in its own folder.
        let values =
            identity.split(',').filter(|pair| is_udev_effect(pair)).filter_map(|pair| pair.split('"').nth(1));
        let names = values.filter_map(|value| value.split(' ').next()).filter(|name| !name.contains('/'));
        uses.extend(names.map(|name| shell::Use::Run(format!("/lib/udev/{name}"))));
    }
    effects
}

fn is_udev_effect(line: &str) -> bool {
    let line = line.replace([' ', '\t'], "");
    let opens_disk = has_any(&line, &["block", "\"sd", "\"nvme", "\"vd", "\"mem"])
        && (line.contains("666\"") || line.contains("OWNER"));
    opens_disk
        || ["RUN=", "RUN+=", "RUN:=", "RUN{p", "PROGRAM", "IMPORT{program", "_WANTS}", "REMOVE_CMD"]
            .iter()
            .any(|key| line.contains(key))
}

/// Returns true if a line of modprobe.d(5) runs a command other than `true` or `false`.
pub fn runs_module_hook(line: &str) -> bool {
    match Vec::from_iter(line.split_whitespace())[..] {
        ["install", _, "/bin/true" | "/bin/false" | "/usr/bin/true" | "/usr/bin/false"] => false,
        [command, ..] => ["install", "remove"].contains(&command),
        [] => false,
    }
}

/// Returns the lines of modules-load.d(5) that load an unusual module which no package has shipped.
pub fn modules(source: &Source<'_>) -> Vec<Effect> {
    matching(source.content, |line| {
        let name = line.split_whitespace().next().unwrap_or_default().replace('-', "_");
        let is_usual = USUAL_MODULES.iter().any(|usual| crate::places::matches_name(usual, &name));
        !line.starts_with(';') && !is_usual && !source.host.database.has_module(&name)
    })
}

/// Returns true if a line of sysctl.d(5) names a program for the kernel to run, as in core(5).
pub fn sets_kernel_helper(line: &str) -> bool {
    let Some((key, value)) = line.split_once('=').filter(|_| !line.starts_with(';')) else { return false };
    let is_pattern = key.contains(['*', '?', '[']) && !key.trim_start_matches('-').starts_with("net");
    let may_set_core_pattern = is_pattern || key.contains("core_pattern");
    let may_set_helper = is_pattern || has_any(key, &["modprobe", "hotplug", "poweroff_cmd", "binfmt_misc"]);
    may_set_core_pattern && value.contains('|') || may_set_helper && value.contains(['/', '|'])
}

/// Returns a critical effect for each line of libraries that ld.so(8) loads into every program.
pub fn preload(source: &Source<'_>) -> Vec<Effect> {
    let effect = |line: Line| {
        let libraries = line.text.split([' ', '\t', ':']).filter(|word| word.starts_with('/'));
        Effect {
            uses: libraries.map(|path| Use::Read(path.into())).collect(),
            ..line.effect().at(Level::Critical)
        }
    };
    lines_of(source.content).map(effect).collect()
}

/// Returns true if a line adds an unusual folder to the search path of ldconfig(8).
pub fn adds_library_folder(line: &str) -> bool {
    let is_system = HostPath::new(line).is_within_any(&[
        "/lib",
        "/lib32",
        "/lib64",
        "/usr/lib",
        "/usr/lib32",
        "/usr/lib64",
    ]);
    let is_local = line
        .strip_prefix("/usr/local/lib")
        .is_some_and(|rest| rest.is_empty() || rest.ends_with("-linux-gnu"));
    line != "include /etc/ld.so.conf.d/*.conf" && (!is_system && !is_local || line.contains("/."))
}

/// Returns true if a line of nsswitch.conf(5) names an unusual source, which is a library.
pub fn adds_name_service(line: &str) -> bool {
    let sources = line.split('#').next().and_then(|line| line.split_once(':')).unwrap_or_default().1;
    let mut words = sources
        .split('[')
        .flat_map(|part| part.split_once(']').map_or(part, |(_, rest)| rest).split_whitespace());
    words.any(|source| !NSS_SOURCES.contains(&source))
}

/// Returns true if a line makes git or vim run a command. Sources: git-config(1) and vim(1).
pub fn runs_tool_hook(line: &str) -> bool {
    let is_plain_editor =
        |(key, value): (&str, &str)| !shell::is_code_variable(&key.trim().to_ascii_uppercase(), value.trim());
    let hooks = [
        "hookspath",
        "fsmonitor",
        "sshcommand",
        "system(",
        "systemlist(",
        "job_start",
        "silent !",
        "silent! !",
        ":!",
        "* !",
        "=!",
        "= !",
        "= \"!",
    ];

    let is_comment = line.starts_with(['"', ';']);
    let sets_unusual_editor = line
        .split_once('=')
        .is_some_and(|pair| has_any(pair.0, &["pager", "editor"]) && !is_plain_editor(pair));
    !is_comment && (line.starts_with('!') || has_any(line, &hooks) || sets_unusual_editor)
}

/// Returns true if a line of lvm.conf(5) or iscsid.conf replaces one of the usual helper programs.
pub fn runs_storage_helper(line: &str) -> bool {
    let Some((key, value)) = line.split_once('=') else { return false };
    let value = value.trim().trim_matches('"');
    let is_usual = match Vec::from_iter(value.split_whitespace())[..] {
        [] => true,
        [program]
        | [program, "start", "iscsid.socket"]
        | [program, "start", "iscsid.socket", "iscsiuio.socket"] => {
            program.rsplit_once('/').is_some_and(|(folder, _)| shell::is_system_folder(folder))
        }
        _ => false,
    };
    has_any(key, &["executable", "iscsid.startup"]) && !is_usual
}

/// Returns true unless a line of needrestart's configuration, which is Perl, gives a setting a number or a plain word.
pub fn runs_needrestart_code(line: &str) -> bool {
    let is_plain =
        |text: &str, signs: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c));
    let setting = line.strip_prefix("$nrconf{").and_then(|rest| rest.strip_suffix(';')?.split_once("} = "));
    setting.is_none_or(|(key, value)| {
        // The rule for one service has a second key, which is a regular expression.
        let pattern = key.strip_prefix("override_rc}{qr(").and_then(|rest| rest.strip_suffix(')'));
        let is_plain_key =
            pattern.map_or(is_plain(key, "_"), |it| is_plain(it.trim_end_matches('$'), r"^\._-"));
        let word = value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
        !is_plain_key || !word.map_or(value.parse::<i32>().is_ok(), |word| is_plain(word, ""))
    })
}

/// Returns the lines of apt.conf(5) that run a hook, or allow unsigned packages. A list goes on over several lines, so
/// every string in a file with a hook is an effect.
pub fn apt(source: &Source<'_>) -> Vec<Effect> {
    let is_comment = |line: &Line| {
        line.text.starts_with("//") || line.text.starts_with('#') && !line.text.starts_with("#include")
    };
    let lines = Vec::from_iter(all_lines(source.content).filter(|line| !is_comment(line)));

    let hooks = [
        "invoke",
        "pre-install-pkgs",
        "hooks",
        "dir::bin",
        "bin {",
        "bin{",
        "bin::",
        "auto-detect",
        "autodetect",
        "#include",
        "compressor",
        "rootdir",
        "etc::",
        "gpgv",
        "dpkg::path",
    ];

    // Look for a hook's name outside the quotes, which is every second piece of the line.
    let names_hook = |line: &Line| {
        has_any(&String::from_iter(line.text.split('"').step_by(2)).replace("Binary", ""), &hooks)
            || has_any(&line.text, &["invoke"])
    };
    let is_unsigned = |line: &Line| {
        has_any(&line.text, &["unauthenticated", "allowinsecure"])
            && !has_any(&line.text, &["false", "\"0\"", "\"no\""])
    };

    let has_hook = lines.iter().any(names_hook);
    let effects = lines.iter().filter(|line| {
        is_unsigned(line) || has_hook && (names_hook(line) || line.text.starts_with(['"', '{']))
    });
    effects.map(naming).collect()
}

/// Returns true if a line of sources.list(5) allows unsigned packages.
pub fn trusts_unsigned_source(line: &str) -> bool {
    has_any(
        &line.replace([' ', '\t'], ""),
        &["trusted=yes", "trusted:yes", "allow-insecure=yes", "allow-insecure:yes"],
    )
}
