//! Locks and visibility.

mod locks;
mod visibility;
