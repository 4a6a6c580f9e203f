//! The errors that keep a reconcile step from completing.

use std::sync::Arc;

pub type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The reconcile step cannot succeed until the user changes something.
    #[error("{0}")]
    Refused(String),
    /// The reconcile step is still in progress, or something that it needs does not exist yet.
    #[error("{0}")]
    Waiting(String),
    #[error("Kubernetes: {0}")]
    Kubernetes(Arc<kube::Error>),
    #[error("unexpected JSON: {0}")]
    Json(Arc<serde_json::Error>),
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422) => {
                Self::Refused(status.message)
            }
            // Status 429 means that a disruption budget blocks an eviction.
            kube::Error::Api(status) if status.code == 429 => Self::Waiting(status.message),
            other => Self::Kubernetes(Arc::new(other)),
        }
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::Json(Arc::new(error))
    }
}

impl Error {
    /// Returns the value for the `reason` field of a status condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Refused(_) => "Refused",
            Self::Waiting(_) => "Waiting",
            Self::Kubernetes(_) | Self::Json(_) => "Error",
        }
    }
}

pub fn refuse_if(is_wrong: bool, reason: impl Into<String>) -> Result {
    if is_wrong { Err(Error::Refused(reason.into())) } else { Ok(()) }
}
