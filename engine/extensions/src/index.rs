//! The two kinds of operator class that extensions are indexed by. Both may say yes too often: rows are tested again.

pub(crate) use redoubt_functions::{bounds, terms};
