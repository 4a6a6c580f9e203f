//! Multipart uploads.

use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Error, MultipartId, ObjectStoreExt, PutPayload, Result};
use std::time::{Duration, SystemTime};
use tokio::runtime::Handle;

use crate::client::{Client, RequestOptions};

/// How far the store's clock may be behind ours, when an object's age tells whether an upload has made it.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// A multipart upload. The object appears when the upload is completed. Dropping this value before then aborts the
/// upload.
pub struct MultipartUploader {
    client: Client,
    path: Path,
    id: MultipartId,
    /// Whether the parts carry checksums. This is declared when the upload starts, so the first part decides it for
    /// all.
    has_checksum: bool,
    parts: Vec<PartId>,
    size_bytes: u64,
    started_at: SystemTime,
    is_complete: bool,
    runtime: Handle,
}

impl MultipartUploader {
    /// Begins an upload with its first part.
    ///
    /// # Errors
    /// As [`Client::with_retries`].
    pub async fn start(client: &Client, path: &Path, part: &PutPayload) -> Result<Self> {
        let attempt = |options: RequestOptions| async move {
            let store = client.store_with_options(options)?;
            let started_at = SystemTime::now();
            let mut upload = Self {
                id: store.create_multipart(path).await?,
                client: client.clone(),
                path: path.clone(),
                has_checksum: options.has_checksum,
                parts: Vec::new(),
                size_bytes: part.content_length() as u64,
                started_at,
                is_complete: false,
                runtime: Handle::current(),
            };
            let first = upload.send(options, part).await?;
            upload.parts.push(first);
            Ok(upload)
        };
        client.with_retries(|| client.upload(part.content_length(), attempt)).await
    }

    /// Uploads the next part.
    ///
    /// # Errors
    /// As [`Client::with_retries`].
    pub async fn append(&mut self, part: &PutPayload) -> Result<()> {
        let attempt = |options| self.send(options, part);
        let sent = self.client.with_retries(|| self.client.upload(part.content_length(), attempt)).await?;
        self.parts.push(sent);
        self.size_bytes += part.content_length() as u64;
        Ok(())
    }

    /// Completes the upload, creating the object from its parts.
    ///
    /// # Errors
    /// As [`Client::with_retries`].
    pub async fn complete(mut self) -> Result<()> {
        let store = self
            .client
            .store_with_options(RequestOptions { has_checksum: self.has_checksum, timeout_doublings: 0 })?;
        let request = || store.complete_multipart(&self.path, &self.id, self.parts.clone());
        match self.client.with_retries(request).await {
            // If the reply was lost, a store may answer the repeated request by saying that it has no such upload.
            Err(Error::NotFound { .. }) if self.has_made_object().await => {}
            Err(Error::NotFound { .. }) => {
                let source =
                    "the store no longer has the upload, and does not show that it was completed".into();
                return Err(Error::Generic { store: "S3", source });
            }
            completed => drop(completed?),
        }
        self.is_complete = true;
        Ok(())
    }

    /// Whether the object has this upload's size, and is not older than the upload.
    async fn has_made_object(&self) -> bool {
        let Ok(store) = self.client.default_store() else { return false };
        self.client.with_retries(|| store.head(&self.path)).await.is_ok_and(|found| {
            found.size == self.size_bytes
                && SystemTime::from(found.last_modified) + MAX_CLOCK_SKEW >= self.started_at
        })
    }

    async fn send(&self, options: RequestOptions, part: &PutPayload) -> Result<PartId> {
        let store =
            self.client.store_with_options(RequestOptions { has_checksum: self.has_checksum, ..options })?;
        store.put_part(&self.path, &self.id, self.parts.len(), part.clone()).await
    }
}

impl Drop for MultipartUploader {
    fn drop(&mut self) {
        if !self.is_complete {
            let (client, path, id) = (self.client.clone(), self.path.clone(), self.id.clone());
            self.runtime.spawn(async move {
                let objects = client.default_store()?;
                client.with_retries(|| objects.abort_multipart(&path, &id)).await
            });
        }
    }
}
