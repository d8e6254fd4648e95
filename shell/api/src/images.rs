//! Disk images and ISOs from which VMs are created, and their upload (docs/design/vms.md#images).

use crate::bin::Deleted;
use crate::danger::Danger;
use crate::device_settings::{ShownDiskSettings, ShownInterfaceSettings};
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use crate::tasks::Task;
pub use holdfast_settings::ImageKind;
use holdfast_settings::VmSettings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A disk image or an ISO from which virtual machines can be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// Image name.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    pub kind: ImageKind,
    /// Virtual disk size in bytes.
    pub size: u64,
    /// The volume that stores the image.
    pub volume: String,
    /// All its volumes, `volume` first. A template has one for each disk, for its cloud-init data and for its UEFI variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The pool that stores the image.
    #[serde(default)]
    pub pool: String,
    /// Configured number of copies.
    #[serde(default)]
    pub copies: u8,
    /// The file or URL that the image was imported from, or the original of a template.
    pub source: String,
    /// Verified checksum of the source: `sha256:` or `sha512:` followed by hexadecimal digits. Null if no
    /// checksum was given.
    pub checksum: Option<String>,
    /// ID of the import task, while it is running.
    pub task: Option<u64>,
    /// Time when the image was added.
    pub created_ms: u64,
    /// The virtual machines that were created from the image.
    pub vms: Vec<String>,
    /// The virtual machines that have the image in a CD-ROM drive.
    pub inserted_in: Vec<String>,
    /// The hardware of a template; null for any other image.
    #[serde(default)]
    pub template: Option<Template>,
}

/// The hardware that a virtual machine gets from a template, unless its request states otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Template {
    #[serde(flatten)]
    pub settings: VmSettings,
    /// All disks, in boot order. The first is the image's own volume.
    pub disks: Vec<TemplateDisk>,
    pub interfaces: Vec<TemplateInterface>,
    /// True if the original had cloud-init data and had never started. A virtual machine whose request has neither `user`
    /// nor `user_data` then gets those of the original.
    pub passes_on_login: bool,
}

/// A disk of a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TemplateDisk {
    /// The volume that stores the disk.
    pub volume: String,
    /// Size in bytes.
    pub size: u64,
    #[serde(flatten)]
    pub settings: ShownDiskSettings,
}

/// A network interface of a template. It has no MAC address, because each virtual machine gets its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TemplateInterface {
    pub network: String,
    #[serde(flatten)]
    pub settings: ShownInterfaceSettings,
}

/// A request to import an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddImage {
    /// Image name.
    pub name: String,
    /// A file on the host that receives the request (ISO, raw, qcow2, vmdk or vhdx), or a URL (ISO, raw or qcow2). If
    /// omitted, `name` selects the official image of a Linux distribution to download, such as `debian-13`.
    #[serde(default)]
    pub source: Option<String>,
    /// A virtual machine to copy, with its hardware and all disks. The image is then a template, and `source`, `kind` and
    /// the checksums must be omitted. `pool` and `copies` default to those of each disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_vm: Option<String>,
    /// The kind of the image. If omitted, it is detected from the content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ImageKind>,
    /// Expected SHA-256 or SHA-512 of the source in hexadecimal digits, which may follow `sha256:` or `sha512:`.
    #[serde(default)]
    pub checksum: Option<String>,
    /// URL of a checksum file in `sha256sum` format. The image is verified against its entry in this file.
    #[serde(default)]
    pub checksums: Option<String>,
    /// The pool to store the image in. Defaults to `$pool`.
    #[serde(default)]
    pub pool: Option<String>,
    /// Number of copies. Defaults to $copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
}

/// A change to an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeImage {
    pub kind: ImageKind,
}

/// The options of an image's deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteImage {
    /// Delete permanently, without keeping anything in the bin. Until the upgrade to version 0.3 is confirmed, the bin takes no
    /// images: the default is then true, and false is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now: Option<bool>,
}

/// A request to begin the upload of an image. Its `source` is required, and is the name of the client's file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BeginUpload {
    /// Length of the file in bytes.
    pub size: u64,
    /// True if the file is an OVA, which an import then names as its `upload`. It becomes no image, so only `source` counts.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub for_import: bool,
    #[serde(flatten)]
    pub image: AddImage,
}

/// An unfinished upload. Only the host that has begun it knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Upload {
    pub id: String,
    /// Length of the file in bytes.
    pub size: u64,
    /// Number of bytes that the host has stored. An interrupted upload continues at this offset.
    pub received: u64,
    /// Time without new data after which the host discards the upload.
    pub idle_timeout_ms: u64,
}

/// The place of a request's body in the uploaded file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UploadOffset {
    /// Position of the body's first byte. It must not exceed the upload's `received`.
    #[serde(default)]
    pub offset: u64,
}

/// Returns true if `source` is a URL rather than a file path.
pub fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

pub const IMAGES: Endpoint<(), ListQuery, Empty, List<Image>> =
    Endpoint::get("/v1/images", "List images, sorted by name");
pub const IMAGE: Endpoint<String, Empty, Empty, Image> = Endpoint::get("/v1/images/{image}", "Show an image");
pub const CHANGE_IMAGE: Endpoint<String, Empty, ChangeImage, Image> =
    Endpoint::patch("/v1/images/{image}", Role::Admin, "Overrule the detected kind of an image").harmless();
pub const BEGIN_UPLOAD: Endpoint<(), Empty, BeginUpload, Upload> =
    Endpoint::post("/v1/uploads", Role::Admin, "Begin the upload of an image").harmless();
pub const UPLOAD: Endpoint<String, Empty, Empty, Upload> =
    Endpoint::get("/v1/uploads/{upload}", "Show how far an upload has come, or why it has failed")
        .require_role(Role::Admin);
pub const WRITE_UPLOAD: Endpoint<String, UploadOffset, Empty, Upload> =
    Endpoint::put("/v1/uploads/{upload}", Role::Admin, "Send the file of an upload, or a part of it")
        .harmless();
pub const FINISH_UPLOAD: Endpoint<String, Empty, Empty, Task> =
    Endpoint::post("/v1/uploads/{upload}/finish", Role::Admin, "Create the image from a complete upload")
        .starts_task()
        .harmless();
pub const CANCEL_UPLOAD: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/uploads/{upload}", Role::Admin, "Discard an unfinished upload").harmless();
pub const ADD_IMAGE: Endpoint<(), Empty, AddImage, Task> =
    Endpoint::post("/v1/images", Role::Admin, "Create an image from a file, a URL or a virtual machine")
        .starts_task()
        .harmless();
pub const DELETE_IMAGE: Endpoint<String, DeleteImage, Empty, Deleted> = Endpoint::delete(
    "/v1/images/{image}",
    Role::Admin,
    "Move an image to the bin, or delete it permanently; virtual machines created from it are not affected",
)
.dry_run()
.dangerous(&[
    Danger::disruptive("Image {image} is deleted. VMs that were created from it are not affected."),
    Danger::irreversible("The bin does not keep image {image}.").when("now"),
]);
