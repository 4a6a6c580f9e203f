//! One newtype per kind of number, with no arithmetic between kinds.

use core::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[repr(transparent)]
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name($inner);

        impl $name {
            /// Returns the raw value.
            #[inline]
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

macro_rules! unrestricted {
    ($name:ident($inner:ty)) => {
        impl $name {
            /// Wraps a raw value. Every value is allowed.
            #[inline]
            pub const fn new(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

number! {
    /// A log sequence number: a record's position in the volume's single redo stream. LSNs count records, not bytes.
    /// The first record is 1, and [`Lsn::ZERO`] means "no record yet".
    Lsn(u64)
}
unrestricted!(Lsn(u64));

impl Lsn {
    /// The position before the first record.
    pub const ZERO: Self = Self(0);
    /// A position above every possible record.
    pub const MAX: Self = Self(u64::MAX);

    /// The next LSN.
    ///
    /// # Panics
    /// Panics if the LSNs are exhausted, which takes five centuries at a billion records a second.
    #[inline]
    pub const fn next(self) -> Self {
        match self.0.checked_add(1) {
            Some(value) => Self(value),
            None => panic!("the LSNs are exhausted"),
        }
    }

    /// Adds `count` records, or returns `None` on overflow.
    #[inline]
    pub const fn checked_add(self, count: u64) -> Option<Self> {
        match self.0.checked_add(count) {
            Some(value) => Some(Self(value)),
            None => None,
        }
    }

    /// Subtracts `count` records, or returns `None` if the result would be negative.
    #[inline]
    pub const fn checked_sub(self, count: u64) -> Option<Self> {
        match self.0.checked_sub(count) {
            Some(value) => Some(Self(value)),
            None => None,
        }
    }

    /// The number of records in `(earlier, self]`, or zero if `earlier` is not below `self`.
    #[inline]
    pub const fn records_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

number! {
    /// A page's number in the volume. It is below 2^48, so that it fits in a 64-bit word with 16 bits to spare for a
    /// tag.
    PageId(u64)
}

impl PageId {
    /// The highest possible page number.
    pub const MAX: Self = Self((1 << 48) - 1);

    /// Wraps a number that is known to be in range.
    ///
    /// # Panics
    /// Panics if `value` is 2^48 or more. Use [`PageId::try_new`] for untrusted input.
    #[inline]
    pub const fn new(value: u64) -> Self {
        match Self::try_new(value) {
            Some(id) => id,
            None => panic!("a page id is below 2^48"),
        }
    }

    /// Wraps a number, or returns `None` if it is 2^48 or more.
    #[inline]
    pub const fn try_new(value: u64) -> Option<Self> {
        if value <= Self::MAX.0 { Some(Self(value)) } else { None }
    }
}

number! {
    /// A protection group's number. A page's group is its page ID divided by the number of pages in a segment.
    PgId(u32)
}
unrestricted!(PgId(u32));

number! {
    /// The volume's fencing token. Each new writer increments it, and persists it before using it.
    VolumeEpoch(u64)
}
unrestricted!(VolumeEpoch(u64));

number! {
    /// A protection group's fencing token. Each membership change increments it.
    MembershipEpoch(u64)
}
unrestricted!(MembershipEpoch(u64));

macro_rules! epoch {
    ($name:ident) => {
        impl $name {
            /// The epoch of a volume that was never opened.
            pub const ZERO: Self = Self(0);

            /// The next epoch.
            ///
            /// # Panics
            /// Panics if the epochs are exhausted.
            #[inline]
            pub const fn next(self) -> Self {
                match self.0.checked_add(1) {
                    Some(value) => Self(value),
                    None => panic!("the epochs are exhausted"),
                }
            }
        }
    };
}
epoch!(VolumeEpoch);
epoch!(MembershipEpoch);

number! {
    /// The type of content that the engine stores in a page. Storage carries and displays it, but never interprets it.
    PageKind(u8)
}
unrestricted!(PageKind(u8));
