//! The libFuzzer program for the target `iscsi`.
#![no_main]

use holdfast_fuzz::{iscsi, write_seeds};

libfuzzer_sys::fuzz_target!(init: write_seeds(iscsi::seeds()), |input: &[u8]| {
    iscsi::run(input);
});
