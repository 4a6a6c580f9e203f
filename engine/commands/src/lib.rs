//! Utility statements, which are executed directly rather than planned: DDL, VACUUM and ANALYZE, COPY and LOCK. Each
//! statement is implemented by a function that gets everything it needs as arguments; see README.md.

pub mod aws_s3;
pub mod check;
pub mod copy;
pub mod dblink;
pub mod ddl;
pub mod inspect;
mod maintenance;
pub mod options;
pub mod past;
pub mod postgres_fdw;
pub mod remote;
pub mod scram;
pub mod sequence;
pub mod steps;
pub mod table_locks;
pub mod unknown_settings;
pub mod vacuum;
