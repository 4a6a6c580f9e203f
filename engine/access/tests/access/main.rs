//! Tests of the heap and the indexes, on an in-memory volume.

mod btree;
mod common;
mod damage;
mod dead_entries;
mod gist;
mod heap_bank;
mod heap_insert;
mod heap_modify;
mod hnsw;
mod horizons;
mod index_reads;
mod leaf_hints;
mod long_keys;
mod overflow;
mod posting_lists;
mod unique;
mod vacuum;
mod values;
