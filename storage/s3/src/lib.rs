//! The one client of S3 and of stores that speak its protocol, for the archive and for `aws_s3`.
//!
//! `object_store` signs and sends requests. This crate decides which failures are waited out, where a broken download goes
//! on, whether uploads carry a checksum, and how long they may take. Each user drives the futures on a runtime of its own, so
//! that exports never delay the archive.

mod answer;
mod client;
mod credentials;
mod download;
mod multipart;
mod retrying;
mod upload;

pub use answer::{is_refusal, status_of};
pub use client::{Client, Config, parse_endpoint};
pub use credentials::{Credentials, fits_header};
pub use download::Download;
pub use multipart::Multipart;

/// A failure that is no answer of the store.
fn failed(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: source.into() }
}
