//! Sends a local file to a host, and continues after a broken connection.

use crate::failure::Failure;
use crate::output;
use futures::stream::{self, StreamExt};
use holdfast_api::images::{
    AddImage, BEGIN_UPLOAD, BeginUpload, CANCEL_UPLOAD, FINISH_UPLOAD, UPLOAD, Upload, UploadOffset,
    WRITE_UPLOAD,
};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, Client, ErrorKind};
use indicatif::ProgressBar;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::ctrl_c;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const PIECE_BYTES: u64 = 256 << 10;
/// Time without progress after which a connection counts as broken.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The exit status of a command that Ctrl-C has ended.
const INTERRUPTED: i32 = 130;

struct Transfer<'a> {
    client: &'a Client,
    path: PathBuf,
    file: Arc<File>,
    upload: Upload,
    progressed: Instant,
    bar: ProgressBar,
}

/// Uploads the source of `image`, and returns the task that imports it.
pub(super) async fn run(client: &Client, image: AddImage, quiet: bool) -> Result<Task, Failure> {
    let path = PathBuf::from(image.source.clone().unwrap_or_default());
    let (size, file) = open(&path).map_err(|source| Failure::File { path: path.clone(), source })?;
    let source = path.file_name().map(|name| name.to_string_lossy().into_owned());
    let upload = client
        .send(
            &BEGIN_UPLOAD,
            (),
            &BeginUpload { size, for_import: false, image: AddImage { source, ..image } },
        )
        .await?;
    let bar = output::progress(size, quiet).with_message("upload");
    let mut transfer = Transfer { client, path, file, upload, progressed: Instant::now(), bar };
    let task = tokio::select! {
        task = transfer.complete() => task,
        Ok(()) = ctrl_c() => Err(ApiError::new(ErrorKind::Refused, "the upload is cancelled").into()),
    };
    // The default action of Ctrl-C cannot be restored, so this handler ends the wait for the task instead.
    tokio::spawn(async {
        if ctrl_c().await.is_ok() {
            std::process::exit(INTERRUPTED);
        }
    });
    transfer.bar.finish_and_clear();
    if task.is_err() {
        // If this fails, the host discards the upload later.
        let _ = timeout(CANCEL_TIMEOUT, client.ask(&CANCEL_UPLOAD, &transfer.upload.id)).await;
    }
    task
}

/// Returns the file with its length.
fn open(path: &Path) -> io::Result<(u64, Arc<File>)> {
    let mut file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    // The metadata of a DVD drive has no length.
    Ok((file.seek(SeekFrom::End(0))?, Arc::new(file)))
}

impl Transfer<'_> {
    /// Retries for as long as the host keeps the upload.
    async fn complete(&mut self) -> Result<Task, Failure> {
        loop {
            match self.attempt().await {
                Err(Failure::Api(error)) if self.may_retry(&error) => sleep(RETRY_PAUSE).await,
                result => return result,
            }
        }
    }

    fn may_retry(&self, error: &ApiError) -> bool {
        matches!(error.kind, ErrorKind::Unknown | ErrorKind::Unreachable | ErrorKind::Unavailable)
            && self.progressed.elapsed() < Duration::from_millis(self.upload.idle_timeout_ms)
    }

    /// Sends the part of the file that the host has not received yet, and finishes the upload. Fails if the transfer makes
    /// no progress for `STALL_TIMEOUT`.
    async fn attempt(&mut self) -> Result<Task, Failure> {
        let client = self.client;
        let id = self.upload.id.clone();
        let Upload { size, received, .. } = client.ask(&UPLOAD, &id).await?;

        // The stream sends its position or its read error through a channel, because a failed request would hide that
        // error.
        let file = self.file.clone();
        let (tell, mut told) = mpsc::channel::<io::Result<u64>>(1);
        let content =
            stream::unfold((received, file, tell.clone()), move |(offset, file, tell)| async move {
                let end = size.min(offset + PIECE_BYTES);
                let mut piece = vec![0; end.saturating_sub(offset) as usize];
                let read = file.read_exact_at(&mut piece, offset);
                let goes_on = read.is_ok() && !piece.is_empty();
                tell.send(read.map(|()| offset)).await.ok()?;
                goes_on.then_some((piece, (end, file, tell)))
            });

        let query = UploadOffset { offset: received };
        let mut sending = std::pin::pin!(client.upload(&WRITE_UPLOAD, &id, &query, content.boxed()));

        // Drive the request, and move the progress bar whenever the stream reports a position.
        loop {
            let position = tokio::select! {
                biased;
                position = timeout(STALL_TIMEOUT, told.recv()) => position.ok().flatten(),
                sent = &mut sending => break sent.map(drop)?,
            };

            let position = position.ok_or_else(|| {
                ApiError::new(ErrorKind::Unreachable, "the upload has stalled")
                    .hint("check the network, and upload the file again")
            })?;
            let position = position.map_err(|source| Failure::File { path: self.path.clone(), source })?;

            if position > self.bar.position() {
                self.bar.set_position(position);
                self.progressed = Instant::now();
            }
        }

        Ok(client.ask(&FINISH_UPLOAD, &id).await?)
    }
}
