//! Transaction IDs and command IDs.

use std::fmt;

/// The ID of a transaction or subtransaction. It has 64 bits, so it is never reused and needs no freezing.
#[repr(transparent)]
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct Xid(u64);

impl Xid {
    /// The ID that refers to no transaction.
    pub const INVALID: Self = Self(0);
    /// The ID for rows whose writer no longer matters. It always counts as committed before every other transaction.
    pub const FROZEN: Self = Self(2);
    /// The first ID that is assigned to a transaction.
    pub const FIRST_NORMAL: Self = Self(3);
    /// A value above every real transaction ID.
    pub const MAX: Self = Self(u64::MAX);

    /// Creates an ID from its raw value.
    #[inline]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the raw value.
    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Whether this is not [`Xid::INVALID`].
    #[inline]
    pub const fn is_valid(self) -> bool {
        self.0 != 0
    }

    /// Whether this is an ordinary assigned ID, whose outcome is recorded on a status page.
    #[inline]
    pub const fn is_normal(self) -> bool {
        self.0 >= Self::FIRST_NORMAL.0
    }

    /// Returns the low 32 bits, which are what PostgreSQL's `xid` type shows.
    pub const fn low_32_bits(self) -> u32 {
        self.0 as u32
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The zero-based number of a command within its transaction. A command does not see its own changes.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(u32);

impl CommandId {
    /// The first command.
    pub const FIRST: Self = Self(0);
    /// A value above all command IDs. A snapshot with it sees all changes of its own transaction.
    pub const MAX: Self = Self(u32::MAX);

    /// Creates an ID from its raw value.
    #[inline]
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the raw value.
    #[inline]
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for CommandId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
