//! `holdfast why`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use holdfast_api::why::{Claim, Evidence, Explanation, WHY, WhyQuery, format_utc};

/// Explain what happened to a virtual machine, a node or a volume, and why
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast why web
  holdfast why web --at 03:12
  holdfast why node:2 --at '2026-12-20 03:12'
  holdfast --json why volume:web | jq -r .headline

A virtual machine and its disk have the same name; `volume:web` selects the volume. Times are in
UTC.")]
pub struct Why {
    /// Name of the node, virtual machine or volume
    #[arg(value_name = "NODE|VM|VOLUME")]
    object: String,
    /// Time of the incident [default: the latest significant event]
    #[arg(long, value_name = "TIME", value_parser = value::time)]
    at: Option<u64>,
}

impl Why {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let query = WhyQuery { at_ms: self.at };
        let account = context.query(&WHY, &self.object, &query)?;
        if context.json() { output::json(&account) } else { output::line(text(&account).trim_end()) }
    }
}

/// Formats the report: the conclusion on the first line, followed by the evidence.
fn text(account: &Explanation) -> String {
    let mut text = format!("{}\n", output::printable(&account.headline));
    let missing = account.missing_evidence.iter().map(|m| format!("{}: {}", m.description, m.would_show));
    let sections = [
        ("what happened", claims(&account.timeline, &[])),
        ("why", claims(&account.causes, &account.timeline)),
        ("conflicting evidence", claims(&account.contradictions, &[])),
        ("missing evidence", missing.collect()),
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
        format!("    [{}, {}, {}] {}", e.node_name, output::api_name(&e.source), format_utc(e.at_ms), e.text)
    };
    let mut lines = Vec::new();
    for claim in claims {
        lines.push(claim.text.clone());
        let is_new = |e: &&Evidence| !above.iter().any(|claim| claim.evidence.contains(e));
        lines.extend(claim.evidence.iter().filter(is_new).map(evidence));
    }
    lines
}
