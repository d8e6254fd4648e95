//! Finds and checks the VMs that an import reads (docs/design/vms.md#imports). The API's server creates them.
//!
//! Nothing here writes to a source, or stores a secret.
#![forbid(unsafe_code)]

mod earlier_run;
mod esxi;
pub mod guest;
mod gzip;
pub mod handlers;
mod hints;
mod joined;
mod line;
mod ova;
mod package;
mod prepared;
mod search;
mod sftp;
mod source;
mod spread;
mod ssh;

pub use gzip::gunzip;
pub use hints::with_import_hint;
pub use holdfast_image_files::digest;
pub use prepared::{Described, Prepared};
pub use search::{Candidate, search};
pub use source::Source;
pub use ssh::source_keys;

use holdfast_api::imports::ImportReport;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::rpc::host_requests;
use holdfast_import::{Choice, Refusal};
use parking_lot::Mutex;
use std::sync::Arc;

/// Number of ended imports and plans whose reports a daemon keeps.
const ENDED_REPORTS: usize = 32;
/// Number of names in a message.
const MAX_NAMES: usize = 10;

host_requests! {
    GetImportReport { request: u128 } -> Option<ImportReport>;
}

/// A report that its task still changes.
pub type LiveReport = Arc<Mutex<ImportReport>>;

/// The reports of this daemon's imports, by the IDs of their requests. They are too large for the cluster map.
#[derive(Default)]
pub struct Reports(Mutex<Vec<(u128, LiveReport)>>);

impl Reports {
    /// Adds a report, which stays at least as long as the caller holds it.
    pub fn add(&self, request: u128, report: &LiveReport) {
        let mut all = self.0.lock();
        let mut ended = 0;
        all.retain(|(_, report)| {
            let has_ended = Arc::strong_count(report) == 1;
            ended += usize::from(has_ended);
            !has_ended || ended <= ENDED_REPORTS
        });
        all.insert(0, (request, report.clone()));
    }

    pub fn get(&self, request: u128) -> Option<ImportReport> {
        self.0.lock().iter().find(|(id, _)| *id == request).map(|(_, report)| report.lock().clone())
    }
}

fn invalid(what: impl Into<String>) -> ApiError {
    ApiError::new(ErrorKind::Invalid, what)
}

fn refused(Refusal { what, hint, choice }: Refusal) -> ApiError {
    let error = invalid(what).hint(hint);
    match choice {
        Some(Choice::Name) => error.field("name"),
        Some(Choice::Networks) => error.field("networks"),
        Some(Choice::Without) => error.field("without"),
        None => error,
    }
}

fn has_extension(name: &str, any_of: &[&str]) -> bool {
    name.rsplit_once('.').is_some_and(|(_, end)| any_of.iter().any(|it| it.eq_ignore_ascii_case(end)))
}
