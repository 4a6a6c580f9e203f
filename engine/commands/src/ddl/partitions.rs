//! Partitioned tables and their partitions.

pub(crate) mod attach_partition;
pub(crate) mod concurrent_detach;
mod known_bounds;
pub(crate) mod partition;
pub(crate) mod partition_bound;
pub(crate) mod partition_foreign_key;
pub(crate) mod partition_index;
pub(crate) mod partition_key;
pub(crate) mod partition_trigger;
pub(crate) mod referenced_partition;
