//! Describes the settings of a cluster, and plans their restore.
//!
//! To add a kind of setting, give it a field, fill that in [`Settings::of`], and add a step to [`Settings::plan`]. A step
//! never changes what the new cluster has already.

use super::people::DescribedPeople;
use super::plan::Planner;
use super::rules::Placement;
use super::some_names;
use holdfast_alarm::DeliveryMethod;
use holdfast_api::alarms::AlarmTarget;
use holdfast_api::networks::AddNetwork;
use holdfast_cluster::{
    ClusterMap, Command, DEFAULT_POOL, LoginProvider, NetworkCommand, NewCredential, PoolCommand,
    USER_NETWORK, UserNetworkChange, VmCommand,
};
use holdfast_host::system::curl::without_secrets;
use holdfast_host::view::alarm_targets::shown_target;
use holdfast_vms::network_definitions::{create_command, definition};
use serde::{Deserialize, Serialize};

/// The parts of a description that concern the whole cluster.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    pub networks: Vec<AddNetwork>,
    /// The private ranges that guests reach from the built-in network.
    user_ranges: Vec<String>,
    pools: Vec<Pool>,
    takeover_seconds: Option<u64>,
    placement: Placement,
    notification_targets: Vec<Notification>,
    other_targets: Vec<OtherTarget>,
    /// The providers without their secrets.
    login_providers: Vec<LoginProvider>,
    people: DescribedPeople,
    images: Vec<String>,
    api_tokens: Vec<String>,
    has_chap: bool,
    /// The user names of the CHAP accounts. It is empty before format 56, when no volume has a list of clients.
    chap_users: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Pool {
    name: String,
    reclaim_after_seconds: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct Notification {
    #[serde(flatten)]
    target: AlarmTarget,
    /// The server and the sender of mail.
    mail: Option<(String, String)>,
}

/// Another backup target of the cluster.
#[derive(Serialize, Deserialize)]
struct OtherTarget {
    name: String,
    location: String,
    repository: String,
}

impl Settings {
    /// Returns the cluster's settings for the description in `target`. Secrets are left out.
    pub fn of(map: &ClusterMap, target: &str) -> Self {
        let pools = map.pools.values().map(|pool| {
            let holdfast_cluster::Pool { name, reclaim_after_seconds, is_balancing_paused: _ } = pool;
            Pool { name: name.clone(), reclaim_after_seconds: *reclaim_after_seconds }
        });

        let notifications =
            map.alarms.iter().flat_map(|registry| registry.targets.values()).map(|recipient| Notification {
                target: shown_target(recipient),
                mail: match &recipient.kind {
                    DeliveryMethod::Mail { server, from, .. } => {
                        Some((without_secrets(server), from.clone()))
                    }
                    _ => None,
                },
            });

        let others =
            map.backup_targets.iter().filter(|(name, _)| *name != target).map(|(name, other)| OtherTarget {
                name: name.clone(),
                location: without_secrets(&other.location),
                repository: other.repository.clone(),
            });

        Self {
            networks: map.networks.values().map(|network| definition(network)).collect(),
            user_ranges: map.user_network.ranges.clone(),
            pools: pools.collect(),
            takeover_seconds: map.takeover_seconds,
            placement: Placement::of(map),
            notification_targets: notifications.collect(),
            other_targets: others.collect(),
            login_providers: map
                .login_providers
                .values()
                .map(|it| LoginProvider { client_secret: None, ..LoginProvider::clone(it) })
                .collect(),
            people: DescribedPeople::of(&map.people),
            images: map.images.keys().cloned().collect(),
            api_tokens: map.api_tokens.keys().cloned().collect(),
            has_chap: map.all_chap_accounts().next().is_some(),
            chap_users: map.chap_accounts.keys().cloned().collect(),
        }
    }

    pub fn plan(&self, planner: &mut Planner<'_>) {
        self.placement.plan(planner);
        self.plan_networks(planner);
        self.plan_user_ranges(planner);
        self.plan_login_providers(planner);
        self.people.plan(planner);
        self.plan_pools(planner);
        if let (Some(seconds), None) = (self.takeover_seconds, planner.map.takeover_seconds) {
            planner.set(
                format!("a takeover time of {seconds} s"),
                Ok(Command::Vm(VmCommand::SetTakeoverTime { seconds })),
            );
        }
        self.warn_of_manual_steps(planner);
    }

    /// Plans to create the site's networks, except those that exist here or that the request replaces with others.
    fn plan_networks(&self, planner: &mut Planner<'_>) {
        let replacements = &planner.request.networks;
        for old in self.networks.iter().filter(|old| !replacements.contains_key(&old.name)) {
            let name = &old.name;
            if let Some(new) = planner.map.networks.get(name).map(|it| definition(it)) {
                if new != *old {
                    planner.warn(format!("Network {name} is {} here, but was {}.", place(&new), place(old)));
                }
                continue;
            }

            check_device(planner, old);
            planner.set(format!("network {name} {}", place(old)), create_command(old.clone()));
        }

        // Check each replacement: the old network must exist, and two separate networks should not become one unnoticed.
        let names: Vec<String> =
            self.networks.iter().map(|it| it.name.clone()).chain([USER_NETWORK.into()]).collect();
        for (old, new) in replacements {
            // Says whether another of the site's networks also becomes `new`, by a replacement or by its own name.
            let also_becomes_new =
                |other: &&String| *other != old && replacements.get(*other).unwrap_or(other) == new;
            if !names.contains(old) {
                planner.refuse(format!(
                    "The site has no network {old} to replace; it has {}.",
                    some_names(&names)
                ));
            } else if new != USER_NETWORK
                && let Some(other) = names.iter().find(also_becomes_new)
            {
                planner
                    .warn(format!("Network {old} was separate from {other}, but both become network {new}."));
            }
        }
    }

    fn plan_user_ranges(&self, planner: &mut Planner<'_>) {
        let present = &planner.map.user_network.ranges;
        if self.user_ranges.iter().all(|range| present.contains(range)) {
            return;
        }

        let what = format!("the private ranges {} of network {USER_NETWORK}", some_names(&self.user_ranges));
        let change = UserNetworkChange { ranges: Some(self.user_ranges.clone()), ..Default::default() };
        let command = Command::Network(NetworkCommand::ChangeUser(change.into()));
        if present.is_empty() && command.is_allowed_in(planner.map.format) {
            planner.set_once(what, command);
        } else {
            planner
                .warn(format!("The site had {what}. `holdfast network set {USER_NETWORK}` adds them here."));
        }
    }

    fn plan_login_providers(&self, planner: &mut Planner<'_>) {
        for old @ LoginProvider { name, issuer, .. } in &self.login_providers {
            if planner.map.login_providers.contains_key(name) {
                continue;
            }
            // A forged description must not let anybody in.
            let new = LoginProvider { client_secret: None, ..old.clone() }.into();
            let command = super::people::restore(planner, NewCredential::LoginProvider(new));
            if !planner.set_once(format!("login provider {name} at {issuer}"), command) {
                continue;
            }
            planner.warn(format!(
                "Login provider {name} is off until you give its client secret to `holdfast login-provider set`."
            ));
        }
    }

    fn plan_pools(&self, planner: &mut Planner<'_>) {
        for Pool { name, reclaim_after_seconds } in
            self.pools.iter().filter(|_| planner.request.pool.is_none())
        {
            if name != DEFAULT_POOL && !planner.map.pools.contains_key(name) {
                planner.set(
                    format!("pool {name}"),
                    Ok(Command::Pool(PoolCommand::Create { name: name.clone() })),
                );
            }

            // This setting deletes recovery points, so it must not reach the volumes that the new cluster has.
            let is_empty = planner.map.volumes.values().all(|volume| volume.pool != *name);
            let is_unset =
                planner.map.pools.get(name).is_none_or(|pool| pool.reclaim_after_seconds.is_none());
            match *reclaim_after_seconds {
                Some(_) if is_unset && is_empty => {
                    let command = PoolCommand::SetReclaim { pool: name.clone(), after_seconds: *reclaim_after_seconds };
                    planner.set(format!("the early deletion of snapshots in pool {name}"), Ok(Command::Pool(command)));
                }
                Some(_) if is_unset => planner.warn(format!(
                    "Pool {name} deleted snapshots early when it was short of space. That stays off, because it has volumes here."
                )),
                _ => {}
            }
        }
    }

    /// Warns of the settings that an operator must add again, because no backup has their secrets or data.
    fn warn_of_manual_steps(&self, planner: &mut Planner<'_>) {
        let map = &planner.map;
        let mut all = Vec::new();

        for Notification { target: AlarmTarget { name, kind, to, min_severity, .. }, mail } in
            &self.notification_targets
        {
            if map.alarms.as_ref().is_none_or(|registry| !registry.targets.contains_key(name)) {
                let via = mail
                    .as_ref()
                    .map(|(server, from)| format!(" from {from} through {server}"))
                    .unwrap_or_default();
                all.push(format!(
                    "Add notification target {name} again with `holdfast alarm target add`: {kind} to {to}{via}, from severity {min_severity}."
                ));
            }
        }

        for OtherTarget { name, location, repository } in &self.other_targets {
            if map.backup_targets.values().all(|target| target.repository != *repository) {
                all.push(format!("The site also had backup target {name} at {location}, which may have other or newer backups."));
            }
        }

        let images = Vec::from_iter(self.images.iter().filter(|it| !map.images.contains_key(*it)).cloned());
        let tokens =
            Vec::from_iter(self.api_tokens.iter().filter(|it| !map.api_tokens.contains_key(*it)).cloned());
        for (what, names) in
            [("images", images), ("API tokens", tokens)].iter().filter(|(_, all)| !all.is_empty())
        {
            all.push(format!(
                "These {what} do not return. Add them again if you need them: {}.",
                some_names(names)
            ));
        }

        let accounts: Vec<_> =
            self.chap_users.iter().filter(|it| !map.has_chap_account(it)).cloned().collect();
        if !accounts.is_empty() {
            all.push(format!(
                "The iSCSI clients get their volumes once you set these accounts again with `holdfast chap set`: {}.",
                some_names(&accounts)
            ));
        } else if self.has_chap && self.chap_users.is_empty() {
            all.push(
                "The site had a CHAP account for iSCSI. Set one with `holdfast chap set`, and give it its volumes with \
                 `holdfast volume set --add-clients`."
                    .into(),
            );
        }

        all.into_iter().for_each(|warning| planner.warn(warning));
    }
}

/// Warns of the hosts that lack a network's device. An uplink that no host has is an obstacle.
fn check_device(planner: &mut Planner<'_>, network: &AddNetwork) {
    let Some(device) = network.uplink.as_ref().or(network.bridge.as_ref()) else { return };
    let name = &network.name;
    let place = place(network);
    let lacking = planner.devices.hosts_without(device);
    match lacking.len() {
        0 => {}
        count if count == planner.devices.0.len() && network.uplink.is_some() => planner.refuse(format!(
            "Network {name} was {place}, and no host has that device. Add the network yourself with \
             `holdfast network add`, or give `networks` {}.",
            holdfast_text::shell_word(&format!("{name}=NEW"))
        )),
        _ => planner.warn(format!(
            "Network {name} was {place}. Its VMs cannot run on the hosts that lack {device}: {}.",
            some_names(&lacking)
        )),
    }
}

/// Describes a network's device and VLANs, such as `on uplink eth1 with VLAN 20`.
fn place(network: &AddNetwork) -> String {
    let vlan = network.vlan.map(|id| id.to_string());
    let parts = [
        ("on bridge", &network.bridge),
        ("on uplink", &network.uplink),
        ("with VLAN", &vlan),
        ("with trunk", &network.trunk),
    ];
    Vec::from_iter(parts.iter().filter_map(|(words, value)| Some(format!("{words} {}", value.as_ref()?))))
        .join(" ")
}
