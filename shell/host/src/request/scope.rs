//! Enforces roles, including those that are limited to the VMs of a tag (docs/design/security.md#roles-on-a-tag).
//!
//! Every request passes [`check_role`] and [`Context::admit`] before its handler runs, and before a stored response is
//! replayed. The declaration of its endpoint decides what is checked, and by default the endpoint is closed to a
//! limited role. An object that the caller may not see gets the error of an object that does not exist.

use super::Context;
use super::operation::Operation;
use crate::callers::Caller;
use crate::view::Connectivity;
use holdfast_api::endpoint::{LimitedBody, Scope};
use holdfast_api::hosts::Host;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType, Reach, Role, Subject, Vm};
use holdfast_types::VmId;
use serde_json::{Map, Value};
use std::time::Duration;
use tokio::time::timeout;

/// Interval between checks of an open connection. A host that cannot write its own map uses the leader's, whose
/// changes it does not announce.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

fn forbidden(what: String) -> ApiError {
    ApiError::new(ErrorKind::Forbidden, what).hint("ask an admin, or use another token")
}

/// Fails unless the caller has the role in the whole cluster, or on some tag if the scope allows that. A user who
/// lacks a required second factor may only enrol one.
pub fn check_role(caller: Caller, needed: Role, scope: Scope) -> Result<Caller, ApiError> {
    let who = &caller.who;
    let rights = &caller.rights;
    if caller.login.as_ref().is_some_and(|login| login.must_enrol) {
        if scope == Scope::Enrolment {
            return Ok(caller);
        }
        let what = format!("this cluster requires a second factor, and {who} has none yet");
        return Err(ApiError::new(ErrorKind::Forbidden, what)
            .hint("run `holdfast user enable-totp`, or log in to the web console")
            .code("enrolment-required"));
    }
    if rights.highest() < Some(needed) {
        caller.check_not_read_only()?;
        return Err(forbidden(format!(
            "{who} has the role {}, but this needs the role {needed}",
            caller.role()
        )));
    }
    if scope == Scope::Cluster && rights.cluster_role() < Some(needed) {
        let held = Vec::from_iter(rights.tags().iter().map(|(tag, role)| format!("{role} on the tag {tag}")));
        let held = held.join(" and ");
        return Err(forbidden(format!(
            "{who} is {held}, but this needs the role {needed} in the whole cluster"
        )));
    }
    Ok(caller)
}

/// Returns a field that changes the meaning of the request, although a limited role may not set it.
fn closed_field(allowed: LimitedBody, body: &[u8]) -> Result<Option<String>, ApiError> {
    let fields = super::routes::parse::<Map<String, Value>>(body)?.into_iter();
    let (open, closed): (Vec<_>, Vec<_>) =
        fields.partition(|(name, _)| allowed.fields.contains(&name.as_str()));
    let plain = Value::from_iter(open);
    let invalid = |error| ApiError::new(ErrorKind::Invalid, format!("invalid request body: {error}"));
    for (name, value) in closed {
        let mut with_it = plain.clone();
        with_it[&name] = value;
        if !(allowed.means_the_same)(&plain, &with_it).map_err(invalid)? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Returns as much of a host as a limited role needs, to tell where its VMs run and where they can go.
pub fn bare_host(host: &Host) -> Host {
    let Host { id, state, maintenance, .. } = *host;
    Host { id, name: host.name.clone(), state, maintenance, ..Host::default() }
}

impl Context {
    /// Returns the objects that the caller may see.
    pub fn visible<'a>(&self, map: &'a ClusterMap) -> Reach<'a> {
        match self.limit() {
            Some(_) => Reach::new(map, &self.caller().rights, Role::Viewer),
            None => Reach::new(map, &Role::Viewer.into(), Role::Viewer),
        }
    }

    pub fn visible_vms<'a>(&self, map: &'a ClusterMap) -> impl Iterator<Item = &'a Vm> {
        let visible = self.visible(map);
        map.vms.values().map(|vm| &**vm).filter(move |vm| visible.has(Subject::Vm(vm.id)))
    }

    /// Fails unless the caller has this request's role on an object, which `has` looks for.
    pub fn require(
        &self,
        map: &ClusterMap,
        (what, name): (ObjectType, &str),
        has: impl Fn(&Reach) -> bool,
    ) -> Result<(), ApiError> {
        self.verdict(what, name, |role| has(&Reach::new(map, &self.caller().rights, role)))
    }

    /// Fails unless the caller has this request's role on the VM.
    pub fn require_vm(&self, vm: &Vm) -> Result<(), ApiError> {
        self.verdict(ObjectType::Vm, &vm.name, |role| self.caller().rights.allow(role, vm))
    }

    fn verdict(&self, what: ObjectType, name: &str, has_role: impl Fn(Role) -> bool) -> Result<(), ApiError> {
        match self.limit().filter(|needed| !has_role(*needed)) {
            None => Ok(()),
            Some(needed) if has_role(Role::Viewer) => Err(forbidden(format!(
                "{} does not have the role {needed} on {what} {name}",
                self.caller().who
            ))),
            Some(_) => Err(ApiError::not_found(what, name)),
        }
    }

    /// Checks the objects and the fields that a request of a limited role names. Returns the VM whose tags admit it.
    pub async fn admit(
        &self,
        operation: &Operation,
        path: &[String],
        body: &[u8],
    ) -> Result<Option<VmId>, ApiError> {
        let Some(needed) = self.limit() else { return Ok(None) };
        let vm = self.admit_path(operation.scope, path).await?;
        if let Some(allowed) = operation.limited_body
            && let Some(field) = closed_field(allowed, body)?
        {
            let what = format!("`{field}` needs the role {needed} in the whole cluster: nothing was done");
            return Err(forbidden(what).field(field));
        }
        Ok(vm)
    }

    /// Checks that a caller whose role is limited to tags may reach the objects in a request's path. `scope` says what the
    /// path's parameters name. Returns the VM whose tags admit the request, if the path names a VM or a backup.
    async fn admit_path(&self, scope: Scope, path: &[String]) -> Result<Option<VmId>, ApiError> {
        if matches!(scope, Scope::Open | Scope::Enrolment | Scope::Filtered) {
            return Ok(None);
        }

        // Without a majority, waiting for the newest map is pointless.
        let is_alone = Connectivity::now(&self.shared).lost_majority();
        let map = &*if is_alone { self.shared.map() } else { self.newest_map().await };
        let require_volume =
            |name| self.require(map, (ObjectType::Volume, name), |it| it.has_named(ObjectType::Volume, name));

        match (scope, path) {
            (Scope::Vm, [vm, ..]) => return Ok(Some(self.find_vm(map, vm)?.id)),
            (Scope::VmDisk, [vm, disk]) => self.find_vm(map, vm).and_then(|_| require_volume(disk))?,
            (Scope::Volume, [name]) => require_volume(name)?,
            (Scope::Task, [id]) => {
                self.require(map, (ObjectType::Task, id), |it| id.parse().is_ok_and(|id| it.has_task(id)))?
            }
            (Scope::Alarm, [id]) => {
                self.require(map, (ObjectType::Alarm, id), |it| id.parse().is_ok_and(|id| it.has_alarm(id)))?
            }
            (Scope::Backup, [target, id]) => {
                let vm = self.backups.vm_of(&self.shared, map, target, id).await?;
                // Reading the list takes time, in which the VM may have lost its tag.
                let has = |it: &Reach| it.is_everything() || vm.is_some_and(|vm| it.has(Subject::Vm(vm)));
                return self.require(&self.shared.map(), (ObjectType::Backup, id), has).map(|()| vm);
            }
            _ => return Err(forbidden("this needs a role in the whole cluster".into())),
        }
        Ok(None)
    }

    /// Completes when the VM that [`Self::admit`] has returned no longer admits the request.
    pub(crate) async fn left_reach(self, vm: Option<VmId>) {
        let Some((id, role)) = vm.zip(self.limit()) else { return std::future::pending().await };
        let admits = |map: &ClusterMap| {
            let vm = map
                .vms
                .get(&id)
                .map(|vm| &**vm)
                .or_else(|| map.deleted_and_live_vms().find(|vm| vm.id == id));
            vm.is_some_and(|vm| self.caller().rights.allow(role, vm))
        };
        let mut maps = self.shared.control.map();
        while admits(&self.shared.map()) {
            if let Ok(Err(_)) = timeout(CHECK_INTERVAL, maps.changed()).await {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::vm_devices::{CHANGE_VM, ChangeVm};
    use serde_json::json;

    #[test]
    fn a_closed_field_may_be_sent_only_without_an_effect() {
        let closed =
            |body: Value| closed_field(CHANGE_VM.limited_body.unwrap(), body.to_string().as_bytes()).unwrap();
        assert_eq!(closed(json!(ChangeVm::default())), None);
        assert_eq!(closed(json!({"cpus": 2, "add_tags": [], "name": null})), None);
        assert_eq!(closed(json!({"cpus": 2, "tags": []})).as_deref(), Some("tags"));
        assert_eq!(closed(json!({"priority": 0})).as_deref(), Some("priority"));
    }
}
