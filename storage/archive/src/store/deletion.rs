//! Deleting a whole archive.

use futures_util::{StreamExt, TryStreamExt};

use super::{Store, VOLUME_PREFIX};
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::{holds, snapshot};

/// Deletes the archive of the single volume at a location or in a subfolder of it, including its snapshots, and leaves
/// everything else alone. Returns whether there was an archive. Can be repeated after an interruption.
///
/// # Errors
/// When a clone has a retention hold on the archive, `is_clone_snapshot` is true for a snapshot's name, there are
/// several volumes, or the store fails.
pub fn destroy_archive(location: Location, is_clone_snapshot: impl Fn(&str) -> bool) -> Result<bool> {
    let found = Store::open_if_exists(location)?.map(Store::resolve_single_volume_store).transpose()?;
    let Some(store) = found.filter(Store::is_volume_folder) else { return Ok(false) };
    ensure_no_holds(&store)?;
    for name in store.list_subfolders(snapshot::SNAPSHOTS_FOLDER)? {
        let kept = Store::open(store.location.join(snapshot::SNAPSHOTS_FOLDER).join(&name))?;
        ensure_no_holds(&kept)?;
        if is_clone_snapshot(&name) && kept.folder_has_objects("")? {
            return Err(ArchiveError::Unsatisfiable(format!(
                "a clone needs snapshot \"{name}\"; detach that clone, or drop the snapshot if the clone is gone"
            )));
        }
    }
    let had_objects = store.folder_has_objects("")?;
    store.destroy()?;
    if store.location.directory().is_none() {
        let rest = || store.objects.list(Some(&store.prefix)).map_ok(|object| object.location).boxed();
        store.run_request(async || {
            store.objects.delete_stream(rest()).map_ok(drop).try_collect::<()>().await
        })?;
    }
    Ok(had_objects)
}

fn ensure_no_holds(store: &Store) -> Result<()> {
    holds::delete_expired_holds(store)?.first().map_or(Ok(()), |hold| {
        Err(ArchiveError::Unsatisfiable(format!(
            "a clone still reads from the archive; start and detach that, or delete it and run: redoubt ctl backup release {}",
            hold.time.0
        )))
    })
}

impl Store {
    /// Whether the folder's name has exactly the form that the archiver gives to a volume's folder. A merely similar
    /// name, such as `volume-1`, could belong to anything.
    fn is_volume_folder(&self) -> bool {
        let name =
            self.location.directory().map_or(self.prefix.filename(), |path| path.file_name()?.to_str());
        name.and_then(|name| name.strip_prefix(VOLUME_PREFIX))
            .is_some_and(|id| id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit()))
    }
}
