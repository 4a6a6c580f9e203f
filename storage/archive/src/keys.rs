//! Finds the master keys that the objects in a local folder are encrypted with. This works without having any of the
//! keys.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use redoubt_crypto::KeyId;

use crate::store::ENCRYPTED_MAGIC;

/// Returns the IDs of the master keys named in the headers of all objects under `folder`. Tolerates objects being
/// deleted concurrently.
///
/// # Errors
/// When a folder or an object cannot be read.
pub fn master_key_ids_in_folder(folder: &Path) -> io::Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        match if path.is_dir() {
            master_key_ids_in_folder(&path)
        } else {
            read_key_id(&path).map(BTreeSet::from_iter)
        } {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            found => ids.extend(found?),
        }
    }
    Ok(ids)
}

fn read_key_id(object: &Path) -> io::Result<Option<String>> {
    let mut header = Vec::new();
    File::open(object)?.take(32).read_to_end(&mut header)?;
    let after_checksum = header.strip_prefix(ENCRYPTED_MAGIC).and_then(|rest| rest.get(4..));
    Ok(after_checksum.and_then(KeyId::from_ciphertext).map(|id| id.to_string()))
}
