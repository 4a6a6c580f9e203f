//! PostgreSQL's wire protocol: sockets, startup, authentication, and the messages of a session.
//!
//! The message loop (`connection`) is our own, built on pgwire's message types. It reads once, executes every complete
//! message, and writes once. This crate's README lists the attacks that it guards against.

mod admission;
mod auth_gate;
mod authentication;
mod bind;
mod branch_relay;
mod certificate;
mod connection;
mod credentials;
mod direct;
mod encode;
mod frame;
mod handover;
mod hba;
mod http;
mod ident;
mod includes;
mod incoming;
mod ldap;
mod listener;
mod local_user;
mod login_log;
mod reactor;
mod sasl;
mod secret;
mod socket;
mod startup;
mod tls;
pub mod token;
mod wakeup;
mod workers;

pub use auth_gate::{AuthManager, AuthRules};
pub use authentication::unavailable_response;
pub use bind::{SocketFile, bind_sockets};
pub use credentials::{AuthProof, ClientInfo, Credential};
pub use direct::{CompletedStatement, RowCallback, SocketlessSession};
pub use encode::{CopyDataSource, ResponseBuffer, ResponseSink};
pub use handover::{
    EndedSessions, HandedOverSessions, HandoverManifest, HandoverReport, ReadAddress, SessionCourier,
};
pub use hba::{ConnectionSource, DEFAULT_HBA_FILE, HbaRules, Method, TCP_PASSWORD_HBA_FILE};
pub use ident::IdentMaps;
pub use listener::{
    ConnectionAddresses, ConnectionHost, ForwardedClient, Listeners, connection_addresses,
    unreserved_descriptor_count,
};
pub use local_user::is_client_the_owner;
pub use secret::SecretBytes;
pub use socket::KeepaliveSettings;
pub use tls::Tls;
pub use workers::{STACK_BYTES, Workers, is_only_active_connection};
