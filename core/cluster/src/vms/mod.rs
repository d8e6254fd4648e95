//! Virtual machines: their life cycle, devices and migration.

pub(crate) mod apply;
pub(crate) mod command;
mod device_settings;
pub(crate) mod imports;
pub(crate) mod locality;
pub(crate) mod memory;
pub(crate) mod record;
mod serials;
pub(crate) mod start_order;
pub(crate) mod unplanned_boot;

pub(crate) use apply::*;

// A new guest is told the size of the store's blocks, because smaller writes cost more.
const _: () = assert!(holdfast_settings::STORE_BLOCK_SIZE as usize == holdfast_types::BLOCK_BYTES);
