//! Tests of a volume on six nodes connected over QUIC, each with its own shard, storage and socket.

mod draining;
mod failures;
mod gossip;
mod many_groups;
#[allow(dead_code)] // Shared with the tests of another crate, which use more of it.
#[path = "../../../embedded/tests/cluster/model.rs"]
mod model;
mod nodes;
mod rot;
mod shards;
mod stale_metadata;
mod strangers;
mod tails;
mod traffic;
mod wiped;
