//! The archive, and the operations that use it: restore, clone and backtrack.

pub(crate) mod archiving;
pub(crate) mod backtrack;
pub(crate) mod branch;
pub(crate) mod cloning;
pub(crate) mod location;
pub(crate) mod offline;
pub(crate) mod reservation;
pub(crate) mod restore;
pub(crate) mod restore_test;
pub(crate) mod salvage;

use redoubt_client::{MetadataError, MetadataStore};

/// Updates a JSON value in the metadata store and returns the new value. A missing key reads as the default, and an
/// unchanged value is not written.
pub(crate) fn update_json<T, E>(
    metadata: &dyn MetadataStore,
    key: &str,
    change: impl Fn(&mut T) -> Result<(), E>,
) -> Result<T, E>
where
    T: Clone + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned,
    E: From<MetadataError>,
{
    let damaged = |error| MetadataError::Damaged(format!("{key}: {error}"));
    loop {
        let stored = metadata.read(key)?;
        let before = stored.as_ref().map(|stored| serde_json::from_slice(&stored.value));
        let before: T = before.transpose().map_err(damaged)?.unwrap_or_default();
        let mut after = before.clone();
        change(&mut after)?;
        let (revision, value) =
            (stored.map(|stored| stored.revision), serde_json::to_vec(&after).map_err(damaged)?);
        match (after != before).then(|| metadata.compare_and_set(key, revision, &value)) {
            None | Some(Ok(_)) => return Ok(after),
            Some(Err(MetadataError::Conflict)) => {}
            Some(Err(error)) => return Err(error.into()),
        }
    }
}
