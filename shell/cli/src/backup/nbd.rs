//! `holdfast backup nbd`: relays a local socket to the disks of a backup.

use super::{TargetOption, describe};
use crate::failure::Failure;
use crate::output;
use clap::Args;
use holdfast_api::Client;
use holdfast_api::backup_files::BACKUP_NBD;
use rustix::fs::Mode;
use serde_json::json;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};

/// Serve the disks of a backup read-only over NBD on this computer, until you press Ctrl-C
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup nbd web --socket web.sock

The exports are disk-01, disk-02 and so on; `nbdinfo --list 'nbd+unix://?socket=web.sock'` shows them.")]
pub struct Nbd {
    /// ID from `holdfast backup ls`, or a name for its latest backup
    backup: String,
    /// Unix socket to create; only your account can use it
    #[arg(long, value_name = "PATH")]
    socket: PathBuf,
    #[command(flatten)]
    target: TargetOption,
}

impl Nbd {
    /// Serves a backup's disks on a local NBD socket until a signal arrives. Each local connection is relayed to the host
    /// through the API.
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let backup = self.target.find_to_read(client, &self.backup, None).await?;
        let path = (backup.target.clone(), backup.id.clone());
        let failed = |source| Failure::File { path: self.socket.clone(), source };

        // Connect once, so that an unreadable backup or a missing role fails here.
        drop(client.socket(&BACKUP_NBD, path.clone()).await?);

        let watch = |kind| signal(kind).map_err(Failure::Runtime);
        let mut stop_signals =
            [watch(SignalKind::interrupt())?, watch(SignalKind::terminate())?, watch(SignalKind::hangup())?];
        let listener = listen(&self.socket).map_err(failed)?;

        let serve = async {
            let socket = self.socket.to_string_lossy();
            let text = format!(
                "{} is open. Its first disk is nbd+unix:///disk-01?socket={socket}\nPress Ctrl-C to close it.",
                describe(&backup)
            );
            output::done(json, &json!({ "backup": backup, "socket": socket }), &text)?;

            loop {
                let (mut local, _) = listener.accept().await.map_err(failed)?;
                let client = client.clone();
                let path = path.clone();
                tokio::spawn(async move {
                    match client.socket(&BACKUP_NBD, path).await {
                        // The NBD client reports a broken connection.
                        Ok(mut remote) => _ = tokio::io::copy_bidirectional(&mut local, &mut remote).await,
                        Err(error) => _ = Failure::from(error).report(json),
                    }
                });
            }
        };

        let result = tokio::select! {
            result = serve => result,
            _ = futures::future::select_all(stop_signals.iter_mut().map(|end| Box::pin(end.recv()))) => Ok(()),
        };
        result.and(std::fs::remove_file(&self.socket).map_err(failed))
    }
}

/// Creates a private socket. It replaces only a socket whose process was killed.
fn listen(path: &Path) -> io::Result<UnixListener> {
    if path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket())
        && std::os::unix::net::UnixStream::connect(path)
            .is_err_and(|e| e.kind() == io::ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    rustix::process::umask(Mode::from_raw_mode(0o177));
    UnixListener::bind(path)
}
