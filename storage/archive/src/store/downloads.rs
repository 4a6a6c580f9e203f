//! Downloads from a bucket, which are cached so that a retried restore can reuse them.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use object_store::path::Path as ObjectPath;
use object_store::{Error, Result};
use redoubt_s3::{Client, Download};

use super::{ENCRYPTED_MAGIC, Store, check_free_space, make_directory, verified_payload};
use crate::name::{ArchiveObjectName, ObjectKind};

impl Store {
    /// Downloads an object from a bucket, without decoding it.
    pub(super) fn download(&self, client: &Client, name: &ArchiveObjectName) -> Result<Vec<u8>> {
        // Manifests are not cached, because reading one also checks that it has not expired. See README, rule 14.
        let kept =
            self.cache_path(name).filter(|_| matches!(name.kind, ObjectKind::PageImages | ObjectKind::Log));
        if let Some(object) =
            kept.iter().flat_map(fs::read).find(|object| verified_payload(name, object).is_ok())
        {
            return Ok(object);
        }
        let fetch = || self.block_on(download_all(client, &self.path(&name.to_string())));
        let object = match fetch() {
            // A repair replaced the object during the download.
            Err(Error::Precondition { .. }) => fetch()?,
            object => object?,
        };
        let may_be_kept = !redoubt_crypto::is_encryption_enabled() || object.starts_with(ENCRYPTED_MAGIC);
        if let Some((folder, path)) = self.download_cache_directory.as_ref().zip(kept).filter(|_| may_be_kept)
        {
            // No flush is needed, because the checksum detects an incomplete file.
            let _fetched_again = make_directory(folder)
                .and_then(|()| check_free_space(folder))
                .and_then(|()| fs::write(path, &object));
        }
        Ok(object)
    }

    /// Returns an object's path in the download cache. It includes a hash of the location, because two volumes may have
    /// objects with the same name.
    fn cache_path(&self, name: &ArchiveObjectName) -> Option<PathBuf> {
        let mut folder = DefaultHasher::new();
        self.location.to_string().hash(&mut folder);
        Some(self.download_cache_directory.as_ref()?.join(format!(
            "{:x}-{}",
            folder.finish(),
            name.to_string().replace('/', "-")
        )))
    }
}

async fn download_all(client: &Client, path: &ObjectPath) -> Result<Vec<u8>> {
    let (mut download, mut object) = (Download::start(client, path).await?, Vec::new());
    while let Some(piece) = download.next_chunk().await? {
        object.extend_from_slice(&piece);
    }
    Ok(object)
}
