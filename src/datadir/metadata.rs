//! Opens a directory's metadata store (etcd, Kubernetes or `DIR/meta/`), and this member's local copy of it in
//! `DIR/meta-copy/`.

use crate::datadir::joining::Machine;
use crate::datadir::registry::{REGISTRY_KEY, Registry};
use crate::datadir::topology::Topology;
use crate::error::{Context, Result};
use parking_lot::Mutex;
use redoubt_client::{MIRRORED_KEYS, MetadataError, MetadataStore, MirroredMetadata, ValueWithRevision};
use redoubt_embedded::SharedFileMetadata;
use redoubt_metadata::RemoteStore;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) const STORE_FOLDER: &str = "meta";
pub(crate) const LOCAL_COPY_FOLDER: &str = "meta-copy";
/// How often to check again that the metadata store contains this cluster's registry of members. Once this time has
/// passed, the next access to any other key repeats the check.
const REGISTRY_CHECK_TTL: Duration = Duration::from_millis(500);

/// Opens the metadata store of the cluster that a directory belongs to, in any topology.
pub(crate) fn open(dir: &Path) -> Result<MirroredMetadata> {
    open_with_machine(dir, Machine::read(dir)?.as_ref())
}

/// Like [`open`], for a caller that already knows whether the directory has joined a multi-machine cluster.
pub(super) fn open_with_machine(dir: &Path, machine: Option<&Machine>) -> Result<MirroredMetadata> {
    match machine {
        Some(machine) => machine.open_store(),
        None => with_local_copy(dir, open_file_store(&dir.join(STORE_FOLDER))?),
    }
}

/// Checks that the metadata store accepts writes; a full store still serves reads. Call this before stopping a writer,
/// because appointing its successor needs a write.
pub(crate) fn check_writable(store: &dyn MetadataStore) -> Result<()> {
    const PROBE_KEY: &str = "probe";
    match store.compare_and_set(PROBE_KEY, store.read(PROBE_KEY)?.map(|stored| stored.revision), b"written") {
        Ok(_) | Err(MetadataError::Conflict) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn with_local_copy(dir: &Path, store: impl MetadataStore + 'static) -> Result<MirroredMetadata> {
    let folder = dir.join(LOCAL_COPY_FOLDER);
    let copy = open_file_store(&folder)?;
    for key in MIRRORED_KEYS.iter().filter(|key| matches!(copy.read(key), Err(MetadataError::Damaged(_)))) {
        // The next read of this key copies it again.
        let _removed_by_another = fs::remove_file(folder.join("metadata").join(key));
    }
    Ok(MirroredMetadata::new(Box::new(store), Box::new(copy)))
}

fn open_file_store(folder: &Path) -> Result<SharedFileMetadata> {
    let private = |store| fs::set_permissions(folder, PermissionsExt::from_mode(0o700)).map(|()| store);
    SharedFileMetadata::open(folder)
        .and_then(private)
        .context(format!("metadata in \"{}\"", folder.display()))
}

/// Writes a member's local copy of the metadata back to a metadata store that has lost its data. With `url`, the member
/// uses the store at that URL from now on. Other members then add any newer records that they have, and the writer adds
/// the volume layout.
pub(crate) fn rebuild_store(dir: &Path, url: Option<&str>) -> Result<()> {
    match Topology::detect(dir)? {
        Topology::MultiMachine(machine) => {
            let machine = machine.with_metadata_url(url);
            restore_registry(&machine.connect()?, dir)?;
            machine.write()?;
        }
        _ if url.is_some() => return Err("--metadata is for a cluster made with redoubt cluster init".into()),
        _ => {}
    }
    Ok(open(dir)?.synchronize()?)
}

fn restore_registry(ClusterStore { remote, url, cluster_id, .. }: &ClusterStore, dir: &Path) -> Result<()> {
    loop {
        let stored = remote.read(REGISTRY_KEY)?;
        match stored.as_ref().and_then(|stored| Registry::decode(&stored.value).ok()) {
            Some(registry) if registry.cluster == *cluster_id => return Ok(()),
            Some(registry) if registry.has_had_members() => {
                return Err(format!("{url} holds another cluster").into());
            }
            // The store is empty or damaged, or someone has run `cluster init` on it first.
            _ => {}
        }
        let copied = open_file_store(&dir.join(LOCAL_COPY_FOLDER))?.read(REGISTRY_KEY)?;
        let copied =
            copied.ok_or("this member has no copy of the metadata; use another member's directory")?;
        match remote.compare_and_set(REGISTRY_KEY, stored.map(|stored| stored.revision), &copied.value) {
            Ok(_) | Err(MetadataError::Conflict) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// A remote metadata store that counts as unavailable while this cluster's member registry is missing from it. Members
/// never refill an empty store automatically, because the real store may still exist elsewhere.
#[derive(Clone)]
pub(crate) struct ClusterStore {
    remote: Arc<RemoteStore>,
    url: String,
    cluster_id: u64,
    registry_checked_at: Arc<Mutex<Option<Instant>>>,
}

impl ClusterStore {
    pub(super) fn new(remote: RemoteStore, url: &str, cluster_id: u64) -> Self {
        Self { remote: Arc::new(remote), url: url.into(), cluster_id, registry_checked_at: Arc::default() }
    }

    /// Checks that the metadata store accepts writes. Unlike [`check_writable`], it adds no revision to the store's
    /// history.
    pub(crate) fn probe_writable(&self) -> Result<(), MetadataError> {
        self.check_registry(true).and_then(|()| self.remote.check_writable())
    }

    pub(super) fn servers(&self) -> &[String] {
        self.remote.servers()
    }

    /// Returns a number that changes whenever any key in the metadata store changes. Returns `None` for etcd, for which
    /// it is not available.
    pub(super) fn store_change_version(&self) -> Option<u64> {
        match &*self.remote {
            RemoteStore::Kubernetes(kubernetes) => kubernetes.last_seen_write_id(),
            RemoteStore::Etcd(_) => None,
        }
    }

    fn read_registry(&self) -> Result<ValueWithRevision, MetadataError> {
        self.require_cluster_registry(self.remote.read(REGISTRY_KEY)?)
    }

    fn require_cluster_registry(
        &self,
        found: Option<ValueWithRevision>,
    ) -> Result<ValueWithRevision, MetadataError> {
        let is_own = |found: &ValueWithRevision| {
            Registry::decode(&found.value).is_ok_and(|found| found.cluster == self.cluster_id)
        };
        let found = found.filter(is_own);
        *self.registry_checked_at.lock() = found.as_ref().map(|_| Instant::now());
        found.ok_or_else(|| {
            let advice = "if it has lost its data, run redoubt cluster rebuild";
            MetadataError::Failed(format!("{} does not hold this cluster; {advice}", self.url))
        })
    }

    fn check_registry(&self, is_suspect: bool) -> Result<(), MetadataError> {
        let is_recent = self.registry_checked_at.lock().is_some_and(|at| at.elapsed() < REGISTRY_CHECK_TTL);
        if is_recent && !is_suspect { Ok(()) } else { self.read_registry().map(drop) }
    }
}

impl MetadataStore for ClusterStore {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        if key == REGISTRY_KEY {
            return self.read_registry().map(Some);
        }
        if let RemoteStore::Kubernetes(kubernetes) = &*self.remote {
            // One request returns both the registry and the key.
            let mut found = kubernetes.read_range(&[REGISTRY_KEY.into(), key.into()])?.into_iter();
            return self.require_cluster_registry(found.next().flatten()).map(|_| found.next().flatten());
        }
        let found = self.remote.read(key)?;
        // A missing mirrored key is checked against the local copy instead.
        self.check_registry(found.is_none() && !MIRRORED_KEYS.contains(&key)).map(|()| found)
    }

    fn read_range(&self, keys: &[String]) -> Result<Vec<Option<ValueWithRevision>>, MetadataError> {
        let found = self.remote.read_range(keys)?;
        self.check_registry(found.contains(&None)).map(|()| found)
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        self.check_registry(expected.is_none())?;
        self.remote.compare_and_set(key, expected, value)
    }
}
