//! The components of one running cluster member: its server, storage, caches, capacity scaling and metrics. They do not
//! depend on the code for writer and reader roles, or for archives.

pub(crate) mod caches;
pub(crate) mod capacity;
pub(crate) mod catalog_copy;
pub(crate) mod checks;
pub(crate) mod copies;
pub(crate) mod damage;
pub(crate) mod dry_run;
pub(crate) mod events;
pub(crate) mod group_commit;
pub(crate) mod health;
pub(crate) mod history;
mod huge_pages;
mod metadata_watch;
pub(crate) mod metrics;
pub(crate) mod node;
pub(crate) mod reclaimer;
pub(crate) mod reload;
pub(crate) mod reports;
pub(crate) mod server;
pub(crate) mod storage;
pub(crate) mod web;
