//! Estimates clock offsets between hosts from events that several hosts logged.
//!
//! Two log lines are paired if they share an identifier (such as a Corosync ring ID), or come from the two
//! ends of one connection. The n-th occurrences on two hosts are paired only if both hosts logged the same
//! number of occurrences. Correcting a clock needs at least two pairs. If the pairs give conflicting offsets,
//! the clock is not corrected and its uncertainty grows.

use std::collections::BTreeMap;

use holdfast_evidence::civil::MICROS;

use crate::resolve::{BundleHost, Resolver};
use crate::rules::RuleSet;
use crate::scan::FileReport;

/// Interval within which events on one host count as duplicates, for example from two log files.
const DUPLICATE_WINDOW: i64 = 2 * MICROS;

/// Returns the events that can be paired across hosts, as a map from event name to `(host, instant)` pairs.
pub fn shared_events(
    rules: &RuleSet,
    files: &[FileReport],
    settled: &Resolver,
) -> BTreeMap<String, Vec<(String, i64)>> {
    // Collect the times of each event by host. A rule names an event by a number that all hosts log (`pair`), or by the
    // two hosts that it concerns (`between`).
    let mut seen: BTreeMap<String, BTreeMap<String, Vec<i64>>> = BTreeMap::new();
    for (index, file) in files.iter().enumerate() {
        for episode in &file.episodes {
            let rule = &rules.rules[episode.rule];
            let value = |name: &Option<String>| name.as_ref().and_then(|n| episode.fields.get(n));
            let host = settled.host_of(files, index, &episode.host);
            let name = if let Some(number) = value(&rule.pair) {
                format!("{} {number}", rule.id)
            } else if let Some(peer) = value(&rule.between) {
                let peer = settled.unique_name(&file.root, peer);
                let (a, b) = if host.as_str() < peer { (host.as_str(), peer) } else { (peer, host.as_str()) };
                format!("{} {a} {b}", rule.id)
            } else {
                continue;
            };

            if let Some(at) = settled.instant(index, &host, episode.first.at) {
                seen.entry(name).or_default().entry(host).or_default().push(at);
            }
        }
    }

    // Events of one name are paired by position, and only between hosts that logged equally many of them.
    let mut shared: BTreeMap<String, Vec<(String, i64)>> = BTreeMap::new();
    for (name, hosts) in &mut seen {
        for (host, times) in hosts {
            times.sort_unstable();
            times.dedup_by(|later, kept| *later - *kept < DUPLICATE_WINDOW);
            for (n, at) in times.iter().enumerate() {
                let event = format!("{name} {n} of {}", times.len());
                shared.entry(event).or_default().push((host.clone(), *at));
            }
        }
    }
    shared
}

/// Estimates each host's clock offset and stores it in `hosts`. `shared` holds the `(host, instant)` pairs of
/// each event that several hosts logged. The host with the most such events is the reference.
pub fn fit(hosts: &mut BTreeMap<String, BundleHost>, shared: &BTreeMap<String, Vec<(String, i64)>>) {
    const MAX_PLAUSIBLE: i64 = 12 * 3600 * MICROS;

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for seen in shared.values().filter(|s| s.len() > 1) {
        for (host, _) in seen {
            *counts.entry(host).or_default() += 1;
        }
    }
    let Some(reference) =
        counts.iter().max_by_key(|(name, n)| (**n, std::cmp::Reverse(**name))).map(|(n, _)| (*n).to_owned())
    else {
        return;
    };

    // For each other host, collect how much later than the reference it logged each shared event.
    let mut differences: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for seen in shared.values() {
        let Some((_, base)) = seen.iter().find(|(h, _)| *h == reference) else { continue };
        for (host, at) in seen.iter().filter(|(h, _)| *h != reference) {
            if (at - base).abs() < MAX_PLAUSIBLE {
                differences.entry(host.clone()).or_default().push(at - base);
            }
        }
    }

    for (name, mut offsets) in differences {
        offsets.sort_unstable();

        // The spread is the distance between the 10th and the 90th percentile, which ignores outliers.
        let median = offsets[offsets.len() / 2];
        let spread = offsets[offsets.len() * 9 / 10] - offsets[offsets.len() / 10];

        let Some(host) = hosts.get_mut(&name) else { continue };
        host.uncertainty = (spread / 2).max(MICROS);

        // Correct the clock only if the offset is large, and several events agree on it.
        if median.abs() > 2 * MICROS && offsets.len() >= 2 && median.abs() > 2 * spread {
            host.clock_offset = median;
            host.clock_evidence = format!(
                "{:+.1} s against {reference}, from {} events that both saw; corrected",
                median as f64 / MICROS as f64,
                offsets.len()
            );
        } else {
            host.clock_evidence = format!(
                "agrees with {reference} within {:.0} s ({} events)",
                host.uncertainty as f64 / MICROS as f64,
                offsets.len()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve::new_host;

    /// Fits the clocks of hosts a, b and c. Host a logs events at 1000 s, 2000 s and so on. `b` and `c` are
    /// the other hosts' offsets per event, in seconds.
    fn fitted(b: &[i64], c: &[i64]) -> BTreeMap<String, BundleHost> {
        let mut hosts: BTreeMap<String, BundleHost> =
            ["a", "b", "c"].map(|n| (n.to_owned(), new_host(n))).into_iter().collect();
        let mut shared: BTreeMap<String, Vec<(String, i64)>> = BTreeMap::new();
        for (name, off) in [("b", b), ("c", c)] {
            for (n, off) in off.iter().enumerate() {
                let at = (n as i64 + 1) * 1000;
                let event = shared.entry(format!("e{n}")).or_insert_with(|| vec![("a".into(), at * MICROS)]);
                event.push((name.to_owned(), (at + off) * MICROS));
            }
        }
        fit(&mut hosts, &shared);
        hosts
    }

    #[test]
    fn a_clock_is_corrected_only_by_pairs_that_agree() {
        let hosts = fitted(&[300, 301, 300, 299], &[-75, -75]);
        assert_eq!((hosts["b"].clock_offset, hosts["c"].clock_offset), (300 * MICROS, -75 * MICROS));
        assert_eq!(hosts["b"].clock_evidence, "+300.0 s against a, from 4 events that both saw; corrected");
        assert_eq!(hosts["a"].clock_offset, 0);
        // The clock must not be corrected in these cases: an offset of one second (the resolution of syslog),
        // a single shared event (possibly a coincidence), and conflicting offsets.
        for (b, said) in [
            (&[1, 0, 1][..], "agrees with a within 1 s (3 events)"),
            (&[300][..], "agrees with a within 1 s (1 events)"),
            (&[300, 20, 900][..], "agrees with a within 440 s (3 events)"),
        ] {
            let hosts = fitted(b, &[]);
            assert_eq!((hosts["b"].clock_offset, hosts["b"].clock_evidence.as_str()), (0, said));
        }
        assert_eq!(fitted(&[300, 300], &[])["c"].clock_evidence, "not fitted: no event that two hosts saw");
    }
}
