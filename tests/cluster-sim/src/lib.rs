//! The simulator of whole clusters: a random operator and random faults on the real programs (docs/cluster-simulator.md).
//!
//! The modules form layers:
//!
//! 1. `kernel` runs any Linux programs repeatably, inside a `sandbox`.
//! 2. `cluster` installs Holdfast there. `bin/qemu-model` stands for QEMU, and reports through `guest`.
//! 3. `world` lets time pass, while its `witness` follows the guests and the notifications.
//! 4. `operations` and `faults` are the moves, and `checks` judges their result.
//! 5. `history` chooses the moves.
//!
//! The crate links no part of the product, so its checks cannot share the product's mistakes.

mod checks;
mod cluster;
mod endpoints;
pub mod faults;
pub mod guest;
pub mod history;
mod kernel;
pub mod operations;
pub mod sandbox;
mod witness;
mod world;
