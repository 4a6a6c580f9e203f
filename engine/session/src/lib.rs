//! The state of one connection: protocol handling, portals, prepared statements, login, statement dispatch and system
//! functions.
//!
//! The wire front end creates one [`Instance`], and a [`Session`] per connection. It calls the session with each
//! message, and receives the responses through its [`Client`]. A session is synchronous; see ARCHITECTURE.md, "How a
//! session runs".

mod activity;
mod advisory;
mod archive;
mod audit;
mod autovacuum;
mod blocking_pids;
pub mod branch_access;
mod cancel_secret;
pub mod check;
pub mod cluster;
mod column_cache;
mod commit;
mod configuration_files;
mod cron;
mod cursor;
mod error_routines;
mod event_triggers;
mod eviction;
mod execute;
mod explain;
mod extended;
mod function_call;
mod functions;
mod held_rows;
pub mod history;
mod host;
mod instance;
mod log;
mod login;
mod login_settings;
mod moment_parameters;
mod notices;
mod notify;
mod portal;
mod portals;
mod prepared;
mod replication;
mod replication_origins;
mod sequence_functions;
mod sequence_prelogging;
mod session;
mod session_handle;
mod session_move;
mod set;
mod show;
mod simple;
mod startup_options;
mod statement_statistics;
mod subscriber;
mod subtransaction;
mod temporary_cleanup;
mod timers;
mod transaction_modes;
mod two_phase;
mod utility;

pub use archive::{ArchiveControl, ArchiverStatistics};
pub use cancel_secret::CancelSecret;
pub use commit::DurabilityBarrier;
pub use configuration_files::{AccessRule, ConfigurationFiles, FileSetting, InvalidLine, LineLocation};
pub use error_routines::routine_of;
pub use function_call::FunctionCall;
pub use instance::{Durability, Instance};
pub use log::{ConnectionLog, copy_server_event_to_files};
pub use login::LoginSecret;
pub use notify::QueuePosition;
pub use redoubt_buffer::{WaitEvent, run_blocking, set_blocking_hook};
pub use redoubt_commands::scram;
pub use redoubt_exec::{ExecContext, Execution, RawTextColumns};
pub use redoubt_statement::branches;
pub use redoubt_statement::client::{Client, CopyReadResult, Format, OutputColumn};
pub use redoubt_statement::executor_choice::register_columnar_engine;
pub use redoubt_statement::session_info::EncryptionInfo;
pub use redoubt_statement::settings;
pub use session::{ConnectionSlot, Session, SessionStart};
pub use session_handle::SessionHandle;
pub use session_move::{MovedSession, MovedStatistics};
pub use set::AlterSystemChange;
