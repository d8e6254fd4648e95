//! Human-readable formatting of steps and invariant violations.

use super::checks::Fault;
use super::state::{CopySet, Record};
use super::steps::Step;
use std::fmt::{Display, Formatter, Result};

const NAMES: [&str; 3] = ["A", "B", "C"];

impl Display for CopySet {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let names: Vec<&str> = self.iter().map(|copy| NAMES[copy]).collect();
        write!(f, "{{{}}}", names.join(", "))
    }
}

impl Display for Record {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self.write {
            0 => write!(f, "START of epoch {}", self.epoch),
            write => write!(f, "write {write} of epoch {}", self.epoch),
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let lost = |answered: bool| if answered { "" } else { "; the answer is lost" };
        match *self {
            Step::Grant { owner, set } => {
                write!(f, "control grants the next epoch to {}, S' = {set}", NAMES[owner])
            }
            Step::Seal { epoch, copy, answered } => {
                write!(f, "{} promises epoch {epoch}{}", NAMES[copy], lost(answered))
            }
            Step::Adopt { epoch } => write!(f, "the owner of epoch {epoch} adopts the best log"),
            Step::Append { epoch, copy } => {
                write!(f, "{} takes an append of epoch {epoch}", NAMES[copy])
            }
            Step::Activate { epoch } => write!(f, "epoch {epoch} is activated"),
            Step::Write { epoch, write } => write!(f, "write {write} reaches the owner of epoch {epoch}"),
            Step::Commit { epoch } => write!(f, "the owner of epoch {epoch} commits its next record"),
            Step::Crash { host } => write!(f, "the host of {host} crashes and starts again"),
            Step::Wipe { copy } => write!(f, "the disk of {} comes back empty", NAMES[copy]),
            Step::Fail { copy, epoch: None } => write!(f, "the disk of {} fails", NAMES[copy]),
            Step::Fail { copy, epoch: Some(epoch) } => {
                write!(f, "the disk of {} fails, with a record of epoch {epoch} in its cache", NAMES[copy])
            }
            Step::Return { copy, has_cache } => {
                let cache = if has_cache { "with" } else { "without" };
                write!(f, "the disk of {} returns {cache} the content of its cache", NAMES[copy])
            }
            Step::Empty { copy } => write!(f, "the failed disk of {} is emptied", NAMES[copy]),
            Step::Flush { copy } => write!(f, "{} flushes", NAMES[copy]),
            Step::Lease { epoch, copy, answered } => {
                write!(f, "{} gives epoch {epoch} a read lease{}", NAMES[copy], lost(answered))
            }
            Step::OwnersLeaseEnds { epoch, copy } => {
                write!(f, "the lease of {} ends for the owner of epoch {epoch}", NAMES[copy])
            }
            Step::CopysLeaseEnds { copy } => write!(f, "the lease that {} gave ends", NAMES[copy]),
            Step::Release { epoch } => write!(f, "the owner of epoch {epoch} releases its leases"),
            Step::ReleaseArrives { epoch, copy } => {
                write!(f, "a release of epoch {epoch} ends the lease that {} gave", NAMES[copy])
            }
        }
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match *self {
            Fault::Changed { lsn, was, is } => write!(f, "I1: committed record {lsn} was {was} and is {is}"),
            Fault::Missing { epoch, lsn, record } => {
                write!(f, "I2: epoch {epoch} is activated without committed record {lsn}, {record}")
            }
            Fault::Hole { lsn } => write!(f, "I4: record {lsn} is committed and was left out"),
            Fault::AppliedIsCut { copy, lsn } => {
                write!(f, "I6: {} has to take back record {lsn}, which it applied", NAMES[copy])
            }
            Fault::AppliedIsOther { copy } => {
                write!(f, "I6: {} applied a record that was not the committed one", NAMES[copy])
            }
            Fault::Twice { write } => write!(f, "I9: write {write} takes effect twice"),
            Fault::StaleRead { epoch, reads, committed } => {
                write!(
                    f,
                    "I10: the owner of epoch {epoch} reads at LSN {reads}, and {committed} is committed"
                )
            }
            Fault::Unreachable => {
                f.write_str("I16: too few copies are left, although every disk works again")
            }
            Fault::UncommittedRead { lsn } => write!(f, "record {lsn} is read and not committed"),
        }
    }
}
