//! `holdfast guard quarantine`.

use super::Options;
use crate::error::Error;
use crate::host::Host;
use crate::quarantine::{Contents, Plan, Quarantine, Record};
use crate::state::State;
use crate::{output, proc};
use serde_json::{Value, json};

const ADVICE: &str = "A quarantine buys time, and does not clean a host. If an intruder had root's rights: run \
                      `holdfast host expel NAME` and `holdfast trust reset` on another host, and reinstall this one. \
                      See \"After a break-in\" in the manual.";

pub fn run(options: &Options<'_>) -> Result<(), Error> {
    let state = options.history()?;
    match options.arguments.get_one::<String>("id") {
        None => list(options, &state),
        Some(id) if options.arguments.get_flag("undo") => undo(options, &state, id),
        Some(id) => begin(options, &state, id),
    }
}

/// Shows the plan for the finding `id`: the processes to freeze, and the files or lines to remove. Carries it out only
/// with `--yes`.
fn begin(options: &Options<'_>, state: &State, id: &str) -> Result<(), Error> {
    let mut host = options.host(Some(state))?;
    super::examine(&mut host);
    let findings = host.findings();

    let refused = |why: std::io::Error| Error::NoQuarantine { id: id.into(), why: why.to_string() };
    let plan = Plan::new(&host, &findings, super::finding_by_id(&findings, id)?).map_err(refused)?;
    let processes = plan.find_processes(&host, &[]).map_err(refused)?;

    let processes = processes.iter().map(|it| format!("freeze process {}: {}", it.pid, proc::author(it.pid)));
    let files = plan.files().iter().map(|step| match &step.edit {
        Some(edit) => {
            let lines = Vec::from_iter(edit.lines.iter().map(u64::to_string)).join(", ");
            format!(
                "take {} {lines} out of {}",
                if edit.lines.len() == 1 { "line" } else { "lines" },
                step.path
            )
        }
        None => format!("move {} into the quarantine", step.path),
    });
    let steps = Vec::from_iter(processes.chain(files));

    if steps.is_empty() {
        return Err(refused(std::io::Error::other("its processes have exited")));
    }

    if !options.json {
        output::line(format!("{}\n\nPlan:", plan.finding().summary()));
        steps.iter().for_each(|step| output::line(format!("    {step}")));
    }
    if !options.arguments.get_flag("yes") {
        // The JSON output is one document, so it holds the plan only if no result follows.
        if options.json {
            output::json(&json!({ "id": id, "plan": steps }));
        }
        return Err(Error::PlanOnly);
    }

    let _lock = state.lock().map_err(|error| state.error(error))?;
    let quarantine = Quarantine::begin(&host, state, &plan).map_err(|source| Error::Quarantine { source })?;

    match options.json {
        true => output::json(&to_json(&host, &quarantine)),
        false => output::line(format!(
            "\nIn quarantine: {}. The evidence is in {}.\nTo take it back: holdfast guard quarantine {id} --undo\n\n{ADVICE}",
            describe(&quarantine.contents(&host)),
            quarantine.folder().display()
        )),
    }
    Ok(())
}

/// Takes back the last quarantine of the finding `id`, and reports which files and processes have returned.
fn undo(options: &Options<'_>, state: &State, id: &str) -> Result<(), Error> {
    let host = options.host(Some(state))?;
    let _lock = state.lock().map_err(|error| state.error(error))?;
    let mut all = Quarantine::all(state).map_err(|error| state.error(error))?;
    all.retain(|quarantine| quarantine.record().id == id);
    let (record, thawed) = all.pop().ok_or_else(|| Error::NotQuarantined(id.into()))?.undo(&host)?;

    if options.json {
        output::json(&json!({ "undone": record, "thawed": thawed, "earlier_quarantines": all.len() }));
    } else {
        let at = output::time(record.at);
        let files = output::count(record.files.len(), "file");
        output::line(format!("Undone: the quarantine of {at}, with {files}."));

        if !record.processes.is_empty() {
            output::line(format!(
                "Processes that run again: {} of {}.",
                thawed.processes,
                record.processes.len()
            ));
        }
        if thawed.without_group > 0 {
            output::line(format!(
                "Of these, {} have lost their unit and its limits. Restart them.",
                thawed.without_group
            ));
        }
        if !all.is_empty() {
            output::line(format!(
                "This finding still has {}.",
                output::count(all.len(), "earlier quarantine")
            ));
        }
    }
    Ok(())
}

fn list(options: &Options<'_>, state: &State) -> Result<(), Error> {
    let host = options.host(Some(state))?;
    let all = Quarantine::all(state).map_err(|error| state.error(error))?;
    if options.json {
        output::json(&json!({ "quarantines": Vec::from_iter(all.iter().map(|it| to_json(&host, it))) }));
    } else if all.is_empty() {
        output::line("Nothing is in quarantine.");
    }
    for quarantine in all.iter().filter(|_| !options.json) {
        let Record { id, at, finding, .. } = quarantine.record();
        output::line(format!("{}  {id}  {finding}", output::time(*at)));
        output::line(format!(
            "    {}. The evidence is in {}.",
            describe(&quarantine.contents(&host)),
            quarantine.folder().display()
        ));
    }
    Ok(())
}

fn describe(Contents { files, processes, remarks }: &Contents<'_>) -> String {
    let plural = if processes.len() == 1 { "" } else { "es" };
    let remarks = String::from_iter(remarks.iter().map(|remark| format!("; {remark}")));
    format!("{} process{plural} and {}{remarks}", processes.len(), output::count(files.len(), "file"))
}

fn to_json(host: &Host, quarantine: &Quarantine) -> Value {
    let Record { id, at, finding, .. } = quarantine.record();
    let Contents { files, processes, remarks } = quarantine.contents(host);
    json!({
        "id": id,
        "at": output::time(*at),
        "finding": finding,
        "files": files,
        "processes": processes,
        "remarks": remarks,
        "folder": quarantine.folder().display().to_string(),
    })
}
