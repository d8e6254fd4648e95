//! Describes the table of kinds to Terraform, and converts values between its MessagePack and the JSON of `model`.
//!
//! Terraform has a list in place of a resource's optional block. A data source has an attribute in place of each block.

use crate::error::{Error, Result};
use crate::kinds::{KINDS, LISTS, PROVIDER, VM};
use crate::messages::{self, Attribute, Block, Capabilities, Dynamic, NestedBlock, Schema, Schemas};
use crate::model::{
    Change, Field, Kind, Nesting, Omitted, Shape, Special, UNKNOWN, entries, field, items, managed, text,
};
use rmpv::Value as Packed;
use serde_json::{Value, json};

/// The start of the name of each resource and data source.
pub const PREFIX: &str = "holdfast_";

// ---- schemas -----------------------------------------------------------------------------------------------

pub fn all() -> Schemas {
    let named = |name: &str, block| (format!("{PREFIX}{name}"), Schema { block });
    let flat =
        |fields: &[Field]| Block { attributes: fields.iter().map(attribute).collect(), ..Block::default() };
    let single = |kind: &Kind| {
        let omitted =
            |field: &Field| if field.name == key_of(kind) { Omitted::Required } else { Omitted::Output };
        let fields = single_fields(kind).map(|field| Field { omitted: omitted(field), ..*field });
        named(kind.name, flat(&Vec::from_iter(fields)))
    };
    let lists = LISTS.map(|(name, path)| named(name, flat(&list_fields(path))));
    let settings = PROVIDER.iter().map(|field| Field { omitted: Omitted::Null, ..*field });

    Schemas {
        provider: Schema { block: flat(&Vec::from_iter(settings)) },
        resources: KINDS.map(|kind| named(kind.name, block(kind.fields, ""))).into(),
        data_sources: KINDS.map(single).into_iter().chain(lists).collect(),
        capabilities: Capabilities { plan_destroy: true },
    }
}

/// Returns the field by which a data source finds its object.
pub fn key_of(kind: &Kind) -> &'static str {
    if kind.special == Special::Grant { "id" } else { "name" }
}

/// Returns the fields of the data source for one object, which are those that the cluster can tell.
pub fn single_fields(kind: &Kind) -> impl Iterator<Item = &'static Field> {
    kind.fields.iter().filter(|field| !field.is_secret && field.change != Change::Local)
}

/// Returns the fields of the data source for the names in a list. Only VMs have tags.
pub fn list_fields(path: &str) -> Vec<Field> {
    let names = field("names", Shape::List, Omitted::Output, "The names.");
    let tag = field("tag", Shape::Text, Omitted::Null, "The tag that the VMs must have.");
    if path == VM.path { vec![names, tag] } else { vec![names] }
}

fn block(fields: &[Field], description: &str) -> Block {
    let mut outer = Block { description: description.into(), ..Block::default() };
    for field in managed(fields) {
        let Shape::Block(nesting, inner) = field.shape else {
            outer.attributes.push(attribute(field));
            continue;
        };
        let (nesting, min_items, max_items) = match nesting {
            Nesting::Once => (messages::NESTING_SINGLE, 1, 1),
            Nesting::Optional => (messages::NESTING_LIST, 0, 1),
            Nesting::Repeated => (messages::NESTING_LIST, 0, 0),
            Nesting::Labelled => (messages::NESTING_MAP, 0, 0),
        };
        let block = block(inner, field.doc);
        outer.blocks.push(NestedBlock { name: field.name.into(), block, nesting, min_items, max_items });
    }
    outer
}

fn attribute(field: &Field) -> Attribute {
    Attribute {
        name: field.name.into(),
        type_json: type_of(field.shape).to_string(),
        description: field.doc.into(),
        required: field.omitted == Omitted::Required,
        optional: field.is_input() && field.omitted != Omitted::Required,
        computed: !matches!(field.omitted, Omitted::Required | Omitted::Null),
        sensitive: field.is_secret,
    }
}

fn type_of(shape: Shape) -> Value {
    match shape {
        Shape::Text | Shape::Size => json!("string"),
        Shape::Number => json!("number"),
        Shape::Bool => json!("bool"),
        Shape::Set => json!(["set", "string"]),
        Shape::List => json!(["list", "string"]),
        Shape::Map => json!(["map", "string"]),
        Shape::Block(nesting, fields) => {
            let object =
                json!(["object", Value::from_iter(fields.iter().map(|it| (it.name, type_of(it.shape))))]);
            match nesting {
                Nesting::Once | Nesting::Optional => object,
                Nesting::Repeated => json!(["list", object]),
                Nesting::Labelled => json!(["map", object]),
            }
        }
    }
}

// ---- values ------------------------------------------------------------------------------------------------

/// Reads a value from Terraform. A state of another version of the provider gets exactly the present fields.
pub fn decode(fields: &[Field], value: &Dynamic) -> Result<Value> {
    let value = match value.msgpack.as_slice() {
        [] => serde_json::from_slice(&value.json).map_err(unreadable)?,
        mut packed => unpack(&rmpv::decode::read_value(&mut packed).map_err(unreadable)?),
    };
    decode_block(fields, &value)
}

pub fn unreadable(why: impl std::fmt::Display) -> Error {
    Error::new(format!("the provider cannot read what Terraform has sent: {why}"))
}

fn decode_block(fields: &[Field], block: &Value) -> Result<Value> {
    if !block.is_object() {
        return Ok(block.clone());
    }
    managed(fields).map(|field| Ok((field.name, decode_field(field, &block[field.name])?))).collect()
}

fn decode_field(field: &Field, value: &Value) -> Result<Value> {
    match field.shape {
        _ if value == UNKNOWN => Ok(value.clone()),
        Shape::Block(Nesting::Once, inner) => decode_block(inner, value),
        Shape::Block(Nesting::Optional, inner) => decode_block(inner, &value[0]),
        Shape::Block(Nesting::Repeated, inner) => {
            items(value).iter().map(|it| decode_block(inner, it)).collect()
        }
        Shape::Block(Nesting::Labelled, inner) => {
            entries(value).map(|(label, block)| Ok((label, decode_block(inner, block)?))).collect()
        }
        // Terraform sends a number as a text if it does not fit into a signed integer.
        Shape::Number if !value.is_null() => {
            let digits = text(value);
            let number =
                digits.parse::<i64>().map(Value::from).or_else(|_| digits.parse::<u64>().map(Value::from));
            number.map_err(|_| {
                Error::new(format!("`{}` is {digits}", field.name))
                    .hint("write a whole number of at most 64 bits")
            })
        }
        _ => Ok(value.clone()),
    }
}

/// Writes the plan or the state of a resource.
pub fn encode(kind: &Kind, mut state: Value) -> Dynamic {
    for field in kind.fields.iter().filter(|field| matches!(field.shape, Shape::Block(Nesting::Optional, _)))
    {
        if let Some(block) = state.get_mut(field.name).filter(|block| *block != UNKNOWN) {
            *block = Some(block.take()).filter(|block| !block.is_null()).into_iter().collect();
        }
    }
    encode_plain(&state)
}

/// Writes a value that has no blocks.
pub fn encode_plain(value: &Value) -> Dynamic {
    let mut msgpack = Vec::new();
    rmpv::encode::write_value(&mut msgpack, &pack(value)).expect("a vector takes any bytes");
    Dynamic { msgpack, json: Vec::new() }
}

fn unpack(value: &Packed) -> Value {
    match value {
        Packed::Nil => Value::Null,
        Packed::Boolean(flag) => json!(flag),
        Packed::Array(all) => all.iter().map(unpack).collect(),
        Packed::Map(all) => all.iter().map(|(key, value)| (text(&unpack(key)), unpack(value))).collect(),
        // Each extension is an unknown value. A provider may ignore its refinements, such as a known prefix.
        Packed::Ext(..) => json!(UNKNOWN),
        // A number stays a text until `decode_field` reads it.
        _ => value.as_str().map_or_else(|| value.to_string(), str::to_owned).into(),
    }
}

fn pack(value: &Value) -> Packed {
    match value {
        _ if value == UNKNOWN => Packed::Ext(0, vec![0]),
        Value::Null => Packed::Nil,
        Value::Bool(flag) => Packed::Boolean(*flag),
        Value::Number(_) | Value::String(_) => {
            value.as_i64().map_or_else(|| text(value).into(), Packed::from)
        }
        Value::Array(all) => all.iter().map(pack).collect(),
        Value::Object(all) => {
            Packed::Map(all.iter().map(|(key, it)| (key.as_str().into(), pack(it))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpus(packed: &[u8]) -> Result<Value> {
        let msgpack = [b"\x81\xa4cpus", packed].concat();
        Ok(decode(VM.fields, &Dynamic { msgpack, json: Vec::new() })?["cpus"].take())
    }

    #[test]
    fn numbers_and_unknown_values_are_read_in_each_of_terraforms_forms() {
        assert_eq!(cpus(b"\xff").unwrap(), -1);
        assert_eq!(cpus(b"\xb418446744073709551615").unwrap(), u64::MAX);
        assert_eq!(cpus(b"\xd4\x00\x00").unwrap(), UNKNOWN);
        assert_eq!(cpus(b"\xc7\x03\x0c\x81\x01\xc2").unwrap(), UNKNOWN);

        for refused in [&b"\xb418446744073709551616"[..], b"\xa30.1", b"\xcb\x3f\xf8\0\0\0\0\0\0"] {
            assert!(cpus(refused).is_err(), "{refused:?}");
        }
    }

    #[test]
    fn a_stored_state_gets_the_present_fields_and_keeps_its_values() {
        let stored = json!({ "retired": 1, "priority": u64::MAX, "cloud_init": [{ "user": "ann" }] });
        let state =
            decode(VM.fields, &Dynamic { msgpack: Vec::new(), json: stored.to_string().into() }).unwrap();

        assert_eq!(entries(&state).count(), managed(VM.fields).count());
        assert_eq!(state["priority"], u64::MAX);
        assert_eq!(state["cloud_init"]["user"], "ann");
        assert_eq!(decode(VM.fields, &encode(&VM, state.clone())).unwrap(), state);
    }
}
