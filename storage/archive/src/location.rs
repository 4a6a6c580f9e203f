//! Archive locations: a local directory, or a prefix in a bucket.

use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

use object_store::path::Path as ObjectPath;

use crate::error::ArchiveError;
use crate::s3::Bucket;

/// The root location of archives, which has one folder per volume, or one of those folders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location(pub(crate) LocationKind);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LocationKind {
    Directory(PathBuf),
    S3(Bucket, ObjectPath),
}

impl Location {
    /// Parses a directory path (absolute, or relative to `home`) or a `file://` or `s3://` URL. Accepts the output of
    /// this type's `Display` implementation.
    ///
    /// # Errors
    /// For any other URL.
    pub fn parse(text: &str, home: &Path) -> Result<Self, String> {
        match text.split_once("://") {
            None if text.is_empty() => Err("the archive's location is empty".into()),
            None => Ok(home.join(text).into()),
            Some(("file", path)) if path.starts_with('/') => Ok(PathBuf::from(path).into()),
            Some(("file", _)) => Err(format!("\"{text}\" has no absolute path")),
            Some(("s3", rest)) => {
                let (path, options) = rest.split_once('?').unwrap_or((rest, ""));
                let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
                let prefix = ObjectPath::parse(prefix).map_err(|error| error.to_string())?;
                Ok(Self(LocationKind::S3(Bucket::parse(bucket, options)?, prefix)))
            }
            Some((scheme, _)) => {
                Err(format!("an archive at {scheme}:// is not supported; use a directory or s3://"))
            }
        }
    }

    /// Returns the location of a subfolder.
    pub fn join(&self, folder: &str) -> Self {
        match &self.0 {
            LocationKind::Directory(path) => path.join(folder).into(),
            LocationKind::S3(bucket, prefix) => {
                Self(LocationKind::S3(bucket.clone(), prefix.parts().chain([folder.into()]).collect()))
            }
        }
    }

    /// Returns the location of the parent folder.
    pub fn parent(&self) -> Self {
        match &self.0 {
            LocationKind::Directory(path) => path.parent().unwrap_or(path).to_owned().into(),
            LocationKind::S3(bucket, prefix) => {
                Self(LocationKind::S3(bucket.clone(), prefix.parent().unwrap_or_default()))
            }
        }
    }

    /// Returns this location in a form that does not depend on the working directory.
    pub fn to_absolute(&self) -> Self {
        self.directory().and_then(|path| path.canonicalize().ok()).map_or_else(|| self.clone(), Self::from)
    }

    /// Returns the local directory, or `None` for a location in a bucket.
    pub fn directory(&self) -> Option<&Path> {
        match &self.0 {
            LocationKind::Directory(path) => Some(path),
            LocationKind::S3(..) => None,
        }
    }

    pub(crate) fn store_error(&self, reason: impl Display) -> ArchiveError {
        ArchiveError::Store { location: self.to_string(), reason: reason.to_string().replace('\n', " ") }
    }
}

impl From<PathBuf> for Location {
    fn from(directory: PathBuf) -> Self {
        Self(LocationKind::Directory(directory))
    }
}

impl Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            LocationKind::Directory(path) => path.display().fmt(f),
            LocationKind::S3(bucket, prefix) => {
                write!(f, "s3://{}/{prefix}?{}", bucket.name, bucket.query_string)
            }
        }
    }
}
