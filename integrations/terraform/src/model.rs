//! The words in which `kinds` describes a resource.
//!
//! A configuration, a plan and a state are JSON objects with an entry for each field. An optional block is an object or
//! null there, and a value that is known only after the apply is [`UNKNOWN`].

use serde_json::Value;

/// The stand-in for a value that is not known yet.
pub const UNKNOWN: &str = "\0unknown";

/// The suffixes of sizes, each with its power of two.
const UNITS: [(char, u32); 4] = [('T', 40), ('G', 30), ('M', 20), ('K', 10)];

/// A type of resource, and of the data source with the same name.
pub struct Kind {
    /// The name after `holdfast_`.
    pub name: &'static str,
    /// The API's path of the list.
    pub path: &'static str,
    pub special: Special,
    /// The effect of a deletion on the object's data, for the plan's warning. `None` if it has no data.
    pub deletion: Option<&'static str>,
    pub fields: &'static [Field],
}

/// The steps that a kind needs beyond POST, GET, PATCH and DELETE with its fields.
#[derive(Clone, Copy, PartialEq)]
pub enum Special {
    Vm,
    Volume,
    Image,
    Network,
    Target,
    Policy,
    User,
    Grant,
    Rule,
}

/// An attribute or a block. Its name is also that of the API's field.
#[derive(Clone, Copy)]
pub struct Field {
    pub name: &'static str,
    pub shape: Shape,
    pub omitted: Omitted,
    pub change: Change,
    /// False if a refresh keeps the value of the state, because the cluster hides it or may forget it.
    pub is_refreshed: bool,
    pub is_secret: bool,
    /// Gives a text, or each text of a list, the form in which it is compared and sent.
    pub respell: Option<fn(&str) -> String>,
    pub doc: &'static str,
}

/// The type of a field.
#[derive(Clone, Copy)]
pub enum Shape {
    Text,
    Number,
    Bool,
    /// A text such as `20G`, which the API takes in bytes.
    Size,
    Set,
    List,
    Map,
    Block(Nesting, &'static [Field]),
}

/// The number of times that a block can occur.
#[derive(Clone, Copy, PartialEq)]
pub enum Nesting {
    Once,
    Optional,
    Repeated,
    /// Any number of times, each with its own label.
    Labelled,
}

/// The meaning of a configuration that omits a field.
#[derive(Clone, Copy, PartialEq)]
pub enum Omitted {
    Required,
    /// The object has no such setting.
    Null,
    /// The field has this value, written in JSON.
    Default(&'static str),
    /// The template or the cluster chooses at the creation. Afterwards, the provider leaves the setting alone.
    Kept,
    /// The cluster sets the field. A plan keeps its value.
    Output,
    /// The cluster changes the field by itself. Only the data source has it, because a resource would show drift.
    Observed,
}

/// The effect of a new value.
#[derive(Clone, Copy, PartialEq)]
pub enum Change {
    InPlace,
    Grow,
    Replace,
    /// The value only steers the provider.
    Local,
}

pub const fn field(name: &'static str, shape: Shape, omitted: Omitted, doc: &'static str) -> Field {
    Field {
        name,
        shape,
        omitted,
        change: Change::InPlace,
        is_refreshed: true,
        is_secret: false,
        respell: None,
        doc,
    }
}

impl Field {
    pub const fn grows(self) -> Self {
        Self { change: Change::Grow, ..self }
    }

    /// Makes a change replace the object. The field is not refreshed, so that only an edit can cause a replacement.
    pub const fn replaces(self) -> Self {
        Self { change: Change::Replace, is_refreshed: false, ..self }
    }

    pub const fn local(self) -> Self {
        Self { change: Change::Local, is_refreshed: false, ..self }
    }

    pub const fn secret(self) -> Self {
        Self { is_secret: true, is_refreshed: false, ..self }
    }

    pub const fn spelt(self, respell: fn(&str) -> String) -> Self {
        Self { respell: Some(respell), ..self }
    }

    pub fn respelt(&self, value: &Value) -> Value {
        match (value, self.respell) {
            (Value::String(text), Some(respell)) => respell(text).into(),
            (Value::Array(all), Some(_)) => all.iter().map(|item| self.respelt(item)).collect(),
            _ => value.clone(),
        }
    }

    pub fn is_input(&self) -> bool {
        !matches!(self.omitted, Omitted::Output | Omitted::Observed)
    }

    pub fn default(&self) -> Value {
        match self.omitted {
            Omitted::Default(json) => serde_json::from_str(json).expect("the table has valid JSON"),
            _ => Value::Null,
        }
    }
}

/// Returns the fields that a resource has.
pub fn managed(fields: &[Field]) -> impl Iterator<Item = &Field> {
    fields.iter().filter(|field| field.omitted != Omitted::Observed)
}

/// Returns true if a value is neither null nor unknown.
pub fn is_known(value: &Value) -> bool {
    !value.is_null() && value != UNKNOWN
}

/// Returns true if a value, or any part of it, is unknown.
pub fn has_unknown(value: &Value) -> bool {
    value == UNKNOWN || items(value).iter().chain(entries(value).map(|(_, part)| part)).any(has_unknown)
}

/// Returns the elements of an array, and nothing for another value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the entries of an object, and nothing for another value.
pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Returns a text without its quotes, and any other value as JSON.
pub fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the bytes of a size, which is a number or a text such as `20G`.
pub fn bytes(size: &Value) -> Option<u64> {
    let Some(text) = size.as_str() else { return size.as_u64() };
    let with_unit = UNITS.iter().find_map(|(unit, power)| Some((text.strip_suffix(*unit)?, *power)));
    let (digits, power) = with_unit.unwrap_or((text, 0));
    digits.parse::<u64>().ok()?.checked_mul(1 << power)
}

/// Writes a size with the largest unit that keeps it exact.
pub fn size_text(bytes: u64) -> String {
    match UNITS.iter().find(|(_, power)| bytes != 0 && bytes.trailing_zeros() >= *power) {
        Some((unit, power)) => format!("{}{unit}", bytes >> power),
        None => bytes.to_string(),
    }
}
