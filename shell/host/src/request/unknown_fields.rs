//! Refuses a request body with a field that its endpoint would ignore, at any depth (docs/design/api.md#endpoints). The same
//! holds for the parameters of a query.
//!
//! The body's schema decides, and not its type. Several types are also part of responses and backups, whose readers
//! must ignore the fields of later versions.

use super::operation::Operation;
use holdfast_api::{ApiError, ErrorKind};
use serde_json::Value;
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// A field that its object does not have.
struct Unknown<'a> {
    /// The path from the body to the field, such as `disks[0].memory`.
    path: String,
    /// The fields that the object has.
    known: Vec<&'a str>,
}

pub fn check(operation: &Operation, body: &Value) -> Result<(), ApiError> {
    if body.as_object().is_some_and(|fields| fields.is_empty()) {
        return Ok(());
    }

    let schema = (operation.body_schema)();
    let Some(Unknown { path, known }) = find(&schema, body, "") else { return Ok(()) };
    Err(ApiError::new(ErrorKind::Invalid, format!("invalid request body: unknown field `{path}`"))
        .hint(format!("check its spelling and its place; the fields there are {}", known.join(", ")))
        .field(path))
}

/// Refuses a parameter that is unknown or repeated. A list also takes the fields of its items, even while it is empty.
pub(crate) fn check_query(operation: &Operation, query: &str) -> Result<(), ApiError> {
    let pairs: Vec<(String, String)> = serde_urlencoded::from_str(query).unwrap_or_default();
    if pairs.is_empty() {
        return Ok(());
    }

    let refused = |name: &str, what: String| {
        ApiError::new(ErrorKind::Invalid, format!("invalid query: {what}")).field(format!("{name:.64}"))
    };
    let parameters = field_names(&(operation.query_schema)());
    let is_list = parameters.contains("sort");
    let fields = LazyCell::new(|| field_names(&(operation.answer_schema)()["properties"]["items"]["items"]));
    let listed = |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(String::as_str)).join(", ");

    let mut seen = BTreeSet::new();
    for (name, value) in &pairs {
        if !seen.insert(name) {
            return Err(refused(name, format!("`{name:.64}` is given twice")).hint("give it once"));
        }

        let field = match parameters.contains(name) {
            true if name == "sort" => value.strip_prefix('-').unwrap_or(value),
            true => continue,
            false if is_list => name,
            false => {
                let known = if parameters.is_empty() { "none".into() } else { listed(&parameters) };
                return Err(refused(name, format!("unknown parameter `{name:.64}`"))
                    .hint(format!("check its spelling; this endpoint has {known}")));
            }
        };
        if !fields.contains(field) {
            return Err(refused(field, format!("the items of this list have no field `{field:.64}`"))
                .hint(format!("their fields are {}", listed(&fields))));
        }
    }
    Ok(())
}

/// Returns the fields that an object has in any of its variants.
fn field_names(schema: &Value) -> BTreeSet<String> {
    let variants = ["allOf", "anyOf", "oneOf"].iter().filter_map(|key| schema[key].as_array()).flatten();
    let own = schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys().cloned());
    own.chain(variants.flat_map(field_names)).collect()
}

/// Returns an unknown field in `value`, which is at `path`. The JSON parser has limited the depth.
fn find<'a>(schema: &'a Value, value: &Value, path: &str) -> Option<Unknown<'a>> {
    if let Some(variants) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        // The value must suit one variant that has parts. Otherwise the variant that reached deepest was meant.
        let has_parts =
            |it: &&Value| ["properties", "items", "anyOf", "oneOf"].iter().any(|key| it.get(key).is_some());
        let found = variants.iter().filter(has_parts).map(|variant| find(variant, value, path));
        return found.collect::<Option<Vec<_>>>()?.into_iter().max_by_key(|unknown| unknown.path.len());
    }

    match value {
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(at, item)| find(&schema["items"], item, &format!("{path}[{at}]"))),
        Value::Object(fields) => fields.iter().find_map(|(name, field)| {
            let dot = if path.is_empty() { "" } else { "." };
            let path = format!("{path}{dot}{name:.64}");
            let Some(known) = schema["properties"].as_object() else {
                // The client chooses the keys of a map.
                return find(&schema["additionalProperties"], field, &path);
            };
            match known.get(name) {
                Some(inner) => find(inner, field, &path),
                None => Some(Unknown { path, known: known.keys().map(String::as_str).collect() }),
            }
        }),
        _ => None,
    }
}
