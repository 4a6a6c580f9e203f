//! Locates the source checkout.

use std::path::{Path, PathBuf};

/// Resolves a path relative to the checkout in which this program runs or, failing that, the checkout in which it was
/// built. The two differ when a build is reused.
pub fn project_path(path: impl AsRef<Path>) -> PathBuf {
    let (current, built) =
        (std::env::current_dir().unwrap_or_default(), Path::new(env!("CARGO_MANIFEST_DIR")));
    let root =
        current.ancestors().chain(built.parent()).find(|dir| dir.join("conformance/Cargo.toml").exists());
    root.expect("this program runs in a checkout of Redoubt").join(path)
}
