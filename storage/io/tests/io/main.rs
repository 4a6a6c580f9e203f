//! Tests of the contract that all storages share, and of each implementation's own behaviour.

mod block_on;
mod contract;
mod disk;
mod forgetting;
mod portable;
mod refused;
mod waking;
