//! The files through which a history directs the guests of the QEMU model, and learns what they experience.

use serde::{Deserialize, Serialize};
use std::io::Write;
use std::path::{Path, PathBuf};

/// The folder of these files. Outside a simulation it does not exist, and a guest only echoes its console.
pub const FOLDER: &str = "/run/guests";
pub const REPORTS: &str = "/run/guests/reports";

/// The key on its console at which a guest powers off.
pub const POWER_OFF_KEY: u8 = b'!';
/// The key on its console at which a guest's kernel panics.
pub const PANIC_KEY: u8 = b'#';

/// Size of the further data that a busy guest writes with each record.
pub const BULK_BYTES: usize = 64 << 10;
/// Number of records that a guest keeps on its disk. It checks each before it overwrites it.
pub const RING_BLOCKS: u64 = 3;

/// The way in which a guest answers requests.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Behaviour {
    /// Seconds that a freeze takes. `None` means that no agent runs.
    pub freeze_seconds: Option<u64>,
    /// Seconds from the power button until the guest is off. `None` means that it ignores the button.
    pub shutdown_seconds: Option<u64>,
    /// Seconds for which a migration copies its memory.
    pub migration_seconds: u64,
    /// True if it writes often, and adds [`BULK_BYTES`] to each record.
    pub is_busy: bool,
}

impl Behaviour {
    pub const PROMPT: Self =
        Self { freeze_seconds: Some(0), shutdown_seconds: Some(1), migration_seconds: 0, is_busy: false };

    fn path(uuid: &str) -> PathBuf {
        Path::new(FOLDER).join(uuid)
    }

    pub fn load(uuid: &str) -> Self {
        let stored = std::fs::read(Self::path(uuid)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        stored.unwrap_or_else(|| if Path::new(FOLDER).exists() { Self::PROMPT } else { Self::default() })
    }

    pub fn store(&self, uuid: &str) -> std::io::Result<()> {
        std::fs::write(Self::path(uuid), serde_json::to_vec(self)?)
    }
}

/// An event in a guest or in its QEMU.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Experience {
    QemuStarted {
        name: String,
        memory_mib: u64,
    },
    /// The guest has executed instructions.
    Ran,
    /// The guest has booted, and found this record to be the last on its disk.
    Booted {
        record: u64,
    },
    Wrote {
        record: u64,
    },
    WrongData(String),
    FreezeBegan,
    Frozen,
    Thawed,
    AskedToPowerOff,
    PoweredOff {
        was_asked: bool,
    },
    MigrationBegan,
}

/// A line of [`REPORTS`]. Only one thread runs at a time, so the lines have the true order.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub uuid: String,
    pub process: i32,
    pub experience: Experience,
}

impl Report {
    pub fn append_to(&self, mut file: &std::fs::File) -> std::io::Result<()> {
        file.write_all((serde_json::to_string(self)? + "\n").as_bytes())
    }
}
