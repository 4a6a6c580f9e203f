//! Tests of a volume on six nodes connected over QUIC, each with its own shard, storage and socket.

mod authentication;
mod concurrency;
mod corruption;
mod draining;
mod failures;
mod gossip;
mod loads;
mod many_groups;
#[allow(dead_code)] // Shared with the tests of another crate, which use more of it.
#[path = "../../../embedded/tests/cluster/model.rs"]
mod model;
mod nodes;
#[path = "../../../embedded/tests/cluster/sessions.rs"]
mod sessions;
mod shards;
mod stale_metadata;
mod start_messages;
mod tails;
mod traffic;
mod wiped;
