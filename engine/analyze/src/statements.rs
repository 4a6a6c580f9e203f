//! Analysis of SELECT, INSERT, UPDATE, DELETE and MERGE.

pub(crate) mod assign;
pub(crate) mod delete;
pub(crate) mod insert;
pub(crate) mod merge;
pub(crate) mod partial_assignment;
pub(crate) mod select;
pub(crate) mod setop;
pub(crate) mod statement;
pub(crate) mod update;
