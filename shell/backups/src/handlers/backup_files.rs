//! API handlers that read a backup without a restore.

use crate::Repository;
use holdfast_api::ApiError;
use holdfast_api::backup_files::{BACKUP_FILES, BACKUP_NBD};
use holdfast_api::console::Console;
use holdfast_events::Channel;
use holdfast_host::request::{Context, Routes};
use holdfast_worker::Protocol;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .socket(&BACKUP_NBD, |ask| open_backup(ask.host, ask.path, Protocol::Nbd))
        .socket(&BACKUP_FILES, |ask| open_backup(ask.host, ask.path, Protocol::Files))
}

async fn open_backup(
    cx: Context,
    (target, backup): (String, String),
    protocol: Protocol,
) -> Result<(Channel, Console), ApiError> {
    let map = cx.newest_map().await;
    let repository = Repository::find(&cx.shared, &map, &target)?;
    let connection = repository.serve(&backup, protocol, cx.caller()).await?;
    let channel = match protocol {
        Protocol::Nbd => Channel::BackupDisks { backup, target },
        Protocol::Files => Channel::BackupFiles { backup, target },
    };
    Ok((channel, connection))
}
