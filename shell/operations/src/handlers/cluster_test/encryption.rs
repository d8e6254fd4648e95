//! The check of encryption at rest. A site may do without it, so only a partial encryption gets a warning.

use super::{Finding, Test};
use holdfast_api::cluster_test::Verdict::{Skipped, Warning};
use holdfast_api::hosts::HostEncryption;
use holdfast_storage::disks::encryption;

const ADVICE: &str = "see \"Encrypt the disks\" in the manual";

impl Test {
    pub(super) async fn check_encryption(&mut self) {
        let map = self.begin("checking the encryption").await;
        let answers = encryption::ask(&self.host.shared, &map, map.members().map(|it| it.id).collect()).await;

        let is_used = map.disks.values().any(|disk| disk.is_encrypted() == Some(true))
            || answers.values().any(|host| host.data_directory);
        if !is_used {
            return self.add(
                "encryption",
                "all hosts",
                Finding::new(Skipped, "no encryption was found", ADVICE),
            );
        }

        for member in map.members() {
            let disks = map.disks_of(member.id).map(|disk| (disk.path.as_str(), disk.is_encrypted()));
            self.add("encryption", &member.name, judge(answers.get(&member.id), &Vec::from_iter(disks)));
        }
    }
}

/// Judges a host of a cluster that uses encryption. `disks` has each disk's path, and whether it is encrypted.
fn judge(host: Option<&HostEncryption>, disks: &[(&str, Option<bool>)]) -> Finding {
    let mut places = disks.to_vec();
    places.push(("the data directory", host.map(|it| it.data_directory)));
    places.push(("the swap space", host.map(|it| it.swap != Some(false))));

    let named = |state: Option<bool>| {
        Vec::from_iter(places.iter().filter(|(_, is)| *is == state).map(|(name, _)| *name)).join(", ")
    };
    let plain = named(Some(false));
    let unknown = named(None);
    if !plain.is_empty() {
        Finding::new(Warning, format!("not encrypted: {plain}"), ADVICE)
    } else if !unknown.is_empty() {
        Finding::new(Skipped, format!("no report on: {unknown}"), "see `holdfast status`")
    } else {
        Finding::ok("no disk, data directory or swap space is in clear")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::cluster_test::Verdict;

    #[test]
    fn a_host_passes_only_if_everything_is_known_to_be_encrypted() {
        let host = |data_directory, swap| Some(HostEncryption { data_directory, swap });
        let cases = [
            (host(true, None), Some(true), Verdict::Ok, "in clear"),
            (host(true, Some(true)), Some(false), Warning, "not encrypted: /dev/sdb"),
            (host(false, Some(false)), None, Warning, "not encrypted: the data directory, the swap space"),
            (host(true, None), None, Skipped, "no report on: /dev/sdb"),
            (None, Some(true), Skipped, "no report on: the data directory, the swap space"),
        ];
        for (host, disk, verdict, result) in cases {
            let found = judge(host.as_ref(), &[("/dev/sdb", disk)]);
            assert!(found.verdict == verdict && found.result.ends_with(result), "{}", found.result);
        }
    }
}
