//! The OpenAPI 3.1 document, generated from the endpoint declarations and their types.

use crate::operation::camel_case;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_control::defaults;
use holdfast_director::vm_requests::NewHardware;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

/// Builds the OpenAPI document.
pub fn document(version: &str) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();

    let Routes { operations, .. } = crate::handlers::routes();
    let mut paths = Map::new();
    for operation in &operations {
        let path = paths.entry(operation.path).or_insert_with(|| json!({}));
        path[operation.method_name()] = operation.describe(&mut generator);
    }

    let error = generator.subschema_for::<ApiError>().to_value();
    let mut schemas = with_named_variants(generator.take_definitions(true));
    for schema in schemas.values_mut() {
        if let Some(plain) = as_plain_enum(schema) {
            *schema = plain;
        }
    }

    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Holdfast",
            "version": version,
            "description": "The API that every host serves. Sizes are in bytes, and times are in milliseconds since 1970 \
                 (UTC). Later versions may add fields and values, but do not rename them or change their \
                 meaning.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "security": [{"token": []}],
        "x-defaults": Value::from_iter(defaults::texts()),
        "x-vm-settings": holdfast_api::vms::VmSettings::default(),
        "x-windows": windows_hardware(),
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "responses": {"Error": {
                "description": "An error, with advice on how to fix it (RFC 9457)",
                "content": {holdfast_api::error::CONTENT_TYPE: {"schema": error}},
            }},
            "schemas": schemas,
        },
    });

    fill_defaults(&mut document);
    document
}

/// Rewrites a choice between described words as one `enum`. A generated client would accept only the first word.
fn as_plain_enum(schema: &Value) -> Option<Value> {
    let mut description = schema["description"].as_str().unwrap_or_default().to_owned();
    let mut words = Vec::new();
    for variant in schema["oneOf"].as_array()? {
        match variant["const"].as_str() {
            Some(word) => {
                words.push(json!(word));
                description
                    .extend(variant["description"].as_str().map(|text| format!("\n- `{word}`: {text}")));
            }
            None => words.extend_from_slice(variant["enum"].as_array()?),
        }
    }
    Some(json!({"description": description, "enum": words, "type": "string"}))
}

/// Gives a name to each object inside an enum's variant, such as `ViaMail`. Generators of clients need one.
fn with_named_variants(mut schemas: Map<String, Value>) -> Map<String, Value> {
    let mut named = Vec::new();
    for (name, schema) in &mut schemas {
        let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten();
        let fields = variants.filter_map(|variant| variant.get_mut("properties")?.as_object_mut()).flatten();
        for (field, inner) in fields.filter(|(_, inner)| inner.get("properties").is_some()) {
            let name = format!("{name}{}", camel_case(field));
            let reference = json!({"$ref": format!("#/components/schemas/{name}")});
            named.push((name, std::mem::replace(inner, reference)));
        }
    }
    for (name, schema) in named {
        assert!(schemas.insert(name.clone(), schema).is_none(), "two schemas are named {name}");
    }
    schemas
}

/// Writes the server's defaults into all descriptions.
fn fill_defaults(value: &mut Value) {
    match value {
        Value::String(text) if text.contains('$') => *text = defaults::fill(text),
        Value::Array(items) => items.iter_mut().for_each(fill_defaults),
        Value::Object(fields) => fields.values_mut().for_each(fill_defaults),
        _ => {}
    }
}

fn windows_hardware() -> Value {
    let NewHardware { settings, bus, model } = NewHardware::of_guest(true);
    json!({"settings": settings, "bus": bus, "model": model})
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    /// Checks that `docs/openapi.json` matches the document generated from the code. Run with
    /// `HOLDFAST_UPDATE=1` to regenerate the file.
    #[test]
    fn the_committed_document_matches_the_code() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/openapi.json");
        let made = serde_json::to_string_pretty(&document(env!("CARGO_PKG_VERSION"))).unwrap() + "\n";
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
        let mut operations = crate::handlers::routes().operations;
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
        for route in crate::handlers::routes().operations {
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
        let operations = crate::handlers::routes().operations;
        let mut ids: Vec<String> = operations.iter().map(Operation::id).collect();
        ids.sort_unstable();
        let all = ids.len();
        ids.dedup();
        assert_eq!(ids.len(), all);
        assert!(ids.contains(&"getVmsVm".to_owned()), "{ids:?}");
    }
}
