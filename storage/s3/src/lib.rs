//! The client for S3 and S3-compatible stores, used by both the archive and `aws_s3`.
//!
//! `object_store` signs and sends requests. This crate decides which failures are retried, where an interrupted
//! download resumes, whether uploads carry a checksum, and how long they may take. Each user runs the futures on its
//! own runtime, so that exports never delay the archive.

mod client;
mod credentials;
mod download;
mod error_response;
mod multipart;
mod retry;
mod upload;

pub use client::{Client, Config, parse_endpoint};
pub use credentials::{Credentials, is_valid_header_value};
pub use download::Download;
pub use error_response::{http_status, is_client_error_message};
pub use multipart::MultipartUploader;

/// Creates an error for a failure that is not a response from the store.
fn generic_error(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: source.into() }
}
