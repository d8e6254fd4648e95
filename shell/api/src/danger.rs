//! The dangers of a route, and the question that a client asks because of them (docs/design/api.md#defaults-and-dangers).
//!
//! The server executes a dangerous request like any other. The record tells clients when to ask a person first.

use serde::Serialize;
use serde_json::Value;

/// The harm that a request can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Harm {
    /// The request interrupts a service or removes a setting. A person answers yes or no.
    Disruptive,
    /// The request destroys something that cannot come back. A person types the name of the object.
    Irreversible,
}

/// The requests of a route to which a danger applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "when", rename_all = "kebab-case")]
enum Condition {
    Always,
    /// The query or the body has a field with this value.
    Field {
        field: &'static str,
        value: &'static str,
    },
    /// The dry run of the request answers with `losses`.
    Losses,
}

/// A danger of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Danger {
    harm: Harm,
    /// Whole sentences for the person who decides. A path parameter in braces stands for its value.
    warning: &'static str,
    #[serde(flatten)]
    condition: Condition,
}

impl Danger {
    /// The danger of a route whose dry run lists `losses`. Those sentences are the warning.
    pub const LOSSES: Self = Self { harm: Harm::Irreversible, warning: "", condition: Condition::Losses };

    /// Like [`Self::LOSSES`], for a change that can be undone. The sentences say what it costs.
    pub(crate) const COSTS: Self = Self { harm: Harm::Disruptive, ..Self::LOSSES };

    /// Returns true if the question needs the `losses` of a dry run.
    pub fn needs_dry_run(&self) -> bool {
        self.condition == Condition::Losses
    }

    pub(crate) const fn disruptive(warning: &'static str) -> Self {
        Self { harm: Harm::Disruptive, warning, condition: Condition::Always }
    }

    pub(crate) const fn irreversible(warning: &'static str) -> Self {
        Self { harm: Harm::Irreversible, warning, condition: Condition::Always }
    }

    /// Limits the danger to requests in which `field` is true.
    pub(crate) const fn when(self, field: &'static str) -> Self {
        self.when_equal(field, "true")
    }

    /// Limits the danger to requests in which `field` has this value.
    pub(crate) const fn when_equal(self, field: &'static str, value: &'static str) -> Self {
        Self { condition: Condition::Field { field, value }, ..self }
    }
}

/// The question before a dangerous request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub harm: Harm,
    /// The last parameter of the path, which names the object at risk.
    pub name: Option<String>,
    /// The warnings of the route.
    pub warnings: Vec<String>,
    /// The losses that the dry run has found.
    pub losses: Vec<String>,
}

/// The parts of a request on which its question depends.
pub(crate) struct Risk {
    pub(crate) dangers: &'static [Danger],
    /// The route's path, with its parameters in braces.
    pub(crate) template: &'static str,
    pub(crate) names: Vec<String>,
    /// The query, encoded as in a URL.
    pub(crate) query: String,
    pub(crate) body: Value,
}

impl Risk {
    /// Returns `None` if no danger applies to the request.
    pub(crate) fn question(&self, losses: &[String]) -> Option<Question> {
        let applies = |danger: &&Danger| match danger.condition {
            Condition::Always => true,
            Condition::Losses => !losses.is_empty(),
            Condition::Field { field, value } => {
                self.body[field].to_string().trim_matches('"') == value
                    || self.query.split('&').any(|pair| pair.split_once('=') == Some((field, value)))
            }
        };
        let found = || self.dangers.iter().filter(applies);
        let warning = |danger: &Danger| {
            let parameters = self.template.split('/').filter(|part| part.starts_with('{')).zip(&self.names);
            parameters
                .fold(danger.warning.to_owned(), |text, (parameter, name)| text.replace(parameter, name))
        };
        Some(Question {
            harm: found().map(|danger| danger.harm).max()?,
            name: self.names.last().cloned(),
            warnings: found().map(warning).filter(|text| !text.is_empty()).collect(),
            losses: losses.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup_policies::SET_BACKUP_POLICY;
    use crate::endpoint::Endpoint;
    use crate::vms::DELETE_VM;
    use serde_json::json;

    fn risk<P, Q, B, A>(route: &Endpoint<P, Q, B, A>, query: &str, body: Value) -> Risk {
        let dangers = route.dangers.unwrap();
        let template = route.path;
        Risk { dangers, template, names: vec!["web".into()], query: query.into(), body }
    }

    #[test]
    fn a_deletion_asks_only_for_what_the_bin_cannot_undo() {
        let ask = |force: bool, now: bool| {
            risk(&DELETE_VM, &format!("force={force}"), json!({"now": now})).question(&[])
        };
        assert_eq!(ask(false, false), None);
        assert_eq!(ask(true, false).unwrap().harm, Harm::Disruptive);
        let both = ask(true, true).unwrap();
        assert_eq!((both.harm, both.name.as_deref()), (Harm::Irreversible, Some("web")));
        assert_eq!(both.warnings.iter().filter(|text| text.contains(" web ")).count(), 2, "{both:?}");
    }

    #[test]
    fn a_change_of_backups_asks_only_if_it_loses_something() {
        let change = risk(&SET_BACKUP_POLICY, "", json!({}));
        assert_eq!(change.question(&[]), None);
        assert_eq!(change.question(&["2 backups end.".into()]).unwrap().harm, Harm::Irreversible);
    }
}
