//! Limits the guests on the built-in network to DNS at the name servers.
//!
//! QEMU opens the connections of such a guest, and the address filter of its unit knows no ports. One table of nftables
//! therefore recognises QEMU's sockets by the group of their process.

use crate::filter::TABLE_PREFIX;
use holdfast_subprocess::run;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::Range;

/// The processes that may send only DNS to some addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsLimit {
    pub servers: BTreeSet<IpAddr>,
    /// The group IDs of all VM processes.
    pub groups: Range<u64>,
    /// The groups to which the limit does not apply.
    pub exempt: BTreeSet<u64>,
}

impl DnsLimit {
    /// Returns the rules of the chain that sees all of the host's packets, and those of the chain for the guests' packets.
    fn rules(&self) -> [Vec<String>; 2] {
        let groups = format!("meta skgid {}-{}", self.groups.start, self.groups.end - 1);
        let select = |server: &IpAddr| {
            let family = if server.is_ipv4() { "ip" } else { "ip6" };
            format!("{family} daddr {server} {groups} jump from-guest")
        };

        let mut from_guest = vec!["meta l4proto { tcp, udp } th dport 53 accept".to_owned()];
        from_guest.extend(self.exempt.iter().map(|group| format!("meta skgid {group} accept")));
        from_guest.push("counter drop".into());
        [self.servers.iter().map(select).collect(), from_guest]
    }
}

/// The table that enforces a [`DnsLimit`].
#[derive(Debug, Default)]
pub(crate) struct DnsFilter {
    /// The limit that was loaded last. `None` before the first load, and after a failure.
    loaded: Option<DnsLimit>,
}

fn table() -> String {
    format!("table inet {TABLE_PREFIX}user")
}

impl DnsFilter {
    /// Loads the table unless the kernel has it.
    pub(crate) async fn keep(&mut self, limit: DnsLimit) -> io::Result<()> {
        let [output, from_guest] = limit.rules();
        if self.loaded.as_ref() == Some(&limit)
            && loaded_rules().await == Some(output.len() + from_guest.len())
        {
            return Ok(());
        }

        let table = table();
        let hook = "type filter hook output priority 0; policy accept;";
        let chains = format!(
            "chain from-guest {{\n{}\n}}\nchain output {{\n{hook}\n{}\n}}\n",
            from_guest.join("\n"),
            output.join("\n")
        );
        self.loaded = None;
        run("nft", &[&format!("add {table}\ndelete {table}\n{table} {{\n{chains}}}\n")]).await?;
        self.loaded = Some(limit);
        Ok(())
    }

    /// Loads the table again if it has lost or gained rules.
    pub(crate) async fn restore(&mut self) -> io::Result<()> {
        match self.loaded.clone() {
            Some(limit) => self.keep(limit).await,
            None => Ok(()),
        }
    }
}

/// Returns the number of rules that the kernel has in the table, or `None` without the table.
async fn loaded_rules() -> Option<usize> {
    let listed = run("nft", &["--json", &format!("list {}", table())]).await.ok()?;
    let listed: Value = serde_json::from_slice(&listed).ok()?;
    Some(listed["nftables"].as_array()?.iter().filter(|object| object.get("rule").is_some()).count())
}
