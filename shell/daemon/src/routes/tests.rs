//! Checks the routes of all features against each other and against the documents.

use super::{document, routes};
use holdfast_api::danger::Danger;
use holdfast_api::endpoint::{Role, Scope, Verb};
use holdfast_host::request::operation::Operation;
use holdfast_host::request::unknown_fields::check;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};
use std::path::Path;

/// Checks that `docs/openapi.json` matches the document generated from the code. Run with
/// `HOLDFAST_UPDATE=1` to regenerate the file.
#[test]
fn the_committed_document_matches_the_code() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/openapi.json");
    let made = serde_json::to_string_pretty(&document()).unwrap() + "\n";
    if std::env::var_os("HOLDFAST_UPDATE").is_some() {
        std::fs::write(&path, &made).unwrap();
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = made.lines().zip(committed.lines()).find(|(made, committed)| made != committed);
    assert!(
        made == committed,
        "docs/openapi.json is another one, first at {differs:?}: run this test with HOLDFAST_UPDATE=1"
    );
}

/// Lists what an operator or a limited role may do, and each exception from "viewers read, admins change".
fn role_table() -> String {
    let mut operations = routes().operations;
    operations.retain(|it| {
        it.scope != Scope::Cluster
            || it.role != Some(if it.verb == Verb::Get { Role::Viewer } else { Role::Admin })
    });
    operations.sort_by_key(|it| (it.role, it.path, it.method_name()));
    let row = |it: &Operation| {
        let role = it.role.map_or("none".into(), |role| role.to_string());
        let on_tag = if it.scope == Scope::Cluster { "no" } else { "yes" };
        format!(
            "| {role} | `{} {}` | {} | {on_tag} |\n",
            it.method_name().to_uppercase(),
            it.path,
            it.summary
        )
    };
    operations.iter().map(row).collect()
}

/// Run with `HOLDFAST_UPDATE=1` to regenerate the table.
#[test]
fn the_manuals_table_of_roles_matches_the_routes() {
    const HEAD: &str =
        "| Lowest role | Request | Purpose | With a role on a tag |\n| --- | --- | --- | --- |\n";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/manual/security.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = page.split_once(HEAD).expect("the page has the table");
    let (committed, after) = rest.split_at(rest.find("\n\n").map_or(rest.len(), |end| end + 1));
    match std::env::var_os("HOLDFAST_UPDATE") {
        Some(_) => std::fs::write(&path, [before, HEAD, &role_table(), after].concat()).unwrap(),
        None => assert_eq!(committed, role_table(), "run this test with HOLDFAST_UPDATE=1"),
    }
}

#[test]
fn every_route_declares_its_dangers_and_limits_in_terms_of_its_own_request() {
    let mut generator = SchemaSettings::default().with(|it| it.inline_subschemas = true).into_generator();
    for route in routes().operations {
        let id = route.id();
        for field in route.limited_body.iter().flat_map(|body| body.fields) {
            let [_, body, _] = (route.schemas)(&mut generator);
            assert!(body["properties"].get(field).is_some(), "{id} has no field {field}");
        }

        for danger in route.dangers.unwrap_or_else(|| panic!("{id} needs harmless() or dangerous()")) {
            let [query, body, answer] = (route.schemas)(&mut generator);
            let has = |schema: &Value, field: &str| schema["properties"].get(field).is_some();
            let written = json!(danger);
            if let Some(field) = written["field"].as_str() {
                assert!(has(&query, field) || has(&body, field), "{id} has no field {field}");
            }
            if Danger::needs_dry_run(danger) {
                assert!(route.has_dry_run && has(&answer, "losses"), "{id} has no dry run with losses");
            }
            for name in written["warning"].as_str().unwrap().split(['{', '}']).skip(1).step_by(2) {
                assert!(route.path.contains(&format!("{{{name}}}")), "{id} has no parameter {name}");
            }
        }
    }
}

#[test]
fn operation_names_are_unique() {
    let operations = routes().operations;
    let mut ids: Vec<String> = operations.iter().map(Operation::id).collect();
    ids.sort_unstable();
    let all = ids.len();
    ids.dedup();
    assert_eq!(ids.len(), all);
    assert!(ids.contains(&"getVmsVm".to_owned()), "{ids:?}");
}

/// Returns a value for each object in a schema of the OpenAPI document. That object has only the field `stray`.
fn with_stray_field(document: &Value, schema: &Value) -> Vec<Value> {
    let linked = schema["$ref"].as_str().and_then(|link| document.pointer(&link[1..]));
    let schema = linked.unwrap_or(schema);
    let inside =
        |inner: &Value| if inner.is_object() { with_stray_field(document, inner) } else { Vec::new() };

    let mut all = Vec::from_iter(schema.get("properties").map(|_| json!({"stray": 1})));
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        all.extend(inside(inner).into_iter().map(|value| json!({name: value})));
    }
    all.extend(inside(&schema["additionalProperties"]).into_iter().map(|value| json!({"key": value})));
    all.extend(inside(&schema["items"]).into_iter().map(|value| json!([value])));
    all.extend(["anyOf", "oneOf"].iter().filter_map(|key| schema[key].as_array()).flatten().flat_map(inside));
    all
}

#[test]
fn every_object_in_every_request_body_refuses_an_unknown_field() {
    let document = document();
    let mut count = 0;
    for operation in routes().operations {
        let about = &document["paths"][operation.path][operation.method_name()];
        for body in
            with_stray_field(&document, &about["requestBody"]["content"]["application/json"]["schema"])
        {
            let field = check(&operation, &body).err().and_then(|error| error.field);
            assert!(field.is_some_and(|it| it.ends_with("stray")), "{} admits {body}", operation.path);
            count += 1;
        }
    }
    assert!(count > 80, "only {count} objects were found");
}

#[test]
fn known_fields_and_the_keys_of_maps_pass() {
    let operations = routes().operations;
    for (path, body, unknown) in [
        ("/v1/vms", json!({"name": "a", "memory": 1, "cloud_init": null, "disks": [{"size": 1}]}), None),
        ("/v1/vms", json!({"disks": [{}, {"memory": 1}]}), Some("disks[1].memory")),
        ("/v1/imports", json!({"names": {"any": "name"}, "settings": {"memory": 1}}), None),
        ("/v1/alarm-targets", json!({"via": {"chat": {"url": "u"}}}), None),
        ("/v1/mutes", json!({"subject": {"type": "vm", "name": "a"}}), Some("subject.name")),
    ] {
        let operation = operations.iter().find(|it| it.path == path && it.method_name() == "post").unwrap();
        assert_eq!(check(operation, &body).err().and_then(|error| error.field).as_deref(), unknown, "{body}");
    }
}
