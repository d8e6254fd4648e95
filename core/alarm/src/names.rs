//! The way in which every message refers to a host: by its name, and by its number only if no name is known.

use crate::{ObjectType, Subject};
use alloc::string::{String, ToString};
use alloc::{format, vec::Vec};
use holdfast_types::HostId;

/// Returns the words for a host in a message, such as "kvm2". A host that has left the cluster is "host 2".
pub fn host_label(host: HostId, name: Option<&str>) -> String {
    name.map_or_else(|| format!("host {host}"), String::from)
}

impl Subject {
    /// Returns the words for this subject in a message. `name_of` returns the [`host_label`] of a host.
    pub fn describe(&self, name_of: impl Fn(HostId) -> String) -> String {
        match (self.object_type, &Vec::from_iter(self.hosts().map(name_of))[..], self.link_name()) {
            (ObjectType::Host, [host], _) => host.clone(),
            (ObjectType::Path, [from, to], _) => format!("the path between {from} and {to}"),
            (_, [host], Some(link)) => format!("link {link} of {host}"),
            _ => self.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_shows_the_number_of_a_host_only_if_its_name_is_unknown() {
        let name_of = |host| host_label(host, (host == HostId(2)).then_some("kvm2"));
        for (subject, expected) in [
            (Subject::new(ObjectType::Host, 2), "kvm2"),
            (Subject::link(HostId(2), "bond-1"), "link bond-1 of kvm2"),
            (Subject::path(HostId(2), HostId(7)), "the path between kvm2 and host 7"),
            (Subject::new(ObjectType::Vm, "2"), "vm 2"),
        ] {
            assert_eq!(subject.describe(name_of), expected);
        }
    }
}
