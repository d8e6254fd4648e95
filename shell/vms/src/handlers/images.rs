//! API handlers for images.

use super::vm_refusals::explain;
use crate::images::catalogue;
use crate::images::sources::{Offers, RequestSources, SourceInfo};
use crate::images::uploads::{IDLE_TIMEOUT, Uploads};
use crate::snapshots::take;
use crate::view;
use axum::body::Body;
use futures::StreamExt;
use holdfast_api::bin::Deleted;
use holdfast_api::images::{
    ADD_IMAGE, AddImage, BEGIN_UPLOAD, BeginUpload, CANCEL_UPLOAD, CHANGE_IMAGE, DELETE_IMAGE, DeleteImage,
    FINISH_UPLOAD, IMAGE, IMAGES, Image, ImageKind, UPLOAD, Upload, WRITE_UPLOAD, is_url,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    BinCommand, Command, CommandError, DEFAULT_POOL, Format, ImageCommand, NewDisk, NewImage, ObjectType,
    SnapshotCommand, Subject, image_stem,
};
use holdfast_director::divergence::Copying;
use holdfast_director::vm_requests::{TemplateRequest, make_template};
use holdfast_events::VolumeAction;
use holdfast_host::rejection::{TypedResult, naming_users, rejected};
use holdfast_host::request::{Context, Routes};
use holdfast_host::system::curl::without_secrets;
use holdfast_host::{unix_seconds, view as cluster_view};
use holdfast_image_files::fetch;
use holdfast_storage::handlers::preparing::propose_volume;
use holdfast_types::{BLOCK_BYTES, SnapshotKind};

/// Maximum number of a body's pieces that are written at once. The HTTP server limits the size of each.
const PIECES_PER_WRITE: usize = 64;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&IMAGES, |ask| images(ask.host, ask.query))
        .on(&IMAGE, |ask| show_image(ask.host, ask.path))
        .on(&CHANGE_IMAGE, |ask| set_image_kind(ask.host, ask.path, ask.body.kind))
        .on(&BEGIN_UPLOAD, |ask| begin_upload(ask.host, ask.body))
        .on(&UPLOAD, |ask| async move { ask.host.state::<Uploads>().show(&ask.path).await })
        .receive(&WRITE_UPLOAD, |ask, content| write_upload(ask.host, ask.path, ask.query.offset, content))
        .on(&FINISH_UPLOAD, |ask| finish_upload(ask.host, ask.path))
        .on(&CANCEL_UPLOAD, |ask| cancel_upload(ask.host, ask.path))
        .on(&ADD_IMAGE, |ask| add_image(ask.host, ask.body))
        .on(&DELETE_IMAGE, |ask| delete_image(ask.host, ask.path, ask.query))
}

async fn add_image(cx: Context, request: AddImage) -> Result<Task, ApiError> {
    check_one_source(&request)?;
    if let Some(vm) = request.from_vm.clone() {
        return add_template(&cx, &vm, request).await;
    }

    let request = resolve_source(request, cx.caller().is_at_socket).await?;
    let volume = volume_name(&request);
    let source = request.source.as_deref().unwrap_or_default();
    let offers = cx.state::<Offers>();
    let mut sources = RequestSources::new(&cx.shared, &offers, cx.caller());
    let info = match is_url(source) {
        true => sources.add_url(&volume, source).await?,
        false => sources.add_file(&volume, source, None).await?,
    };
    create_image(&cx, &request, info).await
}

/// Takes a snapshot of a VM, and starts the task that copies it to a template.
async fn add_template(
    cx: &Context,
    vm: &str,
    AddImage { name, pool, copies, .. }: AddImage,
) -> Result<Task, ApiError> {
    // Check first what needs no snapshot, because a snapshot freezes the guest.
    let map = cx.newest_map().await;
    let id = cx.find_vm(&map, vm)?.id;
    if map.images.contains_key(&name) {
        return Err(rejected(CommandError::NameTaken { what: ObjectType::Image, name }));
    }
    cx.confirm_caller().await?;

    // The leader deletes a nameless snapshot if this host fails before the task has taken it over.
    let snapshots = take(&cx.shared, Subject::Vm(id), String::new(), SnapshotKind::Origin).await?;
    let begun = async {
        let map = cx.newest_map().await;
        let vm = map.vms.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Vm, vm))?;
        if let Some(lost) = crate::snapshots::queries::lost_blocks_warning(&cx.shared, &map, &snapshots).await
        {
            let what = format!("virtual machine {} cannot become a template", vm.name);
            return Err(ApiError::new(ErrorKind::Refused, what).hint(lost));
        }

        let task = cx.new_task(&map, String::new());
        let warning = Copying::Template.warning(&map, vm, &format!("VMs from the template {name}"));
        let request = TemplateRequest { name, pool, copies, task, now: unix_seconds() };
        let template = make_template(&map, vm, &snapshots, &request).map_err(|why| explain(&map, why))?;
        let mut task = propose_image(cx, template).await?;
        task.warnings.extend(warning);
        Ok::<_, ApiError>(task)
    };
    let begun = begun.await;

    if begun.as_ref().is_err_and(|error| error.kind != ErrorKind::Unknown) {
        // Ignore the error, because the leader deletes the snapshot later.
        let _ = cx.propose(Command::Snapshot(SnapshotCommand::Delete { snapshots })).await;
    }
    begun
}

async fn begin_upload(cx: Context, request: BeginUpload) -> Result<Upload, ApiError> {
    if request.for_import {
        return cx.state::<Uploads>().begin(&cx.shared.dir.vms(), request).await;
    }

    let image = request.image;
    if image.source.is_none() {
        let error = ApiError::new(ErrorKind::Invalid, "the upload has no source");
        return Err(error.field("source").hint("give the name of the file"));
    }
    check_one_source(&image)?;
    let image = resolve_source(image, cx.caller().is_at_socket).await?;
    // Refuse a name that exists, or a wrong pool, before the client sends anything. The virtual size is still unknown.
    let trial = new_image(&cx, &image, SourceInfo { size: 1, ..SourceInfo::default() }).await;
    cx.simulate(Command::Image(ImageCommand::Create(trial.into()))).await?;
    cx.state::<Uploads>().begin(&cx.shared.dir.vms(), BeginUpload { image, ..request }).await
}

/// Stores the body as it arrives. If the body breaks off or stalls, the answer says how far the upload has come.
async fn write_upload(cx: Context, id: String, mut offset: u64, content: Body) -> Result<Upload, ApiError> {
    let pieces = content.into_data_stream().scan((), |_, piece| std::future::ready(piece.ok()));
    let mut batches = pieces.ready_chunks(PIECES_PER_WRITE).boxed();
    while let Ok(Some(batch)) = tokio::time::timeout(IDLE_TIMEOUT, batches.next()).await {
        let data: Vec<u8> = batch.concat();
        let length = data.len() as u64;
        cx.state::<Uploads>().write(&id, offset, data).await?;
        offset += length;
    }
    cx.state::<Uploads>().show(&id).await
}

async fn finish_upload(cx: Context, id: String) -> Result<Task, ApiError> {
    let (request, path) = cx.state::<Uploads>().complete_file(&id).await?;
    let volume = volume_name(&request);
    let source = request.source.as_deref().unwrap_or_default();
    let offers = cx.state::<Offers>();
    let mut sources = RequestSources::new(&cx.shared, &offers, cx.caller());
    let task = match sources.add_upload(&volume, source, &path).await {
        Ok(info) => create_image(&cx, &request, info).await,
        Err(error) => Err(error),
    };
    // Keep the upload if the cluster is briefly unavailable, so that the client need not send the file again.
    if !task.as_ref().is_err_and(|error| error.kind == ErrorKind::Unavailable) {
        cx.state::<Uploads>().remove(&id).await;
    }
    task
}

async fn cancel_upload(cx: Context, id: String) -> Result<(), ApiError> {
    cx.state::<Uploads>().remove(&id).await;
    Ok(())
}

/// Builds the image for a request that [`resolve_source`] has completed.
async fn new_image(cx: &Context, request: &AddImage, info: SourceInfo) -> NewImage {
    let volume = volume_name(request);
    let source = request.source.clone().unwrap_or_default();
    let pool = request.pool.clone().unwrap_or_else(|| DEFAULT_POOL.into());
    let map = cx.newest_map().await;
    let size = info.size.next_multiple_of(BLOCK_BYTES as u64);
    let copies = request.copies.unwrap_or_else(|| map.default_copies());
    let shown = without_secrets(&source);
    let what = format!("create image {} from {shown}", request.name);
    NewImage {
        name: request.name.clone(),
        disk: NewDisk { name: volume, size, copies, pool, ..NewDisk::default() }.into(),
        source,
        format: info.format,
        kind: request.kind.unwrap_or(info.kind),
        checksum: request.checksum.clone(),
        task: cx.new_task(&map, what).into(),
        created: unix_seconds(),
        ..NewImage::default()
    }
}

async fn create_image(cx: &Context, request: &AddImage, info: SourceInfo) -> Result<Task, ApiError> {
    propose_image(cx, new_image(cx, request, info).await).await
}

async fn propose_image(cx: &Context, new: NewImage) -> Result<Task, ApiError> {
    let name = new.name.clone();
    let pool = new.disk.pool.clone();
    let shown = without_secrets(&new.source);
    let command = Command::Image(ImageCommand::Create(new.into()));
    let id = propose_volume(cx, command, &pool).await?.into_task()?;
    cx.audit(VolumeAction::ImageAdded { name, source: shown });
    cx.show_new_task(id).await
}

async fn show_image(cx: Context, name: String) -> Result<Image, ApiError> {
    let map = cx.newest_map().await;
    let image = view::images(&map).find(|image| image.name == name);
    image.ok_or_else(|| ApiError::not_found(ObjectType::Image, &name))
}

async fn set_image_kind(cx: Context, name: String, kind: ImageKind) -> Result<Image, ApiError> {
    cx.propose(Command::Image(ImageCommand::SetKind { name: name.clone(), kind })).await?;
    cx.audit(VolumeAction::ImageKindSet { name: name.clone(), is_iso: kind == ImageKind::Iso });
    show_image(cx, name).await
}

/// Lists images, sorted by name.
async fn images(cx: Context, query: ListQuery) -> Result<List<Image>, ApiError> {
    let map = cluster_view::observed_map(&cx.shared);
    let all = view::images(&map).collect();
    query.page(all, map.version, |image: &Image| image.name.clone())
}

/// Moves an image to the bin, or deletes it permanently. VMs created from it are not affected.
async fn delete_image(cx: Context, name: String, request: DeleteImage) -> Result<Deleted, ApiError> {
    let map = cx.newest_map().await;
    let image = map.images.get(&name).ok_or_else(|| ApiError::not_found(ObjectType::Image, &name))?;
    let subject = Subject::Image(image.volume);
    let command = if request.now.unwrap_or(map.format < Format::V0_3) {
        Command::Image(ImageCommand::Delete { name: name.clone() })
    } else {
        Command::Bin(BinCommand::Add { subject, now: unix_seconds() })
    };

    let users = || view::images(&map).find(|image| image.name == name).map(|image| image.inserted_in);
    let removed = cx.propose(command).await;
    removed.map_err(|error| naming_users(error, &users().unwrap_or_default()))?;

    let deleted = cx.show_deleted(&map.volumes_of(subject)).await;
    cx.audit(VolumeAction::ImageDeleted { name, held_by: deleted.holders() });
    Ok(Deleted { losses: cx.losses_of(&map, subject), ..deleted })
}

fn check_one_source(request: &AddImage) -> Result<(), ApiError> {
    let describes_file =
        [&request.source, &request.checksum, &request.checksums].iter().any(|it| it.is_some());
    if request.from_vm.is_some() && (describes_file || request.kind.is_some()) {
        let error =
            ApiError::new(ErrorKind::Invalid, "an image comes either from a file or from a virtual machine");
        return Err(error.field("from_vm").hint("omit `source`, `kind`, `checksum` and `checksums`"));
    }
    Ok(())
}

fn volume_name(request: &AddImage) -> String {
    image_stem(&request.name)
}

/// Returns the request with its source, and with its expected checksum if one is known.
async fn resolve_source(request: AddImage, may_be_local: bool) -> Result<AddImage, ApiError> {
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
        (Some(checksum), _) => fetch::normalise_checksum(checksum).ok_or_else(|| {
            let what = format!(
                "invalid checksum {checksum:?}: expected SHA-256 with 64 hex digits, or SHA-512 with 128"
            );
            ApiError::new(ErrorKind::Invalid, what).field("checksum")
        })?,
        (None, Some(list)) => fetch::published_checksum(&list, &source, may_be_local).await?,
        (None, None) => return Ok(AddImage { source: Some(source), ..request }),
    };
    Ok(AddImage { source: Some(source), checksum: Some(checksum), ..request })
}
