//! The names of the hosts. Objects of the API refer to hosts by their IDs, which people do not know.

use crate::failure::Failure;
use crate::global::Context;
use holdfast_alarm::host_label;
use holdfast_api::hosts::{HOSTS, Host};
use holdfast_types::HostId;
use std::collections::BTreeMap;

/// The name of each host, by its ID.
pub struct HostNames(BTreeMap<u16, String>);

impl HostNames {
    pub fn new(hosts: &[Host]) -> Self {
        Self(hosts.iter().map(|host| (host.id, host.name.clone())).collect())
    }

    /// Returns the words for a host in a table or a message.
    pub fn of(&self, id: u16) -> String {
        host_label(HostId(id), self.0.get(&id).map(String::as_str))
    }

    /// Returns the names of several hosts, separated by commas.
    pub fn list(&self, ids: &[u16]) -> String {
        Vec::from_iter(ids.iter().map(|id| self.of(*id))).join(", ")
    }
}

impl Context {
    /// Asks for the names of all hosts, which needs no majority. Do not call this inside [`Context::block_on`].
    pub fn host_names(&self) -> Result<HostNames, Failure> {
        Ok(HostNames::new(&self.all_pages(&HOSTS, ())?))
    }
}
