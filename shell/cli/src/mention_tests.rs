//! Checks that the commands mentioned in messages, the console and the manual exist, and that the server names no flags.

use clap::Command;
use std::path::{Path, PathBuf};

/// Returns the files at or below `path` that have this extension, except for tests.
fn files(path: &Path, extension: &str) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("tests")) {
        Vec::new()
    } else if path.is_dir() {
        path.read_dir().unwrap().flat_map(|entry| files(&entry.unwrap().path(), extension)).collect()
    } else if path.extension().unwrap_or_default() == extension {
        vec![path.to_owned()]
    } else {
        Vec::new()
    }
}

/// Returns the arguments of each `holdfast` command in backticks or, for Markdown and scripts, in an indented or fenced line.
fn mentions(text: &str, has_code_lines: bool) -> Vec<String> {
    let text = text.replace("\\\n", " ").replace("///", "").replace("//!", "");
    // The console has its own ways to quote a command.
    let text =
        text.replace("\\`", "`").replace("<code>", "`").replace("</code>", "`").replace(['“', '”'], "`");
    let quoted = text.split("`holdfast").skip(1).filter(|rest| rest.starts_with([' ', '\n']));
    let mut found: Vec<String> = quoted.filter_map(|rest| rest.split('`').next()).map(String::from).collect();
    if !has_code_lines {
        return found;
    }
    let mut is_fenced = false;
    for line in text.lines() {
        is_fenced ^= line.trim_start().starts_with("```");
        if is_fenced || line.starts_with("    ") {
            for (at, name) in line.match_indices("holdfast ") {
                let before = line[..at].trim().trim_end_matches("sudo").trim_end();
                if before.is_empty() || before.ends_with(['$', '#', '|', '&', ';', '(']) {
                    found.push(line[at + name.len()..].to_owned());
                }
            }
        }
    }
    found
}

/// Returns the first word that is not a subcommand or long option of the command before it.
fn unknown_word<'a>(mut command: &Command, arguments: &'a str) -> Option<&'a str> {
    // The words after `--` belong to another program.
    let arguments = arguments.split(" -- ").next()?.split(['|', '&', ';', '#', '(', ')']).next()?;
    let mut words = arguments.split_whitespace().map(|word| word.trim_matches(['[', ']', ',']));
    while let Some(word) = words.next() {
        if let Some(option) = word.strip_prefix("--") {
            let name = option.split('=').next();
            let Some(argument) = command.get_arguments().find(|a| {
                a.get_long_and_visible_aliases().into_iter().flatten().any(|long| Some(long) == name)
            }) else {
                return Some(word);
            };
            // Skip a value that would be mistaken for a subcommand.
            if command.has_subcommands() && argument.get_action().takes_values() && !option.contains('=') {
                words.next();
            }
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else if word.parse::<u16>().is_ok() {
            // The script `x` puts the number of a host before the command.
        } else if command.has_subcommands() && command.get_positionals().next().is_none() {
            // Nothing after a placeholder, such as `{}` or `COMMAND`, can be checked.
            return word.starts_with(|c: char| c.is_ascii_lowercase()).then_some(word);
        }
    }
    None
}

/// Checks that the `holdfast` command lines in the places listed below use only existing subcommands and options.
#[test]
fn mentioned_commands_and_options_exist() {
    let mut grammar = crate::grammar::tree();
    // Add the global options and `--help` to every subcommand.
    grammar.build();

    // First prove that `unknown_word` finds mistakes, and ignores the words after a pipe.
    assert_eq!(unknown_word(&grammar, "alarm target ring"), Some("ring"));
    assert_eq!(unknown_word(&grammar, "vm rm web --really"), Some("--really"));
    assert_eq!(unknown_word(&grammar, "--dir one vm rm web --yes --json | jq --tab"), None);

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut wrong = Vec::new();
    for (place, extension) in [
        ("core", "rs"),
        ("shell", "rs"),
        ("bin", "rs"),
        ("tools", "rs"),
        ("console/src", "tsx"),
        ("tasks", "sh"),
        ("README.md", "md"),
        ("docs/manual", "md"),
    ] {
        let mut checked = 0;
        // Markdown and the scripts of `./x` also have commands in lines of code, outside backticks.
        let has_code_lines = matches!(extension, "md" | "sh");
        for file in files(&root.join(place), extension) {
            for mention in mentions(&std::fs::read_to_string(&file).unwrap(), has_code_lines) {
                checked += 1;
                if let Some(word) = unknown_word(&grammar, &mention) {
                    wrong.push(format!("{}: {word:?} in `holdfast {}`", file.display(), mention.trim()));
                }
            }
        }
        assert!(checked > 0, "found no commands in {place}");
    }

    assert!(wrong.is_empty(), "unknown subcommands or options:\n{}", wrong.join("\n"));
}

/// Returns the string literals that name a flag in a sentence, outside a whole command in backticks.
fn sentences_with_flags(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.replace("\\\\", "").replace("\\\"", "").replace("'\"'", "");
    let is_flag = |word: &str| {
        word.trim_start_matches('(').starts_with("--") && !word.ends_with('-') && !word.contains('=')
    };
    let names_flag = |(at, part): (usize, &str)| match at % 2 {
        0 => part.split(' ').any(is_flag),
        _ => part.starts_with("--"),
    };
    let is_sentence = |text: &&str| text.contains(' ') && !text.starts_with("holdfast ");
    let sentences = code.split('"').skip(1).step_by(2).filter(is_sentence);
    sentences.filter(|text| text.split('`').enumerate().any(names_flag)).map(String::from).collect()
}

#[test]
fn the_servers_messages_name_fields_instead_of_flags() {
    let sample = r#"f("add --force", "use `--now`", "use `force`", "run `holdfast vm rm --now`", "--quiet")"#;
    assert_eq!(sentences_with_flags(sample), ["add --force", "use `--now`"]);

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let places = "core/alarm core/backup core/cluster core/director core/health core/procedures \
        core/settings core/vm shell/backup shell/bridges shell/subprocess \
        shell/host shell/storage shell/access shell/image-files shell/vms shell/imports shell/backups \
        shell/observe shell/operations shell/server shell/worker";
    let mut wrong = Vec::new();
    for place in places.split(' ') {
        let sources = files(&root.join(place), "rs");
        assert!(!sources.is_empty(), "{place} has no sources");
        for file in sources {
            let found = sentences_with_flags(&std::fs::read_to_string(&file).unwrap());
            wrong.extend(found.iter().map(|text| format!("{}: {text}", file.display())));
        }
    }
    assert!(wrong.is_empty(), "write the request's field in backticks instead:\n{}", wrong.join("\n"));
}
