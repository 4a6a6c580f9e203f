//! Why a step was not done.

use std::sync::Arc;

pub type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// It cannot work until the user changes something.
    #[error("{0}")]
    Refused(String),
    /// It is under way, or something that it needs is not there yet.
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
            // A disruption budget answers so.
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
    /// The reason of a condition.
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
