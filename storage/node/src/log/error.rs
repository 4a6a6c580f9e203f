//! Log errors.

use std::io;

use super::ring::chunk_name;

/// An error from a log operation.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A write or flush failed. It is unknown what is durable, so the log is unusable from now on and nothing is
    /// retried.
    #[error("the log failed: {0}")]
    WriteFailed(io::Error),
    /// The log is unusable because of an earlier failure.
    #[error("the log is unusable after a failed flush")]
    FailedEarlier,
    /// No chunk is free, and the log is at its size limit or the device is full.
    #[error("no space left in the log")]
    Full,
    /// A log chunk is too small: the saved state of the storage nodes that share the log takes this many bytes, and
    /// leaves no space for records.
    #[error("the chunks of the log are too small for {0} bytes of node state")]
    ChunkTooSmall(usize),
    /// One copy of a block is corrupt.
    #[error("a block of the log is damaged")]
    Corrupt,
    /// The index in this chunk file cannot be rebuilt, because some of its records are corrupt too.
    #[error("{} has damage both in its index and in its records", chunk_name(*.0))]
    IndexLost(u32),
    /// A recovery cannot proceed without records that are corrupt in this chunk file.
    #[error("{} has damage in records that a recovery needs", chunk_name(*.0))]
    RecordsLost(u32),
    /// Reading from the device failed.
    #[error("reading the log failed: {0}")]
    ReadFailed(io::Error),
}

impl LogError {
    /// Converts an error from growing the log. Running out of space gives `Full`, which is not fatal.
    pub(super) fn from_grow_error(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _ => Self::WriteFailed(error),
        }
    }
}
