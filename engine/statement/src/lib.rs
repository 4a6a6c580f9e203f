//! A statement's surroundings: transaction, settings, roles, snapshot and search path, planning, the plan cache,
//! privileges and locks. It knows no command, no procedural language and no session; see README.md.

pub mod analyzed;
mod auto_explain;
mod backslashes;
pub mod block;
pub mod captured;
mod catalog_edits;
pub mod changes;
pub mod client;
mod current_role;
mod domain_check;
pub mod env;
pub mod executor;
pub mod facts;
pub mod host;
mod inline;
mod internal_plan;
mod measures;
pub mod nested;
pub mod object_names;
pub mod plan_cache;
mod plan_catalog;
mod planner_settings;
pub mod privileges;
mod published;
pub mod remembered;
mod restricted;
pub mod run;
pub mod scope;
pub mod settings;
pub mod statistics;
pub mod stored_text;
pub mod temporary;
mod text_cache;
pub mod transaction;
pub mod triggers;
pub mod work;
