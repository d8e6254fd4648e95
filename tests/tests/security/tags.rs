//! Tests a role that is limited to a tag, with every operation of the document that the daemon serves.

use crate::api::Client;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::Signal;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{socket, until, wait_for};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A part of the name of everything that the user must not see.
const FOREIGN: &str = "payroll";
const PASSWORD: &str = "gravel otter mandolin 47";
pub(crate) const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
    sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

/// A VM and its belongings, as requests name them.
struct Objects {
    vm: String,
    disk: String,
    backup: String,
    task: String,
    alarm: String,
}

pub(crate) struct Operation<'a> {
    pub(crate) method: String,
    pub(crate) path: &'a str,
    pub(crate) about: &'a Value,
    document: &'a Value,
}

impl Operation<'_> {
    /// Returns the path and a valid body.
    fn request(&self, Objects { vm, disk, backup, task, alarm }: &Objects) -> (String, Value) {
        let part = |part: &str| match part {
            "{vm}" | "{name}" | "{object}" => vm.clone(),
            "{volume}" => disk.clone(),
            "{entry}" => format!("{vm}-{}", self.method.to_lowercase()),
            "{backup}" => backup.clone(),
            "{task}" => task.clone(),
            "{alarm}" => alarm.clone(),
            "{target}" => "nas".into(),
            "{snapshot}" => "first".into(),
            _ if part.starts_with('{') => "1".into(),
            _ => part.into(),
        };
        let body = match self.about["operationId"].as_str().expect("an ID") {
            "postVmActions" => json!({"action": "stop", "names": [vm]}),
            "postVmBatch" => json!({"names": [vm], "work": {"migrate": {}}}),
            "patchVmsVm" => json!({"cpus": 2}),
            "postVmsVmDisks" | "postVolumesVolumeResize" => json!({"size": 8 << 20}),
            "putVmsVmSnapshotSchedule" => json!({"every_seconds": 86_400, "keep": 3}),
            "postBackupTargetsTargetBackupsBackupRestore" => json!({"in_place": true}),
            _ => self.example(&self.about["requestBody"]["content"]["application/json"]["schema"], vm),
        };
        (Vec::from_iter(self.path.split('/').map(part)).join("/"), body)
    }

    /// Returns a value with the required fields of a schema. Every text in it names the VM.
    pub(crate) fn example(&self, schema: &Value, vm: &str) -> Value {
        let linked = schema["$ref"].as_str().and_then(|link| self.document.pointer(&link[1..]));
        if let Some(inner) = linked.or(schema["oneOf"].get(0)) {
            return self.example(inner, vm);
        }
        match schema["type"].as_str() {
            Some("string") => schema["enum"].get(0).cloned().unwrap_or(json!(vm)),
            Some("integer") => json!(1),
            Some("boolean") => json!(true),
            Some("array") => json!([self.example(&schema["items"], vm)]),
            _ => {
                let names = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                names.map(|name| (name, self.example(&schema["properties"][name], vm))).collect()
            }
        }
    }

    fn has_dry_run(&self) -> bool {
        self.about["parameters"].as_array().expect("a list").iter().any(|it| it["name"] == "dry_run")
    }
}

pub(crate) fn operations(document: &Value) -> Vec<Operation<'_>> {
    let mut all = Vec::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        let methods = methods.as_object().expect("methods").iter();
        all.extend(methods.map(|(method, about)| Operation {
            method: method.to_uppercase(),
            path,
            about,
            document,
        }));
    }
    // Delete last, and the parts of a VM before the VM.
    all.sort_by_key(|it| (it.method == "DELETE", it.path == "/v1/vms/{vm}", std::cmp::Reverse(it.path)));
    all
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), Into::into)
}

fn call(client: &Client, method: &str, path: &str, body: &Value) -> (u16, String) {
    let said = client.curl(path, &["-X", method, "-d", &body.to_string(), "-w", "\n%{http_code}"]);
    let (answer, status) = said.rsplit_once('\n').expect("a status");
    assert_in_time(!["000", "503", "504"].contains(&status), format!("{method} {path}: {said}"));
    (status.parse().expect("a number"), answer.into())
}

fn get(cluster: &Cluster, path: &str) -> Value {
    wait_for(path, LIMIT, || cluster.request(1, "GET", path))
}

pub(crate) fn finish(cluster: &Cluster, task: &Value) -> Value {
    let path = format!("/v1/tasks/{}?wait_ms=5000", task["id"]);
    let task =
        wait_for("the task ends", LIMIT, || Some(get(cluster, &path)).filter(|it| it["state"] != "running"));
    assert_eq!(task["state"], "done", "{task}");
    task
}

/// Creates a VM with empty disks, which needs no guest.
fn create(cluster: &Cluster, name: &str, tag: &str) {
    let disks = json!([{"size": 4 << 20}, {"size": 4 << 20}]);
    let vm = json!({"name": name, "tags": [tag], "memory": 64 << 20, "disks": disks, "stopped": true, "freeze": false});
    finish(cluster, &wait_for("the host can run VMs", LIMIT, || cluster.post(1, "/v1/vms", &vm)));
}

fn populate(cluster: &Cluster, vm: &str, tag: &str) -> Objects {
    create(cluster, vm, tag);
    cluster.post(1, &format!("/v1/vms/{vm}/snapshots"), &json!({"name": "first"})).expect("a snapshot");
    let begun = cluster.post(1, "/v1/backup-targets/nas/backups", &json!({"name": vm}));
    let task = finish(cluster, &begun.expect("a backup"));
    let disk = text(&cluster.vm(vm)["disks"][1]["volume"]);
    let backup = text(&task["result"]["backup"]["id"]);
    Objects { vm: vm.into(), disk, backup, task: text(&task["id"]), alarm: String::new() }
}

fn log_in(cluster: &Cluster, user: &str) -> (Client, String) {
    let body = json!({"user": user, "password": PASSWORD});
    let token = text(&cluster.post(1, "/v1/login", &body).expect("a login")["token"]);
    (Client::new(cluster, 1, format!("Authorization: Bearer {token}")), token)
}

/// Alice is an admin only for the tag `office`, which the VM `mine` has. The foreign VM and its objects have `FOREIGN` in
/// their names. Every operation of the OpenAPI document is aimed at them, and must neither change nor reveal them. The
/// operations that concern a VM must then be admitted for her own.
#[test]
fn an_admin_of_one_tag_reaches_nothing_else_through_any_operation() {
    let cluster = Cluster::start(1);
    let alice = json!({"name": "alice", "password": PASSWORD, "role": "admin", "tag": "office"});
    cluster.post(1, "/v1/users", &alice).expect("a user");
    let folder = cluster.folder().join(FOREIGN);
    cluster.cli(1, &["backup", "target", "add", &folder.to_string_lossy(), "--name", "nas"]);

    // A foreign VM had the name of the user's VM before. Its events, its backup and its entry in the bin remain.
    let namesake = populate(&cluster, "mine", FOREIGN);
    cluster.post(1, "/v1/vms/mine/snapshots", &json!({"name": FOREIGN})).expect("a snapshot");
    cluster.cli(1, &["vm", "rm", "mine"]);

    let [mut own, mut foreign] = [("mine", "office"), (FOREIGN, FOREIGN)].map(|(vm, tag)| {
        for name in [format!("{vm}-post"), format!("{vm}-delete")] {
            create(&cluster, &name, tag);
            cluster.cli(1, &["vm", "rm", &name]);
        }
        populate(&cluster, vm, tag)
    });

    // Repeated crashes raise an alarm for each VM.
    cluster.cli(1, &["vm", "start", "mine", FOREIGN]);
    for _ in 0..2 {
        // Two crashes within one second leave equal records in `ended`, so only the generation tells them apart.
        let before = ["mine", FOREIGN].map(|vm| {
            cluster.wait_vm_runs(vm, None);
            (vm, cluster.vm(vm)["generation"].clone())
        });
        cluster.signal_vms(1, Signal::Kill);
        until("both have crashed", LIMIT, || {
            before.iter().all(|(vm, generation)| cluster.vm(vm)["generation"] != *generation)
        });
    }

    for objects in [&mut own, &mut foreign] {
        let path = format!("/v1/alarms?code=vm-crashing&q={}", objects.vm);
        objects.alarm =
            wait_for("an alarm", LIMIT, || Some(text(&get(&cluster, &path)["items"].get(0)?["id"])));
        cluster.wait_vm_runs(&objects.vm, None);
    }

    let (user, token) = log_in(&cluster, "alice");
    let acknowledged = user.send("POST", &format!("/v1/alarms/{}/acknowledge", own.alarm), json!({}));
    assert_eq!(acknowledged["acknowledged"]["actor"], "alice", "{acknowledged}");
    assert_eq!(user.send("GET", "/v1/alarms?code=vm-crashing", json!({}))["total"], 1);

    let state = || {
        let paths =
            ["/v1/vms", "/v1/volumes", "/v1/backup-targets/nas/backups", "/v1/grants", "/v1/api-tokens"];
        let mut state = Vec::from(paths.map(|path| get(&cluster, path)["items"].take()));
        state.extend(["/v1/bin", "/v1/tasks?actor=alice"].map(|path| get(&cluster, path)["total"].take()));
        state.push(get(&cluster, &format!("/v1/alarms/{}", foreign.alarm))["acknowledged"].take());
        state.push(get(&cluster, &format!("/v1/vms/{FOREIGN}/snapshots")));
        state
    };

    let document = get(&cluster, "/v1/openapi.json");
    let before = state();
    for operation in operations(&document) {
        attack(&cluster, &user, &operation, &foreign);
    }
    escalate(&user, &own, &foreign, &namesake);
    assert_eq!(state(), before);

    lose_the_tag(&cluster, &user, &own);
    mix_roles(&cluster);
    use_the_command_line(&cluster, &token);
    follow_the_advice(&cluster, &user);
    user.send("POST", &format!("/v1/volumes/{}/resize", own.disk), json!({"size": 6 << 20}));
    assert!(user.curl("/v1/events", &[]).contains("volume-resized"));
    undo_no_protection(&cluster, &user, &own);
    use_up_nothing(&cluster, &user, &own);

    lose_the_repository(&cluster, &user);

    // The user's own alarm has ended by now.
    let is_for_vms = |it: &&Operation| !["cluster", "open", "alarm"].contains(&&*text(&it.about["x-scope"]));
    operations(&document)
        .iter()
        .filter(is_for_vms)
        .for_each(|operation| work(&cluster, &user, operation, &own));

    assert_eq!(user.send("GET", "/v1/bin?name=mine", json!({}))["total"], 1);
    assert!(
        user.curl("/v1/backup-targets/nas/backups", &[]).contains(&own.backup),
        "a VM in the bin keeps its backups"
    );
}

/// Aims an operation at the foreign VM.
///
/// The answer must reveal nothing. An operation on the whole cluster must get 403, unless it needs no role. Any other
/// request that names a foreign object must get the same 404 as one for an object that does not exist (`absent`). If both
/// requests are equal, the operation names no object, and must list only the user's own.
fn attack(cluster: &Cluster, user: &Client, operation: &Operation, foreign: &Objects) {
    let vm = "nothing".to_owned();
    let number = "9999".to_owned();
    let disk = foreign.disk.replace(FOREIGN, &vm);
    let absent = Objects { vm, disk, backup: "f".repeat(64), task: number.clone(), alarm: number };
    let (path, body) = operation.request(foreign);
    let (absent_path, absent_body) = operation.request(&absent);
    let names_no_object = absent_path == path && absent_body == body;

    let method = &operation.method;
    let scope = text(&operation.about["x-scope"]);
    let needs_no_role = scope == "open" || operation.about["security"] == json!([]);
    let queries: &[&str] = if operation.has_dry_run() { &["", "?dry_run=true"] } else { &[""] };
    for query in queries {
        // A stream never ends, and a logout needs a session of its own.
        let (status, answer) = match &*path {
            "/v1/watch" => (200, user.read_until(&path, "{\"current\"")),
            "/v1/events/follow" => (200, user.read_until(&path, "vm-crashing")),
            "/v1/logout" => call(&log_in(cluster, "alice").0, method, &path, &body),
            _ => call(user, method, &format!("{path}{query}"), &body),
        };
        let said = format!("{method} {path}{query} {body}: {status} {answer}");

        if needs_no_role {
            assert!(["/v1/me", "/v1/log", "/v1/join"].iter().any(|it| path.starts_with(it)), "{said}");
        } else if scope == "cluster" {
            assert!(status == 403 && answer.contains("in the whole cluster"), "{said}");
        } else if names_no_object {
            let has_no_names = [
                "/v1/hosts",
                "/v1/backup-targets",
                "/v1/backup-targets/nas",
                "/v1/held-space",
                "/v1/summary/vms",
                "/v1/alarms",
                "/v1/vm-batch",
            ];
            assert!(status == 200 && (answer.contains("mine") || has_no_names.contains(&&*path)), "{said}");
        } else {
            // The answers must be equal, except for the names and IDs that they repeat from the request.
            let (_, expected) = call(user, method, &format!("{absent_path}{query}"), &absent_body);
            // The absent task and the absent alarm have the same number.
            let id = if scope == "task" { &foreign.task } else { &foreign.alarm };
            let expected = expected
                .replace(&absent.task, id)
                .replace(&absent.vm, FOREIGN)
                .replace(&absent.backup, &foreign.backup);
            assert!(status == 404 && answer == expected, "{said} instead of {expected}");
            continue;
        }
        assert!(!answer.contains(FOREIGN), "{said}");
    }
}

/// Tries to reach other objects through the user's own VM.
///
/// `namesake` is a deleted foreign VM that had the same name. Each case begins with the HTTP status that must refuse it.
fn escalate(user: &Client, own: &Objects, foreign: &Objects, namesake: &Objects) {
    let restore = |of: &Objects| format!("/v1/backup-targets/nas/backups/{}/restore", of.backup);
    for (status, method, path, body) in [
        (403, "PATCH", "/v1/vms/mine", json!({"add_tags": [FOREIGN]})),
        (403, "POST", "/v1/vm-batch", json!({"names": ["mine"], "work": {"tag": {"add": [FOREIGN]}}})),
        (403, "PATCH", "/v1/vms/mine", json!({"tags": []})),
        (400, "PATCH", "/v1/vms/mine", json!({"settings": {"memory": 128 << 20}})),
        (403, "PATCH", "/v1/vms/mine", json!({"name": FOREIGN})),
        (403, "PATCH", "/v1/vms/mine", json!({"after": [FOREIGN]})),
        (403, "PATCH", "/v1/vms/mine", json!({"cdroms": [FOREIGN]})),
        (403, "POST", "/v1/vms/mine/disks", json!({"volume": foreign.disk, "force": true})),
        (400, "POST", "/v1/vms/mine/disks", json!([foreign.disk, null, null, null, null, true])),
        (404, "DELETE", &format!("/v1/vms/mine/disks/{}?delete=true", foreign.disk), json!({})),
        (403, "POST", &restore(own), json!({"in_place": true, "disk": own.disk, "name": foreign.disk})),
        (403, "POST", &restore(own), json!({"name": "copy"})),
        (404, "POST", &restore(namesake), json!({"in_place": true})),
        (404, "GET", &format!("/v1/tasks/{}", namesake.task), json!({})),
        (404, "POST", "/v1/bin/mine/restore", json!({})),
        (403, "POST", "/v1/bin/mine-post/restore", json!({"new_identity": true})),
        (403, "DELETE", "/v1/bin/mine-delete", json!({})),
        (403, "DELETE", "/v1/vms/mine?force=true&now=true", json!({})),
        (403, "DELETE", &format!("/v1/vms/mine/disks/{}", own.disk), json!({})),
        (404, "POST", "/v1/vm-actions", json!({"action": "stop", "tags": ["office", FOREIGN]})),
        (404, "POST", "/v1/backup-targets/nas/backups", json!({"name": format!("volume:{}", foreign.disk)})),
        (404, "GET", &format!("/v1/why/volume:{}", foreign.disk), json!({})),
        (404, "GET", "/v1/stats/host:1", json!({})),
    ] {
        let (actual, answer) = call(user, method, path, &body);
        assert_eq!(actual, status, "{method} {path} {body}: {answer}");
    }

    for list in ["/v1/vms?limit=1", "/v1/backup-targets/nas/backups?limit=1"] {
        let page = user.send("GET", list, json!({}));
        assert!(page["total"] == 1 && page["next"].is_null(), "{page}");
    }
    assert_eq!(user.send("GET", "/v1/summary/vms", json!({}))["vms"].as_array().map(Vec::len), Some(1));
}

fn lose_the_tag(cluster: &Cluster, user: &Client, own: &Objects) {
    let backup = format!("backup-targets/nas/backups/{}/nbd", own.backup);
    let open = ["vms/mine/screen", "vms/mine/console", &backup]
        .map(|path| user.hold(&format!("GET /v1/{path}"), UPGRADE, 101));
    let start = || {
        user.curl("/v1/vms/mine/start", &["-X", "POST", "-H", "Idempotency-Key: once", "-w", "%{http_code}"])
    };
    assert!(start().ends_with("200"));
    let boss = Client::named(cluster, "boss", "admin");
    let retag = |tag: &str| assert_eq!(call(&boss, "PATCH", "/v1/vms/mine", &json!({"tags": [tag]})).0, 200);
    retag("shop");
    open.into_iter().for_each(|mut held| held.wait_closed());
    assert!(start().ends_with("404"), "the stored response is not replayed");
    retag("office");

    for kind in ["screen", "serial-console", "backup"] {
        cluster.wait_event(&format!("{kind}-closed"), "was closed after", "");
        let events = ["opened", "closed"].map(|step| cluster.events(&format!("{kind}-{step}"))).concat();
        let names_the_user = |it: &Value| it["actor"] == "alice" && it["subjects"]["from"].is_string();
        assert!(events.len() == 2 && events.iter().all(names_the_user), "{events:?}");
    }
    assert!(user.curl("/v1/events", &[]).contains("screen-opened"));
    assert!(!Client::named(cluster, "graphs", "viewer").curl("/v1/events", &[]).contains("screen-opened"));
}

/// Removes the repository, whose folder has `FOREIGN` in its name. The errors must not show that folder to the user.
fn lose_the_repository(cluster: &Cluster, user: &Client) {
    let folder = cluster.folder().join(FOREIGN);
    let away = cluster.folder().join("away");
    std::fs::rename(&folder, &away).expect("it is moved");
    let begun = user.send("POST", "/v1/backup-targets/nas/backups", json!({"name": "mine"}));
    cluster.wait_event("task-failed", "back up", FOREIGN);

    let task = format!("/v1/tasks/{}?wait_ms=30000", begun["id"]);
    let paths = [&task, "/v1/tasks", "/v1/backups", "/v1/events", "/v1/backup-targets/nas/backups"];
    let mut answers = Vec::from(paths.map(|path| user.curl(path, &[])));
    answers.push(user.read_until("/v1/watch", "{\"current\""));
    for answer in answers {
        assert!(answer.contains("backup target nas; ask an admin") && !answer.contains(FOREIGN), "{answer}");
    }
    assert_eq!(user.send("GET", &format!("/v1/tasks?q={FOREIGN}"), json!({}))["total"], 0);
    std::fs::rename(&away, &folder).expect("it is moved back");
}

/// Checks that a role on one tag does not raise the role on another, and that tokens have the limit too.
fn mix_roles(cluster: &Cluster) {
    let made = cluster.json(1, &["api-token", "create", "desk", "--role", "operator", "--tag", "office"]);
    let desk = Client::new(cluster, 1, format!("Authorization: Bearer {}", text(&made["token"])));
    let start =
        |client: &Client, vm: &str| call(client, "POST", &format!("/v1/vms/{vm}/start"), &json!({})).0;
    assert_eq!((start(&desk, "mine"), start(&desk, FOREIGN)), (200, 404));
    assert_eq!(desk.send("GET", "/v1/bin", json!({}))["items"][0]["tags"], json!(["office"]));
    assert_eq!(call(&desk, "PATCH", "/v1/vms/mine", &json!({"cpus": 2})).0, 403);

    let bob = json!({"name": "bob", "password": PASSWORD, "role": "admin", "tag": "office"});
    cluster.post(1, "/v1/users", &bob).expect("a user");
    cluster.cli(1, &["grant", "add", "--user", "bob", "--role", "viewer"]);
    let bob = log_in(cluster, "bob").0;
    assert_eq!((start(&bob, "mine"), start(&bob, FOREIGN)), (200, 403));
    assert_eq!(call(&bob, "POST", "/v1/vm-actions", &json!({"action": "stop", "tags": [FOREIGN]})).0, 403);
    assert_eq!(call(&bob, "DELETE", &format!("/v1/bin/{FOREIGN}-delete"), &json!({})).0, 403);
    assert_eq!(bob.send("GET", "/v1/vms", json!({}))["total"], 2);
}

fn use_the_command_line(cluster: &Cluster, token: &str) {
    let file = cluster.folder().join("token");
    std::fs::write(&file, token).expect("it is written");
    for line in [
        "vm ls",
        "vm show mine",
        "vm start mine",
        "vm stop mine --yes",
        "vm set mine --cpus 1 --note tested",
        "vm snapshot create mine second",
        "vm snapshot ls mine",
        "backup create mine",
        "backup ls",
        "backup status",
        "backup restore mine --in-place --yes",
        "events",
        "why mine",
        "task ls",
        "bin ls",
    ] {
        let remote = ["--connect", cluster.address(1), "--token-file", &file.to_string_lossy()];
        let said = cluster.cli(1, &Vec::from_iter(line.split(' ').chain(remote)));
        assert!(
            (said.contains("mine") || said.contains("second")) && !said.contains(FOREIGN),
            "{line}: {said}"
        );
    }
}

/// Checks that the user is told to restore only what she can restore. [`use_the_command_line`] has stored her token.
fn follow_the_advice(cluster: &Cluster, user: &Client) {
    const ASK: &str = "ask an admin of the whole cluster to run `holdfast bin restore";
    let file = cluster.folder().join("token");
    let remote = ["--connect", cluster.address(1), "--token-file", &file.to_string_lossy()];
    let run = |line: &str| cluster.cli(1, &Vec::from_iter(line.split(' ').chain(remote)));
    let Objects { disk, backup, .. } = populate(cluster, "spare", "office");

    let said = run(&format!("vm disk rm spare {disk} --delete --yes"));
    assert!(said.contains(ASK), "{said}");
    let restore = format!("/v1/backup-targets/nas/backups/{backup}/restore");
    for (path, body) in
        [("/v1/vms/spare/snapshots/first/rollback", json!({})), (&restore, json!({"in_place": true}))]
    {
        let (status, answer) = call(user, "POST", path, &body);
        assert!(status == 409 && answer.contains(ASK), "{path}: {status} {answer}");
    }

    let said = run("vm rm spare --yes");
    assert!(!said.contains(ASK), "{said}");
    run(said.split("`holdfast ").nth(1).and_then(|rest| rest.split('`').next()).expect("a command"));
    cluster.cli(1, &["vm", "rm", "spare", "--now", "--yes"]);
}

/// Lets the cluster's admin protect the user's VM with a policy and a schedule, and tries to undo both.
fn undo_no_protection(cluster: &Cluster, user: &Client, own: &Objects) {
    let admin = Client::named(cluster, "protector", "admin");
    let schedule_path = "/v1/vms/mine/snapshot-schedule";
    let schedule = |keep: u16| json!({"every_seconds": 86_400, "keep": keep});
    let policy = json!({"name": "daily", "target": "nas", "vms": ["mine"], "schedule": schedule(3)});
    assert_eq!(call(&admin, "POST", "/v1/backup-policies", &policy).0, 200);
    assert_eq!(call(&admin, "PUT", schedule_path, &schedule(1000)).0, 200);

    let find = |path: &str, field: &str, value: Value| {
        let items = || get(cluster, path)["items"].take();
        wait_for(path, LIMIT, || items().as_array()?.iter().rfind(|it| it[field] == value).cloned())
    };
    let task = finish(cluster, &find("/v1/tasks", "actor", Value::Null));
    let snapshot = |kind: &str| {
        format!(
            "/v1/vms/mine/snapshots/{}",
            text(&find("/v1/vms/mine/snapshots", "kind", json!(kind))["name"])
        )
    };
    let admins_task = admin.send("POST", "/v1/backup-targets/nas/backups", json!({"name": "mine"}));
    finish(cluster, &admins_task);

    // The schedule has yet to take most of its snapshots, so none is left for the user.
    let restore = format!("/v1/backup-targets/nas/backups/{}/restore", text(&task["result"]["backup"]["id"]));
    for (status, method, path, body) in [
        (403, "DELETE", &*format!("/v1/tasks/{}", task["id"]), json!({})),
        (403, "DELETE", &format!("/v1/tasks/{}", admins_task["id"]), json!({})),
        (403, "DELETE", &snapshot("backup"), json!({})),
        (403, "DELETE", &snapshot("scheduled"), json!({})),
        (403, "DELETE", schedule_path, json!({})),
        (403, "PUT", schedule_path, schedule(1)),
        (403, "DELETE", "/v1/vms/mine", json!({})),
        (422, "POST", "/v1/vms/mine/snapshots", json!({})),
        (422, "POST", "/v1/vms/mine/snapshots/first/rollback", json!({})),
        (422, "POST", &restore, json!({"in_place": true})),
    ] {
        let (actual, answer) = call(user, method, path, &body);
        assert_eq!(actual, status, "{method} {path} {body}: {answer}");
    }

    // Two snapshots are left for the user now. Parallel requests get no more.
    let all = get(cluster, "/v1/vms/mine/snapshots")["items"].take();
    let unscheduled = all.as_array().expect("a list").iter().filter(|it| it["kind"] != "scheduled").count();
    assert_eq!(call(&admin, "PUT", schedule_path, &schedule(922 - unscheduled as u16)).0, 200);
    let takes = [1, 2, 3, 4, 5]
        .map(|n| ("/v1/vms/mine/snapshots".to_owned(), json!({"name": format!("racing-{n}")})));
    post_in_parallel(user, &takes);
    let left = get(cluster, "/v1/vms/mine/snapshots").to_string().matches("racing-").count();
    assert!((1..=2).contains(&left), "{left} snapshots");

    // Each protection alone keeps the disk in its VM.
    let disk_path = format!("/v1/vms/mine/disks/{}?delete=true", own.disk);
    let disk_schedule = format!("/v1/volumes/{}/snapshot-schedule", own.disk);
    let keeps_disk = |protection: &str| {
        let (status, answer) = call(user, "DELETE", &disk_path, &json!({}));
        assert!(status == 403 && answer.contains(protection), "{status} {answer}");
    };
    keeps_disk("schedule of snapshots");
    assert_eq!(call(&admin, "DELETE", schedule_path, &json!({})).0, 200);
    keeps_disk("backup policy daily");
    assert_eq!(call(&admin, "DELETE", "/v1/backup-policies/daily", &json!({})).0, 200);
    assert_eq!(call(&admin, "PUT", &disk_schedule, &schedule(3)).0, 200);
    keeps_disk("schedule of snapshots");
    assert_eq!(call(&admin, "DELETE", &disk_schedule, &json!({})).0, 200);
}

/// Returns the sorted statuses of the requests.
fn post_in_parallel(user: &Client, requests: &[(String, Value)]) -> Vec<u16> {
    let mut statuses = std::thread::scope(|scope| {
        let threads =
            requests.iter().map(|(path, body)| scope.spawn(move || call(user, "POST", path, body).0));
        Vec::from_iter(Vec::from_iter(threads).into_iter().map(|thread| thread.join().expect("an answer")))
    });
    statuses.sort_unstable();
    statuses
}

/// Lets the user take as much space and as many connections to backups as she can. The cluster's admin still gets both.
fn use_up_nothing(cluster: &Cluster, user: &Client, own: &Objects) {
    let admin = Client::named(cluster, "rescuer", "admin");
    create(cluster, "big", "office");
    let capacity = get(cluster, "/v1/pools")["items"][0]["size"].as_u64().expect("a size") >> 20 << 20;

    // Each request alone fits into the user's share, and all together fit into the pool.
    let resize =
        |at: usize| format!("/v1/volumes/{}/resize", text(&cluster.vm("big")["disks"][at]["volume"]));
    let paths = [resize(0), resize(1), "/v1/vms/big/disks".into()];
    let requests = paths.map(|path| (path, json!({"size": 3 * capacity})));
    assert_eq!(post_in_parallel(user, &requests), [200, 422, 422]);
    assert_eq!(call(&admin, "POST", "/v1/vms/big/disks", &json!({"size": 4 * capacity})).0, 200);
    assert_eq!(call(user, "DELETE", "/v1/vms/big", &json!({})).0, 200);
    assert_eq!(call(user, "POST", "/v1/bin/big/restore", &json!({})).0, 422);

    let path = format!("/v1/backup-targets/nas/backups/{}/nbd", own.backup);
    let open = format!("GET {path}");
    let _held = [(); 4].map(|()| user.hold(&open, UPGRADE, 101));
    let upgrade = Vec::from_iter(UPGRADE.lines().flat_map(|header| ["-H", header]).chain(["--http1.1"]));
    assert!(user.curl(&path, &upgrade).contains("too many backups are open"));
    admin.hold(&open, UPGRADE, 101);
}

/// Sends the request of [`attack`] for the user's own VM, which is off. If it is admitted here, only the tag can have
/// caused its earlier refusal.
fn work(cluster: &Cluster, user: &Client, operation: &Operation, own: &Objects) {
    let (path, body) = operation.request(own);
    let expected: &[u16] = match path.rsplit('/').next().expect("a path") {
        "watch" | "follow" => return,
        // The request is admitted, but asks for no WebSocket.
        _ if operation.about["responses"].get("101").is_some() => &[400],
        // No rehearsal has ended.
        "screen" => &[404],
        "freeze" | "thaw" | "reset" | "restart" | "migrate" | "thumbnail" => &[409],
        // The user sees the task, but the cluster's admin has started it.
        _ if operation.path == "/v1/tasks/{task}" && operation.method == "DELETE" => &[403],
        _ => &[200, 202],
    };

    let query = match (&*operation.method, operation.path) {
        ("DELETE", "/v1/vms/{vm}/disks/{volume}") => "?delete=true",
        ("DELETE", "/v1/vms/{vm}") => "",
        _ if operation.has_dry_run() => "?dry_run=true",
        _ => "",
    };
    let (status, answer) = call(user, &operation.method, &format!("{path}{query}"), &body);
    assert!(
        expected.contains(&status) && !answer.contains(FOREIGN),
        "{} {path}: {status} {answer}",
        operation.method
    );

    if status == 202 {
        let task: Value = serde_json::from_str(&answer).expect("a task");
        if path.contains("rehearsals") {
            assert!(task["vm"] == "mine" && task["is_by_admin"] == true, "{task}");
            assert_eq!(
                user.send("DELETE", &format!("/v1/tasks/{}", task["id"]), json!({}))["cancelled"],
                true
            );
        } else {
            finish(cluster, &task);
        }
    }
}

#[test]
fn a_groups_migration_needs_the_right_on_each_member_that_moves_and_its_dry_run_ignores_other_changes() {
    let cluster = Cluster::start(3);
    create(&cluster, "mine", "office");
    create(&cluster, "partner", "shop");
    cluster.cli(1, &["rule", "add", "pair", "--together", "mine,partner"]);
    cluster.cli(1, &["vm", "start", "mine"]);
    let token = cluster.json(1, &["api-token", "create", "desk", "--role", "operator", "--tag", "office"]);
    let user = Client::new(&cluster, 1, format!("Authorization: Bearer {}", text(&token["token"])));
    let dry_run = "/v1/vms/mine/migrate?dry_run=true";

    let is_done = AtomicBool::new(false);
    let keep_changing = |host: usize| {
        for number in (0..).take_while(|_| !is_done.load(Relaxed)) {
            let change = json!({"note": format!("change {number} through {host}")}).to_string();
            socket::request(cluster.dir(host), "PATCH", "/v1/vms/partner", &change);
        }
    };
    let failures = std::thread::scope(|scope| {
        for host in 1..=3 {
            scope.spawn(move || keep_changing(host));
        }
        let failures = (0..60).filter(|_| cluster.post(2, dry_run, &json!({})).is_none()).count();
        is_done.store(true, Relaxed);
        failures
    });
    assert!(text(&cluster.vm("partner")["note"]).starts_with("change"));
    assert_eq!(failures, 0);

    cluster.cli(1, &["vm", "start", "partner"]);
    let (status, answer) = call(&user, "POST", dry_run, &json!({}));
    assert!(status == 403 && answer.contains("you may not migrate partner"), "{status} {answer}");
}
