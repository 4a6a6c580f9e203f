//! Multipart uploads.

use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{MultipartId, PutPayload, Result};
use tokio::runtime::Handle;

use crate::client::{Client, RequestOptions};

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
            let mut upload = Self {
                id: store.create_multipart(path).await?,
                client: client.clone(),
                path: path.clone(),
                has_checksum: options.has_checksum,
                parts: Vec::new(),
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
        self.client
            .with_retries(|| store.complete_multipart(&self.path, &self.id, self.parts.clone()))
            .await?;
        self.is_complete = true;
        Ok(())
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
