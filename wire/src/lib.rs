//! PostgreSQL's protocol: sockets, startup, authentication, and the messages of a session.
//!
//! The loop is our own, over pgwire's message types: one read, every whole message carried out,
//! one write (`connection`). See the README beside this crate for what it guards against.

mod bind;
mod connection;
mod door;
mod encode;
mod entry;
mod frame;
mod handover;
mod hba;
mod listener;
mod sasl;
mod socket;
mod startup;
mod tls;
mod workers;

pub use bind::{SocketFile, bind_sockets};
pub use door::{Door, Rules};
pub use encode::{Drain, Output, Receive};
pub use entry::unavailable;
pub use hba::{DEFAULT_FILE as DEFAULT_HBA_FILE, HbaRules, Method, Origin};
pub use listener::{Ends, Host, Listeners, ends_of};
pub use tls::Tls;
pub use workers::Workers;
