//! An iSCSI initiator that uses SCSI reservations (SPC-4 5.13), as a member of somebody else's cluster does.
//!
//! Each method sends one command and returns its status, so a test sees every unit attention. A method panics if
//! its command gets no answer.

use crate::cluster::Cluster;
use crate::libiscsi::{Session, Status, Transfer};
use crate::namespaces;
use crate::pattern::{BLOCK, content};
use crate::wait::LIMIT;

/// The type of a persistent reservation.
#[derive(Clone, Copy, Debug)]
pub enum Type {
    ExclusiveAccess = 3,
    /// The type that Pacemaker's fence agents and Windows use.
    WriteExclusiveRegistrantsOnly = 5,
}

/// A service action of PERSISTENT RESERVE OUT.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// REGISTER AND IGNORE EXISTING KEY, with APTPL.
    Register,
    Reserve(Type),
    Release(Type),
    Clear,
    /// PREEMPT AND ABORT of this key.
    PreemptAndAbort(u64, Type),
}

/// A session with a reservation key.
pub struct Member {
    pub session: Session,
    key: u64,
}

impl Member {
    /// Logs in as `iqn.2026-11.test:KEY`, with the key in hexadecimal. The ISID is always the same, so a later
    /// login with this key continues the I_T nexus.
    pub fn log_in(cluster: &Cluster, host: usize, volume: &str, key: u64) -> Member {
        Self::log_in_at(namespaces::enter(cluster.address(host)), volume, key)
    }

    /// Works like [`Member::log_in`] for the host with this address.
    pub fn log_in_at(address: &str, volume: &str, key: u64) -> Member {
        let portal = format!("{address}:3260");
        let name = format!("iqn.2026-11.test:{key:x}");
        let target = format!("iqn.2026-11.io.holdfast:{volume}");
        Member {
            session: Session::login_with(&name, &portal, &target, Some(1)).expect("the login succeeds"),
            key,
        }
    }

    /// Sends PERSISTENT RESERVE OUT without waiting for the answer.
    pub fn begin(&mut self, action: Action) {
        let (code, kind, other_key, aptpl) = match action {
            Action::Reserve(kind) => (1, kind as u8, 0, 0),
            Action::Release(kind) => (2, kind as u8, 0, 0),
            Action::Clear => (3, 0, 0, 0),
            Action::PreemptAndAbort(victim, kind) => (5, kind as u8, victim, 0),
            Action::Register => (6, 0, self.key, 1),
        };
        let list = [self.key.to_be_bytes(), other_key.to_be_bytes(), [0, 0, 0, 0, aptpl, 0, 0, 0]].concat();
        self.send(&[0x5f, code, kind, 0, 0, 0, 0, 0, list.len() as u8, 0], Transfer::Out(list));
    }

    /// Makes changes that must succeed.
    #[track_caller]
    pub fn change(&mut self, actions: &[Action]) {
        for action in actions {
            self.begin(*action);
            assert_eq!(self.status(), Status::Good, "{action:?}");
        }
    }

    /// Returns the registered keys in ascending order.
    #[track_caller]
    pub fn keys(&mut self) -> Vec<u64> {
        let mut keys = self.report(0);
        keys.sort_unstable();
        keys
    }

    /// Returns the key that holds the persistent reservation.
    #[track_caller]
    pub fn holder(&mut self) -> Option<u64> {
        self.report(1).first().copied()
    }

    pub fn reserve_6(&mut self) -> Status {
        self.send(&[0x16, 0, 0, 0, 0, 0], Transfer::None);
        self.status()
    }

    pub fn test_unit_ready(&mut self) -> Status {
        self.send(&[0; 6], Transfer::None);
        self.status()
    }

    /// Sends a write of a block's test pattern without waiting for the answer.
    pub fn begin_write(&mut self, block: u64, version: u64) {
        self.session
            .begin_write(block * BLOCK as u64, &content(block, version))
            .expect("the socket takes the write");
    }

    #[track_caller]
    pub fn write(&mut self, block: u64, version: u64) -> Status {
        self.begin_write(block, version);
        self.status()
    }

    pub fn read_first_sector(&mut self) -> Status {
        self.send(&[0x28, 0, 0, 0, 0, 0, 0, 0, 1, 0], Transfer::In(512));
        self.status()
    }

    /// Waits for the answer to the command in flight.
    #[track_caller]
    pub fn status(&mut self) -> Status {
        self.session.wait_status(LIMIT).expect("the command is answered").0
    }

    fn send(&mut self, cdb: &[u8], transfer: Transfer) {
        self.session.begin_command(cdb, transfer).expect("the socket takes the command");
    }

    /// Returns the 64-bit words that follow the header of an answer to PERSISTENT RESERVE IN.
    #[track_caller]
    fn report(&mut self, action: u8) -> Vec<u64> {
        self.send(&[0x5e, action, 0, 0, 0, 0, 0, 1, 0, 0], Transfer::In(256));
        let (status, data) = self.session.wait_status(LIMIT).expect("the command is answered");
        assert_eq!(status, Status::Good, "PERSISTENT RESERVE IN");
        let words = data[8..][..usize::from(data[7])].chunks(8);
        words.map(|word| u64::from_be_bytes(word.try_into().expect("eight bytes"))).collect()
    }
}
