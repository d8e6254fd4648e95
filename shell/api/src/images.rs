//! Disk images from which VMs are created.

use crate::bin::Deleted;
use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A disk image from which virtual machines can be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// Image name.
    pub name: String,
    /// Virtual disk size in bytes.
    pub size: u64,
    /// The volume that stores the image.
    pub volume: String,
    /// The file or URL that the image was imported from.
    pub source: String,
    /// Verified checksum of the source: `sha256:` or `sha512:` followed by hexadecimal digits. Null if no
    /// checksum was given.
    pub checksum: Option<String>,
    /// ID of the import task, while it is running.
    pub task: Option<u64>,
    /// Time when the image was added.
    pub created_ms: u64,
}

/// A request to import an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddImage {
    /// Image name.
    pub name: String,
    /// A file on the host that receives the request (raw, qcow2, vmdk or vhdx), or a URL (raw or qcow2). If
    /// omitted, `name` selects the official image of a Linux distribution to download, such as `debian-13`.
    #[serde(default)]
    pub source: Option<String>,
    /// Expected checksum of the source: `sha256:` or `sha512:` followed by hexadecimal digits.
    #[serde(default)]
    pub checksum: Option<String>,
    /// URL of a checksum file in `sha256sum` format. The image is verified against its entry in this file.
    #[serde(default)]
    pub checksums: Option<String>,
    /// The pool to store the image in. Defaults to `default`.
    #[serde(default)]
    pub pool: Option<String>,
    /// Number of copies. Defaults to 3, or the number of hosts if that is smaller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
}

/// Returns true if `source` is a URL rather than a file path.
pub fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

pub const IMAGES: Endpoint<(), ListQuery, Empty, List<Image>> =
    Endpoint::get("/v1/images", "List images, sorted by name");
pub const ADD_IMAGE: Endpoint<(), Empty, AddImage, Task> =
    Endpoint::post("/v1/images", Role::Admin, "Create an image from a file or URL").starts_task().harmless();
pub const DELETE_IMAGE: Endpoint<String, Empty, Empty, Deleted> = Endpoint::delete(
    "/v1/images/{image}",
    Role::Admin,
    "Delete an image; virtual machines created from it are not affected",
)
.dry_run()
.dangerous(&[Danger::irreversible(
    "Image {image} is deleted permanently. VMs that were created from it are not affected.",
)]);
