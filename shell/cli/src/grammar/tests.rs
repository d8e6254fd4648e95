//! Walks the command tree and checks its grammar. A noun is a command that has subcommands.

use super::*;
use std::collections::BTreeSet;

const VERBS: [&str; 5] = ["create", "ls", "show", "set", "rm"];
const ALL: &str = "create ls show set rm";

/// The nouns that lack common verbs, with those verbs and the reason.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    ("vm cloud-init", "create ls rm", "a VM has at most one, and `vm disk rm` removes its seed"),
    ("vm snapshot", "set", "a snapshot never changes"),
    ("volume snapshot", "set", "a snapshot never changes"),
    ("vm snapshot-schedule", "create ls", "a VM has at most one"),
    ("volume snapshot-schedule", "create ls", "a volume has at most one"),
    ("ha", "create ls rm", "the cluster always has exactly one"),
    ("disk", "set", "its only setting is the pool, which its copies belong to"),
    ("backup", "set", "a backup never changes"),
    ("bin", "create set", "`rm` of another noun makes an entry, which has no settings"),
    ("alarm", "create set rm", "the cluster raises and ends alarms"),
    ("alarm mute", "set", "a mute records who has silenced what; a second mute extends it"),
    ("task", "create set rm", "other commands start tasks, and a cancelled task stays listed"),
    ("join-token", "show set", "`ls` shows all of it, and a secret that was handed out must not gain time"),
    ("host", "create", "a host makes its own key, so `init` and `join` run on that host"),
    ("domain", "create set rm", "a domain exists while `host set` has put a host into it"),
    ("cluster", "create ls rm", "`init` creates it, and a host belongs to only one"),
    ("cpu", "create ls set rm", "the baseline is computed from the hosts"),
    ("config", ALL, "it is a file that the operator edits"),
    ("grant", "set", "another role or tag is another grant"),
    ("login-policy", "create ls rm", "the cluster always has exactly one"),
    ("credential", "create show set rm", "it lists the objects of other nouns"),
    ("api-token", "set", "a secret that was handed out must not gain rights or time"),
    ("admin-token", ALL, "the cluster always has exactly one, and the API never returns it"),
    ("certificate", "create ls", "the cluster has at most one"),
    ("chap", "create ls", "`set` creates an account, and `show` lists all"),
    ("trust", "create ls set rm", "the keys can only be replaced together"),
    ("guard", ALL, "it is a tool, not an object"),
    ("diagnose", ALL, "it is a tool, not an object"),
    ("diagnose rule", "create set rm", "rules are files that the operator edits"),
];

/// The lists of `set` commands that have no `--add-` and `--remove-` options, with the reason.
const PLAIN_LISTS: [(&str, &str); 10] = [
    ("boot", "it is an order"),
    ("cdrom", "each position is a drive"),
    ("except", "--add-vms and --remove-vms edit it"),
    ("except-volumes", "--add-volumes and --remove-volumes edit it"),
    ("except-images", "--add-images and --remove-images edit it"),
    ("allow", "it adds"),
    ("deny", "it removes"),
    ("narrow", "it removes, and nothing adds"),
    ("ssh-key", "`vm cloud-init set` replaces all the data"),
    ("name-servers", "`vm cloud-init set` replaces all the data"),
];

/// Returns every noun with its path, in the order of `--help`.
fn nouns(root: &Command) -> Vec<(String, &Command)> {
    fn below(path: String, command: &Command) -> Vec<(String, &Command)> {
        let deeper = visible(command).flat_map(|child| below(format!("{path} {}", child.get_name()), child));
        command.has_subcommands().then(|| (path.clone(), command)).into_iter().chain(deeper).collect()
    }
    let names = GROUPS.iter().flat_map(|(_, names)| *names);
    names.flat_map(|name| below(name.to_string(), root.find_subcommand(name).expect(name))).collect()
}

#[test]
fn every_noun_has_the_common_verbs_in_both_spellings_or_a_reason() {
    let root = tree();
    let mut lacking = Vec::new();
    for (path, noun) in nouns(&root) {
        let verb = |word| noun.find_subcommand(word).map(Command::get_name);
        for (one, other) in [("create", "add"), ("ls", "list"), ("rm", "delete")] {
            assert_eq!(verb(one), verb(other), "{path}");
        }

        let missing = Vec::from_iter(VERBS.into_iter().filter(|word| verb(word).is_none())).join(" ");
        lacking.extend((!missing.is_empty()).then(|| format!("{path}: {missing}")));

        assert!(!path.ends_with('s'), "{path} must be singular");
        // `diagnose` takes paths, so a folder named `rule` can be given as `./rule`.
        assert!(
            noun.get_positionals().next().is_none() || path == "diagnose",
            "{path} takes a verb for a name"
        );
    }

    let excused = BTreeSet::from_iter(EXCEPTIONS.iter().map(|(noun, verbs, _)| format!("{noun}: {verbs}")));
    let lacking = BTreeSet::from_iter(lacking);
    assert_eq!(
        Vec::from_iter(lacking.symmetric_difference(&excused)),
        [""; 0],
        "add the verb, or mend EXCEPTIONS"
    );
}

#[test]
fn no_option_is_a_verb_and_every_list_can_be_edited() {
    for (path, noun) in nouns(&tree()) {
        for verb in visible(noun) {
            let has = |long: &str| verb.get_arguments().any(|option| option.get_long() == Some(long));
            assert!(
                !["rm", "ls", "list", "off"].into_iter().any(has),
                "{path} {verb} hides a verb in an option"
            );
            let lists = verb.get_arguments().filter(|it| matches!(it.get_action(), clap::ArgAction::Append));
            for long in lists.filter_map(clap::Arg::get_long).filter(|_| verb.get_name() == "set") {
                let list = long.trim_start_matches("add-").trim_start_matches("remove-");
                let is_editable =
                    ["", "add-", "remove-"].iter().all(|prefix| has(&format!("{prefix}{list}")));
                assert!(
                    is_editable || PLAIN_LISTS.iter().any(|(plain, _)| *plain == long),
                    "{path} set --{long}"
                );
            }
        }
    }
}

#[test]
fn the_help_begins_with_virtual_machines_and_lists_every_command_once() {
    let help = tree().render_help().to_string();
    assert!(help.contains("<COMMAND>\n\nVirtual machines:\n  vm "), "{help}");
    for command in visible(&tree()) {
        assert_eq!(help.matches(&format!("\n  {command} ")).count(), 1, "give {command} a place in GROUPS");
    }
}

#[test]
fn a_mistyped_command_gets_a_suggestion() {
    for (line, expected) in [
        ("node ls", "did you mean `holdfast host`?"),
        ("--dir one vm reboot web", "did you mean `holdfast vm restart`?"),
        ("volme ls", "did you mean `holdfast volume`?"),
        ("vm snapshots web", "did you mean `holdfast vm snapshot`?"),
        ("snapshot ls", "did you mean `holdfast vm snapshot` or `holdfast volume snapshot`?"),
        ("console", "did you mean `holdfast web-console` or `holdfast vm console`?"),
        ("vm snapshot web ls", "continue `holdfast vm snapshot` with one of create, ls, show, rm"),
        ("vm rm web --froce", "did you mean `--force`?"),
    ] {
        let words = Vec::from_iter(line.split(' ').map(String::from));
        let error = tree().no_binary_name(true).try_get_matches_from(&words).expect_err(line);
        assert_eq!(suggestion(&tree(), &error, &words).as_deref(), Some(expected));
    }
}

#[test]
fn the_manual_has_the_table_of_nouns_and_verbs() {
    let mut table = String::from("|---|---|---|\n");
    for (path, noun) in nouns(&tree()) {
        let common =
            Vec::from_iter(VERBS.iter().filter_map(|verb| noun.find_subcommand(verb)).map(Command::get_name));
        let verbs = visible(noun).filter(|child| !child.has_subcommands()).map(Command::get_name);
        let mut own = Vec::from_iter(verbs.filter(|verb| !common.contains(verb)));
        own.sort_unstable();
        if common.len() + own.len() > 0 {
            table += &format!("| `{path}` | {} | {} |\n", common.join(", "), own.join(", "));
        }
    }
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/manual/commands.md"));
    assert!(
        manual.unwrap().contains(&format!("{table}\n")),
        "put this table into docs/manual/commands.md:\n{table}"
    );
}
