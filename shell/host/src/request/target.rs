//! Finds the objects that a request's path names, and holds the request to them (docs/design/api.md#paths).
//!
//! Handlers see only names. This module translates `id:ID` into a name, checks `If-Match`, and makes the request's first
//! change depend on both. It also decides whether a handler's "not found" means that the object is gone.

use super::Context;
use super::operation::Operation;
use super::routes::Work;
use crate::rejection::rejected;
use crate::view::{Connectivity, revision_of};
use holdfast_api::endpoint::Verb;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::paths::{ID_PREFIX, parameter_types};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, CommandError, Identity, ObjectType, Selector};
use holdfast_types::VmId;
use serde::Serialize;
use std::sync::Arc;

/// The code of the only error which says that the object in the path is gone.
const GONE: &str = "not-found";

/// A parameter of a request's path.
struct Parameter {
    what: Option<ObjectType>,
    text: String,
    /// The object that the text selected when the request began, if the caller may see it.
    found: Option<Identity>,
}

impl Parameter {
    fn is_id(&self) -> bool {
        self.what.is_some() && self.text.starts_with(ID_PREFIX)
    }

    /// Returns the object that the text selects in `map`, whoever asks.
    fn find(&self, map: &ClusterMap) -> Option<Identity> {
        let selector = match self.text.strip_prefix(ID_PREFIX) {
            Some(id) => Selector::Id(id.parse().ok()?),
            None => Selector::Name(&self.text),
        };
        map.identify(self.what?, selector)
    }

    fn missing(&self) -> ApiError {
        ApiError::not_found(self.what.unwrap_or_default(), &self.text)
    }
}

/// The objects that a request is meant for.
#[derive(Default)]
pub struct Target {
    parameters: Vec<Parameter>,
    /// The revision that the first object must have.
    if_match: Option<String>,
    /// True if this host's map lacked something that the path names, and no majority has answered.
    is_doubtful: bool,
}

impl Target {
    /// Returns the target of a request whose path has the ID of this VM.
    pub fn of_vm(map: &ClusterMap, vm: VmId) -> Self {
        let text = format!("{ID_PREFIX}{}", vm.0);
        let mut parameter = Parameter { what: Some(ObjectType::Vm), text, found: None };
        parameter.found = parameter.find(map);
        Self { parameters: vec![parameter], ..Self::default() }
    }

    /// Returns the path's parameters for the handler. An ID that selects nothing stays as it is.
    pub fn names(&self) -> Vec<String> {
        let name = |it: &Parameter| match &it.found {
            Some(found) if it.is_id() => found.key.clone(),
            _ => it.text.clone(),
        };
        self.parameters.iter().map(name).collect()
    }

    /// Returns true if the path gave the ID of another object than this one, which has the name now.
    pub(crate) fn excludes(&self, what: ObjectType, name: &str, id: u64) -> bool {
        let pinned = self.parameters.iter().filter(|it| it.is_id() && it.what == Some(what));
        pinned.filter_map(|it| it.found.as_ref()).any(|it| it.key == name && it.id != Some(id))
    }

    /// Returns true if a change must be applied to the very map that [`Self::check`] has seen. The commands for the other
    /// types contain IDs, so they need not compete with unrelated changes.
    pub(crate) fn needs_same_map(&self) -> bool {
        let has_id_in_commands = |it: &Parameter| {
            matches!(it.what, Some(ObjectType::Vm | ObjectType::Volume | ObjectType::Host | ObjectType::Task))
        };
        self.if_match.is_some() || self.parameters.iter().any(|it| it.is_id() && !has_id_in_commands(it))
    }

    /// Fails unless each ID still has the name that the handler got, and `If-Match` holds.
    pub fn check(&self, map: &ClusterMap) -> Result<(), ApiError> {
        for parameter in self.parameters.iter().filter(|it| it.is_id()) {
            if parameter.what.is_some_and(|what| map.lacks_ids(what)) {
                return Err(rejected(CommandError::FormatNotAgreed));
            }
            if parameter.found.is_none() || parameter.find(map) != parameter.found {
                return Err(parameter.missing());
            }
        }

        let Some((seen, first)) = self.if_match.as_ref().zip(self.parameters.first()) else { return Ok(()) };
        let now = first.found.as_ref().and_then(|_| first.find(map));
        let (what, now) = first.what.zip(now).ok_or_else(|| first.missing())?;
        if first.found.as_ref() != Some(&now) || revision_of(map, what, &now.key) != *seen {
            return Err(changed(what, &now.key));
        }
        Ok(())
    }
}

impl Context {
    /// Returns the majority's map. Unlike [`Self::confirmed_map`], it does not wait for a majority that is known to be lost.
    async fn majoritys_map(&self) -> Option<Arc<ClusterMap>> {
        if Connectivity::now(&self.shared).lost_majority() {
            return None;
        }
        self.shared.control.linearizable_map().await
    }

    /// Works like [`Parameter::find`], but an object that the caller may not see does not exist.
    fn find_visible(&self, map: &ClusterMap, parameter: &Parameter) -> Option<Identity> {
        let found = parameter.find(map)?;
        let visible = self.visible(map);
        let id = found.id.unwrap_or_default();
        let is_visible = match parameter.what? {
            _ if visible.is_everything() => true,
            what @ (ObjectType::Vm | ObjectType::Volume) => visible.has_named(what, &found.key),
            ObjectType::Task => visible.has_task(id),
            ObjectType::Alarm => visible.has_alarm(id),
            ObjectType::BinEntry => visible.has_bin_entry(id),
            _ => true,
        };
        is_visible.then_some(found)
    }

    /// Finds the objects in a request's path. This host first catches up with the majority, unless it knows every name.
    pub(crate) async fn find_target(
        &self,
        operation: &Operation,
        path: &[String],
        if_match: Option<String>,
    ) -> Target {
        let find_all = |map: &ClusterMap| {
            let find = |(what, text): (_, &String)| {
                let parameter = Parameter { what, text: text.clone(), found: None };
                Parameter { found: self.find_visible(map, &parameter), ..parameter }
            };
            Vec::from_iter(parameter_types(operation.path).into_iter().zip(path).map(find))
        };

        let parameters = find_all(&self.shared.map());
        if if_match.is_none() && parameters.iter().all(|it| it.found.is_some() && !it.is_id()) {
            return Target { parameters, if_match, is_doubtful: false };
        }
        match self.majoritys_map().await {
            Some(map) => Target { parameters: find_all(&map), if_match, is_doubtful: false },
            None => Target { parameters, if_match, is_doubtful: true },
        }
    }

    /// Returns work that runs only on the request's target. A stored response is replayed without these checks.
    pub(crate) fn on_target<T: Send + 'static>(&self, verb: Verb, work: Work<T>) -> Work<T> {
        let host = self.clone();
        Box::pin(async move {
            let checked = async {
                let target = host.target();
                if target.is_doubtful && target.if_match.is_some() {
                    return Err(unconfirmed());
                }
                target.check(&host.shared.map())?;
                let done = work.await?;
                // A query makes no proposal at which a new owner of the name would be noticed.
                if verb == Verb::Get {
                    target.check(&host.shared.map())?;
                }
                Ok(done)
            };
            match checked.await {
                Ok(done) => Ok(done),
                Err(error) => Err(host.confirm_absence(error).await),
            }
        })
    }

    /// Gives a "not found" the code that says what is absent, or replaces it if that is uncertain. Other errors pass.
    pub(crate) async fn confirm_absence(&self, error: ApiError) -> ApiError {
        if error.kind != ErrorKind::NotFound {
            return error;
        }
        let target = self.target();
        let of_other_object = |error: ApiError| match &*error.code {
            GONE if target.parameters.len() > 1 => error.code("no-such-part"),
            GONE => error.code("no-such-reference"),
            _ => error,
        };
        let Some(first) = target.parameters.first() else { return of_other_object(error) };

        let map = if target.is_doubtful { None } else { self.majoritys_map().await };
        let verdict = match map {
            None => Err(unconfirmed()),
            Some(_) if first.what.is_none() => Ok(error),
            Some(map) => {
                let has_moved =
                    |it: &Parameter| self.find_visible(&map, it).is_some_and(|now| Some(now) != it.found);
                match self.find_visible(&map, first) {
                    None if first.is_id() => Ok(first.missing()),
                    None => Ok(error.code(GONE)),
                    Some(_) if target.parameters.iter().any(has_moved) => Err(moved()),
                    Some(_) => Ok(of_other_object(error)),
                }
            }
        };
        verdict.unwrap_or_else(|doubt| match self.has_changed() {
            true => ApiError::new(ErrorKind::Unknown, doubt.message)
                .hint("check whether the change was applied before you retry"),
            false => doubt,
        })
    }
}

pub fn changed(what: ObjectType, name: &str) -> ApiError {
    let text = format!("{what} {name:?} has changed since you read it; the request was not applied");
    ApiError::new(ErrorKind::Changed, text).hint("review its current state, then retry")
}

fn unconfirmed() -> ApiError {
    ApiError::new(
        ErrorKind::Unavailable,
        "this host reaches no majority, so it cannot tell whether the object exists or has changed",
    )
    .hint("ask another host; `holdfast status` shows which hosts are unreachable")
}

fn moved() -> ApiError {
    ApiError::new(ErrorKind::Unavailable, "the object was created, renamed or replaced during the request")
        .hint("try again")
}

/// Returns the item of a list whose `field` is `text`, so that a single object looks exactly as it does in its list.
pub async fn single<T: Serialize, F: Future<Output = Result<List<T>, ApiError>>>(
    what: ObjectType,
    field: &str,
    text: String,
    list: impl FnOnce(ListQuery) -> F,
) -> Result<T, ApiError> {
    let query = ListQuery { fields: [(field.into(), text.clone())].into(), ..Default::default() };
    // A filter ignores the case of letters.
    let is_exact = |item: &T| serde_json::json!(item)[field].as_str().is_none_or(|it| it == text);
    list(query).await?.items.into_iter().find(is_exact).ok_or_else(|| ApiError::not_found(what, &text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::Vm;
    use holdfast_types::VmId;

    fn map_with(vms: &[(u64, &str)]) -> ClusterMap {
        let vm = |(id, name): &(u64, &str)| {
            (VmId(*id), Vm { id: VmId(*id), name: (*name).into(), ..Vm::default() }.into())
        };
        ClusterMap { vms: vms.iter().map(vm).collect(), ..ClusterMap::default() }
    }

    #[test]
    fn a_request_does_not_follow_its_name_to_another_object() {
        let before = map_with(&[(1, "web"), (2, "copy")]);
        let target = |text: &str, if_match| {
            let parameter = Parameter { what: Some(ObjectType::Vm), text: text.into(), found: None };
            let parameters = vec![Parameter { found: parameter.find(&before), ..parameter }];
            Target { parameters, if_match, is_doubtful: false }
        };
        let by_id = target("id:1", None);
        let by_revision = target("web", Some(revision_of(&before, ObjectType::Vm, "web")));
        assert_eq!(by_id.names(), ["web"]);
        assert!(by_id.excludes(ObjectType::Vm, "web", 2) && !by_id.excludes(ObjectType::Vm, "web", 1));

        for (vms, with_id, with_revision) in [
            (&[(1, "web")][..], None, None),
            (&[(1, "old"), (2, "web")], Some(ErrorKind::NotFound), Some(ErrorKind::Changed)),
            (&[(3, "web")], Some(ErrorKind::NotFound), Some(ErrorKind::Changed)),
            (&[], Some(ErrorKind::NotFound), Some(ErrorKind::NotFound)),
        ] {
            let refusal = |target: &Target| target.check(&map_with(vms)).err().map(|error| error.kind);
            assert_eq!((refusal(&by_id), refusal(&by_revision)), (with_id, with_revision), "{vms:?}");
        }
    }
}
