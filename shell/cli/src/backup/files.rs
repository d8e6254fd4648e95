//! `holdfast backup files`: lists and copies the files in a backup.

mod copy;

use super::TargetOption;
use crate::failure::Failure;
use crate::output;
use clap::Args;
use holdfast_api::backup_files::{
    BACKUP_FILES, FileEntry, FileKind, FileReply, FileRequest, Filesystem, MESSAGE_BYTES_MAX, Mount,
    Omission, is_entry_name, unescape,
};
use holdfast_api::console::Console;
use holdfast_api::size::show;
use holdfast_api::{ApiError, Client, ErrorKind};
use serde_json::json;
use std::io;
use std::path::PathBuf;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

/// List the files in a backup, or copy some to this computer; the host needs guestfish
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup files web /etc/nginx
  holdfast backup files web /etc/nginx --to ./restored
  holdfast backup files 4f2a9c1e / --filesystem /dev/sdb1

Nothing is overwritten. Only root keeps the owners. Setuid bits, devices, and links that lead out of the copy
are not copied.")]
pub struct Files {
    /// ID from `holdfast backup ls`, or a name for its latest backup
    backup: String,
    /// File or folder in the guest; \xNN stands for any byte
    #[arg(default_value = "/")]
    path: String,
    /// Copy the file or folder into this folder, which is created if necessary
    #[arg(long, value_name = "FOLDER")]
    to: Option<PathBuf>,
    /// Read only this file system, from the listing of / [default: all that the guest mounts]
    #[arg(long, value_name = "DEVICE")]
    filesystem: Option<String>,
    #[command(flatten)]
    target: TargetOption,
}

impl Files {
    /// Lists a path inside a backup, or copies it if `--to` is given. The host reads the files with an appliance, which is
    /// a small VM. Fails after the output if any entry was unreadable.
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let backup = self.target.find_to_read(client, &self.backup, None).await?;
        let path = format!("/{}", self.path.trim_matches('/'));
        let name = path.rsplit('/').next().filter(|name| is_entry_name(&unescape(name))).unwrap_or("files");

        // Refuse a wrong destination before the slow start of the appliance.
        let destination = self.to.map(|to| copy::Destination::open(&to, name)).transpose()?;

        let progress = output::progress(0, json);
        progress.set_message("Opening the backup");
        let mut session =
            Session(BufReader::new(client.socket(&BACKUP_FILES, (backup.target, backup.id)).await?));
        let Response { filesystems, failure, .. } =
            session.ask(FileRequest::Mount { filesystem: self.filesystem }).await?;

        // If the backup has several file systems, a refusal says how to choose another one.
        let choices: Vec<String> =
            filesystems.iter().map(|it| format!("{} ({})", it.device, it.format)).collect();
        let choices = output::printable(&format!("--filesystem chooses one of {}", choices.join(", ")));
        let refused = |message: String| match filesystems.len() {
            0 | 1 => ApiError::new(ErrorKind::Refused, message),
            _ => ApiError::new(ErrorKind::Refused, message).hint(&choices),
        };
        if let Some(message) = failure {
            return Err(refused(message).into());
        }

        let listing = session.ask(FileRequest::List { path: path.clone() }).await?;
        progress.finish_and_clear();
        if let Some(message) = listing.failure {
            return Err(refused(message).into());
        }

        let unreadable = match destination {
            Some(destination) => destination.fill(&mut session, &path, listing, json).await?.print(json)?,
            None => {
                // `listing.own` describes the path itself. A folder shows its entries, and anything else shows itself.
                let own = listing.own.filter(|own| own.kind != FileKind::Folder);
                let entries = own.map_or(listing.entries, |own| vec![own]);
                if json {
                    output::json(
                        &json!({ "entries": entries, "filesystems": filesystems, "origins": listing.origins, "unreadable": listing.unreadable }),
                    )?;
                } else {
                    print_entries(entries)?;
                    print_origins(&listing.origins)?;
                    print_omissions("Unreadable", &listing.unreadable)?;
                    if path == "/" && filesystems.len() > 1 {
                        output::line(&format!("\nThe option {choices}."))?;
                    }
                }
                listing.unreadable.len()
            }
        };

        match unreadable {
            0 => Ok(()),
            _ => Err(ApiError::new(ErrorKind::Refused, format!("not all of {path} could be read"))
                .hint("see the reason at each path, or try another backup from `holdfast backup ls`")
                .into()),
        }
    }
}

fn print_entries(entries: Vec<FileEntry>) -> Result<(), Failure> {
    let row = |entry: FileEntry| {
        let link = entry.link.map(|link| format!(" -> {link}")).unwrap_or_default();
        [
            output::api_name(&entry.kind),
            format!("{:04o}", entry.mode),
            format!("{}:{}", entry.uid, entry.gid),
            output::or_dash((entry.kind == FileKind::File).then(|| show(entry.size))),
            output::time(entry.modified_ms),
            output::printable(&(entry.name + &link)),
        ]
    };
    output::table(
        ["TYPE", "MODE", "OWNER", "SIZE", "MODIFIED", "NAME"],
        entries.into_iter().map(row).collect(),
        "The folder is empty.",
    )
}

fn print_origins(all: &[Mount]) -> Result<(), Failure> {
    all.iter().try_for_each(|Mount { path, device, disk }| {
        let origin = disk.as_ref().map_or(device.clone(), |disk| format!("disk {disk} ({device})"));
        output::line(&output::printable(&format!("{path} comes from {origin}.")))
    })
}

fn print_omissions(label: &str, all: &[Omission]) -> Result<(), Failure> {
    all.iter()
        .try_for_each(|it| output::line(&output::printable(&format!("{label}: {}: {}", it.path, it.reason))))
}

/// The connection to an open backup.
struct Session(BufReader<Console>);

/// A part of a file's content.
enum Piece<'a> {
    Data(&'a [u8]),
    Hole(u64),
}

/// The replies to one request, without a file's content.
#[derive(Default)]
struct Response {
    filesystems: Vec<Filesystem>,
    origins: Vec<Mount>,
    /// The entry of the listed path itself.
    own: Option<FileEntry>,
    entries: Vec<FileEntry>,
    unreadable: Vec<Omission>,
    failure: Option<String>,
}

impl Session {
    async fn ask(&mut self, request: FileRequest) -> Result<Response, Failure> {
        self.exchange(request, &mut |_| Ok(())).await
    }

    /// Sends a request, and collects the replies until the last one. A file's content goes to `take` as pieces of data and
    /// holes.
    async fn exchange(
        &mut self,
        request: FileRequest,
        take: &mut dyn FnMut(Piece<'_>) -> Result<(), Failure>,
    ) -> Result<Response, Failure> {
        self.0.write_all(format!("{}\n", json!(request)).as_bytes()).await.map_err(lost)?;

        let mut response = Response::default();
        loop {
            let mut line = String::new();
            (&mut self.0).take(MESSAGE_BYTES_MAX as u64).read_line(&mut line).await.map_err(lost)?;

            match serde_json::from_str(&line).map_err(|error| lost(error.into()))? {
                FileReply::Filesystem(filesystem) => response.filesystems.push(filesystem),

                // The first entry describes the requested path itself. The others are its children.
                FileReply::Entry(entry) if response.own.is_none() => response.own = Some(entry),
                FileReply::Entry(entry) => response.entries.push(entry),
                FileReply::Mounted(mount) => response.origins.push(mount),
                FileReply::Hole { length } => take(Piece::Hole(length))?,
                FileReply::Unreadable(omission) => response.unreadable.push(omission),
                FileReply::Data { bytes } if bytes > MESSAGE_BYTES_MAX => {
                    return Err(lost(io::ErrorKind::InvalidData.into()));
                }

                // The raw bytes follow the line that announces them.
                FileReply::Data { bytes } => {
                    let mut data = vec![0; bytes];
                    self.0.read_exact(&mut data).await.map_err(lost)?;
                    take(Piece::Data(&data))?;
                }
                FileReply::Failed { message } => return Ok(Response { failure: Some(message), ..response }),
                FileReply::Done => {
                    response.entries.sort_by(|a, b| a.name.cmp(&b.name));
                    return Ok(response);
                }
            }
        }
    }
}

fn lost(error: io::Error) -> Failure {
    ApiError::new(ErrorKind::Unreachable, format!("the connection to the backup was lost: {}", error.kind()))
        .hint("check `holdfast status`, and run the command again")
        .into()
}
