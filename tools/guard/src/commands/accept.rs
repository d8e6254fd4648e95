//! `holdfast guard accept`.

use super::Options;
use crate::error::Error;
use crate::host::now;
use crate::output;
use crate::state::State;
use serde_json::json;

/// Runs `guard accept`: records the named findings as harmless, or withdraws that with `--undo`. It accepts all of them or
/// none.
pub fn run(options: &Options<'_>) -> Result<(), Error> {
    let state = options.history()?;
    let lock = || state.lock().map_err(|error| state.error(error));
    let ids =
        Vec::from_iter(options.arguments.get_many::<String>("id").into_iter().flatten().map(String::as_str));
    if options.arguments.get_flag("undo") {
        let _lock = lock()?;
        return undo(options, &state, &ids);
    }

    let reason = options.reason()?;
    let mut host = options.host(Some(&state))?;
    super::examine(&mut host);
    let findings = host.findings();

    let _lock = lock()?;
    let mut accepted = state.accepted().unwrap_or_else(|_| host.judge().accepted.clone());
    for id in &ids {
        if !super::finding_by_id(&findings, id)?.fact.code.can_be_accepted() {
            return Err(Error::NotAcceptable((*id).into()));
        }
    }

    let chosen = Vec::from_iter(findings.iter().filter(|finding| ids.contains(&finding.id())));
    accepted.extend(chosen.iter().map(|f| (f.fact.fingerprint.clone(), f.acceptance(now(), reason.clone()))));
    state.set_accepted(&accepted).map_err(|error| state.error(error))?;

    let open = findings.len() - chosen.len();
    if options.json {
        output::json(
            &json!({ "accepted": Vec::from_iter(chosen.iter().map(|f| f.id())), "open_findings": open }),
        );
    } else {
        chosen.iter().for_each(|finding| {
            output::line(format!("Accepted {} {}: {}", finding.id(), finding.place(), finding.fact.text))
        });
        output::line(format!("{} accepted, {open} still open.", output::count(chosen.len(), "finding")));
    }
    Ok(())
}

fn undo(options: &Options<'_>, state: &State, ids: &[&str]) -> Result<(), Error> {
    let mut accepted = state.accepted().map_err(|error| state.error(error))?;
    if let Some(id) = ids.iter().find(|id| accepted.keys().all(|fact| fact.id() != **id)) {
        return Err(Error::NotAccepted((*id).to_owned()));
    }
    accepted.retain(|fact, _| !ids.contains(&fact.id()));
    state.set_accepted(&accepted).map_err(|error| state.error(error))?;
    match options.json {
        true => output::json(&json!({ "withdrawn": ids })),
        false => output::line(format!("No longer accepted: {}.", ids.join(", "))),
    }
    Ok(())
}
