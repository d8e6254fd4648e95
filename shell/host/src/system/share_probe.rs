//! Proves that a folder is the same on several hosts: one host creates an empty file there, and the others open it.
//!
//! A share may hang, so a job makes every access. The file's name is random, so no request can reach another file.

use super::path_job::{self, Question};
use holdfast_api::{ApiError, ErrorKind};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time for one access. The request that adds a backup target makes three, and must still create the repository.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// An empty file that only the daemon's account can open, like the files of a repository.
#[derive(Clone, Serialize, Deserialize)]
pub struct Probe {
    folder: String,
    number: u64,
}

/// An access to the file of a [`Probe`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Access {
    Create,
    Open,
    Remove,
}

/// Creates a probe in the deepest folder of `location` that exists.
pub async fn create(location: &str) -> Result<Probe, ApiError> {
    let mut random = [0; 8];
    holdfast_net::pin::random(&mut random);
    in_job(Probe { folder: location.into(), number: u64::from_be_bytes(random) }, Access::Create).await
}

pub async fn open(probe: Probe) -> Result<(), ApiError> {
    in_job(probe, Access::Open).await.map(drop)
}

pub async fn remove(probe: Probe) -> Result<(), ApiError> {
    in_job(probe, Access::Remove).await.map(drop)
}

async fn in_job(probe: Probe, access: Access) -> Result<Probe, ApiError> {
    let folder = probe.folder.clone();
    let answer = path_job::ask(&folder, Question::Probe(probe, access));
    Ok(path_job::in_time(TIMEOUT, &folder, answer).await?.0)
}

impl Probe {
    fn path(&self) -> PathBuf {
        Path::new(&self.folder).join(format!(".holdfast-probe-{:016x}", self.number))
    }

    /// Makes the access, and returns the probe with the folder in which it lies. Only a job may call this.
    pub fn execute(mut self, access: Access) -> Result<Self, ApiError> {
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let result = match access {
            Access::Create => {
                let existing = Path::new(&self.folder).ancestors().find(|folder| folder.exists());
                self.folder = existing.unwrap_or(Path::new("/")).to_string_lossy().into_owned();
                let new = flags | OFlags::CREATE | OFlags::EXCL;
                rustix::fs::open(self.path(), new, Mode::RUSR | Mode::WUSR).map(drop)
            }
            Access::Open => rustix::fs::open(self.path(), flags, Mode::empty()).map(drop),
            Access::Remove => rustix::fs::unlink(self.path()),
        };

        let what = match (result, access) {
            (Ok(()), _) => return Ok(self),
            // One answer for both keeps the sender from learning which files this host has.
            (Err(Errno::NOENT | Errno::NOTDIR), Access::Open) => "it does not have the same folder".into(),
            (Err(error), _) => format!("cannot write in {}: {error}", self.folder),
        };
        Err(ApiError::new(ErrorKind::Refused, what).hint("check the folder's permissions").field("location"))
    }
}
