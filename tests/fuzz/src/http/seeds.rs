//! Seeds for the HTTP target. They derive from the OpenAPI document, so a new endpoint gets seeds automatically.

use super::host::{HOST, VM, VOLUME};
use super::{ADMIN, ANONYMOUS, SESSION, VIEWER};
use crate::script::Script;
use serde_json::{Value, json};

/// Returns valid requests for every endpoint, once with only the required fields and once with all. Callers
/// without the right try each endpoint too.
///
/// A request is a caller and a text: the method and the path, any header lines, a blank line, and the body.
pub fn seeds() -> Vec<Vec<u8>> {
    let document = holdfast_daemon::routes::document();
    let mut requests = Vec::new();

    for (path, operations) in fields(&document["paths"]) {
        // Replace each placeholder of the path, such as `{name}`, with a sample value.
        let fill = |part: &str| match part.strip_prefix('{') {
            Some(name) => text(&sample(name.trim_end_matches('}')).unwrap_or(json!(1))),
            None => part.to_owned(),
        };
        let path = path.split('/').map(fill).collect::<Vec<_>>().join("/");

        for (method, operation) in fields(operations) {
            let start = format!("{} {path}", method.to_uppercase());
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            let body = |all| match schema {
                Value::Null => String::new(),
                schema => example(&document, "", schema, all).to_string(),
            };

            requests.extend([false, true].map(|all| (ADMIN, format!("{start}\n\n{}", body(all)))));
            let others = [ANONYMOUS].into_iter().chain((method != "get").then_some(VIEWER));
            requests.extend(others.map(|caller| (caller, format!("{start}\n\n{}", body(false)))));

            // Add one request for each header, and for each query parameter except `dry_run`.
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let name = text(&parameter["name"]);
                let value = text(&example(&document, &name, &parameter["schema"], true));
                match parameter["in"].as_str() {
                    Some("query") if name != "dry_run" => {
                        requests.push((ADMIN, format!("{start}?{name}={value}\n\n{}", body(false))));
                    }
                    Some("header") => {
                        requests.push((ADMIN, format!("{start}\n{name}: \"1f\"\n\n{}", body(false))))
                    }
                    _ => {}
                }
            }
        }
    }
    requests.dedup();

    // Add the requests that cannot be derived from the OpenAPI document.
    let join = example(&document, "", &document["components"]["schemas"]["JoinRequest"], true);
    let join = format!("POST /v1/join\n\n{join}");
    let token = format!("GET /v1/me\nauthorization: Bearer {}.{}", "1".repeat(64), "2".repeat(32));
    let others = [
        (ANONYMOUS, join.as_str()),
        (ANONYMOUS, token.as_str()),
        (ANONYMOUS, "GET /v1/me\ncookie: a=b; __Host-holdfast=admin.99999999999.host.operator.00"),
        (ANONYMOUS, "GET /login?code=0123456789abcdef0123456789abcdef"),
        (ANONYMOUS, "GET /\naccept-encoding: gzip\nif-none-match: \"1\""),
        (ANONYMOUS, "GET /ui/1/main.js"),
        (ANONYMOUS, "GET /docs/errors/invalid"),
        (ANONYMOUS, "GET /docs/problems/host-down"),
        (VIEWER, "POST /v1/login-links\n\n{\"role\":\"admin\"}"),
        (VIEWER, "GET /v1/watch\naccept: text/event-stream"),
        (SESSION, "POST /logout\nsec-fetch-site: same-origin"),
        (SESSION, "POST /v1/login-links\nhost: a\norigin: https://a"),
        (
            SESSION,
            "GET /v1/vms/web/console\nhost: a\norigin: https://a\nconnection: upgrade\nupgrade: websocket",
        ),
        (ADMIN, "PUT /v1/ha/disarmed\n\n{\"seconds\":18446744073709551615}"),
        (ADMIN, "POST /v1/networks\n\n{\"name\":\"lan\",\"uplink\":\"eth0\",\"vlan\":7}"),
        (ADMIN, "POST /v1/vms/web/disks\n\n{\"size\":1048576}"),
        (
            ADMIN,
            "POST /v1/vms\n\n{\"name\":\"a\",\"disks\":[{\"size\":4096}],\"cloud_init\":{\"user_data\":\"#\"}}",
        ),
    ];
    requests.extend(others.map(|(caller, request)| (caller, request.to_owned())));

    requests.iter().map(|(caller, request)| Script::default().step(*caller, request.as_bytes()).0).collect()
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns a value that the cluster accepts for the field or parameter `name`, or `None` if its type suffices to choose
/// one.
fn sample(name: &str) -> Option<Value> {
    Some(match name {
        "host" | "to" => json!(HOST),
        "volume" => json!(VOLUME),
        "vm" | "object" => json!(VM),
        "pool" => json!("default"),
        "network" | "networks" => json!("user"),
        "size" | "disk_size" | "memory" => json!(128 << 20),
        "secret" | "uuid" => json!("0123456789abcdef".repeat(2)),
        "public_key" => json!(format!("04{}", "1".repeat(128))),
        "address" => json!("192.0.2.2"),
        "mac" => json!("52:54:00:00:00:01"),
        "ssh_keys" => {
            json!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f a@b")
        }
        "password_hash" => json!("$6$salt$hash"),

        "sort" => json!("-name"),
        "image" | "source" | "user_data" => Value::Null,
        _ => return None,
    })
}

/// Builds a value that matches `schema`. Optional fields are included if `all` is true.
fn example(document: &Value, name: &str, schema: &Value, all: bool) -> Value {
    let referenced = schema["$ref"].as_str().and_then(|path| document.pointer(&path[1..]));
    if let Some(inner) = referenced.or(schema["anyOf"].get(0)).or(schema["oneOf"].get(0)) {
        return example(document, name, inner, all);
    }
    if let Some(value) = schema.get("const").or(schema["enum"].get(0)) {
        return value.clone();
    }
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("object") => {
            let is_required =
                |name: &str| schema["required"].as_array().is_some_and(|r| r.contains(&json!(name)));
            let wanted = fields(&schema["properties"]).filter(|(name, _)| all || is_required(name));
            wanted.map(|(name, field)| (name.clone(), example(document, name, field, all))).collect()
        }
        // The host has no image.
        Some("array") if name == "cdroms" => json!([]),
        Some("array") => json!([example(document, name, &schema["items"], all)]),
        Some("boolean") => json!(true),
        Some("integer") => sample(name).filter(Value::is_number).unwrap_or(json!(1)),
        _ => sample(name).unwrap_or(json!("a")),
    }
}
