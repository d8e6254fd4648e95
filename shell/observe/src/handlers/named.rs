//! Resolves a name to a VM, a host or a volume, in this order of precedence. A prefix selects the type, as in
//! `volume:web`.

use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType, Vm, Volume};
use holdfast_host::request::Context;
use holdfast_types::{Growing, HostId};

/// The object to which a name resolves.
pub(super) enum Named<'a> {
    Vm(&'a Growing<Vm>),
    Host(HostId),
    Volume(&'a Volume),
}

pub(super) fn find_named<'a>(cx: &Context, map: &'a ClusterMap, text: &str) -> Result<Named<'a>, ApiError> {
    let (noun, name) = text.split_once(':').unwrap_or(("", text));
    let visible = cx.visible(map);
    let may_be = |word: &str, what| (noun.is_empty() || noun == word) && visible.has_named(what, name);
    let vm = || map.vm_named(name).filter(|_| may_be("vm", ObjectType::Vm)).map(Named::Vm);
    let host = || cx.find_host(name).ok().filter(|_| may_be("host", ObjectType::Host)).map(Named::Host);
    let volume =
        || map.volume_named(name).filter(|_| may_be("volume", ObjectType::Volume)).map(Named::Volume);
    vm().or_else(host).or_else(volume).ok_or_else(|| {
        let what = format!("no virtual machine, host or volume is named {text:?}");
        let next = "`holdfast vm ls`, `holdfast host ls` and `holdfast volume ls` list them";
        ApiError::new(ErrorKind::NotFound, what).hint(next)
    })
}
