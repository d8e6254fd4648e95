//! Tests of the source tree and of the test harness.

mod formats;
mod harness;
mod release;
mod samples;
mod tidy;
