//! Ends a connection when the roster no longer accepts its peer's ID and key.
//!
//! Every [`crate::HostStream`] holds an [`Admission`]. After a revocation, all its reads and writes fail, including
//! those that are waiting and those of data that has already arrived.

use crate::roster::{Membership, Roster};
use holdfast_types::{HostId, KeyHash};
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

/// A half of a stream. Separate tasks may wait for the two halves.
#[derive(Clone, Copy)]
pub(crate) enum Half {
    Read,
    Write,
}

/// A peer's right to use one connection.
pub(crate) struct Admission {
    host: HostId,
    key: KeyHash,
    is_revoked: AtomicBool,
    waiting: Mutex<[Option<Waker>; 2]>,
}

impl Admission {
    pub(crate) fn new(host: HostId, key: KeyHash) -> Self {
        Self { host, key, is_revoked: AtomicBool::new(false), waiting: Mutex::default() }
    }

    /// Revokes the admission if `roster` rejects the peer. A roster that does not know the peer is merely older.
    pub(crate) fn review(&self, roster: &Roster) {
        if matches!(roster.membership(self.host, self.key), Membership::Removed | Membership::OtherKey) {
            self.is_revoked.store(true, Ordering::SeqCst);
            let waiting = std::mem::take(&mut *self.waiting.lock());
            waiting.into_iter().flatten().for_each(Waker::wake);
        }
    }

    /// Polls `io` unless the admission is revoked.
    pub(crate) fn poll<T>(
        &self,
        half: Half,
        cx: &mut Context<'_>,
        io: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.check()?;
        let polled = io(cx);
        if polled.is_pending() {
            let waiting = &mut self.waiting.lock()[half as usize];
            waiting.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
            // Check again, because a revocation since the first check would not have woken this waker.
            self.check()?;
        }
        polled
    }

    fn check(&self) -> io::Result<()> {
        if !self.is_revoked.load(Ordering::SeqCst) {
            return Ok(());
        }
        let what = format!("the key of host {} is no longer accepted", self.host);
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, what))
    }
}
