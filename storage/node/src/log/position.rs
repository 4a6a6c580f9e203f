//! Numeric types of the log: its ID, chunk generations and positions.

use super::block::MAX_NODES_PER_LOG;

/// Declares a newtype over `u64` that supports only construction, access and ordering.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(transparent)]
        pub struct $name(u64);

        impl $name {
            /// Wraps the number.
            pub const fn new(value: u64) -> Self {
                Self(value)
            }

            /// Returns the wrapped number.
            pub const fn get(self) -> u64 {
                self.0
            }
        }
    };
}

number! {
    /// A log's random ID, chosen when it is created.
    LogId
}
number! {
    /// The generation of a log chunk: its number in the order in which chunks were started, from 1. A chunk file gets a
    /// new generation each time it is reused.
    LogGeneration
}
number! {
    /// A monotonically increasing byte position in a node's log: the log chunk's sequence number (its generation) times
    /// the chunk size, plus the offset in the chunk.
    LogPosition
}

impl LogGeneration {
    /// Returns the generation (sequence number) of the next log chunk.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The durable end of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    /// The last generation that was started.
    pub generation: LogGeneration,
    /// Whether that generation may get more blocks. A start normally ends it.
    pub is_writable: bool,
    /// How many blocks each node has flushed in that generation.
    pub blocks_per_node: [u32; MAX_NODES_PER_LOG],
}

impl LogEnd {
    /// Returns the lowest generation that a later block can have.
    pub const fn append_generation(self) -> LogGeneration {
        if self.is_writable { self.generation } else { self.generation.next() }
    }
}
