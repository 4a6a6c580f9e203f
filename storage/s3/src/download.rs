//! Downloads that resume after an interruption.

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt, Result};

use crate::Client;
use crate::retry::Backoff;

type Body = BoxStream<'static, Result<Bytes>>;

/// A resumable download of one version of an object.
pub struct Download {
    client: Client,
    object_meta: ObjectMeta,
    /// The response body, or `None` after an interruption.
    body: Option<Body>,
    received_bytes: u64,
    /// The offset at which the last request started.
    request_start_offset: u64,
}

impl Download {
    /// Starts downloading an object.
    ///
    /// # Errors
    /// As [`Client::with_retries`].
    pub async fn start(client: &Client, path: &Path) -> Result<Self> {
        let objects = client.default_store()?;
        let answer = client.with_retries(|| objects.get(path)).await?;
        let (object_meta, body) = (answer.meta.clone(), Some(answer.into_stream()));
        Ok(Self { client: client.clone(), object_meta, body, received_bytes: 0, request_start_offset: 0 })
    }

    /// Returns the size of the whole object.
    pub fn size_bytes(&self) -> u64 {
        self.object_meta.size
    }

    /// Returns the next chunk of bytes, or `None` at the end.
    ///
    /// # Errors
    /// As [`Client::with_retries`], and [`Error::Precondition`] if the object has been replaced.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        let mut backoff = Backoff::new();
        loop {
            match self.read().await {
                Err(_) if self.received_bytes >= self.object_meta.size => return Ok(None),
                // Requests have a timeout. However slow the link is, a request that received some bytes does not count
                // as failed.
                Err(_) if self.received_bytes > self.request_start_offset => {}
                Err(error) => backoff.wait(&self.client, error).await?,
                piece => return piece,
            }
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        let mut body = match self.body.take() {
            Some(body) => body,
            None if self.received_bytes >= self.object_meta.size => return Ok(None),
            None => self.resume().await?,
        };
        let Some(piece) = body.try_next().await? else {
            let is_whole = self.received_bytes >= self.object_meta.size;
            return if is_whole { Ok(None) } else { Err(crate::generic_error("the response ended early")) };
        };
        self.received_bytes += piece.len() as u64;
        self.body = Some(body);
        Ok(Some(piece))
    }

    async fn resume(&mut self) -> Result<Body> {
        self.request_start_offset = self.received_bytes;
        let ObjectMeta { location, e_tag, last_modified, size, .. } = &self.object_meta;
        let range = Some(GetRange::Offset(self.received_bytes));
        let options = GetOptions { range, if_match: e_tag.clone(), ..GetOptions::default() };
        let rest = self.client.default_store()?.get_opts(location, options).await?;
        // Not every store honours the condition, or has ETags.
        let is_same = (&rest.meta.e_tag, rest.meta.size) == (e_tag, *size)
            && (e_tag.is_some() || rest.meta.last_modified == *last_modified);
        if !is_same {
            return Err(Error::Precondition { path: location.to_string(), source: "it was replaced".into() });
        }
        Ok(rest.into_stream())
    }
}
