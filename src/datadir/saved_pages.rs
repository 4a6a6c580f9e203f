//! `DIR/saved_pages/`: images of pages whose copies differ, or that `ctl repair` has replaced. Each file is one sealed
//! (checksummed) page, encrypted if the directory is.

use crate::datadir::encryption;
use crate::error::{Context, Result};
use redoubt_crypto::{Cipher, TRAILER_BYTES};
use redoubt_page::{Page, PageId};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub(crate) const SAVED_PAGES_FOLDER: &str = "saved_pages";

pub(crate) struct SavedPageFiles {
    directory: PathBuf,
    cipher: Option<Cipher>,
}

impl SavedPageFiles {
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        Ok(Self { directory: directory.into(), cipher: encryption::cipher_of(directory)? })
    }

    /// Durably stores a node's image of a page, unless it is already stored. Returns the file name.
    pub(crate) fn save(&self, node: u16, image: &Page) -> Result<String> {
        // File names are not encrypted, so they must not include a digest of the contents.
        let (id, lsn) = (image.page_id(), image.lsn().get());
        let stem = format!("page-{}-node-{node}-{lsn:X}", id.get());
        let (mut name, mut number) = (stem.clone(), 1);
        while self.directory.join(SAVED_PAGES_FOLDER).join(&name).exists() {
            if self.load(&name, id).is_ok_and(|saved| saved == *image) {
                self.sync_folder().context(SAVED_PAGES_FOLDER)?;
                return Ok(name);
            }
            number += 1;
            name = format!("{stem}-{number}");
        }
        let mut sealed = image.clone();
        sealed.set_checksum(id);
        let mut bytes = sealed.bytes().to_vec();
        if let Some(cipher) = &self.cipher {
            bytes.extend([0; TRAILER_BYTES]);
            cipher.encrypt(SAVED_PAGES_FOLDER.as_bytes(), &mut bytes);
        }
        self.write(&name, &bytes).context(format!("{SAVED_PAGES_FOLDER}/{name}"))?;
        Ok(name)
    }

    /// Loads a saved image of page `id`. Only the file name in `path` is used.
    pub(crate) fn load(&self, path: &str, id: PageId) -> Result<Page> {
        let path =
            self.directory.join(SAVED_PAGES_FOLDER).join(Path::new(path).file_name().unwrap_or_default());
        let read = || -> Result<Page> {
            let mut bytes = fs::read(&path)?;
            let plain = match &self.cipher {
                Some(cipher) => cipher
                    .decrypt(SAVED_PAGES_FOLDER.as_bytes(), &mut bytes)
                    .map_err(|error| error.to_string())?,
                None => bytes.as_mut_slice(),
            };
            let mut image = Page::from_slice(plain).map_err(|error| error.to_string())?;
            image.verify_and_clear_checksum(id).map_err(|error| error.to_string())?;
            Ok(image)
        };
        read().context(format!("\"{}\"", path.display()))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let folder = self.directory.join(SAVED_PAGES_FOLDER);
        fs::create_dir_all(&folder)?;
        let mut file = tempfile::NamedTempFile::new_in(&folder)?;
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist(folder.join(name))?;
        self.sync_folder()
    }

    fn sync_folder(&self) -> io::Result<()> {
        File::open(self.directory.join(SAVED_PAGES_FOLDER))?.sync_all()?;
        File::open(&self.directory)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::Lsn;

    #[test]
    fn a_saved_image_loads_only_if_intact_and_for_the_same_page() -> Result<()> {
        let (id, dir) = (PageId::new(7), tempfile::tempdir()?);
        let image = Page::blank(id, Lsn::new(5));
        // The second round finds the first round's damaged file, and leaves it in place.
        let rounds = [(None, "page-7-node-3-5"), (Some(Cipher::random()), "page-7-node-3-5-2")];
        for (cipher, expected_name) in rounds {
            let folder = SavedPageFiles { directory: dir.path().into(), cipher };
            let name = folder.save(3, &image)?;
            assert_eq!(name, expected_name);
            assert_eq!(folder.save(3, &image)?, name);
            assert_eq!(folder.load(&format!("data/{SAVED_PAGES_FOLDER}/{name}"), id)?, image);
            assert!(folder.load(&name, PageId::new(8)).is_err());
            let path = dir.path().join(SAVED_PAGES_FOLDER).join(&name);
            let mut bytes = fs::read(&path)?;
            assert_eq!(bytes[1000..2000] == [0; 1000], folder.cipher.is_none());
            bytes[100] ^= 1;
            fs::write(&path, bytes)?;
            assert!(folder.load(&name, id).is_err() && folder.load("..", id).is_err());
        }
        Ok(())
    }
}
