//! Parses, validates and renders `holdfast.toml`.

use super::{BUSY_POLL, Config, local_address};
use crate::system::host_paths::HostPaths;
use holdfast_api::local::Ports;
use holdfast_data::MAX_BUSY_POLL;
use holdfast_engine::shards::MAX_SHARDS;
use holdfast_net::hello::DATA_PORT_OFFSET;
use holdfast_replication::ReadCheck;
use holdfast_types::{Duration, HostId};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use toml::Spanned;

/// Default share of the host's memory for the page caches of all disks.
pub(super) const CACHE_PER_CENT: u64 = 2;
/// The caches are part of the memory that a host keeps from its VMs, and may take half of it.
const MAX_CACHE_PER_CENT: u64 = holdfast_cluster::HOST_RESERVE_PER_CENT / 2;

/// Description of every configuration key, printed by `holdfast config explain`.
pub const EXPLANATION: &str = "\
# holdfast.toml is in each host's data directory. Restart the daemon after you change it.
# The host's name is not set here; `holdfast host rename` changes it.

# IP address at which the other hosts reach this host. Required. To change it, stop the host, edit
# this line and start the host. It notifies the other hosts.
address = \"192.0.2.1\"

# How a segment's owner makes sure that a read is not stale. Hosts may differ. Without this line,
# a host that is itself a virtual machine uses quorum, and any other host uses lease.
#   lease:  rely on a time-limited lease, which adds no latency. The host's clock must never stop.
#   quorum: ask a write quorum of the copies, which adds a round trip to each burst of reads.
# reads = \"lease\"

# Number of data threads: 1 to 16. Without this line, the daemon starts one for each disk that it has
# at that time, up to a quarter of the host's logical processors.
# shards = 8

# Microseconds for which a data thread polls before it sleeps: 0 (never) to 1000. Polling lowers
# latency and costs CPU time. The thread polls only while I/O is frequent and its CPU is otherwise idle.
busy_poll_us = 100

# Percentage of this host's memory that caches the checksums of stored data: 1 to 5. It is part of the
# 10% that a host keeps from its VMs. Each GiB saves a second disk read for 256 GiB of data.
metadata_cache_percent = 2

[ports]           # 1 to 65535, all different. These are the defaults.
host = 7400       # between hosts (mutual TLS); the next port, 7401, carries their I/O
api = 7402        # API over TLS; requires a token
metrics = 7403    # metrics, on this host only
iscsi = 3260      # iSCSI
nbd = 10809       # NBD

# Addresses on which initiators connect. The default serves this host only: 127.0.0.1, or the host's
# address if that is a loopback address. Name one of this host's addresses, or 0.0.0.0 for all of them,
# to serve other hosts as well. Then restart the daemon; holdfast.socket needs no change.
[listen]
iscsi = \"127.0.0.1\"   # On a non-loopback address, logins are refused until you run `holdfast chap set`.
nbd = \"127.0.0.1\"     # Another host gets only the volumes whose clients include its address.
# Accounts of this host that are admitted besides root and the daemon's user: names, or user IDs in quotes.
local_users = []      # iSCSI and NBD, for example [\"libvirt-qemu\"]. Each gets the volumes whose clients include it.
metrics_users = []    # the metrics page, for example [\"prometheus\"]
# Management address: one address of this host for the console and the API. The default is `address`.
# If the two differ, the API port on `address` serves only joining hosts.
# api = \"203.0.113.1\"

# Folders of this host that the cluster may use. A command on this host itself may name any path.
[paths]
# Folders in which the console and remote commands may name images, disk files and backup folders, like
# [\"/srv/images\"]. Every admin, and root on every other host, can read all files below them.
allowed = []
ssh = \"/etc/holdfast\"   # the only folder from which SFTP backup targets take keys and known hosts

# New addresses of other hosts, by host ID. Needed only if most hosts change their addresses at once.
[moved]
# 2 = \"198.51.100.2\"
";

/// A file that tries to set the host's name.
#[derive(Deserialize)]
struct Named {
    name: Spanned<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileConfig {
    address: Spanned<String>,
    reads: Option<Spanned<String>>,
    shards: Option<Spanned<i64>>,
    busy_poll_us: Option<Spanned<i64>>,
    metadata_cache_percent: Option<Spanned<i64>>,
    #[serde(default)]
    ports: FilePorts,
    #[serde(default)]
    listen: FileListen,
    #[serde(default)]
    moved: BTreeMap<String, Spanned<String>>,
    #[serde(default)]
    paths: FilePaths,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct FilePaths {
    #[serde(default)]
    allowed: Vec<Spanned<PathBuf>>,
    ssh: Option<Spanned<PathBuf>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct FilePorts {
    host: Option<Spanned<i64>>,
    api: Option<Spanned<i64>>,
    metrics: Option<Spanned<i64>>,
    iscsi: Option<Spanned<i64>>,
    nbd: Option<Spanned<i64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileListen {
    api: Option<Spanned<String>>,
    iscsi: Option<Spanned<String>>,
    nbd: Option<Spanned<String>>,
    #[serde(default)]
    local_users: Vec<String>,
    #[serde(default)]
    metrics_users: Vec<String>,
}

/// A line number and an error message.
type LineError = (usize, String);

/// Parses and validates the text of `holdfast.toml`.
pub(super) fn parse(text: &str) -> Result<Config, LineError> {
    if let Ok(Named { name }) = toml::from_str(text) {
        let reason = "the host's name cannot be set here; delete this line, and use `holdfast host rename`";
        return Err((line_of(text, name.span().start), reason.into()));
    }

    let file: FileConfig = toml::from_str(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_of(text, span.start));
        (line, error.message().replace('\n', " "))
    })?;

    // An error carries its line number. `host` also refuses an address that does not name a single host.
    let at = |span: std::ops::Range<usize>, reason: String| (line_of(text, span.start), reason);
    let ip = |key: &str, value: &Spanned<String>| ip_address(text, key, value);
    let host = |key: &str, value: &Spanned<String>| match ip(key, value)? {
        ip if super::names_one_host(ip) => Ok(ip),
        ip => Err(at(value.span(), format!("{key} {ip} must be one address of this host"))),
    };

    let address = host("address", &file.address)?;
    let api = file.listen.api.as_ref().map_or(Ok(address), |value| host("listen.api", value))?;

    let reads = match file.reads.as_ref().map(|value| (value.as_ref().as_str(), value.span())) {
        None => None,
        Some(("lease", _)) => Some(ReadCheck::Lease),
        Some(("quorum", _)) => Some(ReadCheck::Quorum),
        Some((other, span)) => {
            return Err(at(span, format!("reads {other:?} is neither \"lease\" nor \"quorum\"")));
        }
    };

    // Checks that an optional number lies between `least` and `most`.
    let number = |key: &str, given: &Option<Spanned<i64>>, least: u64, most: u64, unit: &str| {
        let Some(given) = given else { return Ok(None) };
        match u64::try_from(*given.as_ref()) {
            Ok(number) if (least..=most).contains(&number) => Ok(Some(number)),
            _ => Err(at(given.span(), format!("{key} {} must be {least} to {most}{unit}", given.as_ref()))),
        }
    };
    let busy_poll =
        number("busy_poll_us", &file.busy_poll_us, 0, MAX_BUSY_POLL.as_micros(), " microseconds")?
            .map_or(BUSY_POLL, Duration::from_micros);
    let shards = number("shards", &file.shards, 1, MAX_SHARDS.into(), "")?.map(|count| count as u8);
    let metadata_cache_percent =
        number("metadata_cache_percent", &file.metadata_cache_percent, 1, MAX_CACHE_PER_CENT, "")?
            .unwrap_or(CACHE_PER_CENT);

    let listen = |key: &str, value: &Option<Spanned<String>>| match value {
        Some(value) => ip(key, value),
        None => Ok(local_address(address)),
    };
    let moved = |(host_id, address): (&String, &Spanned<String>)| {
        let wrong = |_| at(address.span(), format!("moved: {host_id:?} is not a host ID, like 2"));
        Ok((HostId(host_id.parse().map_err(wrong)?), ip(&format!("moved.{host_id}"), address)?))
    };

    Ok(Config {
        address,
        reads,
        ports: ports(text, &file.ports)?,
        paths: paths(text, &file.paths)?,
        api,
        iscsi: listen("listen.iscsi", &file.listen.iscsi)?,
        nbd: listen("listen.nbd", &file.listen.nbd)?,
        local_users: file.listen.local_users,
        metrics_users: file.listen.metrics_users,
        shards,
        busy_poll,
        metadata_cache_percent,
        moved: file.moved.iter().map(moved).collect::<Result<_, LineError>>()?,
    })
}

/// Parses the `value` of `key` as an address on which a host can listen. `text` is the whole file.
fn ip_address(text: &str, key: &str, value: &Spanned<String>) -> Result<IpAddr, LineError> {
    let line = line_of(text, value.span().start);
    let given: &String = value.as_ref();
    match given.parse::<IpAddr>() {
        Ok(ip) if super::is_usable(ip) => Ok(ip),
        Ok(ip) => Err((line, format!("{key} {ip} is a link-local or multicast address; use another one"))),
        Err(_) => Err((line, format!("{key} {given:?} is not an IP address, like 192.0.2.1 or ::1"))),
    }
}

/// Returns the ports from the file's `[ports]` section, with defaults for the rest. Fails unless all are valid and differ.
/// `text` is the whole file, and gives the line numbers for errors.
fn ports(text: &str, file: &FilePorts) -> Result<Ports, LineError> {
    let mut ports = Ports::default();
    let keys = [
        ("ports.host", &file.host, &mut ports.host),
        ("ports.api", &file.api, &mut ports.api),
        ("ports.metrics", &file.metrics, &mut ports.metrics),
        ("ports.iscsi", &file.iscsi, &mut ports.iscsi),
        ("ports.nbd", &file.nbd, &mut ports.nbd),
    ];

    // Each entry has a port, its key, and its line if the file sets it.
    let mut taken: Vec<(u16, &str, Option<usize>)> = Vec::new();
    for (key, given, chosen) in keys {
        let line = given.as_ref().map(|g| line_of(text, g.span().start));
        if let Some(given) = given {
            let port = u16::try_from(*given.as_ref()).ok().filter(|p| *p > 0);
            let wrong = || (line.unwrap_or(1), format!("{key} {} is not a port, 1 to 65535", given.as_ref()));
            *chosen = port.ok_or_else(wrong)?;
        }

        if let Some((port, other, at)) = taken.iter().find(|(port, ..)| port == chosen) {
            // Report the line of either conflicting port. A port left at its default has no line, but two
            // defaults never conflict.
            let line = line.or(*at).unwrap_or(1);
            return Err((line, format!("{key} is {port}, and so is {other}: the ports must differ")));
        }

        taken.push((*chosen, key, line));
        if key == "ports.host" {
            let next = chosen.checked_add(DATA_PORT_OFFSET);
            let none =
                || (line.unwrap_or(1), format!("{key} {chosen} is too high: the next port is used, too"));
            taken.push((next.ok_or_else(none)?, "the port after ports.host", line));
        }
    }

    Ok(ports)
}

fn paths(text: &str, file: &FilePaths) -> Result<HostPaths, LineError> {
    let folder = |given: &Spanned<PathBuf>| match given.get_ref() {
        path if path.is_absolute() => Ok(path.clone()),
        path => Err((
            line_of(text, given.span().start),
            format!("paths: \"{}\" must begin with /", path.display()),
        )),
    };
    let allowed = file.allowed.iter().map(folder).collect::<Result<_, _>>()?;
    Ok(HostPaths::new(allowed, file.ssh.as_ref().map(folder).transpose()?))
}

fn line_of(text: &str, at: usize) -> usize {
    1 + text.bytes().take(at).filter(|b| *b == b'\n').count()
}

/// Renders the configuration as TOML for `init` and `join`, omitting default values.
pub fn render(config: &Config) -> String {
    let mut text = String::from("# `holdfast config explain` says what can be set here.\n");
    text.push_str(&format!("address = \"{}\"\n", config.address));

    if let Some(check) = config.reads {
        text.push_str(&format!("reads = \"{}\"\n", super::reads::word(check)));
    }
    if let Some(shards) = config.shards {
        text.push_str(&format!("shards = {shards}\n"));
    }
    if config.busy_poll != BUSY_POLL {
        text.push_str(&format!("busy_poll_us = {}\n", config.busy_poll.as_micros()));
    }
    if config.metadata_cache_percent != CACHE_PER_CENT {
        text.push_str(&format!("metadata_cache_percent = {}\n", config.metadata_cache_percent));
    }

    let ours = config.ports;
    let default = Ports::default();
    let ports = [
        ("host", ours.host, default.host),
        ("api", ours.api, default.api),
        ("metrics", ours.metrics, default.metrics),
        ("iscsi", ours.iscsi, default.iscsi),
        ("nbd", ours.nbd, default.nbd),
    ];
    if ours != default {
        text.push_str("\n[ports]\n");
        for (key, port, _) in ports.into_iter().filter(|(_, ours, default)| ours != default) {
            text.push_str(&format!("{key} = {port}\n"));
        }
    }

    // The section `[listen]` has the addresses that differ from their defaults, and the lists of users that are not empty.
    let local = local_address(config.address);
    let addresses =
        [("api", config.api, config.address), ("iscsi", config.iscsi, local), ("nbd", config.nbd, local)];
    let mut listen = String::new();
    for (key, address, default) in addresses {
        if address != default {
            listen.push_str(&format!("{key} = \"{address}\"\n"));
        }
    }
    for (key, names) in [("local_users", &config.local_users), ("metrics_users", &config.metrics_users)] {
        if !names.is_empty() {
            listen.push_str(&format!("{key} = {names:?}\n"));
        }
    }

    if !listen.is_empty() {
        text.push_str("\n[listen]\n");
        text.push_str(&listen);
    }

    text
}
