//! Tests which description and which backups the restore of a site takes. `tests/tests/backups/site.rs` has the rest.

use super::plan::Plan;
use holdfast_api::ApiError;
use holdfast_api::site_restore::{RestoreSite, SitePlan, SiteStep};
use holdfast_backup_core::site::{Inventory, LatestBackup, StoredSite};
use holdfast_backup_core::{Backup, Error};
use holdfast_cluster::ClusterMap;

/// Targets hold this text. Never adapt it to the code.
const STORED: &str = r#"{"name":"office","predecessors":["first"],
    "networks":[{"name":"lan","bridge":null,"uplink":"eth7","vlan":20,"trunk":null}],
    "pools":[{"name":"fast","reclaim_after_seconds":null}],"takeover_seconds":null,
    "notification_targets":[{"name":"ops","kind":"chat","to":"https://chat","min_severity":"warning","mail":null}],
    "other_targets":[{"name":"nas","location":"/mnt/nas","repository":"1f"}],"images":[],"api_tokens":[],"has_chap":false,
    "policies":[{"name":"nightly","target":"offsite","schedule":{"every_seconds":86400,"keep":3},"all":true}],
    "objects":[
    {"type":"volume","name":"archive","owners":["volume.second.4"],"priority":null,"ran":false,"disks":{},"snapshot_schedule":null},
    {"type":"vm","name":"app","owners":["vm.second.1"],"priority":1,"ran":true,"disks":{},"snapshot_schedule":null},
    {"type":"vm","name":"db","owners":["vm.second.2"],"priority":9,"ran":false,"disks":{},"snapshot_schedule":null}]}"#;

fn site(cluster: &str) -> StoredSite {
    StoredSite { cluster: cluster.into(), version: 50, created: 0, text: STORED.into() }
}

fn backup(name: &str, owner: &str, version: u64) -> LatestBackup {
    let backup = Backup {
        id: owner.into(),
        original: None,
        name: name.into(),
        owner: owner.into(),
        source: format!("{owner}.{version}.0.0"),
        created: 0,
        sequence: version,
        size: 0,
        disks: Vec::new(),
    };
    LatestBackup { backup, manifest: Err(Error::damaged("it has no manifest")), data_bytes: Vec::new() }
}

fn plan(clusters: &[&str], backups: Vec<LatestBackup>) -> Result<SitePlan, ApiError> {
    let inventory =
        Inventory { sites: clusters.iter().map(|id| site(id)).collect(), backups, unreadable: Vec::new() };
    Plan::new(&ClusterMap::default(), "offsite", inventory, &RestoreSite::default(), &|_| false)
        .map(|it| it.shown)
}

#[test]
fn the_last_successor_is_chosen_and_unrelated_clusters_are_not_guessed() {
    let own = ClusterMap::default().cluster.to_string();
    assert_eq!(plan(&["first", "second", &own], Vec::new()).unwrap().cluster_id, "second");
    assert!(plan(&["second", "third"], Vec::new()).unwrap_err().to_string().contains("--cluster"));
}

#[test]
fn identities_decide_what_returns_and_names_do_not() {
    let backups = vec![
        backup("app", "vm.first.1", 10),
        backup("app", "vm.second.1", 20),
        backup("app", "vm.stranger.1", 30),
        backup("former-name", "vm.first.2", 10),
        backup("db", "vm.second.7", 40),
        backup("late", "vm.second.8", 60),
        backup("archive", "volume.first.4", 70),
    ];
    let plan = plan(&["second"], backups).unwrap();
    let found = plan.objects.iter().map(|it| (&*it.name, it.step, it.backup.as_deref().unwrap_or_default()));
    let expected = [
        ("db", SiteStep::Restore, "vm.first.2"),
        ("app", SiteStep::Restore, "vm.second.1"),
        ("archive", SiteStep::NoBackup, ""),
        ("late", SiteStep::Restore, "vm.second.8"),
        ("db", SiteStep::Deleted, "vm.second.7"),
        ("archive", SiteStep::Deleted, "volume.first.4"),
    ];
    assert_eq!(Vec::from_iter(found), expected);
    assert!(plan.obstacles[0].contains("uplink eth7 with VLAN 20"), "{:?}", plan.obstacles);
}
