//! Checks the first line of `holdfast diagnose --cluster`, for tests that have caused a fault.

use crate::cluster::Cluster;
use crate::process::binary;
use crate::wait::{LIMIT, assert_in_time};
use crate::{output_of, succeed, until};
use std::time::{SystemTime, UNIX_EPOCH};

impl Cluster {
    /// Waits until node `asked` concludes with all of `words`, and checks that a diagnosis begins with them.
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
        let has_words = |line: &str| words.iter().all(|word| line.contains(word));
        let conclusion = || Some(self.request(asked, "GET", &path)?["headline"].as_str()?.to_owned());
        // A diagnosis collects all logs, so it is too expensive for polling.
        let mut last = None;
        until(&format!("a conclusion with {words:?}"), LIMIT, || {
            let now = conclusion();
            if now != last {
                println!("why: {now:?}");
            }
            last = now;
            last.as_deref().is_some_and(has_words)
        });
        let dir = self.dir(asked).to_string_lossy();
        let output = output_of(
            &binary().to_string_lossy(),
            &["diagnose", "--cluster", "--brief", since.trim(), "--dir", &dir],
        );
        let screen = String::from_utf8_lossy(&output.stdout);
        let first = screen.lines().next().unwrap_or_default();
        println!("first line: {first}");
        if !has_words(first) {
            assert_in_time(
                !String::from_utf8_lossy(&output.stderr).contains("sent no logs"),
                format!("{output:?}"),
            );
            assert_in_time(conclusion() == last, "a busy host has added a fault");
            panic!("the first line lacks {words:?}: {output:?}");
        }
    }
}
