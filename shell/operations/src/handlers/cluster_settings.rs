//! API handlers for the settings of the cluster.

use holdfast_api::cluster_settings::{
    CHANGE_CLUSTER_SETTINGS, CLUSTER_SETTINGS, ChangeClusterSettings, ClusterSettings,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, PlacementCommand};
use holdfast_events::ClusterAction;
use holdfast_host::request::{Context, Routes};
use holdfast_settings::Rate;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CLUSTER_SETTINGS, |ask| cluster_settings(ask.host))
        .on(&CHANGE_CLUSTER_SETTINGS, |ask| change_cluster_settings(ask.host, ask.body))
}

async fn cluster_settings(cx: Context) -> Result<ClusterSettings, ApiError> {
    Ok(ClusterSettings { migration_rate: cx.newest_map().await.migration_rate.map(Rate::bits_per_second) })
}

async fn change_cluster_settings(
    cx: Context,
    request: ChangeClusterSettings,
) -> Result<ClusterSettings, ApiError> {
    let bits = request.migration_rate;
    let invalid = |error| ApiError::new(ErrorKind::Invalid, format!("invalid rate {bits}: {error}"));
    let rate = (bits > 0).then(|| Rate::try_from(bits)).transpose().map_err(invalid)?;
    cx.propose(Command::Placement(PlacementCommand::SetMigrationRate { rate })).await?;
    cx.audit(ClusterAction::MigrationRateSet { rate: rate.map(|rate| rate.to_string()) });
    cluster_settings(cx).await
}
