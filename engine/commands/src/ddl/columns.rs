//! DDL for table columns.

pub(crate) mod alter_column;
pub(crate) mod alter_type;
pub(crate) mod column_storage;
pub(crate) mod generated;
pub(crate) mod identity;
pub(crate) mod inherited_columns;
pub(crate) mod new_column;
pub(crate) mod recreate;
pub(crate) mod reshape;
pub(crate) mod serial;
pub(crate) mod type_compatibility;
