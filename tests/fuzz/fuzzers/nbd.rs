//! The libFuzzer program for the target `nbd`.
#![no_main]

use holdfast_fuzz::{nbd, write_seeds};

libfuzzer_sys::fuzz_target!(init: write_seeds(nbd::seeds()), |input: &[u8]| {
    nbd::run(input);
});
