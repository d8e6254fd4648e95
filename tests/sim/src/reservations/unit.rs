//! The sequential model of reservations: a logical unit on a single machine that executes one command at a time.
//! It shares no code with `core/scsi`. Initiators are named by their client numbers.
//!
//! Source: SPC-4 5.13, 6.15 and 6.16; SPC-2 5.5.

use std::collections::BTreeMap;

/// The codes of the six types: Write Exclusive and Exclusive Access, each for the holder, for registrants only, and for
/// all registrants.
pub(crate) const TYPES: [u8; 6] = [1, 3, 5, 6, 7, 8];

/// A command that may change the reservations. `key` is the sender's own, and zero stands for no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// REGISTER, or without `key` REGISTER AND IGNORE EXISTING KEY.
    Register {
        key: Option<u64>,
        new_key: u64,
    },
    Reserve {
        key: u64,
        kind: u8,
    },
    Release {
        key: u64,
        kind: u8,
    },
    Clear {
        key: u64,
    },
    Preempt {
        key: u64,
        victim: u64,
        kind: u8,
        abort: bool,
    },
    Reserve6,
    Release6,
}

/// A service action of PERSISTENT RESERVE IN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Query {
    Keys = 0,
    Reservation = 1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Conflict,
    IllegalRequest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unit {
    pub(crate) generation: u32,
    pub(crate) keys: BTreeMap<usize, u64>,
    /// The type of the persistent reservation, and the initiator that has made it.
    pub(crate) reservation: Option<(u8, usize)>,
    pub(crate) reserve6: Option<usize>,
}

impl Unit {
    pub(crate) fn key(&self, client: usize) -> u64 {
        self.keys.get(&client).copied().unwrap_or(0)
    }

    pub(crate) fn holds(&self, client: usize) -> bool {
        self.key(client) != 0 && self.reservation.is_some_and(|(kind, maker)| kind >= 7 || maker == client)
    }

    pub(crate) fn allows(&self, client: usize, writes: bool) -> bool {
        match self.reservation {
            None => self.reserve6.is_none_or(|holder| holder == client),
            Some((1 | 5 | 7, _)) if !writes => true,
            Some((1 | 3, holder)) => holder == client,
            Some(_) => self.key(client) != 0,
        }
    }

    pub(crate) fn reservation_key(&self) -> Option<u64> {
        self.reservation.map(|(kind, holder)| if kind >= 7 { 0 } else { self.key(holder) })
    }

    pub(crate) fn cleared(&self) -> Unit {
        Unit { generation: self.generation + 1, ..Unit::default() }
    }

    /// Returns the next state, and the initiators whose commands are aborted.
    ///
    /// It models the SCSI reservation commands. The key 0 means "not registered". `Reserve6` and `Release6` are the older
    /// commands, which reserve the unit without keys.
    pub(crate) fn after(&self, sender: usize, change: Change) -> Result<(Unit, Vec<usize>), Refusal> {
        let mut next = self.clone();
        let sender_key = self.key(sender);
        let is_own = |key| key == sender_key && key != 0;
        let is_held = |kind| self.holds(sender) && self.reservation.is_some_and(|(held, _)| held == kind);

        let mut aborted = Vec::new();
        match change {
            Change::Register { key, new_key }
                if self.reserve6.is_none() && key.unwrap_or(sender_key) == sender_key =>
            {
                next.generation += 1;
                next.keys.insert(sender, new_key);
                next.keys.retain(|_, key| *key != 0);
            }
            Change::Reserve { key, kind } if is_own(key) && (self.reservation.is_none() || is_held(kind)) => {
                next.reservation.get_or_insert((kind, sender));
            }
            Change::Release { key, kind } if is_own(key) => match self.holds(sender) {
                true if is_held(kind) => next.reservation = None,
                true => return Err(Refusal::IllegalRequest),
                false => {}
            },
            Change::Clear { key } if is_own(key) => next = self.cleared(),
            Change::Preempt { key, victim, kind, abort } if is_own(key) => {
                aborted = next.preempt(sender, victim, kind)?;
                aborted.retain(|_| abort);
            }
            Change::Reserve6 | Change::Release6
                if self.reservation.is_some() && self.allows(sender, true) => {}
            Change::Reserve6 if self.keys.is_empty() && self.allows(sender, true) => {
                next.reserve6 = Some(sender)
            }
            Change::Release6 if self.keys.is_empty() => _ = next.reserve6.take_if(|holder| *holder == sender),
            _ => return Err(Refusal::Conflict),
        }

        // A reservation ends when no registered initiator holds it.
        if !next.keys.keys().any(|client| next.holds(*client)) {
            next.reservation = None;
        }
        Ok((next, aborted))
    }

    /// Executes PREEMPT against the key `victim`, and returns the preempted initiators.
    fn preempt(&mut self, sender: usize, victim: u64, kind: u8) -> Result<Vec<usize>, Refusal> {
        let own = self.key(sender);
        let names_holder = self.reservation_key() == Some(victim);
        let removed =
            self.keys.extract_if(.., |client, key| *key == victim || victim == 0 && *client != sender);
        let removed = Vec::from_iter(removed.map(|(client, _)| client));
        if names_holder {
            self.keys.insert(sender, own);
            self.reservation = Some((kind, sender));
        } else if victim == 0 {
            return Err(Refusal::IllegalRequest);
        } else if removed.is_empty() {
            return Err(Refusal::Conflict);
        }
        self.generation += 1;
        Ok(removed)
    }

    /// Returns true if `data` is this state's answer to the query. Keys may come in any order.
    pub(crate) fn answers(&self, query: Query, data: &[u8]) -> bool {
        let mut found = Vec::from_iter(data.as_chunks().0.iter().copied().map(u64::from_be_bytes));
        let mut words = match (query, self.reservation_key().zip(self.reservation)) {
            (Query::Keys, _) => self.keys.values().copied().collect(),
            (Query::Reservation, Some((key, (kind, _)))) => vec![key, u64::from(kind) << 16],
            (Query::Reservation, None) => Vec::new(),
        };
        let Some((header, found)) = found.split_first_mut() else { return false };
        if query == Query::Keys {
            words.sort_unstable();
            found.sort_unstable();
        }
        *header == (u64::from(self.generation) << 32) + 8 * words.len() as u64 && *found == words[..]
    }
}
