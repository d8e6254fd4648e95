//! The question before a dangerous request. The route decides whether there is one, so no command asks by itself.

use crate::output::printable;
use holdfast_api::danger::{Harm, Question};
use holdfast_api::paths::ID_PREFIX;
use holdfast_api::{ApiError, ErrorKind};
use std::io::{BufRead, IsTerminal, Write, stderr, stdin};

/// The options and the facts with which a command answers or asks a question.
#[derive(Clone, Default)]
pub struct Asker {
    /// True if `--yes` has answered all questions.
    pub yes: bool,
    pub json: bool,
    /// The name that the user types to confirm, if the request's path has no name that the user would know.
    pub name: Option<String>,
    /// Lines that precede the warnings at a terminal.
    pub facts: String,
}

impl Asker {
    /// Fails unless the request may be sent.
    pub fn ask(&self, question: &Question) -> Result<(), ApiError> {
        self.ask_on(question, stdin().is_terminal().then(|| stdin().lock()), stderr())
    }

    /// Asks the user to confirm a harmful request, and fails unless they do. `--yes` skips the question.
    ///
    /// Without a terminal, a disruptive request proceeds and an irreversible one is refused. On a terminal, an
    /// irreversible request needs the object's name as the answer.
    fn ask_on(
        &self,
        question: &Question,
        terminal: Option<impl BufRead>,
        mut out: impl Write,
    ) -> Result<(), ApiError> {
        let lines = |texts: &[String]| texts.iter().map(|text| printable(text) + "\n").collect::<String>();
        let refusal = |what: String| ApiError::new(ErrorKind::Refused, what).code("not-confirmed");

        if self.yes {
            // With --json, the error stream is for programs. A closed stream must not fail the command.
            if !self.json {
                _ = write!(out, "{}", lines(&question.losses));
            }
            return Ok(());
        }

        let warnings = [&question.warnings[..], &question.losses[..]].concat();
        let Some(mut terminal) = terminal else {
            return match question.harm {
                Harm::Disruptive => Ok(()),
                Harm::Irreversible => {
                    Err(refusal(format!("If you confirm: {} Nothing was changed", warnings.join(" ")))
                        .hint("add --yes to accept this"))
                }
            };
        };

        let given = self.name.as_deref().filter(|name| !name.starts_with(ID_PREFIX));
        let name = given.or(question.name.as_deref()).unwrap_or("yes");
        let (prompt, accepted) = match question.harm {
            Harm::Disruptive => ("Continue? [y/N]".to_owned(), vec!["y", "Y", "yes"]),
            Harm::Irreversible => (format!("Type {} to confirm:", printable(name)), vec![name]),
        };
        let facts: Vec<String> = self.facts.lines().map(String::from).collect();

        let mut answer = String::new();
        let asked = write!(out, "{}{}{prompt} ", lines(&facts), lines(&warnings));
        match asked.and_then(|()| terminal.read_line(&mut answer)) {
            Ok(_) if accepted.contains(&answer.trim()) => Ok(()),
            _ => Err(refusal("you did not confirm, so nothing was changed".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_irreversible_request_needs_the_name_or_the_option() {
        for (yes, typed, expected) in [
            (false, None, [true, false]),
            (false, Some("\n"), [false, false]),
            (false, Some("y\n"), [true, false]),
            (false, Some("web\n"), [false, true]),
            (true, None, [true, true]),
        ] {
            let passes = [Harm::Disruptive, Harm::Irreversible].map(|harm| {
                let question = Question { harm, name: Some("web".into()), warnings: vec![], losses: vec![] };
                let asker = Asker { yes, ..Asker::default() };
                asker.ask_on(&question, typed.map(str::as_bytes), Vec::new()).is_ok()
            });
            assert_eq!(passes, expected, "{yes} {typed:?}");
        }
    }
}
