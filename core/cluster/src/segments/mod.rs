//! Segments: their owners and copies, and the plans that repair them.

pub(crate) mod apply;
pub(crate) mod attention;
pub(crate) mod command;
pub(crate) mod copies;
pub(crate) mod damage;
pub(crate) mod departures;
pub(crate) mod differences;
pub(crate) mod evacuate;
pub(crate) mod exchange;
pub(crate) mod exposure;
pub(crate) mod gone;
pub(crate) mod loss;
pub(crate) mod outages;
pub(crate) mod plan;
pub(crate) mod record;
pub(crate) mod replace;
pub(crate) mod schedule;
pub(crate) mod scrub;
pub(crate) mod slots;
pub(crate) mod stale;
pub(crate) mod stray;

pub(crate) use apply::*;
