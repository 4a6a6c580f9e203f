//! PostgreSQL's wire protocol: sockets, startup, authentication, and the messages of a session.
//!
//! The message loop (`connection`) is our own, built on pgwire's message types. It reads once, executes every complete
//! message, and writes once. This crate's README lists the attacks that it guards against.

mod admission;
mod bind;
mod certificate;
mod connection;
mod direct;
mod door;
mod encode;
mod entry;
mod frame;
mod handover;
mod hba;
mod http;
mod ident;
mod includes;
mod incoming;
mod ldap;
mod listener;
mod proof;
mod reactor;
mod sasl;
mod secret;
mod socket;
mod startup;
mod tls;
pub mod token;
mod wakeup;
mod workers;

pub use bind::{SocketFile, bind_sockets};
pub use direct::{Completed, DirectSession, EachRow};
pub use door::{Door, Rules};
pub use encode::{Drain, Output, Receive};
pub use entry::unavailable;
pub use handover::{Departure, EndedSessions, Manifest, MoveReport};
pub use hba::{DEFAULT_FILE as DEFAULT_HBA_FILE, HbaRules, Method, Origin};
pub use ident::IdentMaps;
pub use listener::{Ends, Host, Listeners, ends_of};
pub use proof::{Credential, Proof, Visitor};
pub use secret::SecretBytes;
pub use socket::Keepalive;
pub use tls::Tls;
pub use workers::{STACK_BYTES, Workers, is_lone_turn};
