//! The last line of the commands that prepare a data directory.

use crate::global::Context;
use holdfast_grammar::DEFAULT_DIR;
use std::path::Path;

/// Explains how to start the daemon. The packaged unit reads only the default data directory.
pub fn start_advice(context: &Context) -> String {
    let dir = context.dir();
    let by_hand = format!("holdfast node run --dir {}", dir.path().display());
    if dir.path() == Path::new(DEFAULT_DIR) {
        format!(
            "Start its daemon:\n  systemctl enable --now holdfast.socket holdfast.service\n\
             or, without systemd:\n  {by_hand}"
        )
    } else {
        format!("Start its daemon:\n  {by_hand}")
    }
}
