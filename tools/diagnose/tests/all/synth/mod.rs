//! Generates log bundles for incident scenarios (stories) whose cause is known.
//!
//! The same story and seed always produce the same bytes. Log lines are taken from the source code of the
//! programs that write them, never from the analyser's rules. The simulation has clock skew, background
//! noise, rotated logs, decoy events, and resets that lose the last seconds of a log. A quarter of the seeds
//! put the hosts in different time zones. Another quarter omit `etc/hostname` and `etc/timezone` of one host.

mod across;
mod more_stories;
mod stories;
mod world;

use std::path::Path;

pub use stories::STORIES;
pub use world::{GroundTruth, World};

/// A named incident scenario.
pub struct Story {
    pub name: &'static str,
    /// The expected top-ranked cause. `None` if the report must not name a cause.
    pub cause: Option<&'static str>,
    /// Function that adds the story's events to the simulated hosts.
    pub generate: fn(&mut World),
}

/// Writes the bundle of the story `name` into `folder`, and returns the expected result.
pub fn write(name: &str, seed: u64, folder: &Path) -> GroundTruth {
    let story = STORIES.iter().find(|story| story.name == name).expect("a known story");
    let mut world = World::new(seed);
    (story.generate)(&mut world);
    world.truth.cause = story.cause.map(str::to_owned);
    world.write(folder).expect("the bundle is written");
    world.truth
}
