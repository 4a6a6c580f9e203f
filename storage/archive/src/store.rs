//! Reads and writes archive objects. They are compressed, checksummed, written once, and made durable before they get
//! their final name.
//!
//! ```text
//!  0  "RdArch", u16 version: 1, or 2 if encrypted
//!  8  u32 CRC-32C of the object's name and of all that follows
//! 12  the content, as one zstd frame; in version 2, encrypted under the master key and bound to the name
//! ```

mod compression;
mod conditional;
mod deletion;
mod downloads;
mod files;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use parking_lot::Mutex;
use redoubt_crypto::{KeyId, MasterKeys};
use redoubt_page::Lsn;
use redoubt_s3::Client;
use rustix::io::Errno;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

pub(crate) use self::compression::CompressedContent;
use crate::base_backup::BaseBackupContents;
use crate::catalog::ArchiveCatalog;
use crate::error::{ArchiveError, Result, damaged_object_error};
use crate::location::{Location, LocationKind};
use crate::merge;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::parallel::parallel_map;
use crate::s3;
pub(crate) use conditional::ObjectVersion;
pub use deletion::destroy_archive;

const MAGIC: &[u8; 8] = b"RdArch\x01\x00";
pub(crate) const ENCRYPTED_MAGIC: &[u8; 8] = b"RdArch\x02\x00";
/// The space that the archive leaves free on its file system, which the volume may share. Capped at a sixteenth of a
/// small file system.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// The staging folder that holds an object until it is durable.
const STAGING_FOLDER: &str = "incoming";
/// The name prefix of each volume's folder.
pub(crate) const VOLUME_PREFIX: &str = "volume-";
/// How long a long-running job retries a failing request before it gives up. This does not apply to the archiver, which
/// has its own retry loop.
const LONG_RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// Whether stores opened by this process retry requests for `LONG_RETRY_TIMEOUT`.
static USES_LONG_RETRIES: AtomicBool = AtomicBool::new(false);

/// From now on, makes this process retry each failed bucket request for up to ten minutes. Meant for a process that
/// runs one long job.
pub fn enable_long_retries() {
    USES_LONG_RETRIES.store(true, Ordering::Relaxed);
}

/// The object store for one volume's archive. All methods block.
#[derive(Clone)]
pub(crate) struct Store {
    objects: Arc<dyn ObjectStore>,
    prefix: ObjectPath,
    backend: Backend,
    pub(crate) location: Location,
    /// The merged log object that was read most recently. It is cached because it replaced many small log objects, and
    /// a read of any of those is served from it.
    last_merged_object: Arc<Mutex<Option<DecodedObject>>>,
    /// Master keys to use instead of the process's keys.
    keys: Option<Arc<MasterKeys>>,
    /// The directory in which objects downloaded from a bucket are cached.
    pub(crate) download_cache_directory: Option<PathBuf>,
    /// Whether files are dropped from the kernel's page cache after each use.
    evicts_from_page_cache: bool,
}

#[derive(Clone)]
enum Backend {
    Directory(PathBuf),
    Bucket(Client, &'static Runtime),
}

type DecodedObject = (ArchiveObjectName, Vec<u8>);

impl Store {
    pub(crate) fn open(location: Location) -> Result<Self> {
        let connect = || -> io::Result<(Arc<dyn ObjectStore>, _, _)> {
            Ok(match &location.0 {
                LocationKind::Directory(path) => (
                    Arc::new(LocalFileSystem::new_with_prefix(path)?),
                    ObjectPath::default(),
                    Backend::Directory(path.clone()),
                ),
                LocationKind::S3(bucket, prefix) => {
                    let client = bucket.client()?;
                    (client.default_store()?, prefix.clone(), Backend::Bucket(client, s3::runtime()?))
                }
            })
        };
        let (objects, prefix, backend) = connect().map_err(|error| location.store_error(error))?;
        let store = Self {
            objects,
            prefix,
            backend,
            location,
            last_merged_object: Arc::default(),
            keys: None,
            download_cache_directory: None,
            evicts_from_page_cache: false,
        };
        Ok(if USES_LONG_RETRIES.load(Ordering::Relaxed) { store.with_long_retries() } else { store })
    }

    fn with_long_retries(mut self) -> Self {
        if let Backend::Bucket(client, _) = &mut self.backend {
            let location = self.location.clone();
            *client = client.with_retry_timeout(LONG_RETRY_TIMEOUT, move |error| {
                tracing::warn!(
                    "{}; trying again for {} s",
                    location.store_error(error),
                    LONG_RETRY_TIMEOUT.as_secs()
                );
            });
        }
        self
    }

    /// Opens the store as a restore on a new machine would: with only the current master key, and no earlier ones.
    pub(crate) fn open_with_current_key(location: Location) -> Result<Self> {
        let keys = redoubt_crypto::is_encryption_enabled().then(MasterKeys::read_current).transpose();
        let keys = keys.map_err(|error| location.store_error(error))?.map(Arc::new);
        Ok(Self { keys, ..Self::open(location)?.with_long_retries().without_page_cache() })
    }

    /// Opens the store, or returns `None` if its directory does not exist.
    pub(crate) fn open_if_exists(location: Location) -> Result<Option<Self>> {
        let exists = location.directory().map_or(Ok(true), Path::try_exists);
        exists.map_err(|error| location.store_error(error))?.then(|| Self::open(location)).transpose()
    }

    /// Returns the store of the single volume archived at this location or in a subfolder of it.
    pub(crate) fn resolve_single_volume_store(self) -> Result<Self> {
        let mut folders = self.list_subfolders("")?;
        folders.retain(|name| name.starts_with(VOLUME_PREFIX));
        match folders.as_slice() {
            [] => Ok(self),
            [folder] => Self::open(self.location.join(folder)),
            _ => Err(self.location.store_error(format!(
                "it holds several volumes; add one of {} to the path",
                folders.join(", ")
            ))),
        }
    }

    /// Opens a volume's archive folder, creating it and its parent if they are missing. Higher directories are not
    /// created, because if a disk is not mounted, that could put the archive in the empty directory of its mount point.
    pub(crate) fn create(location: Location) -> Result<Self> {
        for directory in location.parent().directory().into_iter().chain(location.directory()) {
            make_directory(directory).map_err(|error| location.store_error(error))?;
        }
        Self::open(location)
    }

    /// If root created this folder inside another user's archive, makes that user the owner of the folder, its parent
    /// and these objects.
    pub(crate) fn chown_to_archive_owner(&self, archive: &Store, names: &[ArchiveObjectName]) -> Result<()> {
        let Some((folder, root)) = self.location.directory().zip(archive.location.directory()) else {
            return Ok(());
        };
        let within = names.iter().flat_map(|name| [name.to_string(), name.kind.folder().to_string()]);
        within
            .chain([STAGING_FOLDER, "..", "."].map(String::from))
            .map(|path| folder.join(path))
            .filter(|path| path.exists())
            .try_for_each(|path| chown_to_folder_owner(root, &path))
            .map_err(|error| self.location.store_error(error))
    }

    /// Removes the partial objects that earlier writers left in the staging folder.
    pub(crate) fn clear_staging_folder(&self) -> Result<()> {
        let Some(root) = self.location.directory() else { return Ok(()) };
        let files = staging_directory(root)
            .and_then(fs::read_dir)
            .map_err(|error| self.location.store_error(error))?;
        // Errors are ignored: a leftover file is harmless, and a deposed writer may be renaming it.
        files.flatten().for_each(|file| drop(fs::remove_file(file.path())));
        Ok(())
    }

    /// Returns the sorted names of a folder's subfolders. Some stores also list folders that have become empty.
    pub(crate) fn list_subfolders(&self, within: &str) -> Result<Vec<String>> {
        let listed = self
            .run_request(async || self.objects.list_with_delimiter(Some(&self.path(within))).await)?
            .common_prefixes;
        let mut names: Vec<_> = listed.iter().filter_map(ObjectPath::filename).map(String::from).collect();
        names.sort();
        Ok(names)
    }

    pub(crate) fn folder_has_objects(&self, folder: &str) -> Result<bool> {
        Ok(self.run_request(async || self.objects.list(Some(&self.path(folder))).try_next().await)?.is_some())
    }

    pub(crate) fn has_object(&self, name: &ArchiveObjectName) -> Result<bool> {
        match self.with_retries(async || self.objects.head(&self.path(&name.to_string())).await) {
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            found => found.map(|_| true).map_err(|error| self.location.store_error(error)),
        }
    }

    /// Lists all objects of an archive, including those that a writer uploaded after it had lost ownership of the
    /// folder.
    pub(crate) fn list(&self) -> Result<ArchiveCatalog> {
        self.list_objects_of_kinds(&[
            ObjectKind::BaseBackup,
            ObjectKind::PageImages,
            ObjectKind::RestorePoint,
            ObjectKind::Log,
            ObjectKind::MergedObjectTimes,
            ObjectKind::LogGapMarker,
            ObjectKind::ConfigFiles,
        ])
    }

    /// Builds the writer's catalog of all archive objects except log objects. It takes the names of page image objects
    /// from the base backups' manifests, and lists the object store only for newer ones. So it omits older image
    /// objects that are in no manifest.
    pub(crate) fn catalog_from_manifests(&self) -> Result<ArchiveCatalog> {
        let mut catalog = self.list_objects_of_kinds(&[
            ObjectKind::BaseBackup,
            ObjectKind::RestorePoint,
            ObjectKind::LogGapMarker,
            ObjectKind::ConfigFiles,
        ])?;
        let (bases, folder): (Vec<_>, _) = (
            catalog.names_of_kind(ObjectKind::BaseBackup).copied().collect(),
            ObjectKind::PageImages.folder(),
        );
        let named: Option<Vec<_>> = parallel_map(&bases, |base| self.get_json::<BaseBackupContents>(base))
            .map(|contents| contents.ok()?.objects)
            .collect();
        let Some((named, ArchiveObjectName { after_lsn: after, epoch, serial, .. })) =
            named.zip(bases.last())
        else {
            catalog.merge_from(self.list_objects_of_kinds(&[ObjectKind::PageImages])?);
            return Ok(catalog);
        };
        catalog.extend(named.into_iter().flatten());
        // A dot sorts just after the dash that the newest backup's image names have at this position.
        let offset = self.path(&format!("{folder}/{0:016X}-{0:016X}-{epoch}-{serial}.", after.get()));
        catalog.merge_from(
            self.collect_catalog(|| self.objects.list_with_offset(Some(&self.path(folder)), &offset))?,
        );
        Ok(catalog)
    }

    pub(crate) fn list_objects_of_kinds(&self, kinds: &[ObjectKind]) -> Result<ArchiveCatalog> {
        self.collect_catalog(|| {
            stream::iter(kinds).flat_map(|kind| self.objects.list(Some(&self.path(kind.folder()))))
        })
    }

    /// Lists the objects of one kind that start at or after `after`.
    pub(crate) fn list_from_lsn(&self, kind: ObjectKind, after: Lsn) -> Result<ArchiveCatalog> {
        self.list_limited(kind, after, usize::MAX)
    }

    /// Like `list_from_lsn`, but returns at most `limit` objects: the first ones, if the store lists in order.
    pub(crate) fn list_limited(&self, kind: ObjectKind, after: Lsn, limit: usize) -> Result<ArchiveCatalog> {
        let offset = self.path(&format!("{}/{:016X}", kind.folder(), after.get()));
        self.collect_catalog(|| {
            self.objects.list_with_offset(Some(&self.path(kind.folder())), &offset).take(limit)
        })
    }

    /// Copies these objects to another store: as hard links within one file system, by server-side copy within one
    /// bucket, and otherwise through this process.
    pub(crate) fn link_or_copy(&self, names: &[ArchiveObjectName], to: &Store) -> Result<()> {
        if let Some((from, to)) = self.location.directory().zip(to.location.directory()) {
            use io::ErrorKind::{CrossesDevices, PermissionDenied, TooManyLinks, Unsupported};
            match names
                .chunk_by(|a, b| a.kind == b.kind)
                .try_for_each(|names| files::hard_link_objects(names, from, to))
            {
                Err(error)
                    if matches!(
                        error.kind(),
                        CrossesDevices | PermissionDenied | TooManyLinks | Unsupported
                    ) => {}
                linked => return linked.map_err(|error| self.location.store_error(error)),
            }
        }
        let copy = |name: &ArchiveObjectName| match name.to_string() {
            path if Arc::ptr_eq(&self.objects, &to.objects) => {
                self.run_request(async || self.objects.copy(&self.path(&path), &to.path(&path)).await)
            }
            _ => {
                let object = self.read(name)?;
                verified_payload(name, &object)?;
                to.write(name, object).and_then(|()| to.flush_folder(name.kind))
            }
        };
        parallel_map(names, copy).collect()
    }

    /// Writes an object, and returns its stored size.
    pub(crate) fn put(&self, name: &ArchiveObjectName, content: &[u8]) -> Result<u64> {
        self.put_compressed(name, self.compress(name.kind, content)?)
    }

    /// Like [`Self::put`], for one of many objects. A crash may lose it until [`Self::flush_folder`] has returned.
    pub(crate) fn put_without_flushing_folder(
        &self,
        name: &ArchiveObjectName,
        content: &[u8],
    ) -> Result<u64> {
        self.write_compressed(name, self.compress(name.kind, content)?)
    }

    pub(crate) fn compress(&self, kind: ObjectKind, content: &[u8]) -> Result<CompressedContent> {
        compression::compress(kind, content)
            .map(CompressedContent)
            .map_err(|error| self.location.store_error(error))
    }

    pub(crate) fn put_compressed(&self, name: &ArchiveObjectName, content: CompressedContent) -> Result<u64> {
        let object_bytes = self.write_compressed(name, content)?;
        self.flush_folder(name.kind).map(|()| object_bytes)
    }

    fn write_compressed(
        &self,
        name: &ArchiveObjectName,
        CompressedContent(packed): CompressedContent,
    ) -> Result<u64> {
        let path = name.to_string();
        let (magic, stored) = match redoubt_crypto::is_encryption_enabled() {
            true => (ENCRYPTED_MAGIC, self.keys()?.encrypt(path.as_bytes(), &packed)),
            false => (MAGIC, packed),
        };
        let object = [magic, &checksum(&path, &stored)[..], &stored].concat();
        let object_bytes = object.len() as u64;
        self.write(name, object).map(|()| object_bytes)
    }

    pub(crate) fn put_json(&self, name: &ArchiveObjectName, content: &impl Serialize) -> Result<u64> {
        self.put(name, &serde_json::to_vec(content).expect("texts and numbers are JSON"))
    }

    /// Reads an object's content. A log object that has been merged since it was listed is extracted from the merged
    /// object.
    pub(crate) fn get(&self, name: &ArchiveObjectName) -> Result<Vec<u8>> {
        let error = match self.read_and_decode(name) {
            Err(error @ ArchiveError::Damaged { .. }) if name.kind == ObjectKind::Log => error,
            content => return content,
        };
        let mut merged = self.last_merged_object.lock();
        if merged.as_ref().is_none_or(|(merged, _)| !merged.supersedes(name)) {
            let found = self
                .list_objects_of_kinds(&[ObjectKind::Log])?
                .names()
                .copied()
                .filter(|log| log.supersedes(name))
                .max_by_key(ArchiveObjectName::merge_level);
            *merged = found
                .map(|found| self.read_and_decode(&found).map(|content| (found, content)))
                .transpose()?;
        }
        merged
            .as_ref()
            .map_or(Err(error), |(merged, content)| merge::extract_original_log_object(merged, content, name))
    }

    fn read_and_decode(&self, name: &ArchiveObjectName) -> Result<Vec<u8>> {
        let object = self.read(name)?;
        let stored = verified_payload(name, &object)?;
        let decrypt = || {
            self.keys()?
                .decrypt(name.to_string().as_bytes(), stored)
                .map_err(|error| self.location.store_error(format!("{name}: {error}")))
        };
        let decrypted = object.starts_with(ENCRYPTED_MAGIC).then(decrypt).transpose()?;
        let packed = decrypted.as_deref().unwrap_or(stored);
        compression::decompress(name.kind, packed).map_err(|error| damaged_object_error(name, error))
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, name: &ArchiveObjectName) -> Result<T> {
        serde_json::from_slice(&self.get(name)?).map_err(|error| damaged_object_error(name, error))
    }

    /// Deletes the objects in the order given, finishing one kind before starting the next.
    pub(crate) fn delete(&self, names: &[ArchiveObjectName]) -> Result<()> {
        for names in names.chunk_by(|a, b| a.kind == b.kind) {
            let paths: Vec<_> = names.iter().map(|name| Ok(self.path(&name.to_string()))).collect();
            let deleted =
                self.objects.delete_stream(stream::iter(paths).boxed()).map(|deleted| match deleted {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                    Err(error) => Err(error),
                });
            self.block_on(deleted.try_collect::<()>()).map_err(|error| self.location.store_error(error))?;
        }
        Ok(())
    }

    /// Deletes all objects of an archive, starting with the manifests.
    pub(crate) fn destroy(&self) -> Result<()> {
        self.delete(&self.list()?.names().copied().collect::<Vec<_>>())?;
        self.location
            .directory()
            .map_or(Ok(()), fs::remove_dir_all)
            .map_err(|error| self.location.store_error(error))
    }

    pub(crate) fn is_encrypted(&self, name: &ArchiveObjectName) -> Result<bool> {
        Ok(self.read(name)?.starts_with(ENCRYPTED_MAGIC))
    }

    /// Whether an object is encrypted with the key that a new object would use, or is unencrypted when encryption is
    /// off.
    pub(crate) fn uses_current_key(&self, name: &ArchiveObjectName) -> Result<bool> {
        let object = self.read(name)?;
        let used = KeyId::from_ciphertext(verified_payload(name, &object)?)
            .filter(|_| object.starts_with(ENCRYPTED_MAGIC));
        Ok(used == self.current_key()?)
    }

    /// The key that encrypts new objects.
    pub(crate) fn current_key(&self) -> Result<Option<KeyId>> {
        Ok(redoubt_crypto::is_encryption_enabled()
            .then(|| self.keys())
            .transpose()?
            .map(|keys| keys.current_key_id()))
    }

    fn keys(&self) -> Result<Arc<MasterKeys>> {
        self.keys.clone().map_or_else(MasterKeys::get, Ok).map_err(|error| self.location.store_error(error))
    }

    fn write(&self, name: &ArchiveObjectName, object: Vec<u8>) -> Result<()> {
        let path = self.path(&name.to_string());
        let root = match &self.backend {
            Backend::Directory(root) => root,
            Backend::Bucket(client, _) => {
                let payload = PutPayload::from(object);
                return self
                    .run_request(async || client.put(&path, &payload, &PutMode::Overwrite).await)
                    .map(drop);
            }
        };
        let write = || -> io::Result<()> {
            let folder = root.join(name.kind.folder());
            // The object store library would recreate a missing root directory, hiding the loss of everything else.
            make_directory(&folder)?;
            if matches!(name.kind, ObjectKind::Hold | ObjectKind::CloneLocation) {
                chown_to_folder_owner(root, &folder)?;
            }
            check_free_space(root)?;
            // The object store library never flushes.
            let staged = ObjectPath::from(format!("{STAGING_FOLDER}/{}", path.as_ref().replace('/', "-")));
            self.block_on(self.objects.put(&staged, object.into()))?;
            self.flush_file(&root.join(staged.as_ref()))?;
            Ok(self.block_on(self.objects.rename(&staged, &path))?)
        };
        write().map_err(|error| self.location.store_error(error))
    }

    fn read(&self, name: &ArchiveObjectName) -> Result<Vec<u8>> {
        let path = name.to_string();
        let read = match &self.backend {
            // Read the file directly: a clone's session threads call this, and on them the library would hand the work
            // to the server's runtime.
            Backend::Directory(root) => self.read_file(&root.join(path)),
            Backend::Bucket(client, _) => self.download(client, name).map_err(io::Error::from),
        };
        read.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => damaged_object_error(name, "it is missing"),
            // A bad sector, or a file system checksum failure.
            _ if matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN)) => {
                damaged_object_error(name, error)
            }
            _ => self.location.store_error(format!("{name}: {error}")),
        })
    }

    fn collect_catalog<S: stream::Stream<Item = object_store::Result<ObjectMeta>>>(
        &self,
        objects: impl Fn() -> S,
    ) -> Result<ArchiveCatalog> {
        let ours = |object: ObjectMeta| {
            let path = object.location.as_ref().strip_prefix(self.prefix.as_ref())?;
            Some((ArchiveObjectName::parse(path.trim_start_matches('/'))?, object.size))
        };
        self.run_request(async || {
            objects().try_filter_map(|object| std::future::ready(Ok(ours(object)))).try_collect().await
        })
    }

    fn path(&self, within: &str) -> ObjectPath {
        self.prefix.parts().chain(ObjectPath::from(within).parts()).collect()
    }

    fn run_request<T>(&self, request: impl AsyncFn() -> object_store::Result<T>) -> Result<T> {
        self.with_retries(request).map_err(|error| self.location.store_error(error))
    }

    /// Performs an idempotent request, with retries if the store is a bucket.
    fn with_retries<T>(&self, request: impl AsyncFn() -> object_store::Result<T>) -> object_store::Result<T> {
        match &self.backend {
            Backend::Bucket(client, _) => self.block_on(client.with_retries(|| request())),
            Backend::Directory(_) => self.block_on(request()),
        }
    }

    fn block_on<T>(&self, request: impl Future<Output = T>) -> T {
        match self.backend {
            Backend::Bucket(_, runtime) => runtime.block_on(request),
            Backend::Directory(_) => redoubt_io::block_on(request),
        }
    }
}

/// Verifies an object's header and checksum, and returns its payload.
fn verified_payload<'a>(name: &ArchiveObjectName, object: &'a [u8]) -> Result<&'a [u8]> {
    let framed = object
        .strip_prefix(MAGIC)
        .or(object.strip_prefix(ENCRYPTED_MAGIC))
        .and_then(<[u8]>::split_first_chunk);
    let (sum, packed) =
        framed.ok_or_else(|| damaged_object_error(name, "its header has an unknown format"))?;
    if *sum != checksum(&name.to_string(), packed) {
        return Err(damaged_object_error(name, "its checksum is wrong"));
    }
    Ok(packed)
}

fn staging_directory(root: &Path) -> io::Result<PathBuf> {
    make_directory(&root.join(STAGING_FOLDER))?;
    chown_to_folder_owner(root, &root.join(STAGING_FOLDER)).map(|()| root.join(STAGING_FOLDER))
}

/// When running as root, gives `path` the same owner as `folder`. If root starts a copy of a cluster, the copy writes
/// to the original cluster's archive folder. Its files must not lock out the user who runs the original.
fn chown_to_folder_owner(folder: &Path, path: &Path) -> io::Result<()> {
    let folder = folder.metadata()?;
    if rustix::process::geteuid().is_root() && folder.uid() != path.symlink_metadata()?.uid() {
        std::os::unix::fs::lchown(path, Some(folder.uid()), Some(folder.gid()))?;
    }
    Ok(())
}

pub(crate) fn check_free_space(directory: &Path) -> io::Result<()> {
    if free_space_shortfall_bytes(directory, 0)? > 0 {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "its file system is nearly full"));
    }
    Ok(())
}

/// Returns how many bytes must be freed on a directory's file system so that `needed_bytes` can be written while
/// leaving the reserved space free.
///
/// # Errors
/// When the file system's free space cannot be queried.
pub fn free_space_shortfall_bytes(directory: &Path, needed_bytes: u64) -> io::Result<u64> {
    let space = rustix::fs::statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    let wanted_bytes = needed_bytes.saturating_add(MIN_FREE_BYTES.min(bytes(space.f_blocks) / 16));
    // Some file systems do not report a size.
    Ok(if space.f_blocks == 0 { 0 } else { wanted_bytes.saturating_sub(bytes(space.f_bavail)) })
}

fn checksum(path: &str, packed: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(path.as_bytes()), packed).to_le_bytes()
}

/// Durably creates a directory with mode 0700, unless it exists.
fn make_directory(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Ok(()) => File::open(directory.join(".."))?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}
