//! `holdfast why`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use holdfast_api::why::{
    Claim, ClusterWhyQuery, Evidence, Explanation, WHY, WHY_CLUSTER, WhyQuery, format_utc,
};

/// Explain what happened to the cluster, a virtual machine, a host or a volume, and why
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast why
  holdfast why web
  holdfast why web --at 03:12
  holdfast why host:beta --at '2026-12-20 03:12'
  holdfast --json why volume:web | jq -r .headline

A virtual machine and its disk have the same name; `volume:web` selects the volume. Times are in
UTC.")]
pub struct Why {
    /// Name of the host, virtual machine or volume [default: the cluster's most important fault]
    #[arg(value_name = "HOST|VM|VOLUME")]
    object: Option<String>,
    /// Time of the incident [default: the latest significant event]
    #[arg(long, value_name = "TIME", value_parser = value::time)]
    at: Option<u64>,
}

impl Why {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let account = match &self.object {
            Some(object) => context.query(&WHY, object, &WhyQuery { at_ms: self.at })?,
            None => {
                context.query(&WHY_CLUSTER, (), &ClusterWhyQuery { at_ms: self.at, ..Default::default() })?
            }
        };
        if context.json() { output::json(&account) } else { output::line(text(&account).trim_end()) }
    }
}

/// Formats the report: the conclusion on the first line, followed by the evidence.
fn text(account: &Explanation) -> String {
    let mut text = format!("{}\n", output::printable(&account.headline));
    let missing = account.missing_evidence.iter().map(|m| format!("{}: {}", m.description, m.would_show));
    let sections = [
        ("other faults", account.other_faults.clone()),
        ("what happened", claims(&account.timeline, &[])),
        ("why", claims(&account.causes, &account.timeline)),
        ("conflicting evidence", claims(&account.contradictions, &[])),
        ("missing evidence", missing.collect()),
        ("what to do", account.advice.clone()),
    ];
    for (title, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        text += &format!("\n{title}\n");
        lines.iter().for_each(|line| text += &format!("  {}\n", output::printable(line)));
    }
    text
}

/// Formats each claim with its evidence. Omits evidence that was already printed for the earlier claims in
/// `above`.
fn claims(claims: &[Claim], above: &[Claim]) -> Vec<String> {
    let evidence = |e: &Evidence| {
        format!("    [{}, {}, {}] {}", e.host_name, output::api_name(&e.source), format_utc(e.at_ms), e.text)
    };
    let mut lines = Vec::new();
    for claim in claims {
        lines.push(claim.text.clone());
        let is_new = |e: &&Evidence| !above.iter().any(|claim| claim.evidence.contains(e));
        lines.extend(claim.evidence.iter().filter(is_new).map(evidence));
    }
    lines
}
