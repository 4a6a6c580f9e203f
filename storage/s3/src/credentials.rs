//! Credentials for a bucket: given directly, from the environment, or from a file that may be renewed while the process
//! runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::{env, fs, io};

use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, StaticCredentialProvider};

const CREDENTIALS_FILE_ENV_VAR: &str = "AWS_SHARED_CREDENTIALS_FILE";

/// The source of a client's credentials. There is no fallback to other sources.
pub enum Credentials {
    /// The given keys. Each must satisfy [`is_valid_header_value`].
    Keys(AwsCredential),
    /// Read `AWS_ACCESS_KEY_ID` and the related environment variables.
    Environment,
    /// The profile `AWS_PROFILE` in `AWS_SHARED_CREDENTIALS_FILE`.
    File,
    /// The IAM role of the machine or the pod.
    Role,
}

impl Credentials {
    pub(crate) fn builder(self) -> io::Result<AmazonS3Builder> {
        // A builder without credentials would query the machine's metadata service, which only `Role` may do.
        let provider: AwsCredentialProvider = match self {
            Self::Role => return Ok(AmazonS3Builder::from_env()),
            Self::Keys(keys) => Arc::new(StaticCredentialProvider::new(keys)),
            Self::Environment => Arc::new(StaticCredentialProvider::new(credentials_from_environment()?)),
            Self::File => Arc::new(Profile::from_environment()?),
        };
        Ok(AmazonS3Builder::new().with_credentials(provider))
    }
}

/// Whether a key or token is valid in an HTTP header. `object_store` panics on one that is not.
pub fn is_valid_header_value(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// A profile in a credentials file of the AWS tools. It is read for each request.
#[derive(Debug)]
struct Profile {
    path: PathBuf,
    name: String,
}

impl Profile {
    fn from_environment() -> io::Result<Self> {
        let path = env::var_os(CREDENTIALS_FILE_ENV_VAR)
            .ok_or_else(|| io::Error::other(format!("credentials=file needs {CREDENTIALS_FILE_ENV_VAR}")))?;
        let profile = Self { path: path.into(), name: env::var("AWS_PROFILE").unwrap_or("default".into()) };
        profile.read().map(|_| profile)
    }

    fn read(&self) -> io::Result<AwsCredential> {
        let source = format!("profile \"{}\" of \"{}\"", self.name, self.path.display());
        let text =
            fs::read_to_string(&self.path).map_err(|error| io::Error::other(format!("{source}: {error}")))?;
        let heading = format!("[{}]", self.name);
        read_credentials(&source, |wanted| {
            let section = text.lines().map(str::trim).skip_while(|line| !line.starts_with(&heading)).skip(1);
            let mut pairs =
                section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
            pairs
                .find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))
                .map(|(_, value)| value.trim().into())
        })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Profile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.read().map(Arc::new).map_err(crate::generic_error)
    }
}

fn credentials_from_environment() -> io::Result<AwsCredential> {
    read_credentials("the environment", |name| env::var(name).ok())
}

fn read_credentials(source: &str, value_of: impl Fn(&str) -> Option<String>) -> io::Result<AwsCredential> {
    let get = |name| {
        value_of(name)
            .filter(|value| is_valid_header_value(value))
            .ok_or_else(|| io::Error::other(format!("{source} has no valid {name}")))
    };
    Ok(AwsCredential {
        key_id: get("AWS_ACCESS_KEY_ID")?,
        secret_key: get("AWS_SECRET_ACCESS_KEY")?,
        token: get("AWS_SESSION_TOKEN").ok(),
    })
}
