//! API handlers for the built-in network `user`.

use crate::isolation::addresses_of_hosts;
use holdfast_api::networks::{self as api, ChangeUserNetwork, UserNetwork};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, NetworkCommand, USER_NETWORK, UserNetworkChange};
use holdfast_events::ClusterAction;
use holdfast_host::request::{Context, Routes};
use holdfast_types::text::name_some;
use holdfast_vm::{AddressFilter, Cidr};
use std::collections::BTreeSet;

/// Number of ranges or VMs that an event names.
const MAX_NAMES: usize = 20;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::USER_NETWORK, |ask| user_network(ask.host))
        .on(&api::CHANGE_USER_NETWORK, |ask| change_user_network(ask.host, ask.body))
}

async fn user_network(cx: Context) -> Result<UserNetwork, ApiError> {
    Ok(shown(&holdfast_host::view::observed_map(&cx.shared)))
}

async fn change_user_network(cx: Context, request: ChangeUserNetwork) -> Result<UserNetwork, ApiError> {
    let map = cx.newest_map().await;
    let mut narrowed = BTreeSet::new();
    for name in &request.narrow {
        narrowed.insert(cx.find_vm(&map, name)?.id);
    }

    let closed = AddressFilter::new(&addresses_of_hosts(&map), "");
    let listed = &map.user_network.ranges;
    let change = UserNetworkChange {
        ranges: request.ranges.map(|all| to_open(&all, listed, &closed, "ranges")).transpose()?,
        add_ranges: to_open(&request.add_ranges, listed, &closed, "add_ranges")?,
        remove_ranges: to_close(&request.remove_ranges, listed)?,
        narrowed,
        narrows_all: request.narrow_all,
    };
    cx.propose(Command::Network(NetworkCommand::ChangeUser(change.into()))).await?;

    let after = shown(&*cx.newest_map().await);
    audit_user_network(&cx, &shown(&map), &after);
    Ok(after)
}

fn audit_user_network(cx: &Context, before: &UserNetwork, after: &UserNetwork) {
    let changed = |from, to| cx.audit(ClusterAction::NetworkChanged { name: USER_NETWORK.into(), from, to });
    let ranges = |network: &UserNetwork| match &network.ranges[..] {
        [] => "no private range".to_owned(),
        some => name_some(some, MAX_NAMES),
    };
    if before.ranges != after.ranges {
        changed(ranges(before), ranges(after));
    }

    let narrowed: Vec<_> = before.wide_vms.iter().filter(|vm| !after.wide_vms.contains(vm)).collect();
    if !narrowed.is_empty() {
        changed("the wide reach".into(), format!("the narrow reach for {}", name_some(narrowed, MAX_NAMES)));
    }
}

fn shown(map: &ClusterMap) -> UserNetwork {
    let mut wide_vms: Vec<String> = map.vms_with_wide_reach().map(|vm| vm.name.clone()).collect();
    wide_vms.sort();
    UserNetwork { ranges: map.user_network.ranges.clone(), wide_vms }
}

/// Parses a range. A guess at the meaning of a mistake could open more than the admin wants.
fn parse(text: &str, field: &'static str) -> Result<Cidr, ApiError> {
    let text = text.trim();
    let has_same_prefix = |range: &Cidr| {
        text.split_once('/').is_none_or(|(_, prefix)| range.to_string().ends_with(&format!("/{prefix}")))
    };
    let Some(range) = Cidr::parse(text).filter(has_same_prefix) else {
        let error = ApiError::new(ErrorKind::Invalid, format!("{text:?} is not a range of addresses"));
        return Err(error.hint("write it like 10.20.0.0/16, 10.20.0.7 or fd00:1::/64").field(field));
    };

    if range != range.subnet() {
        let error = ApiError::new(ErrorKind::Invalid, format!("{range} is not the start of its range"));
        let hint =
            format!("write {} for the whole range, or {} for one address", range.subnet(), range.address());
        return Err(error.hint(hint).field(field));
    }
    Ok(range)
}

/// Returns the ranges as the map stores them. Refuses one that is not `listed` yet, and would open nothing.
fn to_open(
    texts: &[String],
    listed: &[String],
    closed: &AddressFilter,
    field: &'static str,
) -> Result<Vec<String>, ApiError> {
    let mut ranges = Vec::new();
    for text in texts {
        let range = parse(text, field)?;
        if let Some(subnet) = closed.denier_of(range).filter(|_| !listed.contains(&range.to_string())) {
            let what = format!("{range} stays closed, because {subnet} leads to a host of the cluster");
            let hint = "give the guests that need it a bridged network";
            return Err(ApiError::new(ErrorKind::Invalid, what).hint(hint).field(field));
        }
        ranges.push(range.to_string());
    }
    Ok(ranges)
}

/// Returns the ranges as the map stores them. Refuses one that is not `listed`, because a wider range may still open it.
fn to_close(texts: &[String], listed: &[String]) -> Result<Vec<String>, ApiError> {
    let mut ranges = Vec::new();
    for text in texts {
        let range = parse(text, "remove_ranges")?.to_string();
        if !listed.contains(&range) {
            let error = ApiError::new(ErrorKind::Invalid, format!("{range} is not among the listed ranges"));
            return Err(error.hint("`holdfast network show user` lists them").field("remove_ranges"));
        }
        ranges.push(range);
    }
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_stored_in_one_spelling_or_refused_with_its_cause() {
        let closed = AddressFilter::new(&[Cidr::parse("10.1.0.1/24").unwrap()], "");
        let open = |text: &str| to_open(&[text.into()], &[], &closed, "ranges").map(|all| all.concat());
        for (given, stored) in
            [(" 10.0.0.0/8", "10.0.0.0/8"), ("10.2.0.7", "10.2.0.7/32"), ("FD00:0::/64", "fd00::/64")]
        {
            assert_eq!(open(given).unwrap(), stored);
        }

        for (given, cause) in [
            ("10.2.0.7/8", "not the start"),
            ("10.2.0.0/33", "not a range"),
            ("10.2.0.0/255.255.0.0", "not a range"),
            ("mirror", "not a range"),
            ("", "not a range"),
            ("10.1.0.9", "10.1.0.0/24 leads to a host"),
            ("127.0.0.1", "stays closed"),
        ] {
            assert!(open(given).unwrap_err().message.contains(cause), "{given}");
        }
        assert!(to_close(&["10.2.0.7".into()], &["10.0.0.0/8".into()]).is_err());
    }
}
