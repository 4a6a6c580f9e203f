//! Resolves the location of an S3 object and the credentials for accessing it.
//!
//! The endpoint comes from a foreign server, which only a superuser can define, and has no default. The credentials
//! come from the function's arguments or from a user mapping.

use super::{invalid_value_error, require_argument};
use crate::options::check_fdw_option_names;
use crate::postgres_fdw::connections::find_user_mapping;
use object_store::aws::AwsCredential;
use object_store::path::Path;
use redoubt_catalog::ddl::class;
use redoubt_catalog::rows::{PgForeignDataWrapper, PgForeignServer};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_s3::{Client, Config, Credentials, is_valid_header_value, parse_endpoint};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;
use std::time::Duration;

const CREDENTIAL_OPTIONS: [&str; 3] = ["access_key_id", "secret_access_key", "session_token"];
const DEFAULT_REGION: &str = "us-east-1";
/// Timeout for one request. It is long because S3 may take minutes to assemble the parts of a large object.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a failing request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum length of an object's path that S3 allows.
const MAX_PATH_BYTES: usize = 1024;
const MAX_NAME_BYTES: usize = 63;
const MAX_HEADER_BYTES: usize = 8192;

#[derive(Clone)]
pub(super) struct S3Object {
    pub client: Client,
    pub path: Path,
}

impl S3Object {
    pub(super) fn from_arguments(
        scope: &StatementScope<'_>,
        [bucket, path, region]: [Option<&str>; 3],
        keys: [Option<&str>; 3],
        kms_key: Option<&str>,
    ) -> PgResult<S3Object> {
        BranchMode::check_outside_access()?;
        let bucket = validate_url_part(require_argument(bucket, "bucket")?, "bucket", b"-._")?;
        // Parsing would drop a trailing slash, and the path would then name a different object.
        let path = Some(require_argument(path, "file_path")?)
            .filter(|path| !path.ends_with('/'))
            .and_then(|path| Path::parse(path).ok())
            .filter(|path| (1..=MAX_PATH_BYTES).contains(&path.as_ref().len()));
        let path = path.ok_or_else(|| invalid_value_error("file_path"))?;
        let server = find_server_for_bucket(scope, bucket)?;
        let of_server = |name| find_option(server.srvoptions.iter().flatten(), name);
        let region =
            validate_url_part(region.or(of_server("region")).unwrap_or(DEFAULT_REGION), "region", b"-")?;
        let endpoint = validate_endpoint(of_server("endpoint"))?;
        let mapping = (keys == [None; 3])
            .then(|| find_user_mapping(scope, server.oid, scope.session_info().user_oid()))
            .transpose()?;
        let [key_id, secret, token] = mapping.as_ref().map_or(keys, |row| {
            CREDENTIAL_OPTIONS.map(|name| find_option(row.umoptions.iter().flatten(), name))
        });
        let fits = |text: &&str| text.len() <= MAX_HEADER_BYTES && is_valid_header_value(text);
        if ![key_id, secret, token, kms_key].iter().flatten().all(fits) {
            return Err(invalid_value_error("a key or token"));
        }
        let credentials = Credentials::Keys(AwsCredential {
            key_id: require_argument(key_id, "the access key")?.into(),
            secret_key: require_argument(secret, "the secret key")?.into(),
            token: token.map(String::from),
        });
        let (region, endpoint) = (Some(region), Some(endpoint.as_str()));
        let client = Client::new(Config {
            bucket,
            region,
            endpoint,
            credentials,
            kms_key,
            request_timeout: REQUEST_TIMEOUT,
        })
        .map_err(|error| super::transfer::request_error(&error.to_string()))?;
        // Failures are not logged, because the store's error messages may contain the credentials.
        Ok(S3Object { client: client.with_retry_timeout(RETRY_TIMEOUT, |_| ()), path })
    }
}

/// The validator of the foreign data wrapper `aws_s3`.
pub fn validate_options(tx: Transaction<'_>, options: &[&str], catalog: Oid) -> PgResult<()> {
    let check_names = |known: &str| check_fdw_option_names(options, known, code::FDW_INVALID_OPTION_NAME);
    match catalog {
        class::FOREIGN_SERVER if !tx.session_info.is_superuser() => {
            Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "must be superuser to set an S3 endpoint"))
        }
        class::FOREIGN_SERVER => {
            check_names("bucket, endpoint, region")?;
            validate_endpoint(options.iter().find_map(|option| option.strip_prefix("endpoint="))).map(drop)
        }
        class::USER_MAPPING => check_names(&CREDENTIAL_OPTIONS.join(", ")),
        _ => check_names(""),
    }
}

/// Returns the foreign server defined for this bucket, or else a server without a `bucket` option.
fn find_server_for_bucket(scope: &StatementScope<'_>, bucket: &str) -> PgResult<PgForeignServer> {
    let wrappers = scope.catalog().scan::<PgForeignDataWrapper>()?;
    let wrapper = wrappers.iter().find(|row| &*row.fdwname == "aws_s3").map(|row| row.oid);
    let mut servers = scope.catalog().scan::<PgForeignServer>()?;
    let names_it = |row: &PgForeignServer| {
        find_option(row.srvoptions.iter().flatten(), "bucket").map(|own| own == bucket)
    };
    servers.retain(|row| Some(row.srvfdw) == wrapper && names_it(row) != Some(false));
    servers.into_iter().min_by_key(|row| (names_it(row).is_none(), row.srvname.clone())).ok_or_else(|| {
        PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("no S3 endpoint is set for bucket \"{bucket}\""))
            .hint("A superuser sets one with CREATE SERVER name FOREIGN DATA WRAPPER aws_s3 OPTIONS (endpoint 'URL').")
    })
}

fn find_option<'a>(mut options: impl Iterator<Item = &'a Arc<str>>, name: &str) -> Option<&'a str> {
    options.find_map(|option| option.strip_prefix(name)?.strip_prefix('=')).filter(|value| !value.is_empty())
}

fn validate_endpoint(text: Option<&str>) -> PgResult<String> {
    parse_endpoint(require_argument(text, "endpoint")?).ok_or_else(|| invalid_value_error("endpoint"))
}

/// Validates a bucket or region name, which is put into requests unescaped.
fn validate_url_part<'a>(text: &'a str, name: &str, punctuation: &[u8]) -> PgResult<&'a str> {
    let fits =
        |(at, byte): (usize, u8)| byte.is_ascii_alphanumeric() || at > 0 && punctuation.contains(&byte);
    if text.len() <= MAX_NAME_BYTES && text.bytes().enumerate().all(fits) {
        Ok(text)
    } else {
        Err(invalid_value_error(name))
    }
}
