//! Multipart uploads.

use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Error, MultipartId, ObjectMeta, ObjectStoreExt, PutPayload, Result};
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
    size_bytes: u64,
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
                size_bytes: part.content_length() as u64,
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
        let before = self.current_object().await;
        let request = || store.complete_multipart(&self.path, &self.id, self.parts.clone());
        match self.client.with_retries(request).await {
            // If the reply was lost, a store may answer the repeated request by saying that it has no such upload.
            Err(Error::NotFound { .. }) if self.has_replaced(&before).await => {}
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

    async fn current_object(&self) -> Result<Option<ObjectMeta>> {
        match self.client.default_store()?.head(&self.path).await {
            Err(Error::NotFound { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Whether the object has this upload's size, and is known to be another one than `before`.
    async fn has_replaced(&self, before: &Result<Option<ObjectMeta>>) -> bool {
        let Ok(before) = before else { return false };
        let now = self.client.with_retries(|| self.current_object()).await;
        matches!(now, Ok(Some(now)) if now.size == self.size_bytes && Some(&now) != before.as_ref())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error_response::tests::client;

    #[test]
    fn an_upload_that_the_store_has_forgotten_counts_only_if_it_made_the_object() {
        let started = "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>";
        let forgotten = "<Error><Code>NoSuchUpload</Code></Error>";
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        for (before, after, is_made) in [
            ((404, ""), (200, "new"), true),
            ((200, "old"), (200, "new"), true),
            ((200, "old"), (200, "old"), false),
            ((404, ""), (200, "another"), false),
            ((404, ""), (404, ""), false),
            ((403, ""), (200, "old"), false),
        ] {
            let responses = [(200, started), (200, ""), before, (404, forgotten), after];
            let client = client(responses.map(|(status, body)| (status, body.to_owned())).to_vec());
            let outcome = runtime.block_on(async {
                MultipartUploader::start(&client, &Path::from("object"), &"new".into())
                    .await?
                    .complete()
                    .await
            });
            assert_eq!(outcome.is_ok(), is_made, "{before:?}, {after:?}: {outcome:?}");
        }
    }
}
