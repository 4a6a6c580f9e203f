//! Statics whose value depends on the version.

use crate::PostgresVersion;
use std::ops::Deref;
use std::sync::OnceLock;

/// A `LazyLock` with a separate value for each version. A process only knows its version once it has opened the volume,
/// and an upgrade changes it.
pub struct PerVersion<T> {
    values: [OnceLock<T>; PostgresVersion::ALL.len()],
    constructor: fn() -> T,
}

impl<T> PerVersion<T> {
    /// Creates the lazy value. `constructor` must return the value for the version that is current when it is called.
    pub const fn new(make: fn() -> T) -> Self {
        Self { values: [const { OnceLock::new() }; PostgresVersion::ALL.len()], constructor: make }
    }
}

impl<T> Deref for PerVersion<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.values[PostgresVersion::current() as usize].get_or_init(self.constructor)
    }
}
