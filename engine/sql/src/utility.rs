//! Parsers of the statements that are carried out, not planned.

mod aggregate;
mod alter;
mod alter_table;
mod cast;
mod comment;
mod constraint;
mod copy;
mod create;
mod create_table;
mod drop;
mod extension;
mod grant;
mod maintenance;
mod options;
mod policy;
mod prepared;
mod role;
mod routine;
mod sequence;
mod set;
mod statement;
mod text_search;
mod transaction;
mod trigger;
