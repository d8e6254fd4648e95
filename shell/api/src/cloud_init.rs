//! Reading and replacing the first-boot data of a VM (docs/design/snapshots.md#first-boot-data).

use crate::endpoint::{Empty, Endpoint, Role};
use crate::vms::CloudInit;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The program in the guest that reads the user-data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UserDataKind {
    /// cloud-init or Cloudbase-Init.
    CloudInit,
    /// Ignition, in Fedora CoreOS and Flatcar.
    Ignition,
    /// Talos Linux.
    Talos,
    /// Windows Setup, for which the user-data is an answer file.
    AnswerFile,
}

/// The first-boot data of a virtual machine. `password_hash` and `user_data` are always null, because they may be secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmCloudInit {
    #[serde(flatten)]
    pub data: CloudInit,
    /// The volume from which the guest reads the data; null if the virtual machine has no such data.
    pub volume: Option<String>,
    /// The instance ID. cloud-init applies the data at the first boot with each ID.
    pub instance_id: Option<String>,
    /// True if `user` has a password.
    pub has_password: bool,
    /// The kind of the custom user-data; null if there is none.
    pub user_data_kind: Option<UserDataKind>,
    /// SHA-256 of the custom user-data, in hexadecimal; null if there is none.
    pub user_data_sha256: Option<String>,
}

/// The custom user-data of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserData {
    /// The text as it was given; null if there is none.
    pub user_data: Option<String>,
}

pub const CLOUD_INIT: Endpoint<String, Empty, Empty, VmCloudInit> =
    Endpoint::get("/v1/vms/{vm}/cloud-init", "Show a virtual machine's cloud-init data without its secrets")
        .require_role(Role::Admin);
pub const USER_DATA: Endpoint<String, Empty, Empty, UserData> = Endpoint::get(
    "/v1/vms/{vm}/cloud-init/user-data",
    "Read a virtual machine's user-data, which may hold secrets",
)
.require_role(Role::Admin);
pub const SET_CLOUD_INIT: Endpoint<String, Empty, CloudInit, VmCloudInit> = Endpoint::put(
    "/v1/vms/{vm}/cloud-init",
    Role::Admin,
    "Replace a virtual machine's cloud-init data; the guest applies it at its next boot, and makes new SSH host keys",
)
.harmless();
