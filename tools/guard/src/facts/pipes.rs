//! Finds a shell or another interpreter that reads its code from a program. The end of a pipe decides, whichever
//! program fills it, because nobody can read that code on the host.
//!
//! Quoted text is data, unless a shell gets it with `-c`. This is no full parser of the shell's language.

use super::shell::{is_interpreter, is_prefix, is_shell};

/// The option that leaves a shell reading its standard input, whatever words follow.
const INPUT_OPTION: char = 's';
/// The option after which a shell takes its code from the next word.
const CODE_OPTION: char = 'c';
/// Programs besides the interpreters that run their input as commands.
const RUNNERS: [&str; 8] = ["at", "batch", "crontab", "su", "sudo", "ssh", "chroot", "eval"];

/// Returns the program whose output a line hands to an interpreter as code.
pub fn executed_output(line: &str) -> Option<String> {
    let in_arguments = || code_arguments(line).find_map(piped_to_interpreter);
    piped_to_interpreter(line).or_else(in_arguments).or_else(|| substituted(line))
}

/// Returns true if a script is in the shell's language. Without a first line that says otherwise, a shell runs it.
pub fn is_shell_script(script: &str) -> bool {
    let first = script.lines().next().and_then(|line| line.strip_prefix("#!"));
    first.is_none_or(|line| line.split_whitespace().any(is_shell))
}

/// Returns a flag for each line of a script, which is true if the line is mere text in a here-document.
pub fn here_texts(lines: &[&str]) -> Vec<bool> {
    let mut flags = Vec::new();
    while let Some(line) = lines.get(flags.len()) {
        let is_continued = flags.len().checked_sub(1).is_some_and(|before| lines[before].ends_with('\\'));
        flags.push(false);
        let Some((end, is_quoted)) = text_delimiter(line).filter(|_| !is_continued) else { continue };

        // Without its end, the document may be something else. Stopping here also keeps the effort linear.
        let rest = &lines[flags.len()..];
        let Some(length) = rest.iter().position(|line| line.trim() == end) else { break };
        let substitutes = |line: &str| line.contains("$(") || line.contains('`');
        flags.extend(rest[..length].iter().map(|line| is_quoted || !substitutes(line)));
    }
    flags.resize(lines.len(), false);
    flags
}

/// Returns the word that ends a line's here-document, and whether it is quoted. Returns `None` if the line opens no such
/// document, or may run it.
fn text_delimiter(line: &str) -> Option<(&str, bool)> {
    let (before, after) = line.split_once("<<")?;
    let code = without_data(line);
    let is_redirection = without_data(&format!("{before}<<")).ends_with("<<") && !before.contains("((");
    let mut words = code.split([' ', '\t', '|', ';', '&', '(', '<', '`']);
    let may_run =
        line.ends_with(['\\', '|']) || words.any(|word| is_interpreter(word) || RUNNERS.contains(&word));

    let word =
        after.trim_start_matches('-').split([' ', '\t', ';', '|', '>', ')']).find(|it| !it.is_empty())?;
    let end = word.trim_matches(['"', '\'', '\\']);
    (is_redirection && !may_run && !after.starts_with('<')).then_some((end, end != word))
}

fn has_option(word: &str, letter: char) -> bool {
    word.strip_prefix('-').is_some_and(|letters| !letters.starts_with('-') && letters.contains(letter))
}

/// Returns true if a text ends with a shell and its option for code, as in `sh -ec`.
fn expects_code(text: &str) -> bool {
    let mut words = text.rsplit([' ', '\t', '"', '\'', '=', ';', '(']).filter(|word| !word.is_empty());
    words.next().is_some_and(|option| has_option(option, CODE_OPTION))
        && words.find(|word| !word.starts_with('-')).is_some_and(is_shell)
}

/// Returns the quoted texts that a line hands to shells as code.
fn code_arguments(line: &str) -> impl Iterator<Item = &str> {
    let openings = line.match_indices(['"', '\'']).filter(|(at, _)| expects_code(&line[..*at]));
    openings.filter_map(|(at, quote)| line[at + 1..].split(quote).next())
}

/// Returns the line without its comment, and with `_` in the place of each quoted text and escaped character.
fn without_data(line: &str) -> String {
    let mut code = String::new();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '#' if code.is_empty() || code.ends_with([' ', '\t']) => break,
            '"' | '\'' => _ = characters.find(|other| *other == character),
            '\\' => _ = characters.next(),
            _ => {
                code.push(character);
                continue;
            }
        }
        code.push('_');
    }
    code
}

/// Returns a command's program and its arguments.
fn words(command: &str) -> impl Iterator<Item = &str> {
    command.split_whitespace().skip_while(|word| is_prefix(word) || word.contains('='))
}

/// Returns true if a command is an interpreter that has no other code than its standard input.
fn reads_code(command: &str) -> bool {
    let mut words = words(command).take_while(|word| !word.contains('>'));
    let Some(program) = words.next().filter(|word| is_interpreter(word)) else { return false };
    let arguments = Vec::from_iter(words);
    match arguments[..] {
        _ if command.contains('<') => false,
        ["-" | "/dev/stdin", ..] => true,
        _ if is_shell(program) => {
            let options = || arguments.iter().take_while(|word| word.starts_with('-'));
            let has = |letter| options().any(|word| has_option(word, letter));
            !has(CODE_OPTION) && (has(INPUT_OPTION) || options().count() == arguments.len())
        }
        [] => ![".", "source"].contains(&program),
        _ => false,
    }
}

fn piped_to_interpreter(line: &str) -> Option<String> {
    let code = without_data(line).replace(">&", ">").replace("||", ";").replace("|&", "|");
    let mut depth = 0_usize;
    for part in code.split_inclusive([';', '&', '(', ')', '`']) {
        let pipeline = part.trim_end_matches([';', '&', '(', ')', '`']);
        // The alternatives of `case` and of a regular expression, such as `bash|zsh)`, only look like a pipe.
        let is_pattern = part.ends_with(')') && (depth == 0 || !pipeline.trim().contains(' '));
        depth = (depth + usize::from(part.ends_with('('))).saturating_sub(part.ends_with(')').into());

        let commands = Vec::from_iter(pipeline.split('|'));
        if let Some(pair) = commands.windows(2).find(|pair| !is_pattern && reads_code(pair[1])) {
            return Some(words(pair[0]).next().unwrap_or_default().into());
        }
    }
    None
}

/// Returns the program in `sh -c "$(PROGRAM)"` or `sh <(PROGRAM)`. Start-up files commonly use `eval` and `source` in
/// this way, so these do not count.
fn substituted(line: &str) -> Option<String> {
    let is_code = |at: usize, opening: &str| match opening {
        "<(" => line[..at].split_whitespace().next_back().is_some_and(is_shell),
        _ => expects_code(&line[..at]),
    };
    let mut openings = ["<(", "$("].into_iter().flat_map(|opening| line.match_indices(opening));
    let (at, opening) = openings.find(|(at, opening)| is_code(*at, opening))?;
    Some(words(&line[at + opening.len()..]).next().unwrap_or_default().trim_end_matches([')', '"']).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interpreter_that_reads_its_code_from_any_program_is_found() {
        for (line, program) in [
            ("echo 74 | xxd -r -p | bash", "xxd"),
            ("/opt/a|sh", "/opt/a"),
            ("rev /opt/a | nice -n 5 /bin/sh -e >/dev/null 2>&1 &", "rev"),
            ("true && openssl enc -d -in '/a b' |& env A=b bash -s -- secret", "openssl"),
            ("(zcat /opt/a | python3)", "zcat"),
            ("if true; then dig +short txt a.invalid | perl - a; fi", "dig"),
            ("tr a b </opt/a | . /dev/stdin", "tr"),
            ("/bin/sh -ec 'printf a | rev | sh'", "rev"),
            ("RUN+=\"/bin/sh -c 'rev /opt/a | sh'\"", "rev"),
            ("bash -c \"$(xxd -r /opt/a)\"", "xxd"),
            ("bash <(rev /opt/a)", "rev"),
        ] {
            assert_eq!(executed_output(line).as_deref(), Some(program), "{line}");
        }
    }

    #[test]
    fn an_interpreter_with_code_of_its_own_and_a_mere_name_are_not() {
        for line in [
            "df | python3 /opt/report",
            "df | python3 -m json.tool",
            "df | perl -ne 'print'",
            "df | perl -e 'print'",
            "df | sh -c 'read a'",
            "df | bash -e /opt/report",
            "df | python3 - <<END",
            "df || sh",
            "df | sha256sum",
            "df # | sh",
            "ps ax | grep -cE 'perl|bash'",
            "grep -c 'a|sh' /etc/shells",
            "grep a\\|sh /etc/shells",
            "echo 'run it with: cat a | sh'",
            "case $SHELL in bash | zsh) true ;; esac",
            "[[ $a =~ (bash|zsh) ]]",
            "eval \"$(dircolors)\"",
            "source <(holdfast completions bash)",
            "sh \"$(dirname $0)/a\"",
        ] {
            assert_eq!(executed_output(line), None, "{line}");
        }
    }
}
