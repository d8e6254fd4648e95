//! API handlers for volumes and pools.

use super::{NodeBackend, default_copies, unexpected_result};
use crate::config::DEFAULT_POOL;
use crate::control::node_requests::{NodeAnswer, NodeReport, NodeRequest, REPORT_TIMEOUT};
use crate::control::{unix_seconds, view};
use holdfast_api::backend::Answer;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::pools::{Pool, Pools};
use holdfast_api::tasks::Task;
use holdfast_api::volumes::{
    CreateVolume, DeleteVolume, ResizeVolume, Session, Volume, VolumeDetail, Volumes,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, CommandError, CommandResult, NewTask, SingleCommand, TaskWork};
use holdfast_health::SegmentHealth;
use holdfast_types::{NodeId, VolumeId};

impl NodeBackend {
    fn find_volume(&self, name: &str) -> Result<holdfast_cluster::Volume, ApiError> {
        let map = self.0.map();
        map.volume_named(name).cloned().ok_or_else(|| ApiError::not_found("volume", name))
    }

    /// Collects the reports of all nodes that have ever run. Also returns the nodes that are down or did not
    /// answer.
    async fn reports(&self, map: &ClusterMap) -> (Vec<NodeReport>, Vec<NodeId>) {
        let nodes = || map.nodes.values().filter(|node| node.incarnation.0 > 0).map(|node| node.id);
        let asked = nodes().map(|node| self.call_node_if_up(map, node, &NodeRequest::Report, REPORT_TIMEOUT));
        let (mut reports, mut silent) = (Vec::new(), Vec::new());
        let answers = futures::future::join_all(asked).await;
        for (node, answer) in nodes().zip(answers) {
            match answer {
                Some(NodeAnswer::Report(report)) => reports.push(report),
                _ => silent.push(node),
            }
        }
        (reports, silent)
    }

    /// Fails unless the volume is known to have no clients. Also fails if a node does not reply, because
    /// clients may be waiting for that node to return.
    async fn check_no_clients(&self, volume: VolumeId, name: &str) -> Result<(), ApiError> {
        let map = self.confirmed_map().await?;
        if let Some(used_by) = map.used_by(volume) {
            return Err(CommandError::VolumeUsed { name: name.into(), used_by }.into());
        }
        let (reports, silent) = self.reports(&map).await;
        let mut sessions = sessions_to(name, reports);
        if sessions.is_empty() {
            // No node reported a session. Also check a fresh cluster map, because initiators may have logged
            // in or out while the nodes were queried.
            sessions = recorded_sessions(&*self.confirmed_map().await?, volume, name);
        }
        if !sessions.is_empty() {
            return Err(ApiError::in_use(name, &sessions));
        }
        let silent: Vec<String> = silent.iter().map(NodeId::to_string).collect();
        let why = match &silent[..] {
            [] => return Ok(()),
            [node] => format!("node {node} does not answer"),
            nodes => format!("nodes {} do not answer", nodes.join(", ")),
        };
        Err(ApiError::new(
            ErrorKind::Conflict,
            format!("volume {name:?} may be in use: {why} and may have clients"),
        )
        .hint("try again when every node answers, or add --disconnect if no client needs the volume"))
    }
}

/// Returns the iSCSI sessions that are open according to the map. Their initiators may be about to reconnect.
fn recorded_sessions(map: &ClusterMap, volume: VolumeId, name: &str) -> Vec<Session> {
    let open = map.sessions.iter().filter(|(key, session)| key.volume == volume && !session.ended);
    open.map(|(key, session)| Session {
        protocol: "iscsi".into(),
        initiator: key.initiator().into(),
        volume: Some(name.into()),
        node: session.gateway.node.0,
    })
    .collect()
}

fn sessions_to(volume: &str, reports: Vec<NodeReport>) -> Vec<Session> {
    let to_it = |s: &Session| s.volume.as_deref() == Some(volume);
    reports.into_iter().flat_map(|r| r.sessions).filter(to_it).collect()
}

impl Volumes for NodeBackend {
    fn volumes(&self, query: ListQuery) -> Answer<'_, List<Volume>> {
        Box::pin(async move {
            let map = view::observed_map(&self.0);
            let all = view::volumes(&map, &SegmentHealth::new(&map)).collect();
            query.page(all, map.version, |volume: &Volume| volume.name.clone())
        })
    }
    fn volume(&self, name: String) -> Answer<'_, VolumeDetail> {
        Box::pin(async move {
            let volume = self.find_volume(&name)?;
            let map = view::observed_map(&self.0);
            let (reports, _) = self.reports(&map).await;
            let mut segments: Vec<_> = map.segments_of(volume.id).map(|s| view::segment(&map, s)).collect();
            for resync in reports.iter().flat_map(|r| &r.resyncs) {
                let index = resync.segment.segment.index as usize;
                if resync.segment.segment.volume == volume.id
                    && let Some(segment) = segments.get_mut(index)
                    && let Some(copy) = segment.copies.iter_mut().find(|c| c.disk == resync.disk)
                {
                    copy.resync = Some(resync.progress.clone());
                }
            }
            let sessions = sessions_to(&name, reports);
            Ok(VolumeDetail {
                volume: view::volume(&map, &volume),
                urls: view::urls(&map, &name, self.0.config.ports),
                segments,
                sessions,
            })
        })
    }
    fn create_volume(&self, request: CreateVolume) -> Answer<'_, Volume> {
        Box::pin(async move {
            let pool = request.pool.unwrap_or_else(|| DEFAULT_POOL.into());
            let command = Command::CreateVolume {
                name: request.name.clone(),
                size: request.size,
                copies: request.copies.unwrap_or_else(|| default_copies(&self.0.map())),
                pool: pool.clone(),
                created: unix_seconds(),
            };
            let CommandResult::Volume(id) = self.propose_volume(command, &pool).await? else {
                return Err(unexpected_result());
            };
            let what = format!("volume {} of {} bytes created", request.name, request.size);
            self.audit("volume-created", what);
            let map = self.newest_map().await;
            map.volumes.get(&id).map(|v| view::volume(&map, v)).ok_or_else(unexpected_result)
        })
    }
    fn resize_volume(&self, name: String, request: ResizeVolume) -> Answer<'_, Volume> {
        Box::pin(async move {
            let volume = self.find_volume(&name)?.id;
            let revision = |map: &ClusterMap| map.volumes.get(&volume).map(view::volume_revision);
            self.propose_if_match(revision, SingleCommand::ResizeVolume { volume, size: request.size })
                .await?;
            self.audit("volume-resized", format!("volume {name} was resized to {} bytes", request.size));
            let map = self.newest_map().await;
            map.volumes.get(&volume).map(|v| view::volume(&map, v)).ok_or_else(unexpected_result)
        })
    }
    fn delete_volume(&self, name: String, request: DeleteVolume) -> Answer<'_, ()> {
        Box::pin(async move {
            let volume = self.find_volume(&name)?.id;
            if !request.disconnect {
                self.check_no_clients(volume, &name).await?;
            }
            let revision = |map: &ClusterMap| map.volumes.get(&volume).map(view::volume_revision);
            self.propose_if_match(revision, SingleCommand::DeleteVolume { volume }).await?;
            self.audit("volume-deleted", format!("volume {name} deleted"));
            // Update the local map, so that the next request to this node no longer finds the volume, even on
            // a follower.
            self.newest_map().await;
            Ok(())
        })
    }
    fn salvage_volume(&self, name: String) -> Answer<'_, ()> {
        Box::pin(async move {
            let volume = self.find_volume(&name)?.id;
            self.propose(Command::Salvage { volume }).await?;
            let what = format!("volume {name} was salvaged from its remaining copies");
            self.audit("volume-salvaged", what);
            Ok(())
        })
    }
    fn check_volume(&self, name: String) -> Answer<'_, Task> {
        Box::pin(async move {
            let (map, volume) = (self.newest_map().await, self.find_volume(&name)?.id);
            let task = NewTask {
                work: TaskWork::Check(volume),
                ..self.new_task(&map, format!("check volume {name}"))
            };
            let command = Command::BeginTask { task: task.into(), now: unix_seconds() };
            let CommandResult::Task(id) = self.propose(command).await? else {
                return Err(unexpected_result());
            };
            self.show_new_task(id).await
        })
    }
}

impl Pools for NodeBackend {
    fn pools(&self, query: ListQuery) -> Answer<'_, List<Pool>> {
        Box::pin(async move {
            let map = view::observed_map(&self.0);
            query.page(view::pools(&map), map.version, |pool| pool.name.clone())
        })
    }
}
