//! Grows a disk while its guest runs. QEMU cannot resize an NBD connection, so the disk gets a new
//! connection, which sees the new size.

use crate::monitor::CommandError;
use crate::process::Process;
use holdfast_vm::{LaunchDisk, connection_name, connection_node, disk_node, node_name};
use serde_json::json;

impl Process {
    /// Makes the new `size` of a disk visible to the guest. Does nothing if the guest already sees it.
    pub async fn grow(&self, disk: &LaunchDisk, size: u64) -> Result<(), CommandError> {
        let nodes = self.block_nodes().await?;
        let seen = nodes.get(&node_name(disk)).copied();
        if seen.is_none_or(|seen| seen >= size) {
            return Ok(());
        }
        // Pick the first unused connection number. An earlier, failed attempt may have left its connection
        // behind.
        let number = (0..).find(|n| !nodes.contains_key(&connection_name(disk, *n))).unwrap_or(0);
        let connection = connection_name(disk, number);
        self.execute("blockdev-add", connection_node(disk, &connection)).await?;
        let options = [disk_node(disk, &connection)];
        self.execute("blockdev-reopen", json!({ "options": options })).await?;
        // `block_resize` notifies the guest.
        let resize = json!({ "node-name": node_name(disk), "size": size });
        self.execute("block_resize", resize).await?;
        self.remove_connections(disk, nodes.keys()).await
    }
}
