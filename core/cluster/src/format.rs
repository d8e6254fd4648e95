//! Format versions, which define the commands and map fields that a build of Holdfast supports.
//!
//! Hosts are upgraded one at a time, so the control plane temporarily runs two builds. Whatever needs a new
//! format waits until every host supports it and an operator has confirmed it. The map then records the agreed
//! format, and an older build rejects the map with an explicit error (docs/design/control-plane.md#formats).

use crate::ClusterMap;
use alloc::{collections::BTreeMap, vec::Vec};
use core::fmt;
use holdfast_types::{HostId, ProcessIncarnation};
use serde::{Deserialize, Serialize};

/// A format version of the control plane's commands and map. Each version is a superset of the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Format(pub u8);

impl Format {
    /// The format of version 0.1, which is only read. Every log begins in it, and lower numbers are refused.
    pub const FIRST: Format = Format(54);
    /// The format of version 0.2.
    pub const V0_2: Format = Format(55);
    /// The format of version 0.3.
    pub const V0_3: Format = Format(56);
    /// The oldest format in which a host serves. A daemon raises an older cluster to it.
    pub const OLDEST_SERVED: Format = Format::V0_2;
    /// The latest format that this build supports. A new cluster begins in it.
    pub const KNOWN: Format = Format::V0_3;

    /// Returns true if this build can read the format.
    pub fn is_supported(self) -> bool {
        (Format::FIRST..=Format::KNOWN).contains(&self)
    }

    /// Returns the abilities that a cluster in this format lacks.
    pub fn missing_abilities(self) -> impl Iterator<Item = &'static str> {
        ABILITIES.iter().filter(move |(format, _)| *format > self).map(|(_, ability)| *ability)
    }
}

/// The features that each format enables, worded for a list that operators read.
const ABILITIES: &[(Format, &str)] = &[
    (
        Format::V0_3,
        "several CHAP accounts, and a list of clients for each volume; narrow the inherited ones in `holdfast volume show`",
    ),
    (Format::V0_3, "backups of images and templates, and of all volumes by a policy for everything"),
    (Format::V0_3, "images, templates and snapshot schedules in the recycle bin"),
    (Format::V0_3, "the limit on the private ranges that new guests reach from the built-in network"),
    (Format::V0_3, "clones, VMs from templates and restored VMs whose disks keep their serial numbers"),
    (Format::V0_3, "restores beyond a pool's overcommit limit"),
    (Format::V0_3, "display names for the senders of mail"),
];

/// A daemon's statement in its heartbeats about the formats that it supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FormatSupport {
    pub daemon: ProcessIncarnation,
    pub latest: Format,
}

/// The progress of a cluster towards [`Format::KNOWN`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Upgrade {
    Confirmed,
    /// Every host that is not lost supports the format, and an operator may confirm it.
    Ready,
    Waiting {
        /// The hosts that run an earlier version.
        earlier: Vec<HostId>,
        /// The hosts without a recent heartbeat. They may have been downgraded since their last one.
        silent: Vec<HostId>,
    },
}

impl ClusterMap {
    /// Returns the progress of the upgrade, given the hosts' recent heartbeats.
    pub fn upgrade(&self, heard: &BTreeMap<HostId, FormatSupport>) -> Upgrade {
        if self.format >= Format::KNOWN {
            return Upgrade::Confirmed;
        }

        let mut earlier = Vec::new();
        let mut silent = Vec::new();
        // A lost host cannot be removed while it has last copies, and their salvage may wait for this format.
        for host in self.members().filter(|host| !self.is_lost(host.id)) {
            let is_current =
                |it: &&FormatSupport| it.daemon == host.incarnation && host.state.is_responsive();
            match heard.get(&host.id).filter(is_current) {
                Some(support) if support.latest >= Format::KNOWN => {}
                Some(_) => earlier.push(host.id),
                None => silent.push(host.id),
            }
        }

        // A host that has no map yet knows of no members.
        let is_ready = earlier.is_empty() && silent.is_empty() && !self.hosts.is_empty();
        if is_ready { Upgrade::Ready } else { Upgrade::Waiting { earlier, silent } }
    }
}

/// The rules for proposing a command.
///
/// Each enum of commands has one table, `handling`, that names all of its variants. It must have no default arm, so
/// that a new variant does not compile until its author has chosen.
#[derive(Clone, Copy)]
pub(crate) struct Handling {
    /// The first format that has the command's variant, and every field that the command sets.
    pub format: Format,
    pub is_idempotent: bool,
}

impl Handling {
    /// Returns the handling of a command whose repeat is harmless, so that it is retried after a lost response.
    pub fn idempotent(format: Format) -> Self {
        Self { format, is_idempotent: true }
    }

    /// Returns the handling of a command whose repeat would fail, or would take effect again.
    pub fn once(format: Format) -> Self {
        Self { format, is_idempotent: false }
    }
}

impl Default for Format {
    fn default() -> Self {
        Format::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disks::NewDisk;
    use crate::{Command, SingleCommand, UnixSeconds};
    use crate::{Host, HostCommand, HostState, NewHost};
    use alloc::vec;
    use holdfast_alarm::{AlarmChange, AlarmRegistry, Code, Problem, Subject};
    use holdfast_types::DiskId;

    #[test]
    fn an_alarm_with_an_unknown_code_is_applied_and_stored_under_its_name() {
        let problem = Problem::new(Code::HostDown, Subject::cluster(), "a".into());
        let change = AlarmChange::Evaluated {
            raised: vec![problem.clone(), problem],
            changed: vec![],
            ended: vec![],
            now: UnixSeconds(1),
        };

        // Renaming the code in the encoded bytes gives what a later build would write.
        let renamed = |mut bytes: Vec<u8>| {
            while let Some(at) = bytes.windows(9).position(|name| name == b"host-down") {
                bytes[at..at + 9].copy_from_slice(b"fans-dead");
            }
            bytes
        };
        let stored_after = |change: &[u8]| {
            let mut registry = AlarmRegistry::default();
            assert_eq!(registry.apply(postcard::from_bytes(change).expect("it is read")), Ok(true));
            postcard::to_vec(&registry).expect("it can be written")
        };

        let change = postcard::to_vec(&change).expect("it can be written");
        let known = stored_after(&change);
        let unknown = stored_after(&renamed(change));

        assert_ne!(unknown, known);
        assert_eq!(unknown, renamed(known));
    }

    /// `heard` has the latest format that each daemon has announced in its heartbeats. All six hosts support the upgrade
    /// at first. Five of them then each fail in another way, and only the expelled one is not awaited.
    #[test]
    fn an_upgrade_is_ready_only_when_the_running_daemon_of_every_member_supports_it() {
        let daemon = ProcessIncarnation(2);
        let mut map = ClusterMap::default();
        let mut heard = BTreeMap::new();
        assert_ne!(map.upgrade(&heard), Upgrade::Ready, "a joining host has no map");

        let ids = [1, 2, 3, 4, 5, 6].map(HostId);
        for id in ids {
            let new = NewHost { name: "n".into(), address: "a".into(), key: Default::default() };
            map.hosts.insert(id, Host { incarnation: daemon, state: HostState::Up, ..Host::new(id, new) });
            heard.insert(id, FormatSupport { daemon, latest: Format::KNOWN });
        }
        assert_eq!(map.upgrade(&heard), Upgrade::Ready);

        let [downgraded, unheard, restarted, stopped, expelled, _] = ids;
        heard.insert(downgraded, FormatSupport { daemon, latest: Format::FIRST });
        heard.retain(|host, _| ![unheard, expelled].contains(host));
        map.hosts.get_mut(&restarted).expect("it is a member").incarnation.0 += 1;
        map.hosts.get_mut(&stopped).expect("it is a member").state = HostState::Stopped;
        map.hosts.get_mut(&expelled).expect("it is a member").is_expelled = true;
        let silent = vec![unheard, restarted, stopped];
        assert_eq!(map.upgrade(&heard), Upgrade::Waiting { earlier: vec![downgraded], silent });

        // A host counts as lost once its only disk is given up.
        let new = NewDisk {
            disk: DiskId(1),
            host: stopped,
            size: 1 << 40,
            path: "/dev/sdb".into(),
            pool: "default".into(),
            boot_nonce: 0,
        };
        let mut disk = new.into_disk();
        disk.give_up();
        map.disks.insert(disk.id, disk);
        let waiting = Upgrade::Waiting { earlier: vec![downgraded], silent: vec![unheard, restarted] };
        assert_eq!(map.upgrade(&heard), waiting, "nobody waits for a lost host");

        map.format = Format::KNOWN;
        assert_eq!(map.upgrade(&heard), Upgrade::Confirmed);
    }

    #[test]
    fn raising_the_format_locks_out_builds_that_lack_it() {
        let to = Format(Format::KNOWN.0 + 1);
        let other = SingleCommand::Host(HostCommand::Remove { host: HostId(1) });
        assert_eq!(Command::Batch(vec![other.clone()]).format(), Format::FIRST);
        let raising = Command::Batch(vec![other, SingleCommand::RaiseFormat { to }]);
        assert_eq!(raising.format(), to);
        assert!(raising.is_allowed_in(Format::FIRST));

        let conversion = SingleCommand::Volume(crate::VolumeCommand::InheritClients(vec![]));
        let raising = |to| Command::Batch(vec![conversion.clone(), SingleCommand::RaiseFormat { to }]);
        assert!(raising(Format::V0_3).is_allowed_in(Format::FIRST));
        assert!(!raising(Format::V0_2).is_allowed_in(Format::FIRST), "the other command is too new");
    }
}
