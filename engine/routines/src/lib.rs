//! Functions, procedures and triggers that users write, in SQL and PL/pgSQL; see README.md.

pub mod caller;
pub mod plpgsql;
pub mod routine;
