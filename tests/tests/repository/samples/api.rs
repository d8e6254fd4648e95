//! Compares the OpenAPI document with that of each release. Additions pass, and a change that breaks a client fails.
//!
//! Clients must ignore unknown fields in a response, and expect new values of its enums.

use super::{ADVICE, in_tree, read, releases};
use holdfast_tests::succeed;
use serde_json::{Value, json};
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    Request,
    Response,
}

struct Comparison<'a> {
    old: &'a Value,
    new: &'a Value,
    /// The pairs of references that were compared. Schemas may be recursive.
    seen: BTreeSet<(Direction, &'a str, &'a str)>,
    breaks: Vec<String>,
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Returns the items of a list. A single value counts as a list of one.
fn list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

fn is_subset(part: &Value, whole: &Value) -> bool {
    list(part).iter().all(|item| list(whole).contains(item))
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |to| document.pointer(&to[1..]).expect("the reference is valid"))
}

impl<'a> Comparison<'a> {
    fn require(&mut self, holds: bool, at: &str, otherwise: &str) -> bool {
        self.breaks.extend((!holds).then(|| format!("{at}: {otherwise}")));
        holds
    }

    fn operation(&mut self, at: &str, old: &'a Value, new: &'a Value) {
        if !self.require(old["operationId"] == new["operationId"], at, "is gone or renamed") {
            return;
        }

        let find = |operation: &'a Value, like: &Value| -> &'a Value {
            let is_same = |it: &&Value| it["name"] == like["name"] && it["in"] == like["in"];
            list(&operation["parameters"]).iter().find(is_same).unwrap_or(&Value::Null)
        };
        for was in list(&old["parameters"]) {
            let at = format!("{at} {}", was["name"]);
            self.schema(&at, Direction::Request, &was["schema"], &find(new, was)["schema"]);
        }

        let inputs = list(&new["parameters"]).iter().map(|is| (find(old, is), is));
        for (was, is) in inputs.chain([(&old["requestBody"], &new["requestBody"])]) {
            self.require(was["required"] == true || is["required"] != true, at, "requires more input");
        }
        self.body(at, Direction::Request, &old["requestBody"], &new["requestBody"]);

        for (status, was) in entries(&old["responses"]) {
            let at = format!("{at} {status}");
            let is = &new["responses"][status];
            self.require(!is.is_null(), &at, "is gone");
            self.body(&at, Direction::Response, was, is);
        }
    }

    fn body(&mut self, at: &str, direction: Direction, old: &'a Value, new: &'a Value) {
        for (kind, was) in entries(&resolve(self.old, old)["content"]) {
            self.schema(at, direction, &was["schema"], &resolve(self.new, new)["content"][kind]["schema"]);
        }
    }

    /// Records each way in which the JSON schema `new` would break a client that was written for `old`, and descends into
    /// the nested schemas. `at` names the place in the messages.
    fn schema(&mut self, at: &str, direction: Direction, old: &'a Value, new: &'a Value) {
        if old.is_null() {
            return;
        }
        let still_exists = self.require(!new.is_null(), at, "is gone");
        if !still_exists {
            return;
        }

        let is_request = direction == Direction::Request;
        let keeps = |key: &str| old[key].is_null() || old[key] == new[key];
        self.require(!is_request || keeps("default"), at, "has another default");

        // A pair of named schemas is compared only once, which also ends the recursion.
        if let (Some(was), Some(is)) = (old["$ref"].as_str(), new["$ref"].as_str())
            && !self.seen.insert((direction, was, is))
        {
            return;
        }

        let old = resolve(self.old, old);
        let new = resolve(self.new, new);

        // The receiver must accept all that the sender may send.
        let (sender, receiver) = if is_request { (old, new) } else { (new, old) };
        let fits = |key: &str| {
            let accepts_anything = receiver[key].is_null();
            accepts_anything || (!sender[key].is_null() && is_subset(&sender[key], &receiver[key]))
        };
        self.require(fits("type") && fits("format") && fits("const"), at, "has another type");
        self.require(is_subset(&receiver["required"], &sender["required"]), at, "has other required fields");
        let keeps_values = if is_request { fits("enum") } else { is_subset(&old["enum"], &new["enum"]) };
        self.require(keeps_values, at, "has lost a value");

        // The sign turns a minimum into a maximum, so that a greater reach always means a wider range.
        for (key, sign) in [("minimum", -1.0), ("maximum", 1.0)] {
            let reach = |schema: &Value| schema[key].as_f64().map_or(f64::INFINITY, |limit| limit * sign);
            self.require(reach(sender) <= reach(receiver), at, "has another range");
        }

        for key in ["properties", "patternProperties"] {
            for (name, was) in entries(&old[key]) {
                self.schema(&format!("{at}.{name}"), direction, was, &new[key][name]);
            }
        }
        for key in ["items", "prefixItems", "additionalProperties", "anyOf", "oneOf"] {
            for (position, was) in list(&old[key]).iter().enumerate().filter(|(_, was)| was.is_object()) {
                self.schema(at, direction, was, list(&new[key]).get(position).unwrap_or(&Value::Null));
            }
        }
    }
}

fn breaks(old: &Value, new: &Value) -> Vec<String> {
    let mut comparison = Comparison { old, new, seen: BTreeSet::new(), breaks: Vec::new() };
    for (path, methods) in entries(&old["paths"]) {
        for (method, was) in entries(methods) {
            comparison.operation(&format!("{method} {path}"), was, &new["paths"][path][method]);
        }
    }
    comparison.breaks
}

fn current() -> Value {
    serde_json::from_str(&read(&in_tree("docs/openapi.json"))).expect("it is JSON")
}

#[test]
fn the_api_serves_the_clients_of_each_release() {
    let write_new = |release: &str| {
        succeed(
            "sh",
            &["-c", r#"gzip -9n <"$0" >"$1/openapi.json.gz""#, &in_tree("docs/openapi.json"), release],
        );
    };
    for release in releases(write_new) {
        let old = succeed("gzip", &["-dc", &format!("{release}/openapi.json.gz")]);
        let found = breaks(&serde_json::from_str(&old).expect("it is JSON"), &current());
        assert!(found.is_empty(), "{release}; {ADVICE}:\n{}", found.join("\n"));
    }
}

#[test]
fn an_addition_to_the_api_passes_and_a_breaking_change_does_not() {
    let old = current();
    let text = json!({"type": "string"});
    for (object, key, value, passes) in [
        ("/components/schemas/Volume/properties", "colour", text.clone(), true),
        ("/components/schemas/CreateVolume/properties", "colour", text.clone(), true),
        ("/components/schemas/CreateVolume", "required", json!([]), true),
        ("/components/schemas/CreateVolume", "required", json!(["colour"]), false),
        ("/components/schemas/Volume", "required", json!([]), false),
        ("/components/schemas/Volume/properties", "name", Value::Null, false),
        ("/components/schemas/Volume/properties", "copies", text, false),
        ("/components/schemas/Role", "enum", json!(["admin"]), false),
        ("/paths/~1v1~1volumes/get", "parameters", json!([]), false),
        ("/paths/~1v1~1volumes", "post", Value::Null, false),
    ] {
        let mut new = old.clone();
        new.pointer_mut(object).expect(object)[key] = value;
        assert_eq!(breaks(&old, &new).is_empty(), passes, "{object}/{key}");
    }
}
