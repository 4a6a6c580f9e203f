//! A deterministic, seeded simulation of the storage tier. It runs the real nodes on disks that lose, tear and corrupt
//! writes, with writers that are killed and superseded, over a network that drops, duplicates and reorders messages.
//! Independent checkers verify the invariants. See the README.

mod archives;
mod checks;
mod clocks;
mod compute;
mod copies;
mod disk;
mod fault_injection;
mod faults;
mod growth;
mod host;
mod idle_groups;
mod invariants;
mod layout;
mod leases;
mod liveness;
mod metadata_store;
mod network;
mod party;
mod read_balancing;
mod readers;
mod rng;
mod run;
mod scripts;
mod setup;
mod stores;
mod throttling;
mod trace;
mod world;

pub use archives::run_archives;
pub use clocks::{ClockBug, run_clock_simulation};
pub use disk::FlushBug;
pub use faults::{EventCoverage, Fault, FaultPlan, REQUIRED_EVENTS};
pub use growth::run_growth;
pub use leases::run_leases;
pub use metadata_store::{STORE_TIMEOUT_MS, SimulatedStore, StoreBackup, StoreFaults, StoreResponse};
pub use read_balancing::run_read_balancing_simulation;
pub use readers::run_readers;
pub use run::{InjectedBugs, Options, Outcome, find_unneeded_faults, run};
pub use scripts::Script;
pub use stores::run_page_store_simulation;
pub use throttling::run_throttling;
pub use trace::Trace;
