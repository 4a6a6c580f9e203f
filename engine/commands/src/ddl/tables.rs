//! DDL for tables and the objects attached to them.

pub(crate) mod alter_actions;
pub(crate) mod alter_settings;
pub(crate) mod alter_table;
pub(crate) mod create_table;
pub(crate) mod create_table_as;
pub(crate) mod foreign_table;
pub(crate) mod inheritance;
pub(crate) mod like;
pub(crate) mod merge_parents;
pub(crate) mod pending_rows;
pub(crate) mod policy;
pub(crate) mod replica_identity;
pub(crate) mod rewrite;
pub(crate) mod row_check;
pub(crate) mod row_type;
pub(crate) mod statistics;
pub(crate) mod storage_options;
pub(crate) mod temporary;
pub(crate) mod toast;
pub(crate) mod trigger;
pub(crate) mod truncate;
pub(crate) mod typed_table;
