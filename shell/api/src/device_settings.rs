//! The settings of a disk and of a network interface, as the answers about VMs and templates show them.
//!
//! No pattern here has `..`, so a new setting does not compile until the API shows it.

use holdfast_settings::{
    Allowance, DiskBus, DiskLimits, DiskSettings, InterfaceModel, InterfaceSettings, PortSettings, Rate,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The settings of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShownDiskSettings {
    /// The bus through which the guest sees the disk.
    pub bus: DiskBus,
    /// True if the guest cannot write to the disk.
    pub read_only: bool,
    /// Limit on the requests per second; null if there is none.
    #[serde(default)]
    pub iops_limit: Option<u64>,
    /// Limit on the bytes per second; null if there is none.
    #[serde(default)]
    pub bandwidth_limit: Option<u64>,
    /// The serial number that the guest sees; null in a template that gives each VM another one.
    #[serde(default)]
    pub serial: Option<String>,
}

impl From<DiskSettings> for ShownDiskSettings {
    fn from(settings: DiskSettings) -> Self {
        let DiskSettings { bus, read_only, limits: DiskLimits { iops, bandwidth }, serial_number } = settings;
        let unless_zero = |limit: u64| (limit > 0).then_some(limit);
        let serial = (serial_number > 0).then(|| settings.serial());
        Self {
            bus,
            read_only,
            iops_limit: unless_zero(iops),
            bandwidth_limit: unless_zero(bandwidth),
            serial,
        }
    }
}

impl ShownDiskSettings {
    /// Describes the limits, such as `at most 500 IOPS`. Returns `None` if the disk has none.
    pub fn limits_text(&self) -> Option<String> {
        let iops = self.iops_limit.map(|limit| format!("{limit} IOPS"));
        let bandwidth = self.bandwidth_limit.map(|limit| format!("{}/s", crate::size::show(limit)));
        let limits = Vec::from_iter(iops.into_iter().chain(bandwidth)).join(" and ");
        (!limits.is_empty()).then(|| format!("at most {limits}"))
    }
}

/// The settings of a network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShownInterfaceSettings {
    /// Network adapter model.
    pub model: InterfaceModel,
    /// True if the link is down, as if the cable were pulled.
    #[serde(default)]
    #[schemars(!default)]
    pub down: bool,
    /// Limit for each direction in bits per second; null if there is none.
    pub rate: Option<u64>,
    /// Kinds of frames that this guest may send, and others may not.
    #[serde(default)]
    #[schemars(!default)]
    pub allowed: Vec<Allowance>,
}

impl From<InterfaceSettings> for ShownInterfaceSettings {
    fn from(InterfaceSettings { model, port }: InterfaceSettings) -> Self {
        let PortSettings { is_down, rate, allowed } = port;
        Self { model, down: is_down, rate: rate.map(Rate::bits_per_second), allowed: Vec::from_iter(allowed) }
    }
}

impl ShownInterfaceSettings {
    /// Describes the settings of the port that differ from the default, each after a comma.
    pub fn port_text(&self) -> String {
        let down = self.down.then(|| ", down".to_owned());
        let rate =
            self.rate.and_then(|bits| Rate::try_from(bits).ok()).map(|rate| format!(", at most {rate}"));
        let allowed = self.allowed.iter().map(|allowance| format!(", allows {}", allowance.name()));
        down.into_iter().chain(rate).chain(allowed).collect()
    }
}
