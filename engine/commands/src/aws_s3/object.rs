//! Where an object is, and with which keys it is reached.
//!
//! The endpoint comes from a foreign server, which only a superuser can define, and has no default. The keys come from the call
//! or from a user mapping. The client is never built without keys, because it would then look for the machine's.

use super::{malformed, required};
use crate::options::check_foreign_names;
use crate::postgres_fdw::connections::mapping_of;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{ClientOptions, RetryConfig};
use redoubt_catalog::ddl::class;
use redoubt_catalog::rows::{PgForeignDataWrapper, PgForeignServer};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

const KEY_OPTIONS: [&str; 3] = ["access_key_id", "secret_access_key", "session_token"];
const DEFAULT_REGION: &str = "us-east-1";
const RETRIES: usize = 3;
/// S3's own limits.
const MAX_PATH_BYTES: usize = 1024;
const MAX_NAME_BYTES: usize = 63;
const MAX_HEADER_BYTES: usize = 8192;

#[derive(Clone)]
pub(super) struct Object {
    pub store: AmazonS3,
    pub path: Path,
    builder: Arc<AmazonS3Builder>,
}

impl Object {
    pub(super) fn locate(
        scope: &StatementScope<'_>,
        [bucket, path, region]: [Option<&str>; 3],
        keys: [Option<&str>; 3],
        kms_key: Option<&str>,
    ) -> PgResult<Object> {
        let bucket = url_part(required(bucket, "bucket")?, "bucket", b"-._")?;
        // Parsing would drop a last slash, and so name another object.
        let path = Some(required(path, "file_path")?)
            .filter(|path| !path.ends_with('/'))
            .and_then(|path| Path::parse(path).ok())
            .filter(|path| (1..=MAX_PATH_BYTES).contains(&path.as_ref().len()));
        let path = path.ok_or_else(|| malformed("file_path"))?;
        let server = server_for(scope, bucket)?;
        let of_server = |name| option(server.srvoptions.iter().flatten(), name);
        let region = url_part(region.or(of_server("region")).unwrap_or(DEFAULT_REGION), "region", b"-")?;
        let endpoint = endpoint(of_server("endpoint"))?;
        let mapping = (keys == [None; 3])
            .then(|| mapping_of(scope, server.oid, scope.facts().user_oid()))
            .transpose()?;
        let [key_id, secret, token] = mapping
            .as_ref()
            .map_or(keys, |row| KEY_OPTIONS.map(|name| option(row.umoptions.iter().flatten(), name)));
        // They go into headers, and the client panics at what does not fit there.
        let fits =
            |text: &&str| text.len() <= MAX_HEADER_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic());
        if ![key_id, secret, token, kms_key].iter().flatten().all(fits) {
            return Err(malformed("a key or token"));
        }
        let builder = AmazonS3Builder::new()
            .with_access_key_id(required(key_id, "the access key")?)
            .with_secret_access_key(required(secret, "the secret key")?)
            .with_bucket_name(bucket)
            .with_region(region)
            .with_client_options(
                ClientOptions::new().with_allow_http(endpoint.scheme() == "http").with_timeout_disabled(),
            )
            .with_endpoint(endpoint.as_str().trim_end_matches('/'))
            .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() });
        let builder = token.into_iter().fold(builder, AmazonS3Builder::with_token);
        let builder = kms_key.into_iter().fold(builder, AmazonS3Builder::with_sse_kms_encryption);
        Self::build(builder, path)
    }

    /// The same object, for uploads that carry a checksum.
    pub(super) fn with_checksums(&self) -> PgResult<Object> {
        Self::build((*self.builder).clone().with_checksum_algorithm(Checksum::SHA256), self.path.clone())
    }

    fn build(builder: AmazonS3Builder, path: Path) -> PgResult<Object> {
        let store = redoubt_buffer::blocking(|| builder.clone().build()).map_err(super::transfer::failure)?;
        Ok(Object { store, path, builder: Arc::new(builder) })
    }
}

/// The validator of the foreign data wrapper `aws_s3`.
pub fn validate_options(tx: Transaction<'_>, options: &[&str], catalog: Oid) -> PgResult<()> {
    let check_names = |known: &str| check_foreign_names(options, known, code::FDW_INVALID_OPTION_NAME);
    match catalog {
        class::FOREIGN_SERVER if !tx.facts.superuser() => {
            Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "must be superuser to set an S3 endpoint"))
        }
        class::FOREIGN_SERVER => {
            check_names("bucket, endpoint, region")?;
            endpoint(options.iter().find_map(|option| option.strip_prefix("endpoint="))).map(drop)
        }
        class::USER_MAPPING => check_names(&KEY_OPTIONS.join(", ")),
        _ => check_names(""),
    }
}

/// The server that names the bucket, or else one that names none.
fn server_for(scope: &StatementScope<'_>, bucket: &str) -> PgResult<PgForeignServer> {
    let wrappers = scope.catalog().scan::<PgForeignDataWrapper>()?;
    let wrapper = wrappers.iter().find(|row| &*row.fdwname == "aws_s3").map(|row| row.oid);
    let mut servers = scope.catalog().scan::<PgForeignServer>()?;
    let names_it =
        |row: &PgForeignServer| option(row.srvoptions.iter().flatten(), "bucket").map(|own| own == bucket);
    servers.retain(|row| Some(row.srvfdw) == wrapper && names_it(row) != Some(false));
    servers.into_iter().min_by_key(|row| (names_it(row).is_none(), row.srvname.clone())).ok_or_else(|| {
        PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("no S3 endpoint is set for bucket \"{bucket}\""))
            .hint("A superuser sets one with CREATE SERVER name FOREIGN DATA WRAPPER aws_s3 OPTIONS (endpoint 'URL').")
    })
}

fn option<'a>(mut options: impl Iterator<Item = &'a Arc<str>>, name: &str) -> Option<&'a str> {
    options.find_map(|option| option.strip_prefix(name)?.strip_prefix('=')).filter(|value| !value.is_empty())
}

fn endpoint(text: Option<&str>) -> PgResult<url::Url> {
    let is_plain = |text: &&str| {
        text.len() <= MAX_PATH_BYTES
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:/[]".contains(&byte))
    };
    let url = Some(required(text, "endpoint")?).filter(is_plain).and_then(|text| url::Url::parse(text).ok());
    url.filter(|url| matches!(url.scheme(), "http" | "https")).ok_or_else(|| malformed("endpoint"))
}

/// A name that goes into a request unescaped.
fn url_part<'a>(text: &'a str, name: &str, punctuation: &[u8]) -> PgResult<&'a str> {
    let fits =
        |(at, byte): (usize, u8)| byte.is_ascii_alphanumeric() || at > 0 && punctuation.contains(&byte);
    if text.len() <= MAX_NAME_BYTES && text.bytes().enumerate().all(fits) {
        Ok(text)
    } else {
        Err(malformed(name))
    }
}
