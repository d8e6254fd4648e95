//! Describes the events of the replication for operators. The replication itself knows hosts only by their numbers.

use holdfast_replication::ReplicationEvent as E;
use holdfast_types::{HostId, ReplicaRef};

/// Returns the text of a replication event for the event log, with host names in place of IDs.
pub(super) fn report(event: &E, name_of: impl Fn(HostId) -> String) -> String {
    let on = |replica: &ReplicaRef| name_of(replica.host);
    match event {
        E::Dropping { replica, behind, why } => {
            format!("copy on {} leaves the set ({why}), {behind} records behind", on(replica))
        }
        E::OneCopyLeft { replica } => format!("only the copy on {} is left", on(replica)),
        E::Adding { replica } => format!("copy on {} is complete and enters the set", on(replica)),
        E::ResyncStarted { replica, extents, since } => {
            format!("resync of the copy on {}: {extents} extents newer than {since}", on(replica))
        }
        E::ResyncFinished { replica, images, bytes, took } => format!(
            "resync of the copy on {} done: {images} images, {bytes} bytes, {:.1} s",
            on(replica),
            took.as_secs_f64()
        ),
        E::ResyncDiffers { replica, blocks } => {
            format!("{blocks} blocks on {} differ; copied again", on(replica))
        }
        E::ResyncConflicts { replica } => {
            format!("the copy on {} holds other data than the owner's", on(replica))
        }
        E::BadBlock { replica, block } => {
            format!("block {} on {} is damaged", block.0, on(replica))
        }
        E::Healed { replica, block, from } => {
            format!("block {} on {} repaired from {}", block.0, on(replica), on(from))
        }
        E::Regressed { replica, acknowledged, last } => {
            format!("copy on {} acknowledged {acknowledged} and now ends at {last}", on(replica))
        }
        E::Breached { replica, breach } => format!(
            "copy on {} was stopped by an internal check: {breach}; it keeps its data; report this as a bug, and \
             restart that host's daemon",
            on(replica)
        ),
        E::DiskFull { replica } => format!(
            "disk of {} is full: new data is refused with \"no space\"; `holdfast status` says how \
             to free space",
            on(replica)
        ),
        E::SpaceAvailable { replica } => format!("disk of {} has free space again", on(replica)),
        E::StoreRefused { replica, reason } => format!("store of {}: {reason}", on(replica)),
        E::Phase { .. }
        | E::Activated { .. }
        | E::Superseded { .. }
        | E::OwnCopyTooOld { .. }
        | E::CopiesOutdated { .. }
        | E::OwnCopyIncomplete
        | E::Unreadable { .. }
        | E::Stalled { .. }
        | E::Resumed => event.to_string(),
    }
}
