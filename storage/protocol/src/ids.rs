//! The identifiers used by the protocol. Each is its own type, so that one cannot be passed for another. None supports
//! arithmetic.

use core::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $inner:ty, $prefix:literal) => {
        $(#[$doc])*
        #[repr(transparent)]
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name($inner);

        impl $name {
            /// Wraps a raw number.
            pub const fn new(raw: $inner) -> Self {
                Self(raw)
            }

            /// The raw number.
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

number!(
    /// A storage node: a process, or an in-process shard, that stores segments.
    NodeId,
    u16,
    "node "
);
number!(
    /// Identifies a segment: one copy of one protection group. An ID is never reused. A node that lost its disk gets
    /// new segments, because a segment that forgot which epochs it had promised to reject could cause data loss.
    SegmentId,
    u64,
    "segment "
);
number!(
    /// An availability zone: a set of nodes that may fail together.
    Zone,
    u8,
    "zone "
);
number!(
    /// A request ID. It is chosen by the requester, unique among its outstanding requests, and echoed in the response.
    RequestId,
    u64,
    "request "
);
number!(
    /// Identifies the sender of a message, for example by a connection number. The code that runs a state machine
    /// chooses it. The state machine only stores it and returns it with the response.
    SenderId,
    u64,
    "sender "
);
number!(
    /// Identifies one request to persist records. A segment numbers its requests consecutively, and completing one also
    /// completes all those with lower numbers.
    PersistToken,
    u64,
    "persist "
);
number!(
    /// Identifies one request to persist a segment's control state. Tokens are consecutive, and complete in the same
    /// way as `PersistToken`.
    ControlToken,
    u64,
    "control "
);

/// The ID of a volume, chosen at random when it is created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct VolumeId([u8; 16]);

impl VolumeId {
    /// Wraps the raw bytes of an ID.
    pub const fn new(raw: [u8; 16]) -> Self {
        Self(raw)
    }

    /// The ID's raw bytes.
    pub const fn get(self) -> [u8; 16] {
        self.0
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "volume {self}")
    }
}
