//! User-defined functions, procedures and triggers, in SQL and PL/pgSQL. See README.md.

pub mod caller;
pub mod plpgsql;
pub mod routine;
