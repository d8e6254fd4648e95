//! Images: what virtual machines are made from.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// Its name.
    pub name: String,
    /// The size of the disk that it is, in bytes.
    pub size: u64,
    /// The volume that has its content.
    pub volume: String,
    /// The file or URL that it was made from.
    pub source: String,
    /// What that sums to, as it was found: `sha256:` or `sha512:` and hexadecimal digits. None: nobody said what it should be.
    pub checksum: Option<String>,
    /// The task that still makes it.
    pub task: Option<u64>,
    /// When it was added.
    pub created_ms: u64,
}

/// A request for an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddImage {
    /// Its name.
    pub name: String,
    /// A file on the host of the node that is asked (raw, qcow2, vmdk or vhdx), or a URL (raw or qcow2). Where it is not given, the name is that of a
    /// distribution's own image.
    #[serde(default)]
    pub source: Option<String>,
    /// What that has to sum to, as `sha256:` or `sha512:` and hexadecimal digits.
    #[serde(default)]
    pub checksum: Option<String>,
    /// The URL of a list of checksums that has it, as `sha256sum` writes them.
    #[serde(default)]
    pub checksums: Option<String>,
    /// The pool; `default` when not given.
    #[serde(default)]
    pub pool: Option<String>,
}

/// Whether a source is a URL, and no file.
pub fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

const IMAGES: Endpoint<(), ListQuery, Empty, List<Image>> =
    Endpoint::get("/v1/images", "Every image, by name");
const ADD: Endpoint<(), Empty, AddImage, Task> =
    Endpoint::post("/v1/images", Role::Admin, "Make an image of a file or URL").starts_task();
const DELETE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/images/{image}", Role::Admin, "Delete an image; the machines made from it stay")
        .dry_run();

/// What a node can be asked about images.
pub trait Images {
    /// Every image, by name.
    fn images(&self, query: ListQuery) -> Answer<'_, List<Image>>;
    /// Makes an image of a file.
    fn add_image(&self, request: AddImage) -> Answer<'_, Task>;
    /// Deletes an image; the machines made from it stay.
    fn delete_image(&self, name: String) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&IMAGES, |ask| async move { ask.node.images(ask.query).await })
        .on(&ADD, |ask| async move { ask.node.add_image(ask.body).await })
        .on(&DELETE, |ask| async move { ask.node.delete_image(ask.path).await.map(done) })
}

impl Client {
    /// See [`Images::images`]; all pages.
    pub async fn images(&self) -> Result<Vec<Image>, ApiError> {
        self.all_pages(&IMAGES).await
    }
    /// See [`Images::add_image`].
    pub async fn add_image(&self, request: &AddImage) -> Result<Task, ApiError> {
        self.send(&ADD, (), request).await
    }
    /// See [`Images::delete_image`].
    pub async fn delete_image(&self, name: &str) -> Result<Empty, ApiError> {
        self.ask(&DELETE, name.into()).await
    }
}
