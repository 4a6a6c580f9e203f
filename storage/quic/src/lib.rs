//! The transport for storage nodes and a writer that run as separate processes: the messages of `redoubt-protocol` over
//! QUIC with mutual TLS.
//!
//! Members are authenticated by certificates signed by the cluster's own authority. The protocol's state machines
//! decide which messages are sent. This crate carries frames, keeps queues bounded, and reconnects. It connects the
//! client and node crates, which do not depend on each other. See this crate's README.

mod addresses;
mod admission;
mod batch_compression;
mod compression;
mod config;
mod congestion;
mod dialler;
mod endpoint;
mod error;
mod frame_counts;
mod frames;
mod inbound;
mod link;
mod links;
mod node_connections;
mod queues;
mod server;
mod socket;
mod thread_counts;
pub mod tls;
mod transport;

pub use addresses::{AddressDirectory, NodeAddress};
pub use admission::MemberAllowlist;
pub use error::QuicError;
pub use frame_counts::{FrameCounter, FrameCounts};
pub use server::NodeServer;
pub use tls::{Identity, MemberName};
pub use transport::QuicTransport;
