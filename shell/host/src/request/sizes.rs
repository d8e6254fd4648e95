//! Limits the size of every request's path and fields, before any handler works on them.
//!
//! A client can therefore store nothing large in the cluster map, even through a field without a limit of its own.
//! core/cluster limits the number of objects, and has lower limits for many fields.

use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::MAX_TEXT_BYTES;
use serde_json::Value;

/// Maximum size of all fields of a request together, without its documents.
const MAX_FIELDS_BYTES: usize = 16 << 10;
/// Maximum size of a field in `DOCUMENTS`.
const MAX_DOCUMENT_BYTES: usize = 128 << 10;
/// The fields that hold whole files: a guest's first-boot data, certificates, keys and a libvirt domain.
const DOCUMENTS: [&str; 7] = ["cloud_init", "user_data", "chain", "key", "ca", "ssh_key", "xml"];

pub(crate) fn check(path: &str, mut body: Value) -> Result<(), ApiError> {
    limit("the path", path.len(), MAX_TEXT_BYTES)?;
    for name in DOCUMENTS {
        if let Some(document) = body.as_object_mut().and_then(|fields| fields.remove(name)) {
            limit_field(name, document.to_string().len(), MAX_DOCUMENT_BYTES)?;
        }
    }
    check_texts("", &body)?;
    limit("the request", body.to_string().len(), MAX_FIELDS_BYTES)
}

/// Checks each text in `value`. The JSON parser has limited the depth.
fn check_texts(field: &str, value: &Value) -> Result<(), ApiError> {
    match value {
        Value::String(text) => limit_field(field.trim_start_matches('.'), text.len(), MAX_TEXT_BYTES),
        Value::Array(items) => items.iter().try_for_each(|item| check_texts(field, item)),
        Value::Object(fields) => {
            fields.iter().try_for_each(|(name, value)| check_texts(&format!("{field}.{name:.64}"), value))
        }
        _ => Ok(()),
    }
}

fn limit_field(field: &str, bytes: usize, max: usize) -> Result<(), ApiError> {
    limit(format_args!("the field {field}"), bytes, max).map_err(|error| error.field(field))
}

fn limit(what: impl std::fmt::Display, bytes: usize, max: usize) -> Result<(), ApiError> {
    if bytes <= max {
        return Ok(());
    }
    let what = format!("{what} is {bytes} bytes long, at most {max} are allowed");
    Err(ApiError::new(ErrorKind::Invalid, what).hint("use shorter or fewer values"))
}
