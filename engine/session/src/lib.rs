//! One connection's state: transaction block, portals, prepared statements, settings.
//!
//! The wire front end makes an [`Instance`] once and a [`Session`] per connection, calls the session
//! with each message, and receives the answers through its [`Client`]. A session is synchronous; see
//! ARCHITECTURE.md, "How a session runs".

mod access;
mod activity;
mod advisory;
mod block;
mod client;
mod configuration_files;
mod copy;
mod current_role;
mod cursor;
mod ddl;
mod domain_check;
mod env;
mod executor;
mod explain;
mod extended;
mod functions;
mod instance;
mod internal_plan;
mod lifeline;
mod log;
mod login;
mod measures;
mod notices;
mod notify;
mod options;
mod plan_cache;
mod plan_catalog;
mod planner_settings;
mod plpgsql;
mod portal;
mod prepared;
mod privileges;
mod remembered;
mod routine;
mod run;
pub mod scram;
mod sequence;
mod sequence_functions;
mod session;
mod set;
pub mod settings;
mod show;
mod simple;
mod startup_options;
mod subtransaction;
mod table_locks;
mod temporary;
mod timekeeper;
mod triggers;
mod utility;
mod vacuum;
mod waiting;
mod work;

pub use client::{Client, CopyData, Format, OutputColumn};
pub use configuration_files::{AccessRule, ConfigurationFiles, FileSetting, Unreadable};
pub use instance::{Durability, Instance};
pub use lifeline::Lifeline;
pub use login::LoginSecret;
pub use redoubt_buffer::{blocking, set_blocking_hook};
pub use session::{EncryptionFacts, Session, SessionStart};
pub use set::SystemChange;
