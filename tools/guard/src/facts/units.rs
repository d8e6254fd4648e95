//! The effects of systemd's units, and of the files of D-Bus and desktops that have the same syntax.
//! Sources: systemd.syntax(7), systemd.service(5), systemd.exec(5) and systemd.timer(5).

use super::shell::{self, Use};
use super::{Effect, Line, Source, lines_of, readings};

/// Keys that give a service other files or more rights than its package meant.
const RIGHTS_KEYS: [&str; 10] = [
    "RootDirectory",
    "RootImage",
    "BindPaths",
    "BindReadOnlyPaths",
    "MountImages",
    "ExtensionImages",
    "ExtensionDirectories",
    "AmbientCapabilities",
    "SupplementaryGroups",
    "StandardInputText",
];

/// Returns true for a text that names the unit which opens a root shell without a password.
pub fn opens_root_shell(text: &str) -> bool {
    text.contains("debug-shell")
}

fn setting(line: &Line) -> Option<(&str, &str)> {
    line.text.split_once('=').map(|(key, value)| (key.trim(), value.trim()))
}

/// Returns the settings of a systemd unit or drop-in that run code, widen its rights, or trigger another unit. The unit's
/// user is part of their identity, so a command counts as new when its user changes.
pub fn effects(source: &Source<'_>) -> Vec<Effect> {
    let lines = readings(lines_of(source.content).filter(|line| !line.text.starts_with(';')));
    let lines = Vec::from_iter(lines.into_iter().map(|(line, _)| line));
    let user = lines.iter().filter_map(setting).rfind(|(key, _)| *key == "User").map(|(_, user)| user);
    let name = source.path.split().1;

    // Each description begins with the words that the file's place supplies.
    let runs = source.host.homes.place(source.path).map_or("", |place| place.text);

    let effect = |line: &Line| {
        let (key, value) = setting(line)?;
        let effect = line.effect_of(format!("{} {key}={value}", user.unwrap_or_default()));
        let saying = |text: &str| Some(effect.clone().saying(format!("{runs} {text}")));

        let is_trigger = match key {
            "Unit" | "Service" => true,
            // A drop-in only changes the schedule of a unit that was judged by itself.
            _ => {
                name.ends_with(".timer") && key.starts_with("On")
                    || name.ends_with(".path") && key.starts_with(['P', 'D'])
                    || name.ends_with(".socket") && key.starts_with("Listen")
            }
        };

        match key {
            "User" if name.ends_with(".conf") && ["", "root", "0"].contains(&value) => {
                saying("this service as root")
            }
            _ if value.is_empty() => None,
            _ if key.starts_with("Exec") && key != "ExecPaths" => {
                // Strip the prefixes with which systemd modifies a command.
                let command = value.trim_start_matches(['@', '-', ':', '+', '!']).replace("%h", "~");
                let (program, why) = shell::describe(&command);
                saying(&format!("{program}{why}")).map(|effect| effect.running(&command))
            }
            "Environment" | "DefaultEnvironment" | "ManagerEnvironment" => {
                let words = shell::simple_commands(value).map(|commands| commands.concat());
                let is_code = words.is_none_or(|words| words.iter().any(|word| shell::environment(word)))
                    || value.contains('\\');
                saying("a variable that changes which code runs").filter(|_| is_code)
            }
            "EnvironmentFile"
                if value
                    .trim_start_matches('-')
                    .strip_prefix("/etc/default/")
                    .is_none_or(|name| name.contains(['/', '.'])) =>
            {
                saying("this service with the variables of a file").map(|effect| Effect {
                    uses: vec![Use::Read(value.trim_start_matches('-').into())],
                    ..effect
                })
            }
            "Where"
                if crate::path::HostPath::new(value)
                    .is_within_any(&["/etc", "/usr", "/bin", "/sbin", "/lib", "/root"]) =>
            {
                saying("a mount over the system's files")
            }
            _ if RIGHTS_KEYS.contains(&key) => saying("this service with other files or more rights"),
            _ if opens_root_shell(value) && key != "Documentation" => {
                saying("a root shell without a password")
            }
            // The schedule is not part of a trigger's identity, so a changed schedule causes no finding.
            _ if is_trigger => {
                saying("another unit when this one fires").map(|effect| match key.starts_with("On") {
                    true => Effect { identity: "timer".into(), ..effect },
                    false => effect,
                })
            }
            _ => None,
        }
    };

    lines.iter().filter_map(effect).collect()
}
