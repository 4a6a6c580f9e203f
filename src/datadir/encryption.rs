//! A data directory's encryption key.
//!
//! `DIR/keys/` contains the data key that the storage nodes encrypt with, itself encrypted with a master key. A
//! directory is encrypted if master keys were configured when it was created.

use crate::error::{Context, Result};
use redoubt_client::{MetadataStore, ValueWithRevision};
use redoubt_crypto::{Cipher, KEY_BYTES, KeyId, MasterKeys};
use redoubt_embedded::{SharedFileMetadata, random_bytes};
use std::path::Path;
use std::{fs, io};

const KEYS_FOLDER: &str = "keys";
const DATA_KEY_NAME: &str = "data-key";

/// Generates a random master key, in the format of a key file.
pub(crate) fn new_master_key() -> Result<String> {
    Ok(hex::encode(random_bytes::<KEY_BYTES>()?))
}

/// Returns the ID of the master key that a directory needs.
pub(crate) fn master_key_of(dir: &Path) -> Result<KeyId> {
    with_directory_context(dir, || {
        Ok(KeyId::from_ciphertext(&read_stored_key(dir)?.1.value).ok_or("its key is damaged")?)
    })
}

/// Re-encrypts a directory's data key with the first of the configured master keys, and returns that master key's ID.
pub(crate) fn rotate(dir: &Path) -> Result<KeyId> {
    with_directory_context(dir, || {
        let ((store, old), masters) = (read_stored_key(dir)?, MasterKeys::get()?);
        let key = masters.decrypt(DATA_KEY_NAME.as_bytes(), &old.value)?;
        store.compare_and_set(
            DATA_KEY_NAME,
            Some(old.revision),
            &masters.encrypt(DATA_KEY_NAME.as_bytes(), &key),
        )?;
        Ok(masters.current_key_id())
    })
}

/// Creates the data key of a new directory, if encryption is enabled.
pub(crate) fn create_data_key(dir: &Path) -> io::Result<()> {
    let folder = dir.join(KEYS_FOLDER);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    if redoubt_crypto::is_encryption_enabled() {
        let key = MasterKeys::get()
            .map_err(io::Error::other)?
            .encrypt(DATA_KEY_NAME.as_bytes(), &random_bytes::<KEY_BYTES>()?);
        SharedFileMetadata::open(&folder)?
            .compare_and_set(DATA_KEY_NAME, None, &key)
            .map_err(io::Error::other)?;
    }
    Ok(())
}

pub(crate) fn is_encrypted(dir: &Path) -> bool {
    dir.join(KEYS_FOLDER).join("metadata").join(DATA_KEY_NAME).exists()
}

/// Returns a directory's cipher, or `None` if it is not encrypted. Fails if it is encrypted and its master key is
/// missing, or if it is not encrypted and master keys are configured.
pub(crate) fn cipher_of(dir: &Path) -> Result<Option<Cipher>> {
    if !redoubt_crypto::is_encryption_enabled() && !is_encrypted(dir) {
        return Ok(None);
    }
    with_directory_context(dir, || {
        let key = MasterKeys::get()?.decrypt(DATA_KEY_NAME.as_bytes(), &read_stored_key(dir)?.1.value)?;
        Ok(Some(Cipher::new(key.as_slice().try_into().map_err(|_| "its key is damaged")?)))
    })
}

/// Reloads the master keys from their source.
pub(crate) fn reload_master_keys() {
    match redoubt_crypto::is_encryption_enabled().then(MasterKeys::reload) {
        Some(Ok(keys)) => tracing::info!(current = %keys.current_key_id(), "reloaded the master keys"),
        Some(Err(error)) => {
            tracing::error!(%error, "could not reload the master keys; keeping the current ones")
        }
        None => {}
    }
}

fn read_stored_key(dir: &Path) -> Result<(SharedFileMetadata, ValueWithRevision)> {
    if !dir.canonicalize()?.join(KEYS_FOLDER).exists() {
        return Err("it is not encrypted; master keys apply to new and restored directories".into());
    }
    let store = SharedFileMetadata::open(&dir.join(KEYS_FOLDER))?;
    let key = store.read(DATA_KEY_NAME)?.ok_or("its key is missing")?;
    Ok((store, key))
}

fn with_directory_context<T>(dir: &Path, work: impl FnOnce() -> Result<T>) -> Result<T> {
    work().context(format!("directory \"{}\"", dir.display()))
}
