//! The loss of a domain, or of the link between two rooms, and what must hold while it lasts.

use super::chores::Chore;
use super::{Site, is_promised};
use crate::cluster::host_name;
use crate::faults::Fault;
use crate::guest::BULK_BYTES;
use crate::history::{History, count};
use crate::kernel::HostIndex;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const DOMAIN_DOWN: &str = "domain-down";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which an outage lasts after the guests have returned. Copies in the wrong place and second messages need it.
const AFTERMATH: Duration = Duration::from_secs(12);
/// Time in which the cluster must choose one of two rooms that cannot reach each other.
const DECISION_TIME: Duration = Duration::from_secs(20);
/// Time after which a room without a leader has sent its own alarms.
const OWN_ALARMS_TIME: Duration = Duration::from_secs(75);

/// The operator's last look at the cluster.
struct Moment {
    status: Value,
    is_updating: bool,
    /// True if the look before did not show the promise.
    follows_gap: bool,
}

impl Moment {
    fn is_copying(&self) -> bool {
        self.status["segments"]["resyncing"].as_u64() > Some(0)
    }

    /// Prints the outage for the statistics of a search.
    fn count(&self, outage: &str) {
        let lacks_copies = self.status["segments"]["degraded"] != 0;
        let promise = if is_promised(&self.status) { "under" } else { "without" };
        let phases = [
            ("", true),
            (", during a move", self.is_copying() && !lacks_copies),
            (", during a rebuild", self.is_copying() && lacks_copies),
            (", during an update", self.is_updating),
            (", just as it appeared", self.follows_gap && is_promised(&self.status)),
        ];
        for (phase, _) in phases.iter().filter(|(_, applies)| *applies) {
            count(format_args!("{outage} {promise} the promise{phase}"));
        }
    }

    /// Returns the hosts of each domain, as the promise knows them. A tie-breaker without a domain has the empty name.
    fn domains(&self, site: &Site) -> BTreeMap<&str, Vec<HostIndex>> {
        let mut domains = BTreeMap::<_, Vec<_>>::new();
        for host in 0..site.layout.hosts() {
            let name = self.status["hosts"][host]["failure_domain"].as_str();
            domains.entry(name.unwrap_or_default()).or_default().push(host);
        }
        domains
    }
}

impl History {
    /// Lets an outage happen and end. Returns true if it has tested the promise.
    pub(super) fn suffer_outage(&mut self, site: &Site, chore: &Chore) -> Result<bool> {
        let moment = self.await_moment(chore)?;
        let obstacles = &moment.status["domains"]["obstacles"];
        self.world.narrate(format_args!("The promise is {}: {obstacles}", is_promised(&moment.status)));

        let mut domains = moment.domains(site);
        let is_tie_breaker = |hosts: &[HostIndex]| site.tie_breaker().is_some_and(|host| hosts == [host]);
        let rooms = Vec::from_iter(domains.values().filter(|hosts| !is_tie_breaker(hosts)));
        if let (Some(tie_breaker), [one, other]) = (site.tie_breaker(), &rooms[..])
            && self.one_in(3)
        {
            self.separate_rooms(&moment, [one, other], tie_breaker)?;
        } else {
            if !self.one_in(3) {
                domains.retain(|_, hosts| !is_tie_breaker(hosts));
            }
            let (name, hosts) = self.pick(&Vec::from_iter(&domains));
            self.cut_power(&moment, name, hosts, is_tie_breaker(hosts))?;
        }
        Ok(is_promised(&moment.status))
    }

    /// Watches the cluster until copies move, the promise appears, or the time is up. No time passes after the last look.
    fn await_moment(&mut self, chore: &Chore) -> Result<Moment> {
        let longest = chore.seconds * 1000;
        let milliseconds = if self.one_in(4) { self.world.random.u64(..=longest) } else { longest };
        let deadline = self.world.now() + Duration::from_millis(milliseconds);
        let mut was_promised = true;

        loop {
            let is_present = self.world.present_hosts().contains(&chore.asked);
            let asked = if is_present { chore.asked } else { self.any_host()? };
            let is_updating = self.world.round.has_command("cluster update")
                && self.read(asked, "cluster/update")?["state"] == "running";
            let moment =
                Moment { status: self.read(asked, "status")?, is_updating, follows_gap: !was_promised };

            let is_promised = is_promised(&moment.status);
            let odds = match (is_promised, moment.is_copying()) {
                (true, true) => Some(2),
                (true, false) if moment.follows_gap => Some(2),
                (_, false) if is_updating => Some(10),
                (false, true) => Some(12),
                _ => None,
            };
            let is_due = self.world.now() >= deadline || odds.is_some_and(|odds| self.one_in(odds));
            if is_due && !moment.status.is_null() {
                return Ok(moment);
            }

            ensure!(self.world.now() < deadline + DECISION_TIME, "no-answer: a host shows no status");
            was_promised = is_promised;
            self.world.pass(POLL_INTERVAL)?;
        }
    }

    fn cut_power(
        &mut self,
        moment: &Moment,
        domain: &str,
        hosts: &[HostIndex],
        is_tie_breaker: bool,
    ) -> Result<()> {
        moment.count("losses of a domain");
        let began = self.world.now();
        let mut victims =
            Vec::from_iter(hosts.iter().copied().filter(|host| !self.world.absent.contains(host)));
        self.world.random.shuffle(&mut victims);

        let longest_gap = self.pick(&[0, 0, 20, 1000, 3000]);
        for (position, host) in victims.iter().enumerate() {
            let gap = if position == 0 { 0 } else { self.world.random.u64(..=longest_gap) };
            self.world.pass(Duration::from_millis(gap))?;
            self.world.inflict(Fault::PowerCut, *host)?;
        }

        if is_promised(&moment.status) {
            self.world.expect_protected_guests()?;
            // A host that was away before has had its own alarm.
            if victims.len() > 1 {
                self.world.expect_message(DOMAIN_DOWN, victims[0])?;
            }
            self.world.pass(AFTERMATH)?;
            let messages = self.world.witness.announcements(DOMAIN_DOWN, began).len();
            ensure!(messages <= 1, "told-twice: {messages} messages say that a domain is down");

            if !is_tie_breaker && victims.len() == hosts.len() && self.one_in(3) {
                self.give_up(domain)?;
            }
            self.world.expect_protected_guests()?;
        } else {
            let seconds = self.pick(&[1, 8, 14, 25]);
            self.world.pass(Duration::from_secs(seconds))?;
        }

        for host in victims {
            self.world.mend(Fault::PowerCut, host)?;
            let gap = self.pick(&[0, 100, 3000]);
            self.world.pass(Duration::from_millis(gap))?;
        }
        Ok(())
    }

    /// Declares a domain lost. That needs no `--accept-loss`, because the promise was shown.
    fn give_up(&mut self, domain: &str) -> Result<()> {
        count("domains that were declared lost");
        let line = format!("domain lost {domain}");
        let asked = self.any_host()?;
        self.world.round.has_disk_errors = true;
        self.order(asked, &line)?;
        ensure!(!self.world.round.failed_commands.contains(&line), "refused: `{line}` fails");
        Ok(())
    }

    fn separate_rooms(
        &mut self,
        moment: &Moment,
        rooms: [&[HostIndex]; 2],
        tie_breaker: HostIndex,
    ) -> Result<()> {
        moment.count("broken links between rooms");
        let began = self.world.now();
        self.world.switch_link(rooms, false);
        self.world.pass(DECISION_TIME)?;

        if is_promised(&moment.status) {
            self.world.expect_protected_guests()?;
            self.expect_no_relay(tie_breaker)?;

            let places = self.world.places_of_protected_guests();
            let has_won = |room: &&[HostIndex]| places.iter().all(|host| room.contains(host));
            let names = Vec::from_iter(places.iter().copied().map(host_name));
            let winner = rooms.into_iter().find(has_won);
            let winner =
                winner.with_context(|| format!("split-rooms: guests run in both rooms, on {names:?}"))?;
            if winner.len() > 1 {
                self.expect_no_blame(winner, began)?;
            }
        }
        self.world.switch_link(rooms, true);
        Ok(())
    }

    /// Fails if a message calls the room down that has won. Its advice would give up the only current copies.
    fn expect_no_blame(&mut self, winner: &[HostIndex], began: Duration) -> Result<()> {
        let decided_at = began + DECISION_TIME;
        self.world.pass((began + OWN_ALARMS_TIME).saturating_sub(self.world.now()))?;

        let summaries = self.world.witness.announcements(DOMAIN_DOWN, decided_at);
        let blames_winner = summaries.iter().any(|summary| summary.contains(&host_name(winner[0])));
        ensure!(!blames_winner, "misnamed: the room that has won is called down: {summaries:?}");
        Ok(())
    }

    /// Fails if the tie-breaker receives a good part of what the guests write.
    fn expect_no_relay(&mut self, tie_breaker: HostIndex) -> Result<()> {
        let measure = |history: &Self| {
            let records: u64 = history.world.witness.guests.values().map(|guest| guest.record).sum();
            (records * BULK_BYTES as u64, history.world.cluster.kernel.network.received_bytes(tie_breaker))
        };
        let (written_before, received_before) = measure(self);
        self.world.pass(AFTERMATH)?;
        let (written_after, received_after) = measure(self);

        let written = written_after - written_before;
        let received = received_after - received_before;
        self.world
            .narrate(format_args!("The guests wrote {written} bytes, and the tie-breaker got {received}."));
        ensure!(received < written / 3, "relayed: the tie-breaker carries the guests' data");
        Ok(())
    }
}
