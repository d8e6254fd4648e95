//! The settings of one disk and of one network interface.
//!
//! The cluster map, templates, `Launch`, backups and the API pass each type on whole. JSON flattens it, so a new field
//! needs `#[serde(default)]`. The map stores fields by position, and does not compile until it has a place for a new one.

use crate::{Allowance, DiskBus, DiskLimits, InterfaceModel, PortSettings, Rate, USER_NETWORK};
use alloc::{format, string::String};
use serde::{Deserialize, Serialize};

/// Everything about a VM's disk that its copies keep, apart from its place and its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSettings {
    pub bus: DiskBus,
    pub read_only: bool,
    #[serde(default)]
    pub limits: DiskLimits,
    /// The number in [`Self::serial`]. Zero lets a new disk take the ID of its volume.
    #[serde(default)]
    pub serial_number: u64,
}

impl DiskSettings {
    /// Returns settings that differ from the default in each field. Tests send them along every way.
    pub fn unusual() -> Self {
        Self {
            bus: DiskBus::VirtioScsi,
            read_only: true,
            limits: DiskLimits { iops: 700, bandwidth: 9 << 20 },
            serial_number: 4711,
        }
    }

    /// Returns the serial number that the guest sees.
    pub fn serial(&self) -> String {
        format!("vol{}", self.serial_number)
    }
}

/// Everything that an operator sets on a VM's network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceSettings {
    pub model: InterfaceModel,
    #[serde(rename = "settings")]
    pub port: PortSettings,
}

impl InterfaceSettings {
    /// Works like [`DiskSettings::unusual`].
    pub fn unusual() -> Self {
        let rate = Rate::try_from(80_000_000).ok();
        let port = PortSettings { is_down: true, rate, allowed: [Allowance::DhcpServer].into() };
        Self { model: InterfaceModel::E1000e, port }
    }

    /// Returns the settings that are possible on a network. The built-in one has no rate limits.
    #[must_use]
    pub fn fitting(mut self, network: &str) -> Self {
        self.port.rate = self.port.rate.filter(|_| network != USER_NETWORK);
        self
    }
}
