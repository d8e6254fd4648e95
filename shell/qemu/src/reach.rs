//! The addresses that this host's QEMU processes may reach, and thus their guests on the built-in network.

use crate::unit;
use holdfast_bridges::DnsLimit;
use holdfast_vm::{AddressFilter, Cidr};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The facts from which the filters follow.
#[derive(Clone, Debug)]
pub struct Reach {
    /// The filter of the processes with the wide reach.
    pub wide: AddressFilter,
    /// The private ranges that the other processes reach. `None` while no VM can have the narrow reach.
    pub listed: Option<Vec<Cidr>>,
    /// The resolver configuration whose name servers `wide` lets through.
    pub resolv_conf: String,
}

/// The filters for the present and the next processes.
#[derive(Debug)]
pub(crate) struct Filters {
    wide: Arc<AddressFilter>,
    narrow: Arc<AddressFilter>,
    wide_processes: BTreeSet<u64>,
}

impl Reach {
    pub(crate) fn closed() -> Self {
        Self { wide: AddressFilter::closed(), listed: None, resolv_conf: String::new() }
    }

    /// Returns `None` while the host may still be downgraded, because version 0.2 would not remove the limit.
    pub(crate) fn dns_limit(&self, wide_processes: &BTreeSet<u64>) -> Option<DnsLimit> {
        let servers = self.wide.dns_only(self.listed.as_ref()?);
        let exempt = wide_processes.iter().copied().map(unit::group_of).collect();
        Some(DnsLimit { servers, groups: unit::OWN_GROUPS, exempt })
    }

    /// Returns the filters. A narrow one makes an exception for the name servers only if they are limited to DNS.
    pub(crate) fn filters(&self, wide_processes: BTreeSet<u64>, is_dns_limited: bool) -> Filters {
        let mut narrow = self.wide.narrowed(self.listed.as_deref().unwrap_or_default());
        if !is_dns_limited {
            narrow = narrow.without_exceptions();
        }
        Filters { wide: Arc::new(self.wide.clone()), narrow: Arc::new(narrow), wide_processes }
    }
}

impl Filters {
    pub(crate) fn of(&self, process: u64) -> Arc<AddressFilter> {
        Arc::clone(if self.wide_processes.contains(&process) { &self.wide } else { &self.narrow })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_limit_to_dns_only_a_process_with_the_wide_reach_gets_to_a_private_name_server() {
        let resolv_conf = "nameserver 10.0.0.53".to_owned();
        let reach =
            Reach { wide: AddressFilter::new(&[], &resolv_conf), listed: Some(Vec::new()), resolv_conf };
        let exceptions = |is_dns_limited| {
            let filters = reach.filters([1].into(), is_dns_limited);
            [1, 2].map(|process| filters.of(process).exceptions().count())
        };
        assert_eq!([exceptions(true), exceptions(false)], [[1, 1], [1, 0]]);

        assert_eq!(reach.dns_limit(&[1].into()).unwrap().exempt, [unit::group_of(1)].into());
        let unconfirmed = Reach { listed: None, ..reach };
        assert_eq!(unconfirmed.dns_limit(&[1].into()), None);
    }
}
