//! Keeps all requests of a command on the objects that it first saw (docs/design/api.md#clients).
//!
//! A name can pass to another object while a question is open, or while a command waits. A client with [`Pins`]
//! therefore reads each named object once, and addresses it by `id:ID` from then on. Names in a request's body are not pinned.

use crate::client::{Client, parse, path_text};
use crate::endpoint::{Empty, Endpoint, Verb};
use crate::error::{ApiError, ErrorKind};
use crate::list::{List, ListQuery};
use crate::paths::{ID_PREFIX, collection_of, parameter_types, sends_etag, with_revision};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The objects that a command has seen. Clones share them.
#[derive(Clone, Default)]
pub struct Pins(Arc<Mutex<Seen>>);

/// The objects by their collection and the text that named them. `None` means that the text is sent as it is.
type Seen = BTreeMap<(&'static str, String), Option<Pin>>;

/// An object in a path.
#[derive(Clone)]
pub(crate) struct Pin {
    /// The text that the host receives.
    pub(crate) sent: String,
    /// The text that a person reads.
    pub(crate) shown: String,
}

impl Pins {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the object that `text` has found, or null. Its name then stands for it too.
    fn record(&self, collection: &'static str, text: &str, object: &Value) {
        self.seen().entry((collection, text.into())).or_default();
        // A deleted volume is called `NAME~ID`. That name is never reused, and no `id:` selects such a volume.
        let Some(name) = object["name"].as_str().filter(|name| !name.contains('~')) else { return };
        let id = match &object["id"] {
            Value::Number(id) => id.to_string(),
            Value::String(id) => id.clone(),
            _ => return,
        };

        let shown = if text.starts_with(ID_PREFIX) { name } else { text };
        let pin = Pin { sent: format!("{ID_PREFIX}{id}"), shown: shown.into() };
        for text in [text, shown] {
            self.seen().entry((collection, text.into())).or_default().get_or_insert(pin.clone());
        }
    }
}

/// Returns the collection of each parameter of a path, if its objects can be pinned.
fn collections(template: &'static str) -> impl Iterator<Item = Option<&'static str>> {
    parameter_types(template).into_iter().map(|what| collection_of(what?))
}

impl Client {
    /// Returns the parameters of a path, with the pins that exist already.
    pub(crate) fn pinned(&self, template: &'static str, texts: Vec<String>) -> Vec<Pin> {
        let find = |(collection, text): (Option<&'static str>, String)| {
            let pin = || self.pins.as_ref()?.seen().get(&(collection?, text.clone()))?.clone();
            pin().unwrap_or_else(|| Pin { sent: text.clone(), shown: text.clone() })
        };
        collections(template).zip(texts).map(find).collect()
    }

    /// Pins the objects of a path that are new to this command, and returns the parameters.
    pub(crate) async fn pin(&self, template: &'static str, texts: Vec<String>) -> Result<Vec<Pin>, ApiError> {
        let named = collections(template).zip(&texts).filter_map(|(it, text)| Some((it?, text)));
        for (collection, text) in Vec::from_iter(named) {
            let key = (collection, text.clone());
            if self.pins.as_ref().is_some_and(|pins| !pins.seen().contains_key(&key)) {
                self.try_read(collection, text).await?;
            }
        }
        Ok(self.pinned(template, texts))
    }

    /// Pins the object of an endpoint, and returns the text that names it in a request's body.
    pub async fn reference<A>(
        &self,
        endpoint: &Endpoint<String, Empty, Empty, A>,
        name: &str,
    ) -> Result<String, ApiError> {
        Ok(self.pin(endpoint.path, vec![name.into()]).await?.into_iter().map(|pin| pin.sent).collect())
    }

    /// Reads and pins one object of a list. Returns `None` if the caller must search the list instead.
    pub async fn item<A: DeserializeOwned>(
        &self,
        list: &Endpoint<(), ListQuery, Empty, List<A>>,
        name: &str,
    ) -> Result<Option<A>, ApiError> {
        let Some(collection) = list.path.strip_prefix("/v1/").filter(|it| with_revision(it).is_some()) else {
            return Ok(None);
        };
        self.try_read(collection, name).await?.map(|bytes| parse(&bytes)).transpose()
    }

    /// Answers the GET of a single object, which pins it without a further request. Returns `None` for other paths.
    pub(crate) async fn read_own(
        &self,
        verb: Verb,
        template: &'static str,
        texts: &[String],
    ) -> Option<Result<Bytes, ApiError>> {
        let collection = collections(template).next()??;
        let text = texts.first().filter(|_| sends_etag(verb, template))?;
        Some(self.read(collection, text).await)
    }

    /// Reads an object that may be absent or hidden. The request that follows then explains that best.
    async fn try_read(&self, collection: &'static str, text: &str) -> Result<Option<Bytes>, ApiError> {
        let found = match self.read(collection, text).await {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Forbidden) => None,
            result => Some(result?),
        };
        if found.is_none() {
            self.pins.iter().for_each(|pins| pins.record(collection, text, &Value::Null));
        }
        Ok(found)
    }

    async fn read(&self, collection: &'static str, text: &str) -> Result<Bytes, ApiError> {
        let key = (collection, text.to_owned());
        let pin = self.pins.as_ref().and_then(|pins| pins.seen().get(&key)?.clone());
        let sent = pin.map_or(text.to_owned(), |pin| pin.sent);

        let answer = self.get(path_text(&format!("/v1/{collection}/{{}}"), [sent])).await?;
        if let Some(pins) = &self.pins {
            pins.record(collection, text, &parse(&answer)?);
        }
        Ok(answer)
    }
}
