//! Finds the cause of an incident in a bundle of logs and presents the evidence.
//!
//! Every claim cites a line, and no cause is reported without evidence. The output is deterministic. The
//! analysis runs offline and changes nothing on the host. `holdfast-evidence` parses the formats, and the
//! rule files supply the domain knowledge.

pub mod analyse;
pub mod annotate;
pub mod causes;
pub mod cli;
pub mod clocks;
pub mod collect;
pub mod computed;
pub mod conclusion;
pub mod facts;
mod inventory;
pub mod knowledge;
pub mod literals;
pub mod missing_evidence;
pub mod model;
pub mod report;
pub mod resolve;
pub mod rulebook;
pub mod rules;
pub mod scan;
pub mod selection;
pub mod verdict;
pub mod vocabulary;
pub mod window;
pub mod words;

pub use analyse::{AnalyseError, Options, analyse};
