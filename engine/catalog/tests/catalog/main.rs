//! The catalogs, in memory and on pages.

mod ddl;
mod lookups;
mod pages;
