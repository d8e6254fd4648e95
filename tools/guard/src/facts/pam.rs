//! The effects of PAM's configuration (pam.conf(5), pam-auth-update(8)).

use super::shell::Use;
use super::{Effect, Line, Source, fingerprint, lines_of, packaged, readings};
use std::collections::BTreeSet;

/// Modules that only refuse, count or set limits.
const RESTRICTING_MODULES: [&str; 13] = [
    "deny",
    "faillock",
    "faildelay",
    "pwquality",
    "pwhistory",
    "access",
    "time",
    "limits",
    "umask",
    "nologin",
    "wheel",
    "mkhomedir",
    "lastlog",
];

const PASSWORD_MODULES: [&str; 5] = ["unix", "sss", "ldap", "krb5", "winbind"];
const COMMON_FILES: [&str; 5] =
    ["common-auth", "common-account", "common-password", "common-session", "common-session-noninteractive"];

/// Returns a rule's words. pam-auth-update computes the lengths of jumps, so they are all alike here.
fn normal(words: &[&str]) -> String {
    let text = words.join(" ").replace("=end", "=1");
    let (control, rest) = text.split_once(']').unwrap_or(("", &text));
    let control = control.replace(|c: char| ('1'..='9').contains(&c), "1");
    format!("{control} {rest}").trim().to_owned()
}

/// Returns the rules of the packaged profiles, from which the files common-* are generated.
fn profile_rules(source: &Source<'_>) -> BTreeSet<String> {
    let profiles = source
        .host
        .database
        .templates("pam-configs")
        .iter()
        .filter_map(|path| packaged(source.host, path)?.content);
    let mut rules = BTreeSet::new();
    for profile in profiles {
        let mut step = String::new();
        for line in lines_of(&profile) {
            match line.text.split_once(':').filter(|(field, _)| !field.contains([' ', '\t'])) {
                Some((field, _)) => step = field.split('-').next().unwrap_or_default().to_lowercase(),
                None => _ = rules.insert(normal(&[&[step.as_str()], &line.words()[..]].concat())),
            }
        }
    }
    rules
}

/// Returns the rules of a PAM file that could let someone in, and reports a password check that has disappeared. A rule is
/// stock, and so no finding, if the installed PAM profiles generate it.
pub fn effects(source: &Source<'_>) -> Vec<Effect> {
    let name = source.path.split().1;
    let mut effects = Vec::new();
    let generated = if name.starts_with("common-") { profile_rules(source) } else { BTreeSet::new() };
    let mut has_denied = false;
    let mut authenticates = false;
    let without_comment =
        |line: Line| Line { text: line.text.split('#').next().unwrap_or_default().trim_end().into(), ..line };

    for (line, is_whole) in &readings(lines_of(source.content).map(without_comment)) {
        let words = line.words();
        let rule = normal(&line.words());
        let step = words.first().map(|step| step.trim_start_matches('-').to_lowercase()).unwrap_or_default();

        // Take the module's short name. A module with a path or an unusual name becomes "/", which no list contains.
        let module = words
            .iter()
            .find_map(|word| word.strip_suffix(".so"))
            .map(|name| name.strip_prefix("pam_").unwrap_or("/"));

        let is_required = words.get(1).is_some_and(|control| ["required", "requisite"].contains(control));
        has_denied |= step == "auth" && is_required && module == Some("deny");
        authenticates |= *is_whole
            && (words == ["@include", "common-auth"]
                || step == "auth" && module.is_some_and(|it| PASSWORD_MODULES.contains(&it)));

        let is_harmless = match module {
            None => {
                matches!(words[..], ["@include", file] if COMMON_FILES.contains(&file))
            }
            // The usual stack jumps over pam_deny if the password was right.
            Some("permit") if step == "auth" => has_denied && is_required,
            Some("permit") => name.starts_with("common-"),
            Some("unix") if step == "password" => true,
            Some(module) => {
                let can_only_refuse = is_required && !words.contains(&"trust");
                RESTRICTING_MODULES.contains(&module) && (can_only_refuse || step == "session")
            }
        };

        if !is_harmless {
            effects.push(Effect {
                is_stock: generated.contains(&rule) || generated.contains(&format!("{rule} nullok")),
                uses: uses(line),
                ..line.effect_of(rule)
            });
        }
    }

    // Record the password check as a stock effect, so that the history shows when it is removed.
    let asks = Effect { identity: "asks for a password".into(), is_stock: true, ..Effect::default() };
    if authenticates {
        effects.push(asks);
    } else if source.history.has_stock(&fingerprint(source.path, &asks.identity)) {
        let text = "the rule that checks the password is gone";
        effects.push(Effect { identity: text.into(), ..Effect::default() }.saying(text.into()));
    }
    effects
}

/// Returns the module, the program of pam_exec, or the included file that a rule names by its path.
fn uses(line: &Line) -> Vec<Use> {
    line.words().into_iter().filter(|word| word.starts_with('/')).map(|path| Use::Read(path.into())).collect()
}
