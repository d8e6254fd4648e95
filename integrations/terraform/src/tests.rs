//! Tests of the decisions, and of the manual's reference. `tests/story.py` runs the provider with OpenTofu.

use crate::client::{sha256, with_port};
use crate::error::Error;
use crate::kinds::{IMAGE, KINDS, NETWORK, PROVIDER, VM, VOLUME};
use crate::model::{
    Change, Field, Kind, Nesting, Omitted, Shape, UNKNOWN, bytes, entries, items, managed, size_text,
};
use crate::plan::{Plan, changes, completed, plan, refreshed, request, validate};
use crate::{disks, vm};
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

/// Returns the API's VM for [`config`]. The ID of each volume is its size.
fn live() -> Value {
    let disk = |volume: &str, gib: u64| json!({ "volume": volume, "volume_id": gib.to_string(), "size": gib << 30, "bus": "virtio", "copies": 3 });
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
    let view = vm::view(prior, live.clone(), live["cloud_init"].clone());
    let mut state = refreshed(managed(VM.fields), prior, &view);
    vm::mark_differences(&mut state, &view);
    state
}

/// Returns [`live`] with edits to the volume `web-data`, or without it for null.
fn with_data_disk(edits: Value) -> Value {
    let mut vm = live();
    if edits.is_null() {
        vm["disks"].as_array_mut().unwrap().remove(3);
    } else {
        vm["disks"][3] = with(vm["disks"][3].take(), edits);
    }
    vm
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
    let edits =
        json!({ "memory": 1_u64 << 31, "cpus": 8, "tags": [], "should_run": false, "state": "stopped" });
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
fn a_block_keeps_its_volume_through_a_rename_whatever_the_volume_is_called() {
    for (block, disk) in [
        (json!({ "size": "5G" }), json!({ "volume": "erp-data" })),
        (json!({ "size": "5G" }), json!({ "volume": "erp-data-alt" })),
        (json!({ "size": "5G" }), json!({ "volume": "web-data", "outlives_vm": true })),
        (json!({ "size": "5G", "volume": "web-data" }), json!({ "volume": "erp-data" })),
        (json!({ "size": "5G", "volume": "erp-data" }), json!({ "volume": "erp-data" })),
    ] {
        let config = with(config(), json!({ "name": "erp", "disk": { "data": block } }));
        let before = read(&state(), with_data_disk(json!({ "outlives_vm": disk["outlives_vm"] })));
        let renaming = plan(&VM, &before, &config, false).unwrap();
        assert_eq!(renaming.warnings.concat(), "", "{block}");

        let live = with(with_data_disk(disk.clone()), json!({ "name": "erp" }));
        let state = completed(&renaming.state, &read(&renaming.state, live.clone()));
        assert_eq!(state["disk"]["data"]["name"], disk["volume"], "{block}");
        assert_eq!(plan(&VM, &read(&state, live), &config, false).unwrap().state, state, "{block}");
    }
}

#[test]
fn a_new_block_finds_the_disk_of_a_template_under_its_fallback_name() {
    let planned = plan(&VM, &Value::Null, &config(), false).unwrap().state;
    for (disk, id) in [
        (json!({ "volume": "web-data-alt" }), json!("5")),
        (json!({ "volume": "web-data-alt2" }), json!("5")),
        (json!({ "volume": "web-data-alt", "outlives_vm": true }), Value::Null),
        (json!({ "volume": "web-data-altona" }), Value::Null),
    ] {
        assert_eq!(read(&planned, with_data_disk(disk.clone()))["disk"]["data"]["volume_id"], id, "{disk}");
    }

    let imported = read(&Value::Null, with_data_disk(json!({ "volume": "web-data-alt" })));
    assert_eq!(plan(&VM, &imported, &config(), true).unwrap().state["disk"]["data"]["volume_id"], "5");
}

#[test]
fn a_disk_that_leaves_its_vm_is_a_change_with_and_without_its_block() {
    let detached = json!({ "detached": { "5": { "name": "web-data", "size": 5_u64 << 30 } } });
    for (live, id, warning, is_deleted_without_block) in [
        (with_data_disk(json!({ "detaching": true })), "5", "", true),
        (with(with_data_disk(Value::Null), detached), "5", "attaches it again", false),
        (with_data_disk(Value::Null), UNKNOWN, "`holdfast bin restore web-data`", false),
    ] {
        let current = read(&read(&state(), live.clone()), live);
        let keeping = plan(&VM, &current, &config(), false).unwrap();
        assert_ne!(keeping.state, current);
        assert_eq!(keeping.state["disk"]["data"]["volume_id"], id);
        assert!(keeping.warnings.concat().contains(warning), "{:?}", keeping.warnings);

        let config = with(config(), json!({ "disk": { "old": { "volume": "archive" } } }));
        let removing = plan(&VM, &current, &config, false).unwrap();
        assert_ne!(removing.state, current);
        assert_eq!(!removing.warnings.is_empty(), is_deleted_without_block);
    }
}

#[test]
fn no_other_disk_takes_the_place_of_a_lost_first_one() {
    let others = Value::from(&items(&live()["disks"])[1..]);
    assert_eq!(read(&state(), with(live(), json!({ "disks": others }))), state());
}

#[test]
fn a_block_cannot_promise_that_an_own_disk_outlives_its_vm() {
    assert!(plan_edit(json!({ "disk": { "data": { "volume": "web-data" } } })).is_err());
}

#[test]
fn copies_apply_to_own_disks_only_and_fewer_cause_a_warning() {
    let names = Value::from_iter(disks::own_disks(&state(), &live()).iter().map(|it| it["volume"].clone()));
    assert_eq!(names, json!(["web-seed", "web-2", "web-data", "web"]));
    assert!(plan_edit(json!({ "copies": 2 })).unwrap().warnings.concat().contains("from 3 to 2"));
    assert!(plan_edit(json!({ "copies": 4 })).unwrap().warnings.is_empty());
}

#[test]
fn copies_are_dropped_only_after_a_check_that_leaves_no_damage() {
    for (repaired, omitted_blocks, is_intact) in
        [(&[][..], 0, true), (&[true], 0, true), (&[true, false], 0, false), (&[true], 1, false)]
    {
        let findings = Vec::from_iter(repaired.iter().map(|repaired| json!({ "repaired": repaired })));
        let report = json!({ "volume": "v", "findings": findings, "omitted_blocks": omitted_blocks });
        assert_eq!(crate::copies::require_intact(&report).is_ok(), is_intact, "{report}");
    }
}

#[test]
fn a_wish_that_the_guest_has_not_granted_stays_a_change() {
    let ignoring = read(&state(), with(live(), json!({ "should_run": false, "state": "shutting-down" })));
    let mut holding = live();
    holding["interfaces"][1]["detaching"] = true.into();
    let holding = read(&state(), holding);

    for (current, edits) in
        [(ignoring, json!({ "running": false })), (holding, json!({ "interface": [{ "network": "lan" }] }))]
    {
        for config in [config(), with(config(), edits)] {
            assert_ne!(plan(&VM, &current, &config, false).unwrap().state, current, "{config}");
        }
    }
    assert!(vm::power_warning(&live()).is_none());
    assert!(vm::power_warning(&with(live(), json!({ "state": "pending" }))).is_some());
}

#[test]
fn only_other_data_for_cloud_init_repeats_the_first_boot() {
    let data = json!({
        "has_password": false, "user_data_sha256": sha256("mine"), "ip": "2001:db8::1/64", "ssh_keys": ["key"],
    });
    let live = with(live(), json!({ "cloud_init": data }));
    let imported = read(&read(&Value::Null, live.clone()), live);
    let block = json!({ "user_data": "mine", "ip": "2001:DB8:0::1/64", "ssh_keys": ["key\n"] });

    for (edits, repeats) in [
        (json!({}), false),
        (json!({ "user_data": "other" }), true),
        (json!({ "user_data": UNKNOWN }), true),
        (json!({ "user_data": null }), true),
        (json!({ "ip": "2001:db8::2/64" }), true),
    ] {
        let config = with(config(), json!({ "cloud_init": with(block.clone(), edits.clone()) }));
        let warnings = plan(&VM, &imported, &config, true).unwrap().warnings.concat();
        assert_eq!(warnings.contains("first boot"), repeats, "{edits}");
    }
}

#[test]
fn a_key_and_user_data_from_windows_show_no_drift() {
    let base64 = "AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";
    let line = format!("ssh-ed25519 {base64} ada");
    let putty = format!(
        "---- BEGIN SSH2 PUBLIC KEY ----\r\nComment: \"ada\"\r\n{base64}\r\n---- END SSH2 PUBLIC KEY ----\r\n"
    );
    for saved in [putty, format!("\u{feff}{}\r\n", line.replace(' ', "\t"))] {
        assert_eq!(crate::spelling::ssh_key(&saved), line);
    }

    let mut state = json!({ "cloud_init": { "user_data": "\u{feff}mine" } });
    let view = json!({ "cloud_init": { "has_password": false, "user_data_sha256": sha256("mine") } });
    crate::vm::mark_differences(&mut state, &view);
    assert_eq!(state["cloud_init"]["user_data"], "\u{feff}mine");
}

#[test]
fn a_trunk_has_one_meaning_in_all_its_spellings() {
    for (given, usual) in [("10,11,12", "10-12"), ("30, 10-20,15", "10-20,30"), ("", ""), ("9-x", "9-x")] {
        let state = json!({ "trunk": given });
        assert_eq!(request(NETWORK.fields, &state)["trunk"], usual);
        assert_eq!(refreshed(NETWORK.fields, &state, &json!({ "trunk": usual }))["trunk"], given);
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
        "2": { "size": "1G", "volume": null },
        "data": { "size": "5G", "volume": null },
        "archive": { "size": null, "volume": "archive" },
    });
    let inputs = |(label, it): (&String, &Value)| {
        (label.clone(), json!({ "size": it["size"], "volume": it["volume"] }))
    };
    assert_eq!(Value::from_iter(entries(&read(&Value::Null, live())["disk"]).map(inputs)), expected);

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
