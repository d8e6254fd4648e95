//! Tests of the decisions, and of the manual's reference. `tests/story.py` runs the provider with OpenTofu.

use crate::client::with_port;
use crate::error::Error;
use crate::kinds::{IMAGE, KINDS, PROVIDER, VM, VOLUME};
use crate::model::{
    Change, Field, Kind, Nesting, Omitted, Shape, UNKNOWN, bytes, entries, managed, size_text,
};
use crate::plan::{Plan, changes, completed, plan, refreshed, validate};
use crate::vm;
use serde_json::{Value, json};

/// Returns `base` with the entries of `edits`.
fn with(mut base: Value, edits: Value) -> Value {
    entries(&edits).for_each(|(name, value)| base[name] = value.clone());
    base
}

fn config() -> Value {
    json!({
        "name": "web", "image": "debian", "disk_size": "10G", "memory": "1024M", "tags": ["b", "a"],
        "disk": { "data": { "size": "5G" }, "old": { "volume": "archive" } },
        "interface": [{ "network": "lan" }, { "network": "dmz" }],
    })
}

/// Returns the API's VM for [`config`].
fn live() -> Value {
    let disk =
        |volume: &str, gib: u64| json!({ "volume": volume, "size": gib << 30, "bus": "virtio", "copies": 3 });
    let interface = |mac: &str, network: &str| json!({ "mac": mac, "network": network, "model": "virtio" });
    json!({
        "id": 7, "name": "web", "image": "debian", "memory": 1 << 30, "tags": ["a", "b"], "cpus": 2,
        "state": "running", "should_run": true, "host_name": "kvm1",
        "disks": [
            disk("web", 10), with(disk("web-seed", 0), json!({ "cloud_init": true })), disk("web-2", 1),
            disk("web-data", 5), with(disk("archive", 9), json!({ "outlives_vm": true })),
        ],
        "interfaces": [interface("52:01", "lan"), interface("52:02", "dmz")],
    })
}

fn read(prior: &Value, live: Value) -> Value {
    refreshed(managed(VM.fields), prior, &vm::view(prior, live, Value::Null))
}

/// Returns the state after the first apply of [`config`].
fn state() -> Value {
    let planned = plan(&VM, &Value::Null, &config(), false).unwrap().state;
    completed(&planned, &read(&planned, live()))
}

fn plan_edit(edits: Value) -> Result<Plan, Error> {
    plan(&VM, &state(), &with(config(), edits), false)
}

#[test]
fn what_the_cluster_does_by_itself_is_no_drift() {
    assert_eq!(plan_edit(json!({})).unwrap().state, state());
    let reversed = |list: &str| Value::from_iter(live()[list].as_array().unwrap().iter().rev().cloned());
    for edits in [
        json!({}),
        json!({ "host_name": "kvm2", "migration_target": 3 }),
        json!({ "state": "pending", "host_name": null }),
        json!({ "state": "unknown" }),
        json!({ "image": null }),
        json!({ "memory": 1 << 29, "pending_config": { "memory": 1 << 30 } }),
        json!({ "disks": reversed("disks"), "interfaces": reversed("interfaces") }),
    ] {
        assert_eq!(read(&state(), with(live(), edits.clone())), state(), "{edits}");
    }
}

#[test]
fn a_change_by_hand_is_drift_only_in_what_the_file_states() {
    let edits = json!({ "memory": 1_u64 << 31, "cpus": 8, "tags": [], "should_run": false });
    let current = read(&state(), with(live(), edits));
    let planned = plan(&VM, &current, &config(), false).unwrap().state;
    let mut body = changes(VM.fields, &current, &planned);
    body.remove("disk");
    assert_eq!(Value::from(body), json!({ "memory": 1 << 30, "tags": ["b", "a"], "running": true }));
}

#[test]
fn only_a_new_image_or_pool_replaces_a_vm() {
    for field in managed(VM.fields).filter(|field| field.is_input()) {
        let value = match field.shape {
            Shape::Block(..) => continue,
            Shape::Size => json!("1T"),
            Shape::Set | Shape::List => json!(["other"]),
            _ => json!("other"),
        };
        let plan = plan_edit(json!({ field.name: value })).unwrap();
        let replaces = ["image", "pool"].contains(&field.name);
        assert_eq!(!plan.replacing.is_empty(), replaces, "{}", field.name);
        assert_eq!(plan.warnings.concat().contains("recycle bin"), replaces, "{}", field.name);
    }
}

#[test]
fn the_plan_names_each_disk_that_it_deletes() {
    for (disks, warning) in [
        (json!({}), "This plan moves disk web-data of VM web to the recycle bin."),
        (json!({ "db": { "size": "5G" } }), "This plan moves disk web-data of VM web to the recycle bin."),
        (json!({ "data": { "volume": "x" } }), "This plan moves disk web-data of VM web to the recycle bin."),
        (json!(UNKNOWN), "This plan may move disk web-data of VM web to the recycle bin."),
        (json!({ "data": { "size": "5G" } }), ""),
        (json!({ "db": { "size": "5G", "volume": "web-data" } }), ""),
    ] {
        assert_eq!(plan_edit(json!({ "disk": disks })).unwrap().warnings.concat(), warning, "{disks}");
    }
}

#[test]
fn nothing_shrinks() {
    assert!(plan_edit(json!({ "disk_size": "9G" })).is_err());
    assert!(plan_edit(json!({ "disk": { "data": { "size": "4G" } } })).is_err());
    assert!(plan_edit(json!({ "disk_size": "9G", "image": "other" })).is_ok());
    assert!(
        plan(&VOLUME, &json!({ "name": "a", "size": "2G" }), &json!({ "name": "a", "size": "1G" }), false)
            .is_err()
    );
}

#[test]
fn an_interface_with_a_mac_address_keeps_it_when_an_earlier_one_goes() {
    let planned = plan_edit(json!({ "interface": [{ "network": "dmz", "mac": "52:02" }] })).unwrap().state;
    assert_eq!(planned["interface"], json!([state()["interface"][1]]));
}

#[test]
fn an_import_has_a_block_for_each_disk_and_replaces_nothing_that_it_could_not_read() {
    let expected = json!({
        "2": { "size": "1G", "volume": null, "bus": "virtio" },
        "data": { "size": "5G", "volume": null, "bus": "virtio" },
        "archive": { "size": null, "volume": "archive", "bus": "virtio" },
    });
    assert_eq!(read(&Value::Null, live())["disk"], expected);

    let replacing = |is_imported| {
        plan(&IMAGE, &json!({ "name": "a" }), &json!({ "name": "a", "from_vm": "b" }), is_imported)
            .unwrap()
            .replacing
    };
    assert!(replacing(true).is_empty());
    assert_eq!(replacing(false), ["from_vm"]);
}

#[test]
fn a_wrong_file_is_refused_before_the_plan() {
    assert!(validate(&VM, &config()).is_ok());
    assert!(validate(&VM, &with(config(), json!({ "memory": UNKNOWN, "disk": UNKNOWN }))).is_ok());
    for edits in [
        json!({ "memory": "4GB" }),
        json!({ "memory": "4096" }),
        json!({ "image": null, "disk_size": null }),
        json!({ "disk": { "data": { "size": "1.5G" } } }),
        json!({ "disk": { "data": { "bus": "sata" } } }),
        json!({ "interface": [{ "mac": "52:54:00:AA:00:01" }] }),
    ] {
        assert!(validate(&VM, &with(config(), edits.clone())).is_err(), "{edits}");
    }
}

#[test]
fn only_one_answer_means_that_an_object_is_gone() {
    let is_gone = |kind: &str, code: &str| {
        serde_json::from_value::<Error>(json!({ "kind": kind, "code": code, "detail": "" }))
            .unwrap()
            .is_gone()
    };
    assert!(is_gone("not-found", "not-found"));
    assert!(!is_gone("not-found", "no-such-path"));
    assert!(!is_gone("unavailable", "unavailable"));
    assert!(!is_gone("of-a-later-version", "not-found"));
}

#[test]
fn sizes_and_addresses_have_their_usual_forms() {
    for text in ["0", "1000", "4K", "1536M", "20G", "2048T"] {
        assert_eq!(size_text(bytes(&json!(text)).unwrap()), text);
    }
    assert_eq!(bytes(&json!("99999999999T")), None);
    let addresses = ["kvm1", "kvm1:1", "2001:db8::1", "[2001:db8::1]:1"].map(with_port);
    assert_eq!(addresses, ["kvm1:7402", "kvm1:1", "[2001:db8::1]:7402", "[2001:db8::1]:1"]);
}

// ---- the manual's reference --------------------------------------------------------------------------------

fn rows(prefix: &str, fields: &[Field]) -> String {
    let row = |field: &Field| {
        let shape = match field.shape {
            Shape::Text => "string",
            Shape::Number => "number",
            Shape::Bool => "bool",
            Shape::Size => "size",
            Shape::Set => "set",
            Shape::List => "list",
            Shape::Map => "map",
            Shape::Block(Nesting::Once | Nesting::Optional, _) => "block",
            Shape::Block(Nesting::Repeated, _) => "blocks",
            Shape::Block(Nesting::Labelled, _) => "labelled blocks",
        };
        let omitted = match field.omitted {
            Omitted::Required => "required".into(),
            Omitted::Null => "none".into(),
            Omitted::Default(json) => format!("`{json}`"),
            Omitted::Kept => "kept".into(),
            Omitted::Output => "output".into(),
            Omitted::Observed => "data source only".into(),
        };
        let change = match field.change {
            Change::Grow => " It can only grow.",
            Change::Replace => " **A change replaces the object.**",
            _ => "",
        };
        let secret = if field.is_secret { ", sensitive" } else { "" };
        let name = format!("{prefix}{}", field.name);
        let inner = match field.shape {
            Shape::Block(_, inner) => rows(&format!("{name}."), inner),
            _ => String::new(),
        };
        format!("| `{name}` | {shape}{secret} | {omitted} | {}{change} |\n{inner}", field.doc)
    };
    fields.iter().map(row).collect()
}

/// `HOLDFAST_UPDATE=1` makes this test write the tables instead.
#[test]
fn the_manual_describes_every_attribute() {
    let table = |title: &str, rows: String| {
        format!(
            "\n### {title}\n\n| Attribute | Type | If omitted | Meaning |\n| --- | --- | --- | --- |\n{rows}"
        )
    };
    let of_kind = |kind: &Kind| table(&format!("holdfast_{}", kind.name), rows("", kind.fields));
    let tables = table("The provider", rows("", PROVIDER)) + &KINDS.map(of_kind).concat();

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/manual/terraform.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (text, written) =
        page.split_at(page.find("\n### The provider\n").expect("the page has its reference"));
    if std::env::var_os("HOLDFAST_UPDATE").is_some() {
        std::fs::write(path, format!("{text}{tables}")).unwrap();
    } else {
        assert!(written == tables, "the reference is out of date; run this test with HOLDFAST_UPDATE=1");
    }
}
