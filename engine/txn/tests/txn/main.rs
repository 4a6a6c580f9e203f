//! Locks and visibility.

mod age;
mod locks;
mod visibility;
