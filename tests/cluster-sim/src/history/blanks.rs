//! Fills the blanks in an operation's commands.

use crate::checks::NEW_NAME;
use crate::cluster::host_name;
use crate::kernel::HostIndex;
use crate::operations::Operation;
use crate::world::World;
use anyhow::{Result, bail};
use serde_json::Value;

/// An operation, with the objects to which all its commands refer.
#[derive(Clone)]
pub struct Play {
    pub operation: Operation,
    /// The UUIDs of `{vm}` and `{other}`.
    pub vm: String,
    pub other: String,
    pub host: HostIndex,
    pub memory_gib: u64,
    /// A number that is greater than that of every earlier play.
    pub number: u64,
}

impl Play {
    /// Returns the command line, or `None` if one of its objects does not exist.
    pub fn fill(&self, world: &mut World, asked: HostIndex, template: &str) -> Result<Option<String>> {
        let mut line = String::new();
        for (position, piece) in template.split(['{', '}']).enumerate() {
            let filled =
                if position % 2 == 0 { Some(piece.into()) } else { self.value(world, asked, piece)? };
            let Some(filled) = filled else { return Ok(None) };
            line += &filled;
        }
        Ok(Some(line))
    }

    fn value(&self, world: &mut World, asked: HostIndex, blank: &str) -> Result<Option<String>> {
        let find = |uuid: &str| world.vms.iter().find(|vm| vm.uuid == uuid);
        let text = |item: &Value, field: &str| item[field].to_string().replace('"', "");
        let mut id_in = |path: &str, is_wanted: &dyn Fn(&Value) -> bool| {
            let items = world.cluster.list(asked, path)?.unwrap_or_default();
            anyhow::Ok(items.into_iter().find(is_wanted).map(|item| text(&item, "id")))
        };

        let vm = find(&self.vm);
        Ok(match blank {
            "vm" => vm.map(|vm| vm.name.clone()),
            "other" => find(&self.other).map(|vm| vm.name.clone()),
            "host" => Some(host_name(self.host)),
            "next-host" => Some(host_name((self.host + 1) % world.cluster.hosts().len())),
            "new" if self.operation.name.starts_with("volume") => {
                Some(format!("{NEW_NAME}{}volume", self.number))
            }
            "new" => Some(format!("{NEW_NAME}{}", self.number)),
            "memory" => Some(format!("{}G", self.memory_gib)),
            "size" => Some(format!("{}M", 8 + self.number)),
            "first-disk" => vm.and_then(|vm| vm.disks.first()).map(|disk| text(disk, "volume")),
            "last-disk" => vm.and_then(|vm| vm.disks.get(1..)?.last()).map(|disk| text(disk, "volume")),
            "mac" => vm.and_then(|vm| vm.interfaces.last()).map(|interface| text(interface, "mac")),
            // A rollback or a restore in place that is cancelled rightly waits for the operator.
            "task" if world.witness.guests.values().any(|guest| guest.wish.may_lose_writes) => None,
            "task" if world.round.has_command("volume rollback") => None,
            "task" => id_in("tasks", &|task| task["state"] == "running")?,
            "disk" => id_in("disks", &|disk| disk["host"] == self.host + 1)?,
            _ => bail!("the operation {} has the unknown blank {blank}", self.operation.name),
        })
    }
}
