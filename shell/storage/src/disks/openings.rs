//! Ends the work on an opening of a disk when the next opening begins.
//!
//! The acceptance of an opening may wait for a long time, and knows nothing of a later opening. It would mistake the later
//! opening's nonce for a sign of an old image, and empty the disk.

use holdfast_types::DiskId;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// For each disk, a channel that closes when its next opening begins.
#[derive(Default)]
pub(super) struct CurrentOpenings(BTreeMap<DiskId, watch::Sender<()>>);

impl CurrentOpenings {
    pub(super) fn begin_next(&mut self, disk: DiskId) {
        self.0.remove(&disk);
    }

    /// Returns a future that runs `work`, or gives `None` as soon as the disk's current opening is over.
    pub(super) fn while_current<F: Future>(
        &mut self,
        disk: DiskId,
        work: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let mut opening = self.0.entry(disk).or_default().subscribe();
        async move {
            tokio::select! {
                biased;
                _ = opening.changed() => None,
                outcome = work => Some(outcome),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::sync::oneshot;

    #[test]
    fn a_waiting_acceptance_takes_no_further_step_once_its_disk_is_opened_again() {
        for (reopened, outcome) in [(DiskId(1), None), (DiskId(2), Some("emptied"))] {
            let mut openings = CurrentOpenings::default();
            let (answer, answered) = oneshot::channel();
            let mut accepting = Box::pin(openings.while_current(DiskId(1), answered.map(|_| "emptied")));
            assert_eq!((&mut accepting).now_or_never(), None);

            openings.begin_next(reopened);
            answer.send(()).expect("the acceptance waits");

            assert_eq!(accepting.now_or_never(), Some(outcome));
        }
    }
}
