//! Downloads from a bucket, which are cached so that a retried restore can reuse them.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use object_store::path::Path as ObjectPath;
use object_store::{Error, Result};
use redoubt_s3::{Client, Download};

use super::{ENCRYPTED_MAGIC, Store, check_room, checked, make_directory};
use crate::name::{Kind, Name};

impl Store {
    /// Downloads an object from a bucket, without decoding it.
    pub(super) fn download(&self, client: &Client, name: &Name) -> Result<Vec<u8>> {
        // Manifests are not cached, because reading one also checks that it has not expired. See README, rule 14.
        let kept = self.kept_path(name).filter(|_| matches!(name.kind, Kind::Images | Kind::Log));
        if let Some(object) = kept.iter().flat_map(fs::read).find(|object| checked(name, object).is_ok()) {
            return Ok(object);
        }
        let fetch = || self.wait(whole_object(client, &self.path(&name.to_string())));
        let object = match fetch() {
            // A repair replaced the object during the download.
            Err(Error::Precondition { .. }) => fetch()?,
            object => object?,
        };
        let may_be_kept = !redoubt_crypto::is_on() || object.starts_with(ENCRYPTED_MAGIC);
        if let Some((folder, path)) = self.downloads.as_ref().zip(kept).filter(|_| may_be_kept) {
            // No flush is needed, because the checksum detects an incomplete file.
            let _fetched_again = make_directory(folder)
                .and_then(|()| check_room(folder))
                .and_then(|()| fs::write(path, &object));
        }
        Ok(object)
    }

    /// Returns an object's path in the download cache. It includes a hash of the location, because two volumes may have
    /// objects with the same name.
    fn kept_path(&self, name: &Name) -> Option<PathBuf> {
        let mut folder = DefaultHasher::new();
        self.location.to_string().hash(&mut folder);
        Some(self.downloads.as_ref()?.join(format!(
            "{:x}-{}",
            folder.finish(),
            name.to_string().replace('/', "-")
        )))
    }
}

async fn whole_object(client: &Client, path: &ObjectPath) -> Result<Vec<u8>> {
    let (mut download, mut object) = (Download::start(client, path).await?, Vec::new());
    while let Some(piece) = download.next_piece().await? {
        object.extend_from_slice(&piece);
    }
    Ok(object)
}
