//! Finds the objects that a request names.

use super::Context;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType, Subject};
use holdfast_types::{Growing, HostId};

impl Context {
    pub fn find_vm<'a>(
        &self,
        map: &'a ClusterMap,
        name: &str,
    ) -> Result<&'a Growing<holdfast_cluster::Vm>, ApiError> {
        let vm = map.vm_named(name).filter(|vm| !self.target().excludes(ObjectType::Vm, name, vm.id.0));
        let vm = vm.ok_or_else(|| ApiError::not_found(ObjectType::Vm, name))?;
        self.require_vm(vm).map(|()| vm)
    }

    pub fn find_host(&self, text: &str) -> Result<HostId, ApiError> {
        let map = self.shared.map();
        let by_id = text.parse().ok().map(HostId).filter(|n| map.hosts.contains_key(n));
        by_id
            .or_else(|| map.host_named(text).map(|n| n.id))
            .ok_or_else(|| ApiError::not_found(ObjectType::Host, text))
    }

    pub fn find_volume(&self, name: &str) -> Result<holdfast_cluster::Volume, ApiError> {
        let volume = self.find_stored_volume(name)?;
        let deleted = || {
            ApiError::new(ErrorKind::Conflict, format!("volume {name} is already deleted"))
                .hint("its data stays while it is in `holdfast bin ls`, or has clones")
        };
        if volume.is_hidden() { Err(deleted()) } else { Ok(volume) }
    }

    /// Finds a volume by name, or a deleted but still stored one by `NAME~ID`. The clones of a deleted volume may need it
    /// repaired.
    pub fn find_stored_volume(&self, name: &str) -> Result<holdfast_cluster::Volume, ApiError> {
        let found = self.shared.map().volumes.values().find(|volume| volume.name == name).cloned();
        let found = found.filter(|volume| !self.target().excludes(ObjectType::Volume, name, volume.id.0));
        found.ok_or_else(|| ApiError::not_found(ObjectType::Volume, name))
    }
}

pub fn find_subject(map: &ClusterMap, of: SubjectType, name: &str) -> Result<Subject, ApiError> {
    let found = match of {
        SubjectType::Volume => map.volume_named(name).map(|volume| Subject::Volume(volume.id)),
        SubjectType::Vm => map.vm_named(name).map(|vm| Subject::Vm(vm.id)),
        SubjectType::Image => map.images.get(name).map(|image| Subject::Image(image.volume)),
    };
    found.ok_or_else(|| ApiError::not_found(of.object_type(), name))
}
