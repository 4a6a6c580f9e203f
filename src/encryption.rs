//! A data directory's key, and `redoubt ctl key`.
//!
//! `DIR/keys/` holds the key with which the nodes encrypt, itself encrypted with a master key. A directory is encrypted if
//! there were master keys when it was made.

use clap::Subcommand;
use redoubt_client::{MetadataStore, Revised};
use redoubt_crypto::{Cipher, KEY_BYTES, KeyId, MasterKeys};
use redoubt_embedded::{SharedFileMetadata, random};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{fs, io};

const FOLDER: &str = "keys";
const NAME: &str = "data-key";

/// Arguments of `redoubt ctl key`.
#[derive(Subcommand)]
pub(crate) enum Arguments {
    /// Prints a new master key.
    New,
    /// Says which master key a directory needs.
    Status {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Puts a directory under the first of the master keys. Its present one must be among the others.
    Rotate {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
}

/// Returns what is to be printed.
pub(crate) fn run(arguments: &Arguments) -> Result<String, String> {
    match arguments {
        Arguments::New => {
            let key = random::<KEY_BYTES>().map_err(|error| error.to_string())?;
            Ok(key.map(|byte| format!("{byte:02x}")).concat() + "\n")
        }
        Arguments::Status { directory } => within(directory, || {
            let id = KeyId::named_in(&stored(directory)?.1.value).ok_or("its key is damaged")?;
            Ok(format!("encrypted with master key {id}\n"))
        }),
        Arguments::Rotate { directory } => within(directory, || {
            let ((store, old), masters) = (stored(directory)?, MasterKeys::get()?);
            let key = masters.decrypt(NAME.as_bytes(), &old.value)?;
            store.compare_and_set(NAME, Some(old.revision), &masters.encrypt(NAME.as_bytes(), &key))?;
            Ok(format!(
                "encrypted with master key {}\na running server archives with it after SELECT pg_reload_conf()\n",
                masters.current()
            ))
        }),
    }
}

/// Gives a directory that is being made its key, if encryption is on.
pub(crate) fn make_key(dir: &Path) -> io::Result<()> {
    let folder = dir.join(FOLDER);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    if redoubt_crypto::is_on() {
        let key =
            MasterKeys::get().map_err(io::Error::other)?.encrypt(NAME.as_bytes(), &random::<KEY_BYTES>()?);
        SharedFileMetadata::open(&folder)?.compare_and_set(NAME, None, &key).map_err(io::Error::other)?;
    }
    Ok(())
}

/// A directory's key. Refuses an encrypted directory without its master key, and one that is not encrypted with any.
pub(crate) fn cipher_of(dir: &Path) -> Result<Option<Cipher>, String> {
    if !redoubt_crypto::is_on() && !dir.join(FOLDER).join("metadata").join(NAME).exists() {
        return Ok(None);
    }
    within(dir, || {
        let key = MasterKeys::get()?.decrypt(NAME.as_bytes(), &stored(dir)?.1.value)?;
        Ok(Some(Cipher::new(key.as_slice().try_into()?)))
    })
}

/// Asks the source of the master keys again.
pub(crate) fn reload() {
    match redoubt_crypto::is_on().then(MasterKeys::reload) {
        Some(Ok(keys)) => tracing::info!(current = %keys.current(), "the master keys have been read again"),
        Some(Err(error)) => tracing::error!(%error, "the master keys stay as they were"),
        None => {}
    }
}

fn stored(dir: &Path) -> Result<(SharedFileMetadata, Revised), Box<dyn Error>> {
    if !dir.canonicalize()?.join(FOLDER).exists() {
        return Err("it is not encrypted; master keys apply to new and restored directories".into());
    }
    let store = SharedFileMetadata::open(&dir.join(FOLDER))?;
    let key = store.read(NAME)?.ok_or("its key is missing")?;
    Ok((store, key))
}

fn within<T>(dir: &Path, work: impl FnOnce() -> Result<T, Box<dyn Error>>) -> Result<T, String> {
    work().map_err(|error| format!("directory \"{}\": {error}", dir.display()))
}
