//! What statements answer, through real clients.

mod administration;
mod beside_ddl;
mod catalog_functions;
mod concurrency;
mod concurrent_ddl;
mod concurrent_drops;
mod concurrent_merge;
mod databases;
mod differential;
mod dumps;
mod executors;
mod extension_indexes;
mod extensions;
mod fuzz;
mod index_methods;
mod isolation;
mod orders;
mod psql;
mod queries;
mod ratchet;
mod scripts;
mod sequences;
mod temporary;
mod unsupported_18;
mod value_limits;
