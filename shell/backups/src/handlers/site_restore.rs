//! API handlers that describe a site, restore it, and adopt its backups.

use super::backups::begin_backup_job;
use crate::site::{adoption, with_earlier_choices};
use crate::{Repository, losses};
use holdfast_api::site_restore::{
    ADOPT_BACKUPS, AdoptBackups, Adoption, DESCRIBE_SITE, PLAN_SITE_RESTORE, RESTORE_SITE, RestoreSite,
    SitePlan,
};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{BackupJob, BackupWork, ClusterMap, SingleCommand};
use holdfast_events::BackupAction;
use holdfast_host::request::{Context, Routes};

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&DESCRIBE_SITE, |ask| describe_site(ask.host, ask.path))
        .on(&PLAN_SITE_RESTORE, |ask| plan_site_restore(ask.host, ask.path, ask.body))
        .on(&RESTORE_SITE, |ask| restore_site(ask.host, ask.path, ask.body))
        .on(&ADOPT_BACKUPS, |ask| adopt_backups(ask.host, ask.path, ask.body))
}

async fn describe_site(cx: Context, target: String) -> Result<Task, ApiError> {
    if cx.newest_map().await.backup_targets.get(&target).is_some_and(|target| !target.is_used) {
        return Err(ApiError::new(
            ErrorKind::Refused,
            format!("this cluster has no backup in target {target}"),
        )
        .hint("the first backup stores the description too"));
    }
    begin_site_job(&cx, BackupJob { target, work: BackupWork::Describe }).await
}

async fn plan_site_restore(cx: Context, target: String, request: RestoreSite) -> Result<SitePlan, ApiError> {
    let map = cx.confirmed_map().await?;
    Repository::find(&cx.shared, &map, &target)?.plan_site(&with_earlier_choices(&map, request)).await
}

/// Starts the restore. If the same request is running, returns its task.
async fn restore_site(cx: Context, target: String, request: RestoreSite) -> Result<Task, ApiError> {
    let plan = plan_site_restore(cx.clone(), target.clone(), request).await?;
    let is_refused = !plan.obstacles.is_empty() && !plan.request.force;
    let request =
        serde_json::json!(RestoreSite { cluster: Some(plan.cluster_id), ..plan.request }).to_string();
    if let Some((task, job)) = cx.newest_map().await.site_restore()
        && job.target == target
        && matches!(&job.work, BackupWork::RestoreSite { request: running, .. } if *running == request)
    {
        return cx.show_new_task(*task).await;
    }
    if is_refused {
        let what = format!("nothing was restored. {}", plan.obstacles.join(" ").trim_end_matches('.'));
        return Err(ApiError::new(ErrorKind::Refused, what).hint("`force` restores as much as possible"));
    }
    begin_site_job(
        &cx,
        BackupJob { target, work: BackupWork::RestoreSite { request, state: Default::default() } },
    )
    .await
}

async fn begin_site_job(cx: &Context, job: BackupJob) -> Result<Task, ApiError> {
    let task = begin_backup_job(cx, job).await?;
    cx.audit(BackupAction::Site { task: task.id, work: task.description.clone() });
    Ok(task)
}

async fn adopt_backups(cx: Context, target: String, request: AdoptBackups) -> Result<Adoption, ApiError> {
    let map = cx.confirmed_map().await?;
    let AdoptBackups { cluster, force } = request;
    let request = with_earlier_choices(&map, RestoreSite { cluster, force, ..RestoreSite::default() });
    let inventory = Repository::find(&cx.shared, &map, &target)?.inventory(request.before_ms).await?;
    let (commands, mut adoption) = adoption::plan(&map, &target, inventory, &request)?;

    // The first command is the adoption, and the others add the policies.
    let audit = |position| {
        if position == 0 {
            cx.audit(BackupAction::Adopted { cluster: adoption.cluster.clone(), target: target.clone() });
        }
    };
    cx.propose_together(commands.into_iter().map(SingleCommand::Backup).collect(), audit).await?;

    if !cx.caller().dry_run {
        // Write a new site description, from which the old cluster learns that it was replaced.
        // The adoption has made it due, so the schedule writes it if this request ends here.
        let task = begin_backup_job(&cx, BackupJob { target, work: BackupWork::Describe }).await?;
        return Ok(Adoption { task: Some(task.id), losses: Vec::new(), ..adoption });
    }
    // Compare with a map without the target's policies, because they all newly apply to the adopted backups.
    let mut before = ClusterMap::clone(&map);
    before.backup_policies.retain(|_, policy| policy.target != target);
    adoption.losses.extend(losses::between(&cx.shared, &before, &*cx.newest_map().await).await);
    Ok(adoption)
}
