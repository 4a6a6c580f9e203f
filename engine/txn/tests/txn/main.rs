//! Locks and visibility.

mod age;
mod locks;
mod row_locks;
mod visibility;
