//! Answers the questions of the features below the backups.

use crate::{Repository, losses};
use futures::future::{BoxFuture, FutureExt};
use holdfast_api::ApiError;
use holdfast_cluster::ClusterMap;
use holdfast_host::Shared;
use holdfast_host::request::context::BackupQueries;
use holdfast_types::VmId;
use std::sync::Arc;

/// The implementation of [`BackupQueries`].
pub struct Queries;

impl BackupQueries for Queries {
    fn vm_of<'a>(
        &self,
        shared: &'a Arc<Shared>,
        map: &'a ClusterMap,
        target: &'a str,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Option<VmId>, ApiError>> {
        Box::pin(async move {
            let all = Repository::find(shared, map, target)?.show_all().await?;
            Ok(all.iter().find(|(backup, _)| backup.id == id).and_then(|(_, vm)| *vm))
        })
    }

    fn losses<'a>(
        &self,
        shared: &'a Arc<Shared>,
        before: &'a ClusterMap,
        after: &'a ClusterMap,
    ) -> BoxFuture<'a, Vec<String>> {
        losses::between(shared, before, after).boxed()
    }

    fn check_bin_restore<'a>(
        &self,
        shared: &'a Arc<Shared>,
        before: &'a ClusterMap,
        after: &'a ClusterMap,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        losses::check_bin_restore(shared, before, after).boxed()
    }
}
