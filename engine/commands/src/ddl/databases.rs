//! Databases, schemas and tablespaces.

pub(crate) mod database;
pub(crate) mod database_options;
pub(crate) mod database_settings;
pub(crate) mod schema;
pub(crate) mod tablespace;
