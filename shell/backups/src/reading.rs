//! Connects a client to a worker that serves one backup. The worker ends with the connection (docs/design/backups.md#single-files).

use super::{REQUEST_TIMEOUT, Repository};
use holdfast_api::console::Console;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::{Error, ErrorKind as BackupError};
use holdfast_host::callers::Caller;
use holdfast_host::tasks::worker;
use holdfast_worker::{Priority, Protocol, Report, RepositoryJob};
use std::io;
use std::os::fd::OwnedFd;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStdout};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The limit on NBD connections. Each has its own copy of the index, and `nbdcopy` opens four.
static NBD_CLIENTS: Semaphore = Semaphore::const_new(8);
/// The limit on connections that read files. Each runs an appliance, which takes memory from the host's guests.
static FILE_CLIENTS: Semaphore = Semaphore::const_new(2);
/// The connections of each kind that a role on a tag leaves to the admins of the whole cluster.
const RESERVED_NBD_CLIENTS: usize = 4;
const RESERVED_FILE_CLIENTS: usize = 1;
const BUFFER_BYTES: usize = 256 << 10;

impl Repository<'_> {
    /// Opens a backup, and returns the connection for the client.
    ///
    /// A worker process serves the backup over a socket. The number of open backups is limited for each protocol.
    pub async fn serve(
        &self,
        backup: &str,
        protocol: Protocol,
        caller: &Caller,
    ) -> Result<Console, ApiError> {
        let (clients, reserved) = match protocol {
            Protocol::Nbd => (&NBD_CLIENTS, RESERVED_NBD_CLIENTS),
            Protocol::Files => (&FILE_CLIENTS, RESERVED_FILE_CLIENTS),
        };
        let permit = clients.try_acquire().ok();
        let permit = permit
            .filter(|_| caller.is_admin() || clients.available_permits() >= reserved)
            .ok_or_else(|| {
                ApiError::new(ErrorKind::Conflict, "too many backups are open on this host")
                    .hint("close one, or use another host")
            })?;

        // The target comes from the map, which any member can change.
        self.target.host_files().try_for_each(|path| self.shared.config.paths.check_ssh_file(path))?;

        let late = |_| {
            let what = format!("backup {backup:.8} in target {} did not open in time", self.name);
            ApiError::new(ErrorKind::Refused, what).hint("check that this host reaches the target")
        };
        let failed = worker::backup_worker_failed;
        let job = RepositoryJob::Serve { target: self.target.clone(), backup: backup.into(), protocol };
        let (child, mut socket, mut reports) = self.start_server(&job).await.map_err(failed)?;

        // Wait for the worker's first report. The three errors are a timeout, a failed worker, and the error that it
        // reports.
        let opened = timeout(REQUEST_TIMEOUT, self.next_report(&mut reports)).await;
        opened.map_err(late)?.map_err(failed)?.map_err(worker::api_error)?;

        // Relay the bytes between the client and the worker. When either side closes, release the worker and the permit.
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        tokio::spawn(async move {
            let (mut from_client, mut to_client) = tokio::io::split(far);
            let (mut from_worker, mut to_worker) = socket.split();
            tokio::select! {
                _ = tokio::io::copy(&mut from_client, &mut to_worker) => {}
                _ = tokio::io::copy(&mut from_worker, &mut to_client) => {}
            }
            drop((child, permit));
        });

        // Keep listening to the worker, so that damage which it meets later is recorded.
        let shared = self.shared.clone();
        let name = self.name.to_owned();
        tokio::spawn(async move {
            let found = Repository::find(&shared, &shared.map(), &name);
            if let Ok(repository) = found {
                // A worker that meets no damage ends without another report.
                let _ = repository.next_report(&mut reports).await;
            }
        });

        Ok(Box::new(near))
    }

    async fn start_server(
        &self,
        job: &RepositoryJob,
    ) -> io::Result<(Child, UnixStream, BufReader<ChildStdout>)> {
        let (near, far) = std::os::unix::net::UnixStream::pair()?;
        near.set_nonblocking(true)?;
        let mut socket = UnixStream::from_std(near)?;
        let mut child = worker::start_backup_worker(self.shared, OwnedFd::from(far)).await?;
        worker::send_job(self.shared, &mut socket, job, Priority::Normal).await?;
        let reports = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((child, socket, BufReader::new(reports)))
    }

    /// Waits for a result of the worker, and records it if it is damage.
    async fn next_report(&self, reports: &mut BufReader<ChildStdout>) -> io::Result<Result<(), Error>> {
        let mut line = String::new();
        reports.read_line(&mut line).await?;
        let Ok(Report::Done(result)) = serde_json::from_str(&line) else {
            return Err(io::Error::other("it ended without a result"));
        };
        if let Err(Error { kind: BackupError::Damaged, message }) = &result {
            self.record_damage(message, None).await;
        }
        Ok(result.map(drop))
    }
}
