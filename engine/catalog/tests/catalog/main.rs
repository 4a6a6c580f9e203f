//! Tests of the catalogs, both in memory and on a volume.

mod ddl;
mod lookups;
mod page_store;
