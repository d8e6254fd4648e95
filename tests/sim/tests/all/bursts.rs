//! Follows a burst of writes from the gateway to the ledgers of the journals.

use crate::self_repair::{CLIENT, LIMIT, each};
use holdfast_sim::disk::disk_id;
use holdfast_sim::nbd::Verb;
use holdfast_sim::{Failure, Options, World};
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, HostId};

const BURST_WRITES: usize = 64;
/// A cell of the second segment. The burst goes to the first one.
const OTHER_CELL: usize = 14;

/// Sends a burst of writes that are all in flight together, and waits for their replies.
fn write_burst(world: &mut World) -> Result<(), Failure> {
    let disks = [1, 2, 3].map(|host| disk_id(HostId(host), 0));
    world.run_until(LIMIT, "the client is connected", |world| world.clients[CLIENT].is_ready())?;

    disks.into_iter().for_each(|disk| world.hang(disk));
    (0..BURST_WRITES).for_each(|number| world.request(CLIENT, Verb::Write, number % 12, 1, false));
    world.run_for(Duration::from_millis(100))?;

    disks.into_iter().for_each(|disk| world.resume_disk(disk));
    world.run_until(LIMIT, "the burst is answered", |world| world.clients[CLIENT].outstanding() == 0)
}

/// Returns the extra bytes that the journals' ledgers still reserve long after a burst, summed over all disks.
fn charges_after_burst(loses_notice: bool) -> Result<u64, Failure> {
    let mut world = World::new(&Options { faults: [].into(), ..Options::default() })?;
    world.watch.think_us = 20_000;
    write_burst(&mut world)?;

    if loses_notice {
        let connection = world.connections.values().find(|(client, _)| *client == CLIENT);
        let (_, gateway) = *connection.expect("the client is connected");
        world.crash(gateway, Cut::KeepAll);
        world.start(gateway);
    }

    // Push the burst out of the log. The ledger keeps a charge for a write only once its record is trimmed.
    each(&mut world, Verb::Write, [OTHER_CELL; 700])?;

    let engines = world.hosts.values().flat_map(|host| host.engines());
    let disks = engines.flat_map(|engine| engine.disk_usage());
    Ok(disks.map(|(.., usage)| usage.journal_fill.extra).sum())
}

#[test]
fn the_notice_after_a_burst_frees_its_charges_in_the_journals() -> Result<(), Failure> {
    let with_notice = charges_after_burst(false)?;
    let without_notice = charges_after_burst(true)?;

    assert!(
        4 * with_notice < without_notice,
        "{with_notice} bytes with the notice, {without_notice} without"
    );
    Ok(())
}
