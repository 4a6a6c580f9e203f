//! Tests of the contract that all storages share, and of each implementation's own behaviour.

mod block_on;
mod contract;
mod crash_sim;
mod disk;
mod portable;
mod seccomp;
mod wakeups;
