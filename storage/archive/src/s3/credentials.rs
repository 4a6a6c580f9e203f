//! Keys for a bucket: from the environment, or from a file that may be renewed while the process runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::{env, fs, io};

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

const FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";

/// A profile in a credentials file of the AWS tools. It is read for each request.
#[derive(Debug)]
pub(super) struct Profile {
    path: PathBuf,
    name: String,
}

impl Profile {
    pub(super) fn from_environment() -> io::Result<Self> {
        let path =
            env::var_os(FILE).ok_or_else(|| io::Error::other(format!("credentials=file needs {FILE}")))?;
        let profile = Self { path: path.into(), name: env::var("AWS_PROFILE").unwrap_or("default".into()) };
        profile.read().map(|_| profile)
    }

    fn read(&self) -> io::Result<AwsCredential> {
        let source = format!("profile \"{}\" of \"{}\"", self.name, self.path.display());
        let text =
            fs::read_to_string(&self.path).map_err(|error| io::Error::other(format!("{source}: {error}")))?;
        let heading = format!("[{}]", self.name);
        keys(&source, |wanted| {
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
        self.read()
            .map(Arc::new)
            .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

pub(super) fn in_environment() -> io::Result<AwsCredential> {
    keys("the environment", |name| env::var(name).ok())
}

fn keys(source: &str, value_of: impl Fn(&str) -> Option<String>) -> io::Result<AwsCredential> {
    // They go into headers, and the client panics at what does not fit there.
    let is_sound = |value: &String| !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic());
    let get = |name| {
        value_of(name)
            .filter(is_sound)
            .ok_or_else(|| io::Error::other(format!("{source} has no valid {name}")))
    };
    Ok(AwsCredential {
        key_id: get("AWS_ACCESS_KEY_ID")?,
        secret_key: get("AWS_SECRET_ACCESS_KEY")?,
        token: get("AWS_SESSION_TOKEN").ok(),
    })
}
