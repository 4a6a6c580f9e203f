//! A member's directory: its format, configuration and keys, which cluster it belongs to, and the sockets in it.

pub(crate) mod admission;
mod cgroup;
pub(crate) mod config;
pub(crate) mod control;
pub(crate) mod copies;
pub(crate) mod credentials;
pub(crate) mod directory;
pub(crate) mod encryption;
pub(crate) mod endpoints;
pub(crate) mod join_token;
pub(crate) mod joining;
pub(crate) mod members;
pub(crate) mod metadata;
pub(crate) mod new_cluster;
pub(crate) mod options;
pub(crate) mod origin;
pub(crate) mod owner;
pub(crate) mod permissions;
pub(crate) mod registry;
pub(crate) mod requests;
pub(crate) mod room;
pub(crate) mod running;
pub(crate) mod settings;
pub(crate) mod shared_config;
pub(crate) mod staging;
pub(crate) mod topology;
pub(crate) mod user;
