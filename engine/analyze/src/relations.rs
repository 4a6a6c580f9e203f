//! What a relation's definition adds to a query: views, rules, row security and virtual columns. Also its past.

pub(crate) mod past;
pub(crate) mod row_security;
pub(crate) mod rule;
pub(crate) mod updatable_view;
pub(crate) mod view;
pub(crate) mod virtual_columns;
