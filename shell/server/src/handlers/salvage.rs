//! API handlers that resume volumes with their remaining copies. Acknowledged writes may be lost.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::volumes::{SALVAGE_ALL, SALVAGE_VOLUME, Salvaged};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, VolumeCommand, apply};
use holdfast_control::rejection::rejected;
use holdfast_control::{snapshots, unix_seconds};
use holdfast_events::VolumeAction;
use holdfast_types::VolumeId;
use std::collections::BTreeSet;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SALVAGE_VOLUME, |ask| ask.host.salvage_volume(ask.path))
        .on(&SALVAGE_ALL, |ask| ask.host.salvage_all())
}

impl Context {
    async fn salvage_volume(self, name: String) -> Result<Salvaged, ApiError> {
        let map = self.confirmed_map().await?;
        self.salvage(&map, [self.find_stored_volume(&name)?.id].into()).await
    }

    async fn salvage_all(self) -> Result<Salvaged, ApiError> {
        let map = self.confirmed_map().await?;
        let volumes = map.volumes_to_salvage();
        if volumes.is_empty() {
            return Err(ApiError::new(ErrorKind::Refused, "no volume can be salvaged now").hint(
                "a volume waits for an absent host or disk until you declare that lost; `holdfast status` has the steps",
            ));
        }
        self.salvage(&map, volumes).await
    }

    async fn salvage(&self, map: &ClusterMap, volumes: BTreeSet<VolumeId>) -> Result<Salvaged, ApiError> {
        let command = |volume| Command::Volume(VolumeCommand::Salvage { volume, now: unix_seconds() });
        // A refusal for one volume must come before the others are changed.
        let mut trial = map.clone();
        volumes.iter().try_for_each(|id| apply(&mut trial, command(*id)).map(drop)).map_err(rejected)?;
        let mut stale = map.stale_volumes();
        stale.retain(|id, it| it.given_up > 0 && volumes.contains(id));
        let mut done = Salvaged { losses: holdfast_health::stale_losses(map, &stale), ..Salvaged::default() };
        for volume in volumes.iter().filter_map(|id| map.volumes.get(id)) {
            if !self.caller().dry_run {
                self.propose(command(volume.id)).await?;
                tokio::spawn(snapshots::restore_boundary(self.shared.clone(), volume.id));
                self.audit(VolumeAction::Salvaged { name: volume.name.clone() });
            }
            let has_stray = map.segments_of(volume.id).any(|info| map.best_stray_copy(info).is_some());
            if has_stray {
                done.losses.push(format!(
                    "The copies of volume {} that a recovery had forgotten may lack the latest writes. A salvage cuts \
                     the power of a virtual machine that uses it.",
                    volume.name
                ));
            }
            done.volumes.push(volume.name.clone());
            // A forgotten copy may be older than the volume's other segments, or may have been catching up.
            if has_stray || stale.get(&volume.id).is_some_and(|it| it.is_mixed) {
                done.mixed.push(volume.name.clone());
            }
        }
        Ok(done)
    }
}
