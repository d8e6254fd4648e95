//! Shows and clears the SCSI reservations of a volume.

use crate::volumes::reservations;
use holdfast_api::ApiError;
use holdfast_api::reservations::{ReservationKind, Reservations, ReservingInitiator, UNRESERVE_VOLUME};
use holdfast_cluster::ClusterMap;
use holdfast_events::VolumeAction;
use holdfast_host::request::{Context, Routes};
use holdfast_types::{ReservationType, VolumeId};

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&UNRESERVE_VOLUME, |ask| unreserve_volume(ask.host, ask.path))
}

/// Succeeds without an event if the volume has nothing to clear.
async fn unreserve_volume(cx: Context, name: String) -> Result<(), ApiError> {
    cx.shared.check_membership()?;
    cx.confirm_caller().await?;
    let map = cx.confirmed_map().await?;
    let volume = cx.find_volume(&name)?.id;
    if map.is_reserved(volume) {
        reservations::clear(&cx.shared, volume).await?;
        cx.audit(VolumeAction::Unreserved { name });
    }
    Ok(())
}

/// Returns `None` if the volume has no key and no reservation.
pub(super) fn show(map: &ClusterMap, volume: VolumeId) -> Option<Reservations> {
    let state = map.shown_reservations(volume)?;
    if let Some(port) = state.reserve6_holder() {
        let holder = ReservingInitiator { port: port.into(), key: None, is_holder: true };
        return Some(Reservations { kind: Some(ReservationKind::Legacy), initiators: vec![holder] });
    }
    let initiators = state.registrations().iter().map(|(port, registration)| ReservingInitiator {
        port: port.clone(),
        key: Some(registration.key.to_string()),
        is_holder: state.is_holder(port),
    });
    Some(Reservations { kind: state.kind().map(api_kind), initiators: initiators.collect() })
}

fn api_kind(kind: ReservationType) -> ReservationKind {
    match kind {
        ReservationType::WriteExclusive => ReservationKind::WriteExclusive,
        ReservationType::WriteExclusiveRegistrantsOnly => ReservationKind::WriteExclusiveRegistrantsOnly,
        ReservationType::WriteExclusiveAllRegistrants => ReservationKind::WriteExclusiveAllRegistrants,
        ReservationType::ExclusiveAccess => ReservationKind::ExclusiveAccess,
        ReservationType::ExclusiveAccessRegistrantsOnly => ReservationKind::ExclusiveAccessRegistrantsOnly,
        ReservationType::ExclusiveAccessAllRegistrants => ReservationKind::ExclusiveAccessAllRegistrants,
    }
}
