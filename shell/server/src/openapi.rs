//! The OpenAPI 3.1 document, generated from the endpoint declarations and their types.

use holdfast_api::{ApiError, defaults};
use holdfast_director::vm_requests::NewHardware;
use holdfast_host::request::Routes;
use holdfast_host::request::operation::camel_case;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

/// Builds the OpenAPI document.
pub fn document(routes: Routes) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();

    let mut paths = Map::new();
    for operation in &routes.operations {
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
            "version": env!("CARGO_PKG_VERSION"),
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
