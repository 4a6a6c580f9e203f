//! Numeric types of the log: its ID, chunk generations and positions.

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
