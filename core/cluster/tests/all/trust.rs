//! Runs resets on a model of three hosts, and interrupts them after every step.

use holdfast_cluster::*;
use holdfast_types::{ClusterId, HostId, KeyHash};
use std::collections::{BTreeMap, BTreeSet};

const HOSTS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
/// More steps than an undisturbed reset takes.
const MAX_STEPS: usize = 52;

/// The files of a host.
struct Host {
    key: KeyHash,
    next_keys: BTreeMap<u64, KeyHash>,
    roster: BTreeSet<KeyHash>,
    authority: [u8; 32],
}

struct World {
    map: ClusterMap,
    /// The hosts that run.
    hosts: BTreeMap<HostId, Host>,
    leader: HostId,
    /// A command that has been sent, but not applied.
    in_flight: Option<TrustCommand>,
    /// The number of the latest key or authority.
    secrets: u8,
}

fn roster(map: &ClusterMap) -> BTreeSet<KeyHash> {
    map.trusted_hosts().flat_map(|host| [Some(map.hosts[&host].key), map.next_key(host)]).flatten().collect()
}

impl World {
    /// Returns a cluster whose reset has taken `steps` steps.
    ///
    /// The reset replaces the keys of all hosts. Secrets are numbered, and the first three are the hosts' old keys. A
    /// roster is the list of keys that a host accepts. No host is left out of the reset, and no time passes.
    fn after(steps: usize) -> Self {
        let mut map = ClusterMap::default();
        let new =
            |n: HostId| NewHost { name: format!("n{n}"), address: "a".into(), key: KeyHash([n.0 as u8; 32]) };
        apply(&mut map, Command::Bootstrap { cluster: ClusterId(1), name: "c".into(), first: new(HOSTS[0]) })
            .unwrap();

        for host_id in HOSTS {
            apply(&mut map, Command::Host(HostCommand::Add(new(host_id)))).unwrap();
            apply(
                &mut map,
                Command::Host(HostCommand::Started { host: host_id, boot_nonce: 1, address: "a".into() }),
            )
            .unwrap();
        }

        let host = |n| {
            (
                n,
                Host {
                    key: new(n).key,
                    next_keys: BTreeMap::new(),
                    roster: roster(&map),
                    authority: [0; 32],
                },
            )
        };
        let hosts = HOSTS.map(host).into();
        let mut world = Self { map, hosts, leader: HOSTS[0], in_flight: None, secrets: 3 };

        world.begin(&[]).unwrap();
        for _ in 0..steps {
            world.step(0);
        }
        world
    }

    fn propose(&mut self, command: TrustCommand) -> Result<CommandResult, CommandError> {
        apply(&mut self.map, Command::Access(AccessCommand::Trust(command)))
    }

    fn begin(&mut self, without: &[HostId]) -> Result<CommandResult, CommandError> {
        self.secrets += 1;
        let no_token = TokenHash([self.secrets; 32]);
        let without = without.iter().copied().collect();
        self.propose(TrustCommand::Begin { now: UnixSeconds(1), no_token, without, voters: HOSTS.into() })
    }

    /// Executes one step, and checks that the hosts would recognise each other with only their files.
    fn step(&mut self, waited_seconds: u64) -> bool {
        let has_moved = match self.in_flight.take() {
            Some(command) => self.propose(command).is_ok(),
            None => HOSTS.into_iter().any(|host_id| self.step_of(host_id, waited_seconds).is_some()),
        };
        for host in self.hosts.values() {
            assert!(roster(&self.map).contains(&host.key));
            assert!(self.hosts.values().all(|peer| peer.roster.contains(&host.key)));
            let accepts_old_key = host.roster.iter().any(|key| key.0[0] <= 3);
            assert!(host.authority == [0; 32] || !accepts_old_key, "an old key can fetch the new authority");
        }
        has_moved
    }

    /// Lets one host take its next step in the reset of the cluster's keys. Returns `None` if it does not run, has nothing
    /// to do, or finds no host from which to fetch the authority. A command stays `in_flight` until a later step applies
    /// it.
    fn step_of(&mut self, host_id: HostId, waited_seconds: u64) -> Option<()> {
        let replaces = self.map.trust.authority;
        let available = replaces.filter(|it| self.hosts.values().any(|host| host.authority == *it));
        let host = self.hosts.get_mut(&host_id)?;
        let facts = TrustFacts {
            host: host_id,
            key: host.key,
            next_key: self
                .map
                .trust
                .reset
                .as_ref()
                .and_then(|it| host.next_keys.get(&it.stage.reset).copied()),
            has_stored_roster: host.roster == roster(&self.map),
            authority: host.authority,
            has_admin_token: self.map.admin_token == Some(TokenHash(host.authority)),
            leads: (host_id == self.leader).then(|| Vec::from(HOSTS)),
            waited_seconds,
        };

        // A new key or authority is simply the next unused number.
        let secret = [self.secrets + 1; 32];
        match facts.next_step(&self.map)? {
            TrustStep::CreateKey { reset } => host.next_keys = [(reset, KeyHash(secret))].into(),
            TrustStep::StoreRoster => host.roster = roster(&self.map),
            TrustStep::SwitchKey { reset } => host.key = host.next_keys.remove(&reset).unwrap(),
            TrustStep::CreateAuthority { stage } => {
                host.authority = secret;
                self.in_flight = Some(TrustCommand::Issue {
                    stage,
                    replaces,
                    authority: secret,
                    token: TokenHash(secret),
                });
            }
            TrustStep::FetchAuthority => host.authority = available?,
            TrustStep::Propose(command) => self.in_flight = Some(command),
        }

        self.secrets += 1;
        Some(())
    }

    fn assert_finishes(&mut self) {
        while self.step(0) || self.step(RESET_PATIENCE_SECONDS) {}
        assert_eq!(self.map.trust.reset, None);
        assert!(roster(&self.map).iter().all(|key| key.0[0] > 3), "an old key is valid");
        assert!(self.hosts.values().all(|host| Some(host.authority) == self.map.trust.authority));
    }
}

#[test]
fn a_reset_finishes_after_a_power_cut_at_any_step() {
    assert_eq!(World::after(MAX_STEPS).map.trust.reset, None);
    for (steps, leader) in (0..MAX_STEPS).flat_map(|steps| HOSTS.map(|host| (steps, host))) {
        // The command in flight is applied at once, after further steps, or too late to matter.
        for delay in [0, 1, 2, MAX_STEPS] {
            let mut world = World { leader, ..World::after(steps) };
            let late = world.in_flight.take();
            for _ in 0..delay {
                world.step(0);
            }
            if let Some(command) = late {
                world.propose(command).unwrap();
            }
            world.assert_finishes();
            assert_eq!(world.map.trusted_hosts().count(), 3);
        }
    }
}

#[test]
fn a_reset_revokes_all_old_keys_when_a_host_dies_at_any_step() {
    for (steps, host) in (0..MAX_STEPS).flat_map(|steps| HOSTS.map(|host| (steps, host))) {
        let mut world = World::after(steps);
        world.hosts.remove(&host);
        world.leader = *world.hosts.keys().next().unwrap();
        world.map.hosts.get_mut(&host).unwrap().state = HostState::Down;
        world.assert_finishes();
    }
}

#[test]
fn a_second_reset_at_any_step_ends_with_a_later_authority() {
    for steps in 0..MAX_STEPS {
        let mut world = World::after(steps);
        let before = world.secrets;
        world.begin(&[]).unwrap();
        world.assert_finishes();
        assert!(world.map.trust.authority.unwrap()[0] > before);
    }
}

#[test]
fn a_reset_never_locks_out_a_majority() {
    let mut world = World::after(0);
    assert_eq!(world.begin(&HOSTS[1..]), Err(CommandError::TrustNeedsMajority));
    world.hosts.retain(|host, _| *host == HOSTS[0]);
    while world.step(RESET_PATIENCE_SECONDS) {}
    assert_eq!(world.map.trusted_hosts().count(), 3);
}
