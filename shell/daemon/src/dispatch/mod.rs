//! Hands work to the services: requests of hosts, reports of the data thread, tasks and scheduled jobs.

pub mod data_thread;
pub mod host_requests;
pub mod tasks;
