//! API handlers for images.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::bin::Deleted;
use holdfast_api::images::{ADD_IMAGE, AddImage, DELETE_IMAGE, IMAGES, Image, is_url};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, CommandResult, DEFAULT_POOL, ImageCommand, NewDisk, NewImage, ObjectType};
use holdfast_control::rejection::unexpected_result;
use holdfast_control::system::curl::without_secrets;
use holdfast_control::vms::sources::RequestSources;
use holdfast_control::vms::{catalogue, fetch, view};
use holdfast_control::volumes::defaults::default_copies;
use holdfast_control::{unix_seconds, view as cluster_view};
use holdfast_events::VolumeAction;
use holdfast_types::BLOCK_BYTES;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&IMAGES, |ask| ask.host.images(ask.query))
        .on(&ADD_IMAGE, |ask| ask.host.add_image(ask.body))
        .on(&DELETE_IMAGE, |ask| ask.host.delete_image(ask.path))
}

impl Context {
    async fn add_image(self, request: AddImage) -> Result<Task, ApiError> {
        let (source, checksum) = resolve_source(&request, self.caller().is_at_socket).await?;
        let volume = format!("image-{}", request.name);
        let mut sources = RequestSources::new(&self.services, self.caller());
        let (virtual_size, format) = match is_url(&source) {
            true => sources.add_url(&volume, &source).await?,
            false => sources.add_file(&volume, &source, None).await?,
        };
        let pool = request.pool.clone().unwrap_or_else(|| DEFAULT_POOL.into());
        let map = self.newest_map().await;
        let size = virtual_size.next_multiple_of(BLOCK_BYTES as u64);
        let copies = request.copies.unwrap_or_else(|| default_copies(&map));
        let shown = without_secrets(&source);
        let what = format!("create image {} from {shown}", request.name);
        let new = NewImage {
            name: request.name.clone(),
            disk: NewDisk { name: volume, size, copies, pool: pool.clone(), ..NewDisk::default() }.into(),
            source: source.clone(),
            format,
            checksum,
            task: self.new_task(&map, what).into(),
            created: unix_seconds(),
        };
        let command = Command::Image(ImageCommand::Create(new.into()));
        let CommandResult::Task(id) = self.propose_volume(command, &pool).await? else {
            return Err(unexpected_result());
        };
        self.audit(VolumeAction::ImageAdded { name: request.name.clone(), source: shown });
        self.show_new_task(id).await
    }

    /// Lists images, sorted by name.
    async fn images(self, query: ListQuery) -> Result<List<Image>, ApiError> {
        let map = cluster_view::observed_map(&self.services);
        let all = map.images.values().map(|image| view::image(&map, image)).collect();
        query.page(all, map.version, |image: &Image| image.name.clone())
    }

    /// Deletes an image. VMs created from it are not affected.
    async fn delete_image(self, name: String) -> Result<Deleted, ApiError> {
        let volume = self.newest_map().await.images.get(&name).map(|image| image.volume);
        self.propose(Command::Image(ImageCommand::Delete { name: name.clone() })).await?;
        let deleted = self.show_deleted(volume.as_slice()).await;
        self.audit(VolumeAction::ImageDeleted { name, held_by: deleted.holders() });
        Ok(deleted)
    }
}

/// Returns the source of an image and its expected checksum, if one is known.
async fn resolve_source(
    request: &AddImage,
    may_be_local: bool,
) -> Result<(String, Option<String>), ApiError> {
    let published = || {
        catalogue::find(&request.name).ok_or_else(|| {
            let hint = format!(
                "`holdfast image ls` lists the cluster's images; these can be downloaded by name: {}",
                catalogue::names()
            );
            ApiError::not_found(ObjectType::Image, &request.name).hint(hint)
        })
    };
    let (source, list) = match &request.source {
        Some(source) => (source.clone(), request.checksums.clone()),
        None => published().map(|image| (image.source(), Some(image.checksums())))?,
    };
    let checksum = match (&request.checksum, list) {
        (Some(checksum), _) => fetch::normalise_checksum(checksum.clone()).ok_or_else(|| {
            let what = format!(
                "invalid checksum {checksum:?}: expected sha256: with 64 hex digits, or sha512: with 128"
            );
            ApiError::new(ErrorKind::Invalid, what)
        })?,
        (None, Some(list)) => fetch::published_checksum(&list, &source, may_be_local).await?,
        (None, None) => return Ok((source, None)),
    };
    Ok((source, Some(checksum)))
}
