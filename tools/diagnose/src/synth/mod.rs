//! Generates log bundles for incident scenarios (stories) whose cause is known.
//!
//! The same story and seed always produce the same bytes. Log lines are taken from the source code of the
//! programs that write them, never from the analyser's rules. The simulation has clock skew, background
//! noise, rotated logs, decoy events, and resets that lose the last seconds of a log. A quarter of the seeds
//! put the hosts in different time zones. Another quarter omit `etc/hostname` and `etc/timezone` of one host.

mod across;
mod heldback;
mod stories;
mod world;

use std::io;
use std::path::Path;

pub use stories::STORIES;
pub use world::{GroundTruth, World};

/// A named incident scenario.
pub struct Story {
    /// Name on the command line.
    pub name: &'static str,
    /// The expected top-ranked cause. `None` if the report must not name a cause.
    pub cause: Option<&'static str>,
    /// Description in one sentence.
    pub about: &'static str,
    /// Function that adds the story's events to the simulated hosts.
    pub generate: fn(&mut World),
}

/// An error while generating a story.
#[derive(Debug, thiserror::Error)]
pub enum SynthError {
    /// No such story.
    #[error("no story {name}; stories: {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The names of all stories, separated by commas.
        known: String,
    },
    /// The output directory could not be written.
    #[error("cannot write the bundle: {0}")]
    Write(#[from] io::Error),
}

/// Looks up a story by name.
pub fn story(name: &str) -> Result<&'static Story, SynthError> {
    STORIES.iter().find(|s| s.name == name).ok_or_else(|| SynthError::Unknown {
        name: name.to_owned(),
        known: STORIES.iter().map(|s| s.name).collect::<Vec<_>>().join(", "),
    })
}

/// Writes a bundle into `folder` and returns the expected analysis result.
pub fn write(story: &Story, seed: u64, folder: &Path) -> Result<GroundTruth, SynthError> {
    generate_bundle(story, World::new(seed), folder)
}

/// Writes a bundle like `write()`, with a custom amount of routine messages. These start `history_hours`
/// before the incident and are about `every_seconds` apart.
pub fn write_stretched(
    story: &Story,
    seed: u64,
    (history_hours, every_seconds): (u32, u32),
    folder: &Path,
) -> Result<GroundTruth, SynthError> {
    let mut world = World::new(seed);
    world.set_background(history_hours, every_seconds);
    generate_bundle(story, world, folder)
}

fn generate_bundle(story: &Story, mut world: World, folder: &Path) -> Result<GroundTruth, SynthError> {
    (story.generate)(&mut world);
    world.truth.cause = story.cause.map(str::to_owned);
    world.write(folder)?;
    Ok(world.truth)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_bytes() {
        let (a, b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let story = story("incident").unwrap();
        write(story, 7, a.path()).unwrap();
        write(story, 7, b.path()).unwrap();
        let mut compared = 0;
        let mut folders = vec![a.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }
                let twin = b.path().join(path.strip_prefix(a.path()).unwrap());
                assert_eq!(std::fs::read(&path).unwrap(), std::fs::read(twin).unwrap(), "{path:?}");
                compared += 1;
            }
        }
        assert!(compared > 10);
    }

    #[test]
    fn seeds_cover_mixed_zones_and_missing_host_files() {
        let mut kinds = Vec::new();
        for seed in 20..24 {
            let dir = tempfile::tempdir().unwrap();
            write(story("healthy").unwrap(), seed, dir.path()).unwrap();
            let hosts = std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().path());
            let zones: Vec<Option<String>> =
                hosts.map(|h| std::fs::read_to_string(h.join("etc/timezone")).ok()).collect();
            let said: std::collections::BTreeSet<_> = zones.iter().flatten().collect();
            kinds.push((said.len() > 1, zones.iter().filter(|z| z.is_none()).count()));
        }
        assert_eq!(kinds, [(false, 0), (true, 0), (false, 0), (false, 1)]);
    }

    #[test]
    fn an_unknown_story_is_answered_with_the_known_ones() {
        assert!(story("nonsense").err().unwrap().to_string().contains("incident"));
        assert!(STORIES.len() >= 16);
    }
}
