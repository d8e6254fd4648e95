//! Gives up disks and hosts, and names the volumes that this endangers.

use holdfast_api::ApiError;
use holdfast_cluster::{ClusterMap, SingleCommand};
use holdfast_director::vm_requests::map_after;
use holdfast_health::EndangeredVolumes;
use holdfast_host::request::Context;
use holdfast_types::text::name_some;

/// Number of volumes that a refusal names.
const MAX_NAMED_VOLUMES: usize = 10;

/// Adds the names of the volumes to a refusal to give up their data. Returns any other error as it is.
pub(crate) fn naming_volumes(mut error: ApiError, endangered: &EndangeredVolumes) -> ApiError {
    let names = endangered.names();
    if &*error.code == "would-lose" && !names.is_empty() {
        let noun = if names.len() == 1 { "volume" } else { "volumes" };
        let rest =
            if names.len() > MAX_NAMED_VOLUMES { "; a dry run with `accept_loss` lists all" } else { "" };
        error.message += &format!(" ({noun} {}{rest})", name_some(&names, MAX_NAMED_VOLUMES));
    }
    error
}

/// Proposes the commands that `lose` returns for `accept_loss`. Returns sentences on the volumes whose data they give
/// up. A refusal names these volumes too.
pub async fn declare_lost(
    cx: &Context,
    before: &ClusterMap,
    lose: impl Fn(bool) -> Vec<SingleCommand>,
    accept_loss: bool,
) -> Result<Vec<String>, ApiError> {
    let with_losses_accepted = true;
    let after = map_after(before, &lose(with_losses_accepted));
    let endangered = after.map(|after| EndangeredVolumes::between(before, &after)).unwrap_or_default();

    cx.propose_atomically(lose(accept_loss)).await.map_err(|error| naming_volumes(error, &endangered))?;
    Ok(endangered.sentences())
}
