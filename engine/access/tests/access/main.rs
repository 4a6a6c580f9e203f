//! The heap and the indexes, over a volume in memory.

mod btree;
mod common;
mod gist;
mod heap_bank;
mod heap_insert;
mod heap_modify;
mod index_reads;
mod overflow;
mod unique;
mod vacuum;
mod values;
