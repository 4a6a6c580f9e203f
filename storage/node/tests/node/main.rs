//! Tests of the on-disk state: logs and page stores that are written, crashed, damaged and read again, and whole
//! shards.

mod cleaner;
mod control_state;
mod extent_usage;
mod held_groups;
mod log_bytes;
mod log_recycling;
mod logged_images;
mod lone_node;
mod lost_stores;
mod nodes;
mod page_store;
mod poll;
mod rng;
mod slots;
mod start_cost;
