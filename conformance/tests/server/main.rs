//! A server as a whole: installing, starting, logging in, load, crashes and upgrades.

mod authentication;
mod caches;
mod contention;
mod deployment;
mod devices;
mod documents;
mod encryption;
mod flushes;
mod groups;
mod handshake;
mod inspect;
mod memory;
mod opening;
mod package;
mod pgbench;
mod postgres_versions;
mod processes_wiped;
mod readme;
mod reuse_build;
mod small_log;
mod soak;
mod starting;
mod survival;
mod upgrade;
mod upgrade_copies;
mod wire;
