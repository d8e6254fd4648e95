//! API handlers that read and replace a VM's first-boot data (docs/design/snapshots.md#first-boot-data), and the parser of that data.

use super::vm_refusals::explain;
use crate::images::seeds;
use holdfast_api::cloud_init::{CLOUD_INIT, SET_CLOUD_INIT, USER_DATA, UserData, UserDataKind, VmCloudInit};
use holdfast_api::vms::CloudInit;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, SingleResult, USER_NETWORK, Vm};
use holdfast_director::new_vm::FirstBoot;
use holdfast_director::vm_requests::{SeedChange, SeedRenewal, change_seed};
use holdfast_events::VmEvent;
use holdfast_host::rejection::{rejected, unexpected_result};
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_net::pin::sha256;
use holdfast_text::{ssh_keys, xml};
use holdfast_types::VolumeId;
use holdfast_vm::{Seed, SeedAddress, SeedUser, check_user_data, readable_user_data};
use std::net::IpAddr;

/// The prefix of the fields in a request that creates a VM.
pub(super) const IN_NEW_VM: &str = "cloud_init.";

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CLOUD_INIT, |ask| show_cloud_init(ask.host, ask.path))
        .on(&USER_DATA, |ask| show_user_data(ask.host, ask.path))
        .on(&SET_CLOUD_INIT, |ask| set_cloud_init(ask.host, ask.path, ask.body))
}

async fn show_cloud_init(cx: Context, name: String) -> Result<VmCloudInit, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, &name)?;
    let volume = vm.seed().and_then(|disk| map.volumes.get(&disk.volume));
    let shown = seed_of(&cx, vm).await?.map(without_secrets).unwrap_or_default();
    Ok(VmCloudInit { volume: volume.map(|volume| volume.name.clone()), ..shown })
}

async fn show_user_data(cx: Context, name: String) -> Result<UserData, ApiError> {
    let map = cx.newest_map().await;
    let seed = seed_of(&cx, cx.find_vm(&map, &name)?).await?;
    let data = seed.map(FirstBoot::from).unwrap_or_default();
    Ok(UserData { user_data: data.custom_user_data().map(String::from) })
}

async fn set_cloud_init(cx: Context, name: String, request: CloudInit) -> Result<VmCloudInit, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, &name)?;
    let network = vm.spec.interfaces.first().map(|first| first.network.as_str());
    check_one_login(&request, "")?;
    let wanted = first_boot(request, network, "")?;

    let old = seed_of(&cx, vm).await?;
    replace_seed(&cx, &map, vm, old, wanted).await
}

/// Adapts the seed to the new MAC addresses of the VM `name`. Returns a warning that says what the guest will do.
pub(super) async fn renew_seed(cx: &Context, name: &str) -> Option<String> {
    let map = cx.newest_map().await;
    let vm = map.vm_named(name)?;
    let by_hand = |why: &str| {
        let step = cx.admins_step(&format!(
            "run `holdfast vm cloud-init set {name}` with the options that should stay"
        ));
        format!(
            "The guest may have no network, because its cloud-init data is for the old MAC addresses: {why}; {step}."
        )
    };

    let old = match seed_of(cx, vm).await {
        Ok(old) => old?,
        Err(error) => return Some(by_hand(&error.to_string())),
    };
    match SeedRenewal::of(&map, vm, &old) {
        SeedRenewal::Needless => None,
        SeedRenewal::RepeatsUserData => Some(by_hand("a renewal runs the user-data again")),
        SeedRenewal::Automatic => Some(match replace_seed(cx, &map, vm, Some(old.clone()), old.into()).await {
            Ok(_) => "The guest applies its cloud-init data again for the new MAC addresses, and makes new SSH host keys.".into(),
            Err(error) => by_hand(&error.to_string()),
        }),
    }
}

async fn replace_seed(
    cx: &Context,
    map: &ClusterMap,
    vm: &Vm,
    old: Option<Seed>,
    wanted: FirstBoot,
) -> Result<VmCloudInit, ApiError> {
    let SeedChange { command, image } =
        change_seed(map, vm, old.as_ref(), wanted, unix_seconds()).map_err(|why| explain(map, why))?;
    let SingleResult::Volume(volume) = cx.propose_atomically(vec![command]).await? else {
        return Err(unexpected_result());
    };

    let new = Seed::read(&image);
    if new != old {
        seeds::write(&cx.shared, volume, image).await?;
        cx.audit(VmEvent::Changed { settings: "new cloud-init data".into() }.of(&vm.name));
    }
    let volume = cx.newest_map().await.volumes.get(&volume).map(|volume| volume.name.clone());
    Ok(VmCloudInit { volume, ..new.map(without_secrets).unwrap_or_default() })
}

/// Returns the VM's seed, or `None` if it has none or the volume has other content.
async fn seed_of(cx: &Context, vm: &Vm) -> Result<Option<Seed>, ApiError> {
    match vm.seed() {
        None => Ok(None),
        Some(_) if vm.creation_task.is_some() => Err(rejected(vm.unfinished_error())),
        Some(disk) => seeds::read(&cx.shared, disk.volume).await,
    }
}

/// Returns the configuration on the seed of an original that has never run.
pub(super) async fn unapplied(cx: &Context, seed: Option<VolumeId>) -> Result<Option<FirstBoot>, ApiError> {
    let Some(volume) = seed else { return Ok(None) };
    Ok(seeds::read(&cx.shared, volume).await?.map(FirstBoot::from))
}

fn without_secrets(seed: Seed) -> VmCloudInit {
    let kind = match seed.kind() {
        holdfast_vm::UserDataKind::CloudInit => UserDataKind::CloudInit,
        holdfast_vm::UserDataKind::Ignition => UserDataKind::Ignition,
        holdfast_vm::UserDataKind::Talos => UserDataKind::Talos,
        holdfast_vm::UserDataKind::AnswerFile => UserDataKind::AnswerFile,
    };
    let instance_id = Some(seed.instance_id.clone()).filter(|id| !id.is_empty());
    let all = FirstBoot::from(seed);

    let user = all.user.as_ref();
    let gateway = if let SeedAddress::Static { gateway, .. } = all.address { gateway } else { None };
    let data = CloudInit {
        user: user.map(|user| user.name.clone()),
        ssh_keys: user.map(|user| user.ssh_keys.clone()).unwrap_or_default(),
        password_hash: None,
        user_data: None,
        ip: all.static_address(),
        gateway: gateway.map(|address| address.to_string()),
        name_servers: all.name_servers.iter().map(IpAddr::to_string).collect(),
    };

    let digest = |text: &str| sha256(text.as_bytes()).map(|byte| format!("{byte:02x}")).concat();
    VmCloudInit {
        data,
        volume: None,
        instance_id,
        has_password: user.is_some_and(|user| user.password_hash.is_some()),
        user_data_kind: all.custom_user_data().map(|_| kind),
        user_data_sha256: all.custom_user_data().map(digest),
    }
}

/// Checks the cloud-init settings of a VM, and converts them. `network` is that of the VM's first interface, and
/// `USER_NETWORK` is the NAT network. `prefix` precedes the name of a field at fault.
pub(super) fn first_boot(
    given: CloudInit,
    network: Option<&str>,
    prefix: &str,
) -> Result<FirstBoot, ApiError> {
    let given = read_texts(given, prefix)?;
    check_cloud_init(&given, prefix)?;
    let CloudInit { user, ssh_keys, password_hash, user_data, ip, gateway, name_servers } = given;
    let invalid = |what: String, field: &str, hint: &str| {
        ApiError::new(ErrorKind::Invalid, what).field(format!("{prefix}{field}")).hint(hint)
    };
    let parse = |text: &str, field: &str| {
        text.trim()
            .parse::<IpAddr>()
            .map_err(|_| invalid(format!("{text:?} is not an IP address"), field, "use the form 192.0.2.1"))
    };

    let address = match (ip, gateway.map(|text| parse(&text, "gateway")).transpose()?) {
        (None, None) => SeedAddress::Dhcp,
        (None, Some(_)) => {
            return Err(invalid("a gateway needs a static address".into(), "gateway", "add `ip`"));
        }
        (Some(_), _) if network.is_none_or(|name| name == USER_NETWORK) => {
            return Err(invalid(
                "a static address needs a first interface outside the NAT network".into(),
                "ip",
                "choose another network",
            ));
        }
        (Some(text), gateway) => {
            let parts =
                text.trim().split_once('/').and_then(|(address, bits)| Some((address, bits.parse().ok()?)));
            let (address, prefix) = parts.ok_or_else(|| {
                invalid(
                    format!("the address {text:?} has no valid prefix length"),
                    "ip",
                    "use the form 192.0.2.10/24",
                )
            })?;
            let address = SeedAddress::Static { address: parse(address, "ip")?, prefix, gateway };
            if let Some(conflict) = address.conflict() {
                return Err(invalid(
                    format!("the address {text} is {conflict}"),
                    "ip",
                    "choose another address",
                ));
            }
            if let Some(conflict) = address.gateway_conflict() {
                return Err(invalid(
                    format!("the gateway is {conflict}"),
                    "gateway",
                    "give the router's address",
                ));
            }
            address
        }
    };

    let name_servers =
        name_servers.iter().map(|text| parse(text, "name_servers")).collect::<Result<_, _>>()?;
    Ok(FirstBoot {
        user: user.map(|name| SeedUser { name, password_hash, ssh_keys }),
        user_data,
        address,
        name_servers,
        is_copy: false,
    })
}

/// Gives the fields that come from a person's files the form that a guest can use.
fn read_texts(given: CloudInit, prefix: &str) -> Result<CloudInit, ApiError> {
    let invalid =
        |what: String, field: &str| ApiError::new(ErrorKind::Invalid, what).field(format!("{prefix}{field}"));

    // A client may send the lines of PuTTY's form as separate entries.
    let keys = ssh_keys::parse(&given.ssh_keys.join("\n"))
        .map_err(|why| invalid(why.to_string(), "ssh_keys").hint(why.advice()))?;

    // Clients compare user-data by its digest, so the declaration is not corrected here.
    if let Some(text) = &given.user_data
        && let Some(label) = xml::false_encoding(text)
    {
        let what =
            format!("the user-data declares the encoding {}, but the guest gets it in UTF-8", &text[label]);
        return Err(invalid(what, "user_data").hint("write encoding=\"utf-8\" in its first line"));
    }

    Ok(CloudInit {
        ssh_keys: keys.into_iter().map(|key| key.line).collect(),
        password_hash: given.password_hash.as_deref().map(|hash| holdfast_text::trim(hash).into()),
        user_data: given.user_data.as_deref().map(|text| readable_user_data(text).into()),
        ..given
    })
}

/// Rejects a login beside custom user-data, which would replace it.
pub(super) fn check_one_login(given: &CloudInit, prefix: &str) -> Result<(), ApiError> {
    if !drops_login(given) {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorKind::Invalid,
        "`user_data` cannot be combined with `user`, `ssh_keys` or `password_hash`",
    )
    .field(format!("{prefix}user_data"))
    .hint("put the login into the user-data"))
}

/// Returns a warning where [`check_one_login`] would fail. Version 0.1 created such VMs, so that request stays valid.
pub(super) fn dropped_login(given: &CloudInit) -> Option<String> {
    let warning = "The guest gets only `user_data`. Put `user`, `ssh_keys` and `password_hash` into it.";
    drops_login(given).then(|| warning.into())
}

fn drops_login(given: &CloudInit) -> bool {
    let has_login = given.user.is_some() || !given.ssh_keys.is_empty() || given.password_hash.is_some();
    has_login && given.user_data.is_some()
}

/// Rejects a configuration that would leave the guest without the login that was asked for.
fn check_cloud_init(given: &CloudInit, prefix: &str) -> Result<(), ApiError> {
    let invalid =
        |what: String, field: &str| ApiError::new(ErrorKind::Invalid, what).field(format!("{prefix}{field}"));
    let has_credentials = !given.ssh_keys.is_empty() || given.password_hash.is_some();
    match (&given.user_data, &given.user) {
        (Some(text), _) => check_user_data(text).map(drop).map_err(|error| {
            invalid(error.to_string(), "user_data")
                .hint("the guest would ignore it; `cloud-init schema -c FILE` checks a file in full")
        }),
        (None, Some(user)) if !has_credentials => Err(invalid(
            format!("user {user} has neither an SSH key nor a password, and could not log in"),
            "ssh_keys",
        )
        .hint("use `ssh_keys`")),
        (None, None) if has_credentials => {
            Err(invalid("an SSH key or a password needs a user".into(), "user").hint("name the user"))
        }
        (None, _) => Ok(()),
    }
}
