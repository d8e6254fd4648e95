//! Tests which description and which backups the restore of a site takes. `tests/tests/backups/site.rs` has the rest.

mod copies;
mod sites;
mod trials;

use super::description::Object;
use super::devices::Devices;
use super::parts::Part;
use super::plan::{Plan, step_for};
use super::with_earlier_choices;
use holdfast_api::ApiError;
use holdfast_api::site_restore::{RestoreSite, SitePlan, SiteStep};
use holdfast_backup_core::site::{Inventory, LatestBackup, StoredSite};
use holdfast_backup_core::{Backup, Error};
use holdfast_cluster::{ClusterMap, Heir, Rollback, Subject, TaskId, UnixSeconds, Volume};
use holdfast_types::{VmId, VolumeId};

/// A description as existing targets hold it. Never adapt this text to the code.
const STORED: &str = r#"{"name":"office","left_behind":["vm.first.3"],
    "networks":[{"name":"lan","bridge":null,"uplink":"eth7","vlan":20,"trunk":null}],
    "pools":[{"name":"fast","reclaim_after_seconds":null}],"takeover_seconds":null,
    "notification_targets":[{"name":"ops","kind":"chat","to":"https://chat","min_severity":"warning","mail":null}],
    "other_targets":[{"name":"nas","location":"/mnt/nas","repository":"1f"}],"images":[],"api_tokens":[],"has_chap":false,
    "policies":[{"name":"nightly","target":"offsite","schedule":{"every_seconds":86400,"keep":3},"all":true}],
    "objects":[
    {"type":"volume","name":"archive","owners":["volume.second.4"],"priority":null,"ran":false,"disks":{},"snapshot_schedule":null},
    {"type":"volume","name":"db-2","owners":["volume.second.5"],"ran":false,"disks":{},"disk_of":"db"},
    {"type":"vm","name":"app","owners":["vm.second.1"],"priority":1,"ran":true,"disks":{},"snapshot_schedule":null},
    {"type":"vm","name":"db","owners":["vm.second.2"],"priority":9,"ran":false,"disks":{},"snapshot_schedule":null}]}"#;

fn site(cluster: &str) -> StoredSite {
    let (adoption, predecessors) =
        if cluster == "first" { (0, [].into()) } else { (1, [("first".into(), 100)].into()) };
    StoredSite {
        cluster: cluster.into(),
        adoption,
        predecessors,
        version: 50,
        created: 0,
        text: STORED.into(),
    }
}

fn backup(name: &str, owner: &str, version: u64) -> LatestBackup {
    let backup = Backup {
        missing_bytes: 0,
        id: owner.into(),
        original: None,
        name: name.into(),
        owner: owner.into(),
        source: format!("{owner}.{version}.0.0"),
        created: version,
        sequence: version,
        size: 0,
        disks: Vec::new(),
    };
    let manifest = Err(Error::damaged("it has no manifest"));
    LatestBackup { backup, manifest, data_bytes: Vec::new(), last_whole: None }
}

fn plan(clusters: &[&str], backups: Vec<LatestBackup>) -> Result<SitePlan, ApiError> {
    let inventory =
        Inventory { sites: clusters.iter().map(|id| site(id)).collect(), backups, ..Inventory::default() };
    plan_on(inventory, "eth0")
}

/// Plans for two hosts. Only the first has a network device.
fn plan_on(inventory: Inventory, device: &str) -> Result<SitePlan, ApiError> {
    let devices = Devices([("alpha".into(), [device.into()].into()), ("beta".into(), [].into())].into());
    Plan::new(&ClusterMap::default(), "offsite", inventory, vec![], &RestoreSite::default(), &devices)
        .map(|it| it.shown)
}

#[test]
fn the_last_successor_is_chosen_and_unrelated_clusters_are_not_guessed() {
    let own = ClusterMap::default().cluster.to_string();
    assert_eq!(plan(&["first", "second", &own], Vec::new()).unwrap().cluster_id, "second");
    assert!(plan(&["second", "third"], Vec::new()).unwrap_err().to_string().contains("`cluster`"));
}

#[test]
fn identities_decide_what_returns_and_names_do_not() {
    let backups = vec![
        backup("app", "vm.first.1", 10),
        backup("app", "vm.second.1", 20),
        backup("app", "vm.stranger.1", 30),
        backup("former-name", "vm.first.2", 10),
        backup("db", "vm.second.7", 40),
        backup("big", "vm.first.3", 10),
        backup("rejected", "vm.first.1", 100),
        backup("db-2", "volume.second.5", 45),
        backup("late", "vm.second.8", 60),
        backup("archive", "volume.first.4", 70),
    ];

    let plan = plan(&["second"], backups).unwrap();

    let found = plan.objects.iter().map(|it| (&*it.name, it.step, it.backup.as_deref().unwrap_or_default()));
    let expected = [
        ("db-2", SiteStep::Restore, "volume.second.5"),
        ("db", SiteStep::Restore, "vm.first.2"),
        ("app", SiteStep::Restore, "vm.second.1"),
        ("archive", SiteStep::NoBackup, ""),
        ("big", SiteStep::Restore, "vm.first.3"),
        ("late", SiteStep::Restore, "vm.second.8"),
        ("db", SiteStep::Deleted, "vm.second.7"),
        ("archive", SiteStep::Deleted, "volume.first.4"),
    ];
    assert_eq!(Vec::from_iter(found), expected);
    assert!(plan.obstacles[0].contains("uplink eth7 with VLAN 20"), "{:?}", plan.obstacles);
}

#[test]
fn data_from_a_drill_or_from_after_a_break_in_does_not_pass_as_restored() {
    let owner = "vm.second.1";
    let subject = Subject::Vm(VmId(1));
    let heir = Heir { subject, task: TaskId(1), sequence: 20, content: UnixSeconds(20) };
    let map =
        ClusterMap { heirs: std::sync::Arc::new([(owner.into(), heir)].into()), ..ClusterMap::default() };
    let steps = |latest, before_ms| {
        [Some(subject), None].map(|here| {
            let object = Object { owners: vec![owner.into()], ..Object::default() };
            let mut part = Part::new(object, Some(backup("app", owner, latest)));
            part.here = here;
            step_for(&map, &part, &RestoreSite { before_ms, ..RestoreSite::default() })
        })
    };
    assert_eq!(steps(20, None), [SiteStep::Exists, SiteStep::DeletedHere]);
    assert_eq!(steps(10, None), steps(20, None), "a second target has older backups");
    assert_eq!(steps(30, None), [SiteStep::Differs, SiteStep::Restore]);
    assert_eq!(steps(10, Some(15_000)), steps(30, None));
}

#[test]
fn a_volume_whose_restore_was_interrupted_does_not_pass_as_restored() {
    let id = VolumeId(1);
    let volume = Volume {
        id,
        name: "archive".into(),
        size: 1 << 20,
        pool: "fast".into(),
        copies: 1,
        unique_id: 1,
        created: UnixSeconds(0),
        former_name: None,
        space: Default::default(),
        departures: Default::default(),
        clients: Vec::new(),
        has_inherited_clients: false,
    };
    let heir = Heir { subject: Subject::Volume(id), task: TaskId(1), sequence: 20, content: UnixSeconds(20) };
    let heirs = std::sync::Arc::new([("volume.second.4".into(), heir)].into());
    let mut map = ClusterMap { heirs, ..ClusterMap::default() };
    map.volumes.insert(id, volume);
    let is_refused = |map: &ClusterMap| {
        let text = r#"{"name":"office","left_behind":[],"policies":[],"objects":[
            {"type":"volume","name":"archive","owners":["volume.second.4"],"ran":false,"disks":{}}]}"#;
        let sites = vec![StoredSite { text: text.into(), ..site("second") }];
        let inventory = Inventory { sites, ..Inventory::default() };
        let plan = Plan::new(map, "offsite", inventory, vec![], &RestoreSite::default(), &Devices([].into()))
            .unwrap();
        plan.shown.obstacles.iter().any(|text| text.contains("archive") && text.contains("half-written"))
    };
    assert!(!is_refused(&map));

    map.rollbacks.insert(id, Rollback::default().into());
    assert!(is_refused(&map));
}

#[test]
fn a_later_request_for_the_same_site_keeps_the_time_of_the_break_in() {
    let last = r#"{"cluster":"0123456789","before_ms":5,"start":true,"force":true}"#;
    let map = ClusterMap { last_site_request: Some(last.into()), ..ClusterMap::default() };
    let kept = |text| with_earlier_choices(&map, serde_json::from_str(text).unwrap());
    assert!(!kept("{}").start && !kept("{}").force);
    let requests = ["{}", r#"{"cluster":"office"}"#, r#"{"cluster":"abcdef01"}"#, r#"{"afresh":true}"#];
    assert_eq!(requests.map(|text| kept(text).before_ms), [Some(5), Some(5), None, None]);
}

#[test]
fn the_plan_names_the_hosts_that_lack_an_uplink() {
    let plan = plan_on(Inventory { sites: vec![site("second")], ..Inventory::default() }, "eth7").unwrap();
    assert!(plan.warnings.iter().any(|it| it.ends_with("lack eth7: beta.")), "{:?}", plan.warnings);
    assert!(!plan.obstacles.concat().contains("no host has"));
}

#[test]
fn a_login_provider_is_described_without_its_secret_and_returns_turned_off() {
    let stored = r#"{"name":"corp","id":7,"issuer":"https://id","client_id":"hf","client_secret":"sesame","ca":null,
        "groups_claim":"groups","name_claim":"email","scopes":"","created":1}"#;
    let provider: holdfast_cluster::LoginProvider = serde_json::from_str(stored).unwrap();
    let map =
        ClusterMap { login_providers: [("corp".into(), provider.into())].into(), ..ClusterMap::default() };
    let text = serde_json::to_string(&super::description::Site::of(&map, "offsite")).unwrap();
    assert!(!text.contains("sesame"), "{text}");
    let inventory = Inventory { sites: vec![StoredSite { text, ..site("second") }], ..Inventory::default() };
    let new = ClusterMap { cluster: holdfast_types::ClusterId(1), ..ClusterMap::default() };
    let plan = Plan::new(&new, "offsite", inventory, vec![], &RestoreSite::default(), &Devices([].into()))
        .unwrap()
        .shown;
    assert_eq!(plan.settings, ["login provider corp at https://id"], "{:?}", plan.obstacles);
    assert!(plan.warnings.concat().contains("corp is off"));
}

#[test]
fn the_key_of_a_removed_target_is_forgotten() {
    let mut map = ClusterMap::default();
    let program = holdfast_host::system::programs::BackupProgram::open();
    map.backup_targets.entry("kept".into()).or_default();
    let key = holdfast_backup_core::UnlockedKey { source: String::new(), key: String::new() };
    program.keys.lock().extend(["kept", "removed"].map(|name| (name.to_owned(), key.clone())));
    program.forget_removed_targets(&map);
    assert!(program.keys.lock().keys().eq(["kept"]));
}

#[test]
fn users_return_with_their_roles_but_without_their_passwords() {
    use holdfast_cluster::{AccessCommand, Command, PasswordHash, PeopleCommand, Role, apply};
    let empty = ClusterMap { cluster: holdfast_types::ClusterId(1), ..ClusterMap::default() };
    let mut old = empty.clone();
    let mut new = ClusterMap { format: holdfast_cluster::Format::KNOWN, ..empty };

    let password = Some(PasswordHash("argon".into()));
    let roles = vec![(Role::Operator, Some("lab".into()))];
    let add =
        PeopleCommand::AddUser { name: "bob".into(), password, roles: roles.clone(), now: UnixSeconds(1) };
    apply(&mut old, Command::Access(AccessCommand::People(add))).unwrap();
    old.people.make_mut().requires_totp = true;

    let text = serde_json::to_string(&super::description::Site::of(&old, "offsite")).unwrap();
    assert!(!text.contains("argon"));

    for expected in [2, 0] {
        let sites = vec![StoredSite { text: text.clone(), ..site("first") }];
        let inventory = Inventory { sites, ..Inventory::default() };
        let plan =
            Plan::new(&new, "offsite", inventory, vec![], &RestoreSite::default(), &Devices([].into()))
                .unwrap();
        assert_eq!(plan.settings.len(), expected);
        plan.settings.into_iter().for_each(|command| _ = apply(&mut new, command).unwrap());
    }

    assert!(new.people.requires_totp);
    let bob = new.people.user_named("bob").unwrap();
    assert_eq!(
        (&bob.password, new.people.rights_of(&bob.person(), Role::Admin)),
        (&None, roles.into_iter().collect())
    );
}

/// A site has the user `eve` and the rule `shop`, besides the network and the pool in `STORED`. A second restore must not
/// bring back what an operator has removed since the first, unless the request says `afresh`.
#[test]
fn a_repeated_restore_leaves_out_removed_users_and_rules_and_names_those_that_differ() {
    use holdfast_cluster::{BackupCommand, Command, SiteCommand, apply};
    let text = r#"{"people":{"users":{"eve":[[ROLE,"lab"]]}},"placement":{"rules":[
        {"name":"shop","kind":"together","vms":{"a":"1","b":"2"},"hosts":[],"strict":false}]},"#
        .replace("ROLE", &serde_json::to_string(&holdfast_cluster::Role::Admin).unwrap())
        + &STORED[1..];

    let plan = |map: &ClusterMap, text: &str, afresh| {
        let sites = vec![StoredSite { text: text.into(), ..site("first") }];
        let inventory = Inventory { sites, ..Inventory::default() };
        let request = RestoreSite { afresh, ..RestoreSite::default() };
        Plan::new(map, "offsite", inventory, vec![], &request, &Devices([].into())).unwrap()
    };

    // `restored` gets all settings. `emptied` only records that they were restored, as if they had been removed since.
    let mut emptied = ClusterMap { cluster: holdfast_types::ClusterId(1), ..ClusterMap::default() };
    let first = plan(&emptied, &text, false);
    let mut restored = emptied.clone();
    for (setting, command) in first.shown.settings.iter().cloned().zip(first.settings) {
        apply(&mut restored, command).unwrap();
        let record = SiteCommand::SettingRestored { cluster: "first".into(), setting };
        apply(&mut emptied, Command::Backup(BackupCommand::Site(record))).unwrap();
    }

    // The network and the pool return, because the data needs them. The user and the rule are only named.
    let again = plan(&emptied, &text, false).shown;
    assert_eq!(again.settings, ["network lan on uplink eth7 with VLAN 20", "pool fast"]);
    assert!(again.warnings.concat().contains("`afresh`: rule shop, user eve."), "{:?}", again.warnings);
    assert_eq!(plan(&emptied, &text, true).shown.settings, first.shown.settings);

    // Where the settings still exist, each one that differs from the site's gets a warning: here, the user and the rule.
    let differences =
        |text: &str| plan(&restored, text, false).shown.warnings.concat().matches("at the site:").count();
    assert_eq!(differences(&text), 0);
    assert_eq!(differences(&text.replace("lab", "shop").replace(r#""b":"2""#, r#""c":"3""#)), 2);
}
