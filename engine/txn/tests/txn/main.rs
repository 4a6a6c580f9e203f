//! Tests of locks and visibility.

mod age;
mod commit_timestamps;
mod locks;
mod row_locks;
mod visibility;
