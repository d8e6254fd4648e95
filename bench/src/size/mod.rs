//! `./x bench size`: compares a small and a large volume that hold the same data.
//!
//! Each size gets a new cluster of three hosts with sparse disks, and goes through the same steps. A client writes to
//! another volume meanwhile, and its longest wait is reported with each step. The data lies in a few places that are
//! spread evenly over the volume.

mod probe;
mod report;
mod steps;

use crate::error::BenchError;
use crate::sparse::check_space;
use std::path::Path;
use steps::{Run, Step};

/// The space that the sparse disks of one cluster may come to occupy.
const OCCUPIED_MIB: u64 = 8 << 10;

/// Compare volumes of two sizes that hold the same data (needs root); HOLDFAST_BIN selects another program
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Size of the small volume, in G or T
    #[arg(long, default_value = "16G", value_parser = parse_gib)]
    small: u64,
    /// Size of the large volume, up to 64T
    #[arg(long, default_value = "16T", value_parser = parse_gib)]
    large: u64,
    /// Run only this step, after the creation; may be repeated
    #[arg(long, value_name = "STEP")]
    only: Vec<Step>,
}

fn parse_gib(text: &str) -> Result<u64, String> {
    let number = |unit: char| text.strip_suffix(unit)?.parse::<u32>().ok().map(u64::from);
    let gib = number('G').or(number('T').map(|tib| tib << 10));
    gib.filter(|gib| (1..=64 << 10).contains(gib)).ok_or_else(|| "give a size from 1G to 64T".into())
}

/// Runs the steps for both sizes, and returns the report.
pub fn measure(options: &Options, binary: &Path, folder: &Path, as_json: bool) -> Result<String, BenchError> {
    check_space(folder, OCCUPIED_MIB)?;
    let is_wanted =
        |step: &&Step| **step == Step::Create || options.only.is_empty() || options.only.contains(step);
    let steps = Vec::from_iter(<Step as clap::ValueEnum>::value_variants().iter().filter(is_wanted));

    let figures_of = |gib: u64| {
        let mut run = Run::start(binary, folder, gib)?;
        for step in &steps {
            eprintln!("{gib} GiB: {}", step.key());
            run.take(**step)?;
        }
        Ok::<_, BenchError>(std::mem::take(&mut run.figures))
    };
    let small = figures_of(options.small)?;
    let large = figures_of(options.large)?;

    let lines = report::compare(small, large);
    Ok(if as_json { report::json(&lines) } else { report::table(&lines, [options.small, options.large]) })
}
