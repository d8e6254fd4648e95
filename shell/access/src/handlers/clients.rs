//! API handlers for the CHAP accounts of initiators, and for the clients of volumes.

use super::creators::issue;
use crate::clients;
use holdfast_api::chap::{CHAP, CLEAR_CHAP, ChapAccount, ChapStatus, RemoveChap, SET_CHAP, SetChap};
use holdfast_api::volumes::{CHANGE_CLIENTS, ChangeClients, Volume};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    Chap, ClusterMap, Command, CommandError, Format, MAX_VOLUME_CLIENTS, NewCredential, SessionCommand,
    SingleCommand, VolumeCommand,
};
use holdfast_events::{AccessAction, VolumeAction};
use holdfast_host::rejection::{rejected, unexpected_result};
use holdfast_host::request::context::Basis;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view;
use holdfast_settings::EditedList;
use holdfast_types::{ClientOrigin, ConnectedClient, VolumeClient, VolumeId};

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CHAP, |ask| chap(ask.host))
        .on(&SET_CHAP, |ask| set_chap(ask.host, ask.body))
        .on(&CLEAR_CHAP, |ask| remove_chap(ask.host, ask.query))
        .on(&CHANGE_CLIENTS, |ask| change_clients(ask.host, ask.path, ask.body))
}

async fn chap(cx: Context) -> Result<ChapStatus, ApiError> {
    let exports = cx.newest_map().await.exports();
    let origin = ClientOrigin::Account(Vec::new());

    let mut accounts = Vec::new();
    for account in &exports.chap {
        let open = exports.open_to(ConnectedClient { origin: &origin, chap_user: Some(&account.user) });
        accounts
            .push(ChapAccount { user: account.user.clone(), volumes: open.volumes.into_keys().collect() });
    }
    Ok(ChapStatus { user: accounts.first().map(|it| it.user.clone()), accounts })
}

async fn set_chap(cx: Context, SetChap { user, secret, disconnect }: SetChap) -> Result<(), ApiError> {
    // Commas separate the entries of a list of clients.
    let is_name = format!("chap:{user}").parse::<VolumeClient>().is_ok() && !user.contains(',');
    if !is_name && !cx.newest_map().await.has_chap_account(&user) {
        let what = "a user name has 1 to 255 printable characters, without spaces and commas";
        return Err(ApiError::new(ErrorKind::Invalid, what).field("user"));
    }

    issue(&cx, NewCredential::Chap { chap: Chap { user: user.clone(), secret }, disconnect }).await?;
    cx.audit(AccessAction::ChapSet { user });
    Ok(())
}

async fn remove_chap(cx: Context, RemoveChap { user }: RemoveChap) -> Result<(), ApiError> {
    let map = cx.confirmed_map().await?;
    let all: Vec<String> = map.all_chap_accounts().map(|it| it.user.clone()).collect();
    let command = match &user {
        Some(user) if !all.contains(user) => {
            return Err(ApiError::not_among(user, "CHAP accounts", &all));
        }
        Some(user) if map.format >= Format::V0_3 => SessionCommand::RemoveChap { user: user.clone() },
        _ => SessionCommand::SetChap { chap: None, disconnect: false },
    };

    cx.propose(Command::Session(command)).await?;
    for user in user.map_or(all, |user| vec![user]) {
        cx.audit(AccessAction::ChapRemoved { user });
    }
    Ok(())
}

async fn change_clients(cx: Context, name: String, request: ChangeClients) -> Result<Volume, ApiError> {
    let volume = cx.find_volume(&name)?.id;
    cx.propose_planned(Basis::SameMap, |map| {
        let clients = edited_clients(map, volume, &request)?;
        Ok(vec![SingleCommand::Volume(VolumeCommand::SetClients { volume, clients, are_inherited: false })])
    })
    .await?;

    let map = cx.newest_map().await;
    let shown = view::volume(&map, map.volumes.get(&volume).ok_or_else(unexpected_result)?);
    cx.audit(VolumeAction::ClientsSet { name, clients: shown.clients.clone() });
    Ok(shown)
}

/// Returns the clients of a volume after a change. Fails for a client that is new and has no CHAP account.
fn edited_clients(
    map: &ClusterMap,
    volume: VolumeId,
    change: &ChangeClients,
) -> Result<Vec<VolumeClient>, ApiError> {
    let old = &map.volumes.get(&volume).ok_or_else(|| rejected(CommandError::NoSuchVolume(volume)))?.clients;
    if map.format < Format::V0_3 {
        return Err(rejected(CommandError::FormatNotAgreed));
    }
    if change.remove_clients.len() > MAX_VOLUME_CLIENTS {
        let what = "clients of a volume".into();
        return Err(rejected(CommandError::LimitReached { what, limit: MAX_VOLUME_CLIENTS }));
    }

    let old_texts = clients::texts(old);
    let edited =
        EditedList::new(&old_texts, change.clients.clone(), &change.add_clients, &change.remove_clients);
    if let Some(absent) = edited.absent {
        return Err(ApiError::not_among(&absent, "clients", &old_texts));
    }

    let new = clients::parse(&edited.entries)?;
    for client in new.iter().filter(|client| !old.contains(client)) {
        if let VolumeClient::Chap(user) = client
            && !map.has_chap_account(user)
        {
            return Err(ApiError::new(
                ErrorKind::NotFound,
                format!("no CHAP account has the user name {user:?}"),
            )
            .hint("add it with `holdfast chap set`; `holdfast chap show` lists the accounts")
            .field("clients"));
        }
    }
    Ok(new)
}
