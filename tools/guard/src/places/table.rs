//! The table of places. Sources: the manual page of each reader on Debian 12 and 13, and the persistence techniques
//! for Linux in MITRE ATT&CK. `tests.rs` plants a change in every row.

use super::Grammar::{Binary, Content, Keywords, Lines, Parsed, Program, SystemCrontab, Text, UserCrontab};
use super::Names::{Apt, NoBackups, RunParts, Units, WithoutDot};
use super::{Grammar, Names, Place};
use crate::facts::{accounts, lines, pam, shell, ssh, units};
use holdfast_guard_core::FindingCode;

pub const REQUIRED: &[&str] = &[
    "/etc/crontab",
    "/etc/fstab",
    "/etc/group",
    "/etc/gshadow",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/iscsi/initiatorname.iscsi",
    "/etc/network/interfaces",
    "/etc/nsswitch.conf",
    "/etc/pam.d/common-auth",
    "/etc/passwd",
    "/etc/shadow",
    "/etc/ssh/sshd_config",
    "/etc/sudoers",
];

/// Makes a place from which code runs.
const fn runs(paths: &'static str, grammar: Grammar, text: &'static str) -> Place {
    let code = FindingCode::AutostartUnexplained;
    let names = Names::All;
    Place {
        paths,
        grammar,
        text,
        code,
        names,
        is_secret: false,
        links_enable: false,
        has_single_lines: false,
        has_code: true,
    }
}

/// Makes a place that grants access.
const fn grants(paths: &'static str, grammar: Grammar, text: &'static str) -> Place {
    Place {
        code: FindingCode::AccessUnexplained,
        is_secret: true,
        has_code: false,
        ..runs(paths, grammar, text)
    }
}

impl Place {
    const fn names(self, names: Names) -> Place {
        Place { names, ..self }
    }

    const fn single_lines(self) -> Place {
        Place { has_single_lines: true, ..self }
    }

    const fn with_code(self) -> Place {
        Place { has_code: true, ..self }
    }

    const fn with_links(self) -> Place {
        Place { links_enable: true, ..self }
    }
}

#[rustfmt::skip]
pub static PLACES: &[Place] = &[
    // Scheduled jobs
    runs("/etc/crontab /etc/cron.d/*", SystemCrontab, "cron runs jobs from this file").single_lines().names(RunParts),
    runs("/var/spool/cron/crontabs/*", UserCrontab, "cron runs jobs from this file").single_lines(),
    runs("/etc/cron.{hourly,daily,weekly,monthly,yearly}/*", Program, "cron runs this program as root").names(RunParts),
    runs("/etc/anacrontab", Lines(lines::changes_anacron_jobs), "anacron runs a command as root"),
    runs("/var/spool/cron/atjobs/*", Content, "atd will run this job").names(NoBackups),
    runs("/etc/logrotate.conf /etc/logrotate.d/*", Parsed(lines::logrotate), "logrotate runs a command as root"),

    // The service manager
    runs("/{etc,run,usr/lib,usr/local/lib}/systemd/system/** /{etc,run}/systemd/system.{control,attached}/**",
        Parsed(units::effects), "systemd runs").names(Units).with_links(),
    runs("/{etc,etc/xdg,usr/lib,usr/share,usr/local/lib,usr/local/share}/systemd/user/**
          ~/{.config,.local/share}/systemd/user/**",
        Parsed(units::effects), "a user's systemd runs").names(Units).with_links(),
    runs("/etc/systemd/{system,user}.conf /{etc,usr/lib,usr/local/lib}/systemd/{system,user}.conf.d/*.conf",
        Parsed(units::effects), "systemd gives every service"),
    runs("/{etc,run,usr/lib,usr/local/lib}/systemd/{system,user}-{,environment-}generators/*
          /{etc,usr/lib}/systemd/system-{sleep,shutdown}/*",
        Program, "systemd runs this program by itself").names(NoBackups),
    runs("/{etc,run,usr/lib,usr/local/lib}/tmpfiles.d/*.conf", Lines(lines::changes_system_file), "systemd writes a file or changes its rights at boot"),
    grants("/{etc,usr/lib,usr/local/lib}/sysusers.d/*.conf", Lines(lines::makes_privileged_account), "systemd makes a privileged account at boot"),
    runs("/usr/{,local/}share/dbus-1/{system-,}services/*.service /etc/xdg/autostart/*.desktop ~/.config/autostart/*.desktop",
        Parsed(units::effects), "D-Bus or a desktop session runs"),
    runs("/etc/{inittab,inetd.conf}", Lines(|_| true), "init or inetd runs a command"),
    runs("/etc/xinetd.d/* /etc/supervisor/conf.d/*.conf", Keywords(&["server", "command"]), "a supervisor runs a command"),

    // Boot scripts and other hooks
    runs("/etc/rc.local /etc/init.d/* /etc/rc{0,1,2,3,4,5,6,S}.d/{S,K}*", Program, "this program runs as root at boot")
        .names(NoBackups).with_links(),
    runs("/etc/grub.d/* /etc/kernel/*.d/* /etc/initramfs/post-update.d/* /{etc,usr/share}/initramfs-tools/{hooks,scripts}/**",
        Program, "this program runs as root when a kernel is installed or started").names(NoBackups),
    runs("/etc/network/if-{pre-up,up,down,post-down}.d/*", Program, "this program runs as root when an interface changes").names(RunParts),
    runs("/{etc,usr/lib}/{NetworkManager/dispatcher.d,networkd-dispatcher}/** /etc/libvirt/hooks/**",
        Program, "this program runs as root when a network or a VM changes").names(NoBackups),
    runs("/etc/dhcp/dhclient-{enter,exit}-hooks /etc/dhcp/dhclient-{enter,exit}-hooks.d/*",
        Content, "the DHCP client runs this script as root").names(RunParts),
    runs("/etc/network/interfaces /etc/network/interfaces.d/*", Lines(lines::runs_interface_hook), "ifupdown runs a command as root").names(NoBackups),
    runs("/etc/rsyslog.conf /etc/rsyslog.d/*.conf /etc/hosts.{allow,deny} /etc/aliases ~/.forward
          /etc/{crypttab,smartd.conf} /etc/mdadm/mdadm.conf",
        Lines(lines::runs_service_hook), "a service runs a command"),

    // Devices and the kernel
    runs("/{etc,run,usr/lib,usr/local/lib}/udev/rules.d/*.rules", Parsed(lines::udev), "udev runs a command as root, or opens a disk to users"),
    runs("/{etc,run,usr/lib,usr/local/lib}/modprobe.d/*.conf", Lines(lines::runs_module_hook), "modprobe runs a command as root"),
    runs("/etc/modules /etc/initramfs-tools/modules /{etc,usr/lib,usr/local/lib}/modules-load.d/*.conf",
        Parsed(lines::modules), "the kernel loads a module that no package has shipped").single_lines().with_links(),
    runs("/etc/sysctl.conf /{etc,usr/lib,usr/local/lib}/sysctl.d/*.conf", Lines(lines::sets_kernel_helper), "the kernel runs a program as root").single_lines().with_links(),
    runs("/{etc,usr/lib,usr/local/lib}/binfmt.d/*.conf /etc/request-key.conf /etc/request-key.d/*.conf",
        Lines(|_| true), "the kernel runs a helper program"),

    // The loader and the environment
    runs("/etc/ld.so.preload", Parsed(lines::preload), "every program loads a library").single_lines(),
    runs("/etc/ld.so.conf /etc/ld.so.conf.d/*.conf", Lines(lines::adds_library_folder), "programs load libraries from an unusual folder"),
    runs("/etc/nsswitch.conf", Lines(lines::adds_name_service), "programs look up accounts or names with an unusual library"),
    runs("/etc/environment /{etc,usr/lib}/environment.d/*.conf ~/.config/environment.d/*.conf
          /etc/security/pam_env.conf ~/.pam_environment ~/.ssh/environment",
        Lines(shell::environment), "a variable changes which code runs").with_links(),
    runs("/etc/python*/sitecustomize.py /usr/{,local/}lib/python*/{dist,site}-packages/{site,user}customize.py
          /usr/{,local/}lib/python*/{dist,site}-packages/*.pth ~/.local/lib/python*/site-packages/{*.pth,usercustomize.py}
          /etc/perl/{,*/}*.pm",
        Content, "Python or Perl programs load this file"),
    runs("/etc/default/grub.d/*.cfg /etc/default/* /etc/initramfs-tools/conf.d/*", Parsed(shell::effects),
        "a service's start runs a command or other code").names(NoBackups),

    // Shells and other tools
    runs("/etc/{profile,bash.bashrc,bash.bash_logout,bash_completion} /etc/profile.d/*.sh /etc/zsh/z{shenv,profile,shrc,login,logout}
          ~/.{profile,bashrc,bash_profile,bash_login,bash_logout,bash_aliases,bash_completion}
          ~/.z{shenv,profile,shrc,login,logout} /etc/ssh/sshrc ~/.ssh/rc",
        Parsed(shell::effects), "a login or a shell runs a command or other code"),
    runs("/etc/bash_completion.d/* /etc/X11/Xsession.d/* /etc/fish/config.fish ~/.config/fish/config.fish",
        Content, "a shell runs this script when it starts").names(NoBackups),
    runs("/etc/update-motd.d/*", Program, "every login runs this program as root").names(NoBackups),
    runs("/etc/ssh/ssh_config /etc/ssh/ssh_config.d/*.conf ~/.ssh/config",
        Keywords(&["proxycommand", "localcommand", "knownhostscommand", "provider", "exec", "xauthlocation"]), "ssh runs a command"),
    runs("/etc/gitconfig ~/.gitconfig ~/.config/git/config /etc/vim/vimrc{,.local} ~/.vimrc ~/.vim/plugin/*.vim", Lines(lines::runs_tool_hook), "git or vim runs a command"),

    // Logins and rights
    grants("/etc/passwd", Parsed(accounts::passwd), "an account has unusual rights"),
    grants("/etc/shadow", Parsed(accounts::shadow), "an account has a new password"),
    grants("/etc/{group,gshadow}", Parsed(accounts::group), "an account is in a privileged group"),
    grants("/etc/sudoers /etc/sudoers.d/*", Parsed(accounts::sudoers), "sudo grants rights").names(WithoutDot),
    grants("/etc/{doas.conf,hosts.equiv} /etc/ssh/shosts.equiv /etc/security/capability.conf ~/.{rhosts,shosts,k5login}",
        Lines(|_| true), "this file grants access or rights"),
    grants("/etc/sudo.conf", Keywords(&["plugin", "path"]), "sudo loads other code").with_code(),
    grants("/{etc,usr/share,usr/local/share}/polkit-1/rules.d/*.rules /etc/polkit-1/localauthority/*/*.pkla
            /{etc,usr/lib}/userdb/*.{user,group}",
        Content, "this file grants rights"),
    grants("/etc/ssh/sshd_config /etc/ssh/sshd_config.d/*.conf", Parsed(ssh::server), "sshd grants access or runs a command"),
    grants("~/.ssh/authorized_keys{,2}", Parsed(ssh::keys), "an ssh key may log in").single_lines(),
    grants("/{etc,usr/lib}/pam.d/*", Parsed(pam::effects), "PAM runs other code or lets somebody in").names(WithoutDot).with_code(),
    grants("/usr/share/pam-configs/* /etc/security/namespace.init /etc/security/namespace.d/*", Content, "PAM uses this file")
        .names(NoBackups).with_code(),

    // The package manager
    runs("/etc/apt/apt.conf /etc/apt/apt.conf.d/*", Parsed(lines::apt), "apt runs a command, or installs unsigned packages").names(Apt),
    runs("/etc/apt/sources.list /etc/apt/sources.list.d/*.{list,sources}", Lines(lines::trusts_unsigned_source), "apt installs unsigned packages"),
    runs("/etc/apt/trusted.gpg /etc/apt/trusted.gpg.d/*.{gpg,asc}", Content, "apt trusts this key for every source"),
    // These keys count only for the sources that name them. Holdfast's own repository has one.
    runs("/etc/apt/keyrings/*.asc", Text, ""),
    runs("/etc/dpkg/dpkg.cfg /etc/dpkg/dpkg.cfg.d/* ~/.dpkg.cfg", Keywords(&["invoke", "status-logger"]), "dpkg runs a command as root"),
    runs("/etc/needrestart/needrestart.conf /etc/needrestart/conf.d/*.conf", Lines(lines::runs_needrestart_code), "needrestart runs Perl code as root after apt"),

    // Programs and libraries. The inventory looks at all others.
    runs("/usr/{,local/}{bin,sbin}/* ~/{,.local/}bin/* /usr/{,local/}lib/{,*-linux-gnu/}*.so /usr/local/lib/{,*-linux-gnu/}lib*
          /usr/lib/*-linux-gnu/{*,security/*} /usr/lib/{systemd,openssh,apt/methods}/* /usr/libexec/* /etc/alternatives/*", Binary, ""),

    // Storage and network
    runs("/etc/fstab", Lines(lines::mounts_over_system_folder), "a mount covers the system's files"),
    runs("/etc/{hostname,hosts,multipath.conf} /etc/iscsi/initiatorname.iscsi
          /etc/netplan/* /etc/systemd/network/*", Text, "").names(NoBackups),
    runs("/etc/lvm/lvm{,local}.conf", Lines(lines::runs_storage_helper), "LVM runs an unusual program as root"),
    grants("/etc/iscsi/iscsid.conf", Lines(lines::runs_storage_helper), "open-iscsi runs an unusual command as root").with_code(),
];
