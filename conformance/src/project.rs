//! Where the checkout is.

use std::path::{Path, PathBuf};

/// A path in the checkout that this program runs in, or else in the one that it was built from. They differ when a
/// build is reused.
pub fn project_path(path: impl AsRef<Path>) -> PathBuf {
    let (current, built) =
        (std::env::current_dir().unwrap_or_default(), Path::new(env!("CARGO_MANIFEST_DIR")));
    let root =
        current.ancestors().chain(built.parent()).find(|dir| dir.join("conformance/Cargo.toml").exists());
    root.expect("this program runs in a checkout of Redoubt").join(path)
}
