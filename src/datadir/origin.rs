//! The `origin` subdirectory of a clone or a standby. It holds the base image taken from an archive, which provides the
//! pages that have not been modified since.

use redoubt_archive::BaseImage;
use std::path::Path;

pub(crate) const BASE_IMAGE_DIR: &str = "origin";

/// Releases any retention hold that an unfinished clone or standby has on its parent's archive. Called before its
/// directory is removed.
pub(super) fn release_unfinished_clone_hold(dir: &Path) {
    if let Err(error) = BaseImage::release_hold_of_abandoned_image(&dir.join(BASE_IMAGE_DIR)) {
        tracing::warn!(%error, "could not release the hold of an unfinished clone; redoubt ctl backup list shows it");
    }
}
