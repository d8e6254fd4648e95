//! Checks that the commands mentioned in messages and in the manual exist.

use clap::Command;
use std::path::{Path, PathBuf};

/// Returns the files at or below `path` that have this extension, except for tests.
fn files(path: &Path, extension: &str) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("tests")) {
        Vec::new()
    } else if path.is_dir() {
        path.read_dir().unwrap().flat_map(|entry| files(&entry.unwrap().path(), extension)).collect()
    } else if path.extension().is_some_and(|found| found == extension) {
        vec![path.to_owned()]
    } else {
        Vec::new()
    }
}

/// Returns the arguments of each `holdfast` command in backticks or, for Markdown, in a code block.
fn mentions(text: &str, is_markdown: bool) -> Vec<String> {
    let text = text.replace("\\\n", " ").replace("///", "").replace("//!", "");
    let quoted = text.split("`holdfast").skip(1).filter(|rest| rest.starts_with([' ', '\n']));
    let mut found: Vec<String> = quoted.filter_map(|rest| rest.split('`').next()).map(String::from).collect();
    if !is_markdown {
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
            let Some(argument) = command.get_arguments().find(|a| a.get_long() == name) else {
                return Some(word);
            };
            // Skip a value that would be mistaken for a subcommand.
            if command.has_subcommands() && argument.get_action().takes_values() && !option.contains('=') {
                words.next();
            }
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else if command.has_subcommands() && command.get_positionals().next().is_none() {
            // Nothing after a placeholder, such as `{}` or `COMMAND`, can be checked.
            return word.starts_with(|c: char| c.is_ascii_lowercase()).then_some(word);
        }
    }
    None
}

#[test]
fn mentioned_commands_and_options_exist() {
    let mut grammar = crate::grammar::tree();
    // Add the global options and `--help` to every subcommand.
    grammar.build();
    assert_eq!(unknown_word(&grammar, "alarm target ring"), Some("ring"));
    assert_eq!(unknown_word(&grammar, "vm rm web --really"), Some("--really"));
    assert_eq!(unknown_word(&grammar, "--dir one vm rm web --yes --json | jq --tab"), None);

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut wrong = Vec::new();
    for (place, extension) in
        [("core", "rs"), ("shell", "rs"), ("bin/holdfast", "rs"), ("README.md", "md"), ("docs/manual", "md")]
    {
        let mut checked = 0;
        for file in files(&root.join(place), extension) {
            for mention in mentions(&std::fs::read_to_string(&file).unwrap(), extension == "md") {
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
