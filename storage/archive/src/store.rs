//! Objects in a store: packed, checksummed, written once, and durable before they have their name.
//!
//! ```text
//!  0  "RdArch", u16 version
//!  8  u32 CRC-32C of the object's name and of all that follows
//! 12  the content, as one zstd frame
//! ```

use std::fmt::{self, Display};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use redoubt_io::block_on;
use serde::de::DeserializeOwned;

use crate::catalog::Catalog;
use crate::error::{ArchiveError, Result, damaged};
use crate::name::{FOLDERS, Name};

const MAGIC: &[u8; 8] = b"RdArch\x01\x00";
const MAX_CONTENT_BYTES: u64 = 64 << 20;
/// Left free on the file system, which may be the volume's as well; of a small one, a sixteenth.
const RESERVE_BYTES: u64 = 256 << 20;
/// Where an object is until it is durable.
const INCOMING: &str = "incoming";
/// What the name of each volume's folder begins with.
pub(crate) const VOLUME_PREFIX: &str = "volume-";

/// Where archives are: a folder for each volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location(PathBuf);

impl Location {
    /// A directory, absolute or within `home`, or a `file://` URL.
    ///
    /// # Errors
    /// For any other URL.
    pub fn parse(text: &str, home: &Path) -> std::result::Result<Self, String> {
        match text.split_once("://") {
            None if text.is_empty() => Err("the archive's location is empty".into()),
            None => Ok(Self(home.join(text))),
            Some(("file", path)) if path.starts_with('/') => Ok(Self(path.into())),
            Some(("file", _)) => Err(format!("\"{text}\" has no absolute path")),
            Some((scheme, _)) => {
                Err(format!("an archive at {scheme}:// is not supported yet; use a directory"))
            }
        }
    }

    pub(crate) fn join(&self, folder: &str) -> Self {
        Self(self.0.join(folder))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// The names of what is here, in order.
    pub(crate) fn folders(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.0)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    /// The one volume's archive that is here, or in a folder here.
    pub(crate) fn only_volume(&self) -> Result<Self> {
        let mut folders = self.folders().map_err(|error| self.failed(error))?;
        folders.retain(|name| name.starts_with(VOLUME_PREFIX));
        match folders.as_slice() {
            [] => Ok(self.clone()),
            [folder] => Ok(self.join(folder)),
            _ => Err(self
                .failed(format!("it holds several volumes; add one of {} to the path", folders.join(", ")))),
        }
    }

    pub(crate) fn failed(&self, reason: impl Display) -> ArchiveError {
        ArchiveError::Store { place: self.to_string(), reason: reason.to_string() }
    }
}

impl Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// One volume's objects. Every call blocks.
pub(crate) struct Store {
    objects: LocalFileSystem,
    pub(crate) location: Location,
}

impl Store {
    pub(crate) fn open(location: Location) -> Result<Self> {
        let objects =
            LocalFileSystem::new_with_prefix(&location.0).map_err(|error| location.failed(error))?;
        Ok(Self { objects, location })
    }

    /// Opens a volume's folder, which is made if it is missing. So is the folder of all volumes, but nothing above it: that
    /// would put the archive below a mount point whose disk is away.
    pub(crate) fn create(location: Location) -> Result<Self> {
        for directory in location.0.parent().into_iter().chain([&*location.0]) {
            make_directory(directory).map_err(|error| location.failed(error))?;
        }
        Self::open(location)
    }

    /// Removes what earlier writers were writing when they ended.
    pub(crate) fn clear_incoming(&self) -> Result<()> {
        match fs::remove_dir_all(self.location.0.join(INCOMING)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.location.failed(error)),
            _ => Ok(()),
        }
    }

    pub(crate) fn list(&self) -> Result<Catalog> {
        let ours = |object: ObjectMeta| {
            std::future::ready(Ok(Name::parse(object.location.as_ref()).map(|name| (name, object.size))))
        };
        let objects = stream::iter(FOLDERS).flat_map(|(_, folder)| self.objects.list(Some(&folder.into())));
        block_on(objects.try_filter_map(ours).try_collect()).map_err(|error| self.location.failed(error))
    }

    /// Gives objects a second name, in another store on the same file system.
    pub(crate) fn link(&self, names: &[Name], to: &Store) -> Result<()> {
        let link = |names: &[Name]| {
            let folder = to.location.0.join(FOLDERS[names[0].kind as usize].1);
            make_directory(&folder)?;
            for path in names.iter().map(Name::to_string) {
                fs::hard_link(self.location.0.join(&path), to.location.0.join(&path))?;
            }
            File::open(folder)?.sync_all()
        };
        names
            .chunk_by(|a, b| a.kind == b.kind)
            .try_for_each(link)
            .map_err(|error| self.location.failed(error))
    }

    /// Returns how many bytes the object has.
    pub(crate) fn put(&self, name: &Name, content: &[u8]) -> Result<u64> {
        let (root, path) = (&self.location.0, name.to_string());
        let write = || -> io::Result<u64> {
            let packed = zstd::bulk::compress(content, 1)?;
            let object = [MAGIC, &checksum(&path, &packed)[..], &packed].concat();
            let (object_bytes, place) = (object.len() as u64, root.join(&path));
            let folder = place.parent().unwrap_or(root);
            // The store would make a root that has gone, and nobody would notice that all else is missing.
            make_directory(folder)?;
            check_room(root)?;
            // The store flushes nothing by itself.
            let staged = ObjectPath::from(format!("{INCOMING}/{}", path.replace('/', "-")));
            block_on(self.objects.put(&staged, object.into()))?;
            File::open(root.join(staged.as_ref()))?.sync_all()?;
            block_on(self.objects.rename(&staged, &path.as_str().into()))?;
            File::open(folder)?.sync_all()?;
            Ok(object_bytes)
        };
        write().map_err(|error| self.location.failed(error))
    }

    pub(crate) fn get(&self, name: &Name) -> Result<Vec<u8>> {
        let path = name.to_string();
        let object = match block_on(async { self.objects.get(&path.as_str().into()).await?.bytes().await }) {
            Ok(object) => object,
            Err(object_store::Error::NotFound { .. }) => return Err(damaged(name, "it is missing")),
            Err(error) => return Err(self.location.failed(format!("{name}: {error}"))),
        };
        let framed = object.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk);
        let (sum, packed) = framed.ok_or_else(|| damaged(name, "its header is of no known format"))?;
        if *sum != checksum(&path, packed) {
            return Err(damaged(name, "its checksum is wrong"));
        }
        let content_bytes = zstd::zstd_safe::get_frame_content_size(packed).ok().flatten().unwrap_or(0);
        zstd::bulk::decompress(packed, content_bytes.min(MAX_CONTENT_BYTES) as usize)
            .map_err(|error| damaged(name, error))
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, name: &Name) -> Result<T> {
        serde_json::from_slice(&self.get(name)?).map_err(|error| damaged(name, error))
    }

    pub(crate) fn delete(&self, name: &Name) -> Result<()> {
        match block_on(self.objects.delete(&name.to_string().into())) {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.location.failed(error)),
        }
    }
}

fn check_room(directory: &Path) -> io::Result<()> {
    let space = rustix::fs::statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    if bytes(space.f_bavail) < RESERVE_BYTES.min(bytes(space.f_blocks) / 16) {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "its file system is nearly full"));
    }
    Ok(())
}

fn checksum(path: &str, packed: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(path.as_bytes()), packed).to_le_bytes()
}

/// Makes a directory durably, for its owner alone, unless it is there.
fn make_directory(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Ok(()) => File::open(directory.join(".."))?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}
