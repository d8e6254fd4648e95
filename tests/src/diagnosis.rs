//! Checks the first line of `holdfast diagnose --cluster`, for tests that have caused a fault.
//!
//! A busy machine adds real faults, which may rightly come first. Any other fault before the expected one fails the test.

use crate::cluster::Cluster;
use crate::process::binary;
use crate::wait::{LIMIT, timed_out};
use crate::{output_of, succeed, until};
use serde_json::Value;
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum number of diagnoses for one fault. The cluster may change between a conclusion and the next diagnosis.
const MAX_DIAGNOSES: usize = 5;
/// Words that identify the faults of a busy machine: a daemon got no processor time or started slowly, or a disk was busy.
const SIGNS_OF_LOAD: [&[&str]; 5] = [
    &["its daemon got no processor time"],
    &["a fault of disk", "does not answer"],
    &["its disk does not answer"],
    &[" is slow"],
    &["Alarm from", "has joined, but does not answer yet"],
];

impl Cluster {
    /// Waits until host `asked` concludes with all of `words`, and checks that a diagnosis begins with them.
    #[track_caller]
    pub fn wait_diagnosed(&self, asked: usize, words: &[&str]) {
        self.wait_diagnosed_since(asked, UNIX_EPOCH, words);
    }

    /// Ignores the faults that had ended before `since`. An earlier hard fault would outrank a minor one.
    #[track_caller]
    pub fn wait_diagnosed_since(&self, asked: usize, since: SystemTime, words: &[&str]) {
        let seconds = since.duration_since(UNIX_EPOCH).expect("the time is after 1970").as_secs();
        let path = format!("/v1/why?since_ms={}", seconds * 1000);
        let since = succeed("date", &["-u", "-d", &format!("@{seconds}"), "+--since=%FT%T"]);
        let dir = self.dir(asked).to_string_lossy();
        let arguments = ["diagnose", "--cluster", "--brief", since.trim(), "--dir", &dir];

        let mut last = Vec::new();
        for _ in 0..MAX_DIAGNOSES {
            // A diagnosis collects all logs, so it is too expensive for polling.
            until(&format!("a conclusion with {words:?}"), LIMIT, || {
                let now = faults_of(&self.request(asked, "GET", &path).unwrap_or_default());
                if now != last {
                    println!("why: {now:?}");
                }
                last = now;
                leads_with(&last, words)
            });

            let output = output_of(&binary().to_string_lossy(), &arguments);
            if leads_with(&faults_on_screen(&String::from_utf8_lossy(&output.stdout)), words) {
                return;
            }
            println!("the diagnosis differs: {output:?}");
        }

        timed_out(format!("none of {MAX_DIAGNOSES} diagnoses began with {words:?}"));
    }
}

/// Returns the faults of an answer of `/v1/why`, the most important first.
pub fn faults_of(conclusion: &Value) -> Vec<String> {
    let others = conclusion["other_faults"].as_array().into_iter().flatten();
    [&conclusion["headline"]].into_iter().chain(others).filter_map(|it| Some(it.as_str()?.into())).collect()
}

fn faults_on_screen(screen: &str) -> Vec<String> {
    let unwrapped = screen.replace("\n  ", " ");
    let others = unwrapped.lines().filter_map(|line| line.strip_prefix("Also: "));
    screen.lines().take(1).chain(others).map(Into::into).collect()
}

/// Returns true if a busy machine causes this fault by itself.
pub fn is_from_load(fault: &str) -> bool {
    SIGNS_OF_LOAD.iter().any(|words| has_words(fault, words))
}

/// Returns true if a fault has all of `words`, and every fault before it is one that a busy machine causes.
pub fn leads_with(faults: &[String], words: &[&str]) -> bool {
    let place = faults.iter().position(|fault| has_words(fault, words));
    place.is_some_and(|place| faults[..place].iter().all(|fault| is_from_load(fault)))
}

fn has_words(fault: &str, words: &[&str]) -> bool {
    words.iter().all(|word| fault.contains(word))
}
