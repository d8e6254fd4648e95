//! The last line of the commands that prepare a data directory.

use crate::global::Context;

/// Explains how to start the daemon. The packaged unit reads only the default data directory.
pub fn start_advice(context: &Context) -> String {
    let dir = context.dir();
    let by_hand = format!("holdfast host run --dir {}", holdfast_text::shell_word(&dir.to_string_lossy()));
    if context.is_for_unit() {
        format!(
            "Start its daemon:\n  systemctl enable --now holdfast.socket holdfast.service\n\
             or, without systemd:\n  {by_hand}"
        )
    } else {
        format!("Start its daemon:\n  {by_hand}")
    }
}
