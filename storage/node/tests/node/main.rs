//! Tests of the on-disk state: logs and page stores that are written, crashed, damaged and read again, and whole
//! shards.

mod log_bytes;
mod nodes;
mod page_store;
mod poll;
mod promises;
mod round;
mod seeded;
