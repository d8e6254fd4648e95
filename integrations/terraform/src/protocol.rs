//! Connects the table of kinds to the library for the plugin protocol. It converts schemas, values and errors, and
//! decides nothing.

use crate::client::{Client, Session};
use crate::error::{Error, Result};
use crate::kinds::{KINDS, LISTS, PROVIDER};
use crate::model::{
    Change, Field, Kind, Nesting, Omitted, Shape, Special, UNKNOWN, field, items, managed, text,
};
use crate::{objects, plan};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use tf_provider::schema::{Attribute, AttributeConstraint, AttributeType, Block, NestedBlock, Schema};
use tf_provider::value::{ValueAny, ValueEmpty};
use tf_provider::{
    AttributePath, DataSource, Diagnostics, DynamicDataSource, DynamicResource, Provider, Resource,
};

/// The provider. Its resources share the client, which exists once Terraform has sent the configuration.
#[derive(Clone, Default)]
pub struct Holdfast(Arc<OnceLock<Client>>);

impl Holdfast {
    fn session(&self, diags: &mut Diagnostics) -> Option<Session<'_>> {
        report(
            diags,
            self.0.get().map(Session::new).ok_or_else(|| Error::new("the provider is not configured")),
        )
    }
}

#[async_trait]
impl Provider for Holdfast {
    type Config<'a> = ValueAny;
    type MetaState<'a> = ValueEmpty;

    fn schema(&self, _: &mut Diagnostics) -> Option<Schema> {
        let optional = |field: &Field| attribute(field, AttributeConstraint::Optional);
        Some(schema(PROVIDER.iter().map(optional)))
    }

    async fn configure<'a>(
        &self,
        diags: &mut Diagnostics,
        _: String,
        config: Self::Config<'a>,
    ) -> Option<()> {
        let set = |client| self.0.set(client).map_err(|_| Error::new("the provider is configured already"));
        report(diags, Client::new(&json_of(config)).and_then(set))
    }

    fn get_resources(&self, _: &mut Diagnostics) -> Option<HashMap<String, Box<dyn DynamicResource>>> {
        Some(KINDS.map(|kind| (kind.name.into(), Managed { provider: self.clone(), kind }.into())).into())
    }

    fn get_data_sources(&self, _: &mut Diagnostics) -> Option<HashMap<String, Box<dyn DynamicDataSource>>> {
        let single = KINDS.map(|kind| (kind.name.into(), Single { provider: self.clone(), kind }.into()));
        let lists = LISTS.map(|(name, path)| (name.into(), Names { provider: self.clone(), path }.into()));
        Some(single.into_iter().chain(lists).collect())
    }
}

// ---- resources ---------------------------------------------------------------------------------------------

struct Managed {
    provider: Holdfast,
    kind: &'static Kind,
}

/// The part of a state that the user does not see.
#[derive(Serialize, Deserialize)]
struct Private {
    is_imported: bool,
}

impl Managed {
    /// Converts a value from Terraform, which has a list in place of an optional block.
    fn decode(&self, value: ValueAny) -> Value {
        let mut value = json_of(value);
        for name in self.optional_blocks() {
            if let Some(block) = value.get_mut(name).filter(|block| block.is_array()) {
                *block = items(block).first().cloned().unwrap_or_default();
            }
        }
        value
    }

    fn encode(&self, mut value: Value) -> ValueAny {
        for name in self.optional_blocks() {
            if let Some(block) = value.get_mut(name).filter(|block| *block != UNKNOWN) {
                *block = Some(block.take()).filter(|block| !block.is_null()).into_iter().collect();
            }
        }
        any_of(value)
    }

    fn optional_blocks(&self) -> impl Iterator<Item = &'static str> {
        let is_optional = |field: &&Field| matches!(field.shape, Shape::Block(Nesting::Optional, _));
        self.kind.fields.iter().filter(is_optional).map(|field| field.name)
    }
}

#[async_trait]
impl Resource for Managed {
    type State<'a> = ValueAny;
    type PrivateState<'a> = Option<Private>;
    type ProviderMetaState<'a> = ValueEmpty;

    fn schema(&self, _: &mut Diagnostics) -> Option<Schema> {
        Some(Schema { version: 0, block: block(self.kind.fields) })
    }

    async fn validate<'a>(&self, diags: &mut Diagnostics, config: Self::State<'a>) -> Option<()> {
        report(diags, plan::validate(self.kind, &self.decode(config)))
    }

    async fn read<'a>(
        &self,
        diags: &mut Diagnostics,
        state: Self::State<'a>,
        private: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let session = self.provider.session(diags)?;
        let state = objects::read(&session, self.kind, &self.decode(state)).await;
        Some((self.encode(finish(diags, session, state)?), private))
    }

    async fn plan_create<'a>(
        &self,
        diags: &mut Diagnostics,
        _: Self::State<'a>,
        config: Self::State<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let plan = report(diags, plan::plan(self.kind, &Value::Null, &self.decode(config), false))?;
        Some((self.encode(plan.state), None))
    }

    async fn plan_update<'a>(
        &self,
        diags: &mut Diagnostics,
        prior: Self::State<'a>,
        _: Self::State<'a>,
        config: Self::State<'a>,
        private: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>, Vec<AttributePath>)> {
        let is_imported = private.as_ref().is_some_and(|private| private.is_imported);
        let plan =
            report(diags, plan::plan(self.kind, &self.decode(prior), &self.decode(config), is_imported))?;
        plan.warnings.into_iter().for_each(|warning| diags.root_warning_short(warning));
        Some((self.encode(plan.state), private, plan.replacing.into_iter().map(AttributePath::new).collect()))
    }

    async fn plan_destroy<'a>(
        &self,
        _: &mut Diagnostics,
        _: Self::State<'a>,
        private: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<Self::PrivateState<'a>> {
        Some(private)
    }

    async fn create<'a>(
        &self,
        diags: &mut Diagnostics,
        planned: Self::State<'a>,
        _: Self::State<'a>,
        _: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let session = self.provider.session(diags)?;
        let mut planned = self.decode(planned);
        let created = report(diags, objects::create(&session, self.kind, &planned).await)?;
        planned["id"] = created["id"].clone();
        planned["cluster"] = created["cluster"].clone();

        // After an error, Terraform records the unfinished object, and the next plan replaces it.
        let state = objects::finish_creation(&session, self.kind, &planned).await;
        let state = finish(diags, session, state).unwrap_or_else(|| plan::completed(&planned, &Value::Null));
        Some((self.encode(state), None))
    }

    async fn update<'a>(
        &self,
        diags: &mut Diagnostics,
        prior: Self::State<'a>,
        planned: Self::State<'a>,
        _: Self::State<'a>,
        _: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let session = self.provider.session(diags)?;
        let state = objects::update(&session, self.kind, &self.decode(prior), &self.decode(planned)).await;
        Some((self.encode(finish(diags, session, state)?), None))
    }

    async fn destroy<'a>(
        &self,
        diags: &mut Diagnostics,
        prior: Self::State<'a>,
        _: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<()> {
        let session = self.provider.session(diags)?;
        let prior = self.decode(prior);
        report(diags, objects::check_cluster(&session, &prior))?;
        let deleted = objects::delete(&session, self.kind, &prior).await;
        finish(diags, session, deleted)
    }

    async fn import<'a>(
        &self,
        diags: &mut Diagnostics,
        name: String,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let session = self.provider.session(diags)?;
        let view = report(diags, objects::look_up(&session, self.kind, &name.into()).await)?;
        let state = plan::refreshed(managed(self.kind.fields), &Value::Null, &view);
        Some((self.encode(state), Some(Private { is_imported: true })))
    }
}

// ---- data sources ------------------------------------------------------------------------------------------

/// The data source for one object.
struct Single {
    provider: Holdfast,
    kind: &'static Kind,
}

impl Single {
    fn key(&self) -> &'static str {
        if self.kind.special == Special::Grant { "id" } else { "name" }
    }

    /// Returns the fields that the cluster can tell.
    fn fields(&self) -> impl Iterator<Item = &'static Field> {
        self.kind.fields.iter().filter(|field| !field.is_secret && field.change != Change::Local)
    }
}

#[async_trait]
impl DataSource for Single {
    type State<'a> = ValueAny;
    type ProviderMetaState<'a> = ValueEmpty;

    fn schema(&self, _: &mut Diagnostics) -> Option<Schema> {
        let constraint = |field: &Field| match field.name == self.key() {
            true => AttributeConstraint::Required,
            false => AttributeConstraint::Computed,
        };
        Some(schema(self.fields().map(|field| attribute(field, constraint(field)))))
    }

    async fn read<'a>(
        &self,
        diags: &mut Diagnostics,
        config: Self::State<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<Self::State<'a>> {
        let session = self.provider.session(diags)?;
        let view = report(diags, objects::look_up(&session, self.kind, &json_of(config)[self.key()]).await)?;
        Some(any_of(plan::refreshed(self.fields(), &Value::Null, &view)))
    }
}

/// The data source for the names in a list. Only VMs have tags.
struct Names {
    provider: Holdfast,
    path: &'static str,
}

#[async_trait]
impl DataSource for Names {
    type State<'a> = ValueAny;
    type ProviderMetaState<'a> = ValueEmpty;

    fn schema(&self, _: &mut Diagnostics) -> Option<Schema> {
        let names = field("names", Shape::List, Omitted::Output, "The names.");
        let tag = field("tag", Shape::Text, Omitted::Null, "The tag that the VMs must have.");
        let tag =
            (self.path == crate::kinds::VM.path).then(|| attribute(&tag, AttributeConstraint::Optional));
        Some(schema(tag.into_iter().chain([attribute(&names, AttributeConstraint::Computed)])))
    }

    async fn read<'a>(
        &self,
        diags: &mut Diagnostics,
        config: Self::State<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<Self::State<'a>> {
        let session = self.provider.session(diags)?;
        let mut state = json_of(config);
        state["names"] = report(diags, objects::names(&session, self.path, &state["tag"]).await)?.into();
        Some(any_of(state))
    }
}

// ---- conversions -------------------------------------------------------------------------------------------

fn report<T>(diags: &mut Diagnostics, outcome: Result<T>) -> Option<T> {
    outcome.map_err(|error| diags.root_error(error.detail, error.hint.unwrap_or_default())).ok()
}

/// Reports the outcome and the warnings of a session.
fn finish<T>(diags: &mut Diagnostics, session: Session<'_>, outcome: Result<T>) -> Option<T> {
    session.into_warnings().into_iter().for_each(|warning| diags.root_warning_short(warning));
    report(diags, outcome)
}

fn schema(attributes: impl Iterator<Item = (String, Attribute)>) -> Schema {
    Schema {
        version: 0,
        block: Block { attributes: attributes.collect(), description: "".into(), ..Block::default() },
    }
}

fn block(fields: &[Field]) -> Block {
    let mut outer = Block { description: "".into(), ..Block::default() };
    for field in managed(fields) {
        if let Shape::Block(nesting, inner) = field.shape {
            let inner = Block { description: field.doc.into(), ..block(inner) };
            let nested = match nesting {
                Nesting::Once => NestedBlock::Single(inner),
                Nesting::Optional => NestedBlock::Optional(inner),
                Nesting::Repeated => NestedBlock::List(inner),
                Nesting::Labelled => NestedBlock::Map(inner),
            };
            outer.blocks.insert(field.name.into(), nested);
        } else {
            let constraint = match field.omitted {
                Omitted::Required => AttributeConstraint::Required,
                Omitted::Null => AttributeConstraint::Optional,
                Omitted::Default(_) | Omitted::Kept => AttributeConstraint::OptionalComputed,
                Omitted::Output | Omitted::Observed => AttributeConstraint::Computed,
            };
            outer.attributes.extend([attribute(field, constraint)]);
        }
    }
    outer
}

fn attribute(field: &Field, constraint: AttributeConstraint) -> (String, Attribute) {
    let attribute = Attribute {
        attr_type: type_of(field.shape),
        description: field.doc.into(),
        constraint,
        sensitive: field.is_secret,
        deprecated: false,
    };
    (field.name.into(), attribute)
}

fn type_of(shape: Shape) -> AttributeType {
    match shape {
        Shape::Text | Shape::Size => AttributeType::String,
        Shape::Number => AttributeType::Number,
        Shape::Bool => AttributeType::Bool,
        Shape::Set => AttributeType::Set(AttributeType::String.into()),
        Shape::List => AttributeType::List(AttributeType::String.into()),
        Shape::Map => AttributeType::Map(AttributeType::String.into()),
        Shape::Block(nesting, fields) => {
            let object =
                AttributeType::Object(fields.iter().map(|it| (it.name.into(), type_of(it.shape))).collect());
            match nesting {
                Nesting::Once | Nesting::Optional => object,
                Nesting::Repeated => AttributeType::List(object.into()),
                Nesting::Labelled => AttributeType::Map(object.into()),
            }
        }
    }
}

fn json_of(value: ValueAny) -> Value {
    match value {
        ValueAny::String(text) => json!(text),
        ValueAny::Number(number) => json!(number),
        ValueAny::Bool(flag) => json!(flag),
        ValueAny::List(all) => all.into_iter().map(json_of).collect(),
        ValueAny::Map(all) => all.into_iter().map(|(key, value)| (key, json_of(value))).collect(),
        ValueAny::Null => Value::Null,
        ValueAny::Unknown => json!(UNKNOWN),
    }
}

fn any_of(value: Value) -> ValueAny {
    match value {
        _ if value == UNKNOWN => ValueAny::Unknown,
        Value::String(text) => ValueAny::String(text),
        Value::Number(_) => value.as_i64().map_or_else(|| ValueAny::String(text(&value)), ValueAny::Number),
        Value::Bool(flag) => ValueAny::Bool(flag),
        Value::Array(all) => ValueAny::List(all.into_iter().map(any_of).collect()),
        Value::Object(all) => {
            ValueAny::Map(all.into_iter().map(|(key, value)| (key, any_of(value))).collect())
        }
        Value::Null => ValueAny::Null,
    }
}
