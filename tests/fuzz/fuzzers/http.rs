//! The libFuzzer program for the target `http`.
#![no_main]

use holdfast_fuzz::{http, write_seeds};

libfuzzer_sys::fuzz_target!(init: write_seeds(http::seeds()), |input: &[u8]| {
    http::run(input);
});
