//! Starts programs and opens files of this host, within the limits that its administrator has set.

pub mod curl;
pub mod folder_job;
pub mod host_paths;
pub mod path_job;
pub mod programs;
pub mod share_probe;
pub mod unit;
