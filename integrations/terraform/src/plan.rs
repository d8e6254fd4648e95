//! The decisions that are the same for every kind: the plan, the state after a read, and the body of a request.
//! Nothing here does I/O.

use crate::error::{Error, Result};
use crate::model::{
    Change, Field, Kind, Nesting, Omitted, Shape, Special, UNKNOWN, bytes, entries, is_known, items, managed,
    size_text, text,
};
use crate::{disks, vm};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The outcome of planning one resource.
pub struct Plan {
    pub state: Value,
    /// The fields whose change replaces the object.
    pub replacing: Vec<&'static str>,
    pub warnings: Vec<String>,
}

/// Checks what the schema's types cannot express. The cluster checks the rest.
pub fn validate(kind: &Kind, config: &Value) -> Result<()> {
    check_sizes(kind.fields, config)?;
    if kind.special == Special::Vm { vm::validate(config) } else { Ok(()) }
}

fn check_sizes(fields: &[Field], config: &Value) -> Result<()> {
    for field in fields {
        let value = &config[field.name];
        match field.shape {
            Shape::Size if !value.is_null() && value != UNKNOWN && bytes(value).is_none() => {
                return Err(Error::new(format!("`{}` is {value}, which is not a size", field.name))
                    .hint("write bytes, or a whole number with K, M, G or T, such as \"20G\""));
            }
            Shape::Block(Nesting::Labelled, inner) => {
                entries(value).try_for_each(|(_, block)| check_sizes(inner, block))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Plans a resource. `prior` is null for a new one. An imported object may lack fields that the cluster does not know.
pub fn plan(kind: &Kind, prior: &Value, config: &Value, is_imported: bool) -> Result<Plan> {
    let state = planned(kind.fields, prior, config);
    let mut plan = Plan { state, replacing: Vec::new(), warnings: Vec::new() };
    if prior.is_null() {
        return Ok(plan);
    }

    for field in kind.fields.iter().filter(|field| field.change == Change::Replace) {
        let before = &prior[field.name];
        let was_never_read = is_imported && before.is_null() && field.omitted == Omitted::Kept;
        if !was_never_read && !same(field, before, &plan.state[field.name]) {
            plan.replacing.push(field.name);
        }
    }

    if plan.replacing.is_empty() {
        if kind.special == Special::Vm {
            plan.warnings = disks::plan(prior, &mut plan.state)?;
            plan.warnings.extend(vm::first_boot_warning(prior, &plan.state));
        }
        check_growth(kind.fields, prior, &plan.state)?;
        plan.warnings.extend(copies_warning(kind, prior, &plan.state));
    } else if let Some(deletion) = kind.deletion {
        let name = text(&prior["name"]);
        let causes = plan.replacing.join("`, `");
        plan.warnings.push(format!("The new `{causes}` replaces holdfast_{} {name}. {deletion}", kind.name));
    } else if kind.special == Special::Rule {
        plan.warnings.push(format!(
            "This plan deletes rule {} before the cluster checks its successor. If that is refused, the VMs have no rule. \
             To avoid this, add the new rule under another name, and remove the old one afterwards.",
            text(&prior["name"])
        ));
    }
    Ok(plan)
}

fn copies_warning(kind: &Kind, prior: &Value, planned: &Value) -> Option<String> {
    let old = prior["copies"].as_u64()?;
    let new = planned["copies"].as_u64().filter(|new| *new < old)?;
    let object = format!("holdfast_{} {}", kind.name, text(&prior["name"]));
    Some(format!(
        "This plan lowers the copies of {object} from {old} to {new}. Its data survives fewer failures."
    ))
}

/// Fills the fields that a configuration omits.
fn planned(fields: &[Field], prior: &Value, config: &Value) -> Value {
    if !config.is_object() {
        return config.clone();
    }
    let plan_field = |field: &Field| {
        let given = &config[field.name];
        let before = &prior[field.name];
        match (field.shape, field.omitted) {
            _ if given == UNKNOWN => given.clone(),
            (Shape::Block(Nesting::Labelled, inner), _) => {
                entries(given).map(|(label, block)| (label, planned(inner, &before[label], block))).collect()
            }
            (Shape::Block(Nesting::Repeated, inner), _) => {
                let pairs = vm::pair_interfaces(items(given), items(before));
                pairs.map(|(block, before)| planned(inner, before.unwrap_or(&Value::Null), block)).collect()
            }
            (Shape::Block(_, inner), _) => planned(inner, before, given),
            _ if !given.is_null() => given.clone(),
            _ if field.name == "status" => disks::ATTACHED.into(),
            (_, Omitted::Kept | Omitted::Output) if prior.is_null() => UNKNOWN.into(),
            (_, Omitted::Kept | Omitted::Output) => before.clone(),
            _ => field.default(),
        }
    };
    managed(fields).map(|field| (field.name, plan_field(field))).collect()
}

/// Refuses a smaller size. The only way to it would be a new, empty disk.
fn check_growth(fields: &[Field], prior: &Value, planned: &Value) -> Result<()> {
    for field in fields {
        let before = &prior[field.name];
        let after = &planned[field.name];
        if let Shape::Block(Nesting::Labelled, inner) = field.shape {
            for (_, block) in entries(after).filter(|(_, block)| is_known(&block["volume_id"])) {
                let mut same_volume =
                    entries(before).filter(|(_, old)| old["volume_id"] == block["volume_id"]);
                same_volume.try_for_each(|(_, old)| check_growth(inner, old, block))?;
            }
        }
        if field.change == Change::Grow && bytes(after).zip(bytes(before)).is_some_and(|(new, old)| new < old)
        {
            return Err(Error::new(format!("`{}` cannot shrink from {before} to {after}", field.name))
                .hint(format!("write {before} or more; for a smaller disk, add one and copy the data")));
        }
    }
    Ok(())
}

/// Returns true if two values of a field mean the same.
pub fn same(field: &Field, one: &Value, other: &Value) -> bool {
    let set = |value: &Value| BTreeSet::from_iter(items(value).iter().map(text));
    match field.shape {
        _ if one == UNKNOWN || other == UNKNOWN => false,
        Shape::Size => bytes(one) == bytes(other),
        Shape::Set => set(one) == set(other),
        Shape::Block(_, inner) if one.is_object() && other.is_object() => {
            inner.iter().all(|field| same(field, &one[field.name], &other[field.name]))
        }
        _ => field.respelt(one) == field.respelt(other),
    }
}

/// Returns the state for the cluster's object `live`. `prior` is null for an import or a data source.
///
/// A value keeps the spelling of `prior` if it means the same.
pub fn refreshed<'a>(fields: impl IntoIterator<Item = &'a Field>, prior: &Value, live: &Value) -> Value {
    let read_field = |field: &Field| {
        let before = &prior[field.name];
        let now = &live[field.name];
        let has_prior = !prior.is_null() && before != UNKNOWN;
        let is_unmanaged =
            has_prior && field.omitted == Omitted::Kept && (before.is_null() || *before == json!([]));

        let now = match field.shape {
            Shape::Block(..) if is_unmanaged => return before.clone(),
            Shape::Block(Nesting::Labelled, inner) => {
                return entries(now)
                    .map(|(label, block)| (label, refreshed(inner, &before[label], block)))
                    .collect();
            }
            Shape::Block(Nesting::Repeated, inner) => {
                let blocks = items(now).iter().enumerate();
                return blocks.map(|(index, block)| refreshed(inner, &before[index], block)).collect();
            }
            Shape::Block(_, inner) if now.is_object() => return refreshed(inner, before, now),
            _ if has_prior && !field.is_refreshed => return before.clone(),
            _ if now.is_null() || field.is_secret || field.change == Change::Local => field.default(),
            Shape::Size => bytes(now).map(size_text).into(),
            Shape::Text => text(now).into(),
            _ => now.clone(),
        };
        if has_prior && !before.is_null() && same(field, before, &now) { before.clone() } else { now }
    };
    fields.into_iter().map(|field| (field.name, read_field(field))).collect()
}

/// Returns the plan with its unknown values taken from `state`. Terraform refuses any other difference after an apply.
pub fn completed(planned: &Value, state: &Value) -> Value {
    match planned {
        Value::Object(all) => all.iter().map(|(key, value)| (key, completed(value, &state[key]))).collect(),
        Value::Array(all) => {
            all.iter().enumerate().map(|(index, value)| completed(value, &state[index])).collect()
        }
        _ if planned == UNKNOWN => state.clone(),
        _ => planned.clone(),
    }
}

/// Returns the inputs of a plan that have a value, as the API takes them.
pub fn request(fields: &[Field], planned: &Value) -> Map<String, Value> {
    let entry = |field: &Field| {
        let value = &planned[field.name];
        let value = match field.shape {
            _ if value.is_null() || value == UNKNOWN || !field.is_input() => return None,
            Shape::Size => bytes(value).into(),
            Shape::Block(Nesting::Once | Nesting::Optional, inner) => request(inner, value).into(),
            _ => field.respelt(value),
        };
        Some((field.name.to_owned(), value))
    };
    fields.iter().filter_map(entry).collect()
}

/// Returns those entries of [`request`] that can change in place, and differ from the state `current`.
pub fn changes(fields: &[Field], current: &Value, planned: &Value) -> Map<String, Value> {
    let differs = |field: &Field| {
        matches!(field.change, Change::InPlace | Change::Grow)
            && !same(field, &current[field.name], &planned[field.name])
    };
    let mut body = request(fields, planned);
    body.retain(|name, _| fields.iter().any(|field| field.name == name && differs(field)));
    body
}
