//! Reads shell commands as far as that is possible without a shell (sh(1), bash(1)).
//!
//! A line of a start-up file is an effect unless it is known to be harmless.

use super::{Effect, Source, lines_of, pipes};
use crate::packages::Database;
use crate::path::{HostPath, SYSTEM_FOLDERS};
use crate::places::{Grammar, Place};
use std::collections::BTreeSet;

pub const LOCAL_FOLDERS: [&str; 4] = ["/usr/local/bin", "/usr/local/sbin", "/usr/games", "/usr/local/games"];
/// Maximum number of folders in which the commands of one file are looked for.
const MAX_PATH_FOLDERS: usize = 12;
pub const TEMPORARY_FOLDERS: [&str; 4] = ["/tmp", "/var/tmp", "/dev/shm", "/run/shm"];
/// Programs that start their argument.
const WRAPPERS: [&str; 9] = ["nice", "ionice", "nohup", "setsid", "env", "exec", "sudo", "timeout", "time"];
const SHELLS: [&str; 4] = ["sh", "bash", "dash", "zsh"];
/// Other programs that read their argument as code. A version may follow the name.
const INTERPRETERS: [&str; 6] = ["source", "python", "perl", "ruby", "php", "node"];
/// Programs that deliver code which nobody can read on the host.
const DOWNLOADERS: [&str; 4] = ["curl", "wget", "lwp-request", "base64"];
const KEYWORDS: [&str; 9] = ["if", "then", "else", "elif", "fi", "do", "done", "esac", "!"];
/// Commands that run nothing, as long as their line has no redirection and no substitution.
const HARMLESS_COMMANDS: [&str; 15] = [
    "umask", "ulimit", "shopt", "set", "setopt", "unset", "unalias", "echo", "test", "[", "true", ":",
    "mesg", "return", "stty",
];
/// Lines that Debian's .bashrc offers as comments.
const OFFERED_LINES: [&str; 2] = [r#"eval "$(dircolors)""#, r#"eval "$(dircolors -b)""#];
/// Variables that load or run code, whatever their value is. `*` stands for any text.
const CODE_VARIABLES: [&str; 27] = [
    "LD_*",
    "BASH_ENV",
    "BASH_FUNC*",
    "ENV",
    "ZDOTDIR",
    "IFS",
    "HOME",
    "PYTHONPATH",
    "PYTHONSTARTUP",
    "PYTHONHOME",
    "PERL5*",
    "PERLLIB",
    "RUBYOPT",
    "RUBYLIB",
    "NODE_OPTIONS",
    "NODE_PATH",
    "JAVA_TOOL_OPTIONS",
    "GCONV_PATH",
    "LESSOPEN",
    "LESSCLOSE",
    "OPENSSL_CONF",
    "APT_CONFIG",
    "GIT_CONFIG*",
    "GIT_EXEC_PATH",
    "SYSTEMD_UNIT_PATH",
    "SYSTEMD_GENERATOR_PATH",
    "VIMINIT",
];
/// Variables that hold a command.
const COMMAND_VARIABLES: [&str; 12] = [
    "*EDITOR",
    "VISUAL",
    "*PAGER",
    "SHELL",
    "BROWSER",
    "*ASKPASS",
    "GIT_SSH",
    "DAEMON",
    "*_COMMAND",
    "*_CMD",
    "*_SCRIPT",
    "*_HOOK",
];
const HARMLESS_VALUES: [&str; 15] = [
    "",
    "vi",
    "vim",
    "vim.basic",
    "vim.tiny",
    "editor",
    "nvim",
    "nano",
    "emacs",
    "mcedit",
    "less",
    "more",
    "cat",
    "bash",
    "history -a",
];
/// Arguments of the kernel that start a program.
const KERNEL_ARGUMENTS: [&str; 6] =
    ["init=", "systemd.run", "debug-shell", "debug_shell", "systemd.setenv", "LD_PRELOAD"];

/// The way in which a command uses a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Use {
    /// The file is read as code or as configuration.
    Read(String),
    Run(String),
    /// The file is an argument, which may be a program or data.
    Named(String),
}

impl Use {
    pub fn word(&self) -> &str {
        let (Use::Read(word) | Use::Run(word) | Use::Named(word)) = self;
        word
    }

    /// Returns the same use of the file at `path`.
    pub fn of(&self, path: &HostPath) -> Use {
        match self {
            Use::Read(_) => Use::Read(path.to_string()),
            Use::Run(_) => Use::Run(path.to_string()),
            Use::Named(_) => Use::Named(path.to_string()),
        }
    }

    fn program(self) -> Option<String> {
        match self {
            Use::Read(word) | Use::Run(word) => Some(word),
            Use::Named(_) => None,
        }
    }
}

pub fn is_system_folder(folder: &str) -> bool {
    SYSTEM_FOLDERS.contains(&folder)
}

/// Returns true for a folder of Debian's own PATH.
pub fn is_standard_folder(folder: &str) -> bool {
    is_system_folder(folder) || LOCAL_FOLDERS.contains(&folder)
}

fn base_name(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

pub fn is_shell(word: &str) -> bool {
    SHELLS.contains(&base_name(word))
}

/// Returns true for an option, a number, a keyword or a wrapper, which may precede a command's program.
pub fn is_prefix(word: &str) -> bool {
    word.starts_with(|c: char| c == '-' || c.is_ascii_digit())
        || KEYWORDS.contains(&word)
        || WRAPPERS.contains(&base_name(word))
}

pub fn is_interpreter(word: &str) -> bool {
    word == "."
        || is_shell(word)
        || INTERPRETERS.contains(&base_name(word).trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
}

/// Returns the program and the arguments of each command in a line, without its redirections.
fn commands(line: &str) -> Vec<Vec<Use>> {
    let line =
        line.replace(">&", ">").replace(['"', '\''], " ").replace("${HOME}", "~").replace("$HOME", "~");

    let command = |text: &str| {
        let mut uses = Vec::new();
        let mut is_read = false;
        for word in text.split(['<', '>']).next().unwrap_or_default().split_whitespace() {
            // Words after the program are its arguments. In `--option=value`, only the value can name a file.
            let has_program = !uses.is_empty();
            if has_program {
                let value = word.rsplit('=').next().unwrap_or(word);
                uses.push(Use::Named(value.to_owned()));
                continue;
            }

            // Assignments, options, keywords and wrappers may precede the program.
            if word.contains('=') {
                continue;
            }

            // After one of the system's interpreters, the program is a script that is read. A file elsewhere is neither
            // an interpreter nor a wrapper, even if it has the name of one, as in `. /opt/app/env`.
            let is_system_program = word.rsplit_once('/').is_none_or(|(folder, _)| is_system_folder(folder));
            if is_interpreter(word) && is_system_program {
                is_read = true;
            } else if !is_prefix(word) || !is_system_program && !word.starts_with('-') {
                uses.push(if is_read { Use::Read(word.into()) } else { Use::Run(word.into()) });
            }
        }
        uses
    };

    line.split([';', '|', '&', '(', ')', '{', '}', '`']).map(command).collect()
}

fn programs(line: &str) -> impl Iterator<Item = String> {
    commands(line).into_iter().flatten().filter_map(Use::program)
}

/// Returns the folders in which a file's commands may be found, apart from the system's own. They are the local ones, and
/// those that the file puts on a PATH.
pub fn path_folders(content: &[u8]) -> BTreeSet<HostPath> {
    let lines = Vec::from_iter(lines_of(content).filter(|line| line.text.contains("PATH")));
    let values =
        lines.iter().filter_map(|line| line.text.split_once("PATH")?.1.trim_start().strip_prefix('='));
    let words =
        values.filter_map(|value| value.split([' ', '\t', '"', '\'', ';']).find(|word| !word.is_empty()));
    let own =
        words.flat_map(|word| word.split(':')).filter(|it| it.starts_with('/') && !is_standard_folder(it));
    LOCAL_FOLDERS.into_iter().chain(own).take(MAX_PATH_FOLDERS).map(HostPath::new).collect()
}

/// Returns the files that a line names by their whole path or after a `cd`, and the bare names, which a PATH resolves.
/// A path that is read may have a `*`.
pub fn uses(line: &str) -> Vec<Use> {
    let mut uses = Vec::new();
    let mut folder = None;
    for command in commands(line) {
        match &command[..] {
            [Use::Run(program), Use::Named(path)] if program == "cd" => folder = Some(path.clone()),
            [Use::Run(program), .., Use::Named(path)] if base_name(program) == "run-parts" => {
                uses.push(Use::Read(format!("{}/*", path.trim_end_matches('/'))));
            }
            [first, ..] => {
                // After a `cd`, a relative program or script lies in that folder.
                uses.extend(folder.iter().filter_map(|folder| match first {
                    Use::Read(name) if !name.starts_with(['/', '~']) => {
                        Some(Use::Read(format!("{folder}/{name}")))
                    }
                    Use::Run(name) if name.contains('/') && !name.starts_with(['/', '~']) => {
                        Some(Use::Run(format!("{folder}/{name}")))
                    }
                    _ => None,
                }));
                uses.extend(command);
            }
            [] => {}
        }
    }

    // Keep only the full paths and the bare names of files that have no variable in them.
    uses.retain(|used| {
        let word = used.word();
        (word.starts_with('/') || word.starts_with("~/") || !word.contains('/'))
            && !word.contains(['$', '%'])
            && !word.ends_with('/')
    });
    uses
}

/// Returns the program whose download a line hands to an interpreter as code.
pub fn executed_download(line: &str) -> Option<String> {
    // A rule of udev has its command after a `=`.
    let program = &programs(&line.replace('=', ";")).find(|word| DOWNLOADERS.contains(&base_name(word)))?;
    let (before, after) = line.split_once(program)?;

    let reads_code = |stage: &str| {
        let words =
            stage.split([';', '&', ')', '>', '"', '\'', '#']).next().unwrap_or_default().split_whitespace();
        let mut words = words.skip_while(|word| {
            WRAPPERS.contains(&base_name(word)) || word.starts_with('-') || word.contains('=')
        });
        // An interpreter with a script of its own reads the download as data.
        words.next().is_some_and(is_interpreter)
            && words
                .next()
                .is_none_or(|word| ["-", "-x", "-e", "1", "2"].contains(&word) || word.starts_with("-s"))
    };
    let is_piped = after.replace("||", ";").split('|').skip(1).any(reads_code);

    // An interpreter may also get the download through a substitution, as in `sh -c "$(curl ...)"`.
    let outside = ["$(", "<(", "`"].iter().find_map(|opening| before.trim_end().strip_suffix(opening));
    let receiver =
        outside.and_then(|text| text.split([' ', '"', '\'', '=']).rfind(|word| !["", "-c"].contains(word)));

    // The line may also save the download, and then run that file.
    let saved = after
        .split([' ', ';', '&'])
        .skip_while(|word| !["-o", "-O", "-qO", "-so", ">"].contains(word))
        .nth(1);
    let is_saved_and_run = saved.is_some_and(|file| programs(line).any(|program| program == file));

    (is_piped || is_saved_and_run || receiver.is_some_and(|word| word == "eval" || is_interpreter(word)))
        .then(|| program.into())
}

/// Returns the program whose download or other output a line hands to an interpreter as code.
pub fn hidden_code(line: &str) -> Option<String> {
    executed_download(line).or_else(|| pipes::executed_output(line))
}

/// Returns a program of the line together with the reason why no administrator would run it in this way.
pub fn suspicion(line: &str) -> Option<(String, &'static str)> {
    if let Some(program) = hidden_code(line) {
        return Some((program, ", and executes what it delivers"));
    } else if line.contains("/dev/tcp/") && line.contains("sh -i") {
        return Some(("a shell".into(), ", which takes its orders from the network"));
    }
    let after_cd = uses(line).into_iter().filter_map(Use::program);
    programs(line).chain(after_cd).filter(|word| word.starts_with('/')).find_map(|word| {
        let path = HostPath::new(&word);
        let is_disguised = path.as_str().starts_with("/etc/cron.")
            && Place::of(&path)
                .is_some_and(|place| matches!(place.grammar, Grammar::Program) && !place.is_read(&path));
        match path.is_within_any(&TEMPORARY_FOLDERS) {
            true => Some((word, ", from a temporary folder")),
            false => is_disguised
                .then_some((word, ", which hides among the periodic jobs under a name that run-parts skips")),
        }
    })
}

/// Returns the program that describes a command, and a remark on it. The arguments may be secret, and so may
/// everything that needs a shell to read.
pub fn describe(command: &str) -> (String, &'static str) {
    let public = Vec::from_iter(programs(
        command.split(['"', '\'', '\\', '%', '$', '#', '`']).next().unwrap_or_default(),
    ));
    let first = public.iter().find(|word| !["cd", "test", "[", "command"].contains(&word.as_str()));
    let (program, why) =
        suspicion(command).map_or((first.cloned(), ""), |(program, why)| (Some(program), why));
    (program.filter(|word| public.contains(word)).unwrap_or("a command".into()), why)
}

/// Splits a line into commands and their words, without quotes. Returns `None` if the line redirects, substitutes a
/// command, or goes on in the next line.
pub fn simple_commands(line: &str) -> Option<Vec<Vec<String>>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut chars = line.chars().peekable();

    while let Some(character) = chars.next() {
        // `quote` is the quote character that is open, and `word` is the unfinished word.
        match (quote, character) {
            (Some(open), _) if character == open => quote = None,
            (Some('\''), _) => word.get_or_insert_default().push(character),
            (None, '&' | '|') if chars.next_if_eq(&character).is_some() => {
                words.extend(word.take());
                commands.push(std::mem::take(&mut words));
            }
            (_, '`') | (None, '<' | '>' | '(' | ')' | '|' | '&') => return None,
            (_, '$')
                if chars
                    .peek()
                    .is_some_and(|next| "([".contains(*next) || quote.is_none() && *next == '\'') =>
            {
                return None;
            }
            (_, '\\') => word.get_or_insert_default().extend([character, chars.next()?]),

            // An opening quote begins a word, even if the word stays empty.
            (None, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None, ' ' | '\t' | ';') => {
                words.extend(word.take());
                if character == ';' {
                    commands.push(std::mem::take(&mut words));
                }
            }
            _ => word.get_or_insert_default().push(character),
        }
    }

    words.extend(word);
    commands.push(words);

    // Some expansions assign a variable, or run the code in one.
    let expands = |word: &String| {
        word.split("${")
            .skip(1)
            .any(|rest| rest.split('}').next().is_some_and(|inner| inner.contains(['=', '@', '!', '['])))
    };
    let is_simple = quote.is_none() && !commands.iter().flatten().any(expands);
    is_simple.then_some(commands)
}

/// Returns true if a variable with this value changes which code runs.
pub fn is_code_variable(name: &str, value: &str) -> bool {
    let is_one_of =
        |patterns: &[&str]| patterns.iter().any(|pattern| crate::places::matches_name(pattern, name));
    let is_plain_command = |value: &str| {
        let (folder, name) = value.rsplit_once('/').unwrap_or(("/bin", value));
        is_system_folder(folder) && HARMLESS_VALUES.contains(&name)
    };

    match name {
        _ if ["$(", "`", r"\044", r"\140"].iter().any(|code| value.contains(code))
            || is_one_of(&CODE_VARIABLES) =>
        {
            true
        }
        "PATH" => !is_harmless_path(value),
        "SSHD_OPTS" => value.contains("-o") || value.contains("-f"),
        _ if name.starts_with("GRUB_CMDLINE") => {
            KERNEL_ARGUMENTS.iter().any(|argument| value.contains(argument))
        }
        _ if is_one_of(&COMMAND_VARIABLES) => !is_plain_command(value),
        // The options of a service may name a program.
        _ => {
            is_one_of(&["*OPTS", "*OPTIONS", "*ARGS"])
                && TEMPORARY_FOLDERS.iter().any(|folder| value.contains(&format!("{folder}/")))
        }
    }
}

/// Returns true if no folder of a PATH can take the place of the system's programs.
fn is_harmless_path(value: &str) -> bool {
    let value = value.replace("${PATH}", "$PATH").replace("${HOME}", "~").replace("$HOME", "~");
    let mut is_behind = false;
    value.split(':').all(|folder| {
        is_behind |= ["$PATH", "/usr/bin"].contains(&folder);
        let is_appended = is_behind
            && folder.starts_with(['/', '~'])
            && !HostPath::new(folder).is_within_any(&TEMPORARY_FOLDERS);
        is_appended || is_standard_folder(folder) || ["$PATH", "~/bin", "~/.local/bin"].contains(&folder)
    })
}

/// Returns the name and the value of an assignment.
fn assignment(word: &str) -> Option<(&str, &str)> {
    let (name, value) = word.split_once('=')?;
    let name = name.trim_end_matches('+');
    (!name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'))
        .then_some((name, value))
}

/// Returns true if an alias only adds options to a command, or has a name that no command has.
fn is_harmless_alias(database: &Database, word: &str) -> bool {
    let Some((name, value)) = word.split_once('=') else { return true };
    let is_option = |word: &str| {
        let is_flag = word.starts_with('-') && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        is_flag || ["$LS_OPTIONS", "--color=auto", "--color=always"].contains(&word)
    };
    let mut words = value.split_whitespace();
    let first = words.next().unwrap_or_default();
    let is_command = database.has_program(name)
        || ["cd", "exit", "logout", "history", "sudo", "su", "ssh", "passwd"].contains(&name);
    match is_command {
        true => (first == name || ["vim", "less"].contains(&first)) && words.all(is_option),
        false => {
            programs(value).all(|program| !program.contains('/'))
                && !value.contains(['`', '>', '&'])
                && !value.contains("$(")
        }
    }
}

fn is_harmless(database: &Database, line: &str) -> bool {
    let is_plain =
        |word: &String| assignment(word).is_some_and(|(name, value)| !is_code_variable(name, value));
    let is_harmless = |words: &Vec<String>| match &words
        [words.iter().take_while(|word| KEYWORDS.contains(&word.as_str())).count()..]
    {
        [first, rest @ ..] if ["export", "readonly"].contains(&first.as_str()) => {
            rest.iter().all(|word| is_plain(word) || !word.contains(['=', '$']))
        }
        [first, rest @ ..] if first == "alias" => rest.iter().all(|word| is_harmless_alias(database, word)),
        // bash evaluates the index of an array, even in a test.
        [first, rest @ ..] if HARMLESS_COMMANDS.contains(&first.as_str()) => {
            !rest.iter().any(|word| word.contains("$(") || word.contains('`'))
        }
        words => words.iter().all(is_plain),
    };
    OFFERED_LINES.contains(&line)
        || simple_commands(line).is_some_and(|commands| commands.iter().all(is_harmless))
}

/// Returns the effects of a file that a shell reads.
pub fn effects(source: &Source<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    let mut goes_on = false;
    let lines = Vec::from_iter(lines_of(source.content));
    let texts = pipes::here_texts(&Vec::from_iter(lines.iter().map(|line| line.text.as_str())));
    for (line, is_text) in lines.iter().zip(texts) {
        if goes_on || !is_harmless(source.host.database, &line.text) {
            effects.push(if is_text { line.effect() } else { line.effect().running(&line.text) });
        }
        goes_on = line.text.ends_with('\\');
    }
    effects
}

/// Returns true for a line of environment.d(5) or pam_env.conf(5) that changes which code runs.
pub fn environment(line: &str) -> bool {
    let line = line.strip_prefix("export ").unwrap_or(line).trim_start().replace(['"', '\''], "");
    let (name, rest) = line.split_once(['=', ' ', '\t']).unwrap_or((&line, ""));
    match rest.contains("DEFAULT=") || rest.contains("OVERRIDE=") {
        true => rest
            .split_whitespace()
            .filter_map(|word| word.split_once('='))
            .any(|(_, value)| is_code_variable(name, value)),
        false => is_code_variable(name, rest.trim_start_matches([' ', '\t', '='])),
    }
}
