//! Data directories written by earlier releases and archived by `conformance/upgrade/make`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Returns the path of an archived data directory.
pub fn old_directory(name: &str) -> PathBuf {
    crate::project_path(format!("conformance/upgrade/{name}.tar.zst"))
}

/// Unpacks a `.tar.zst` into a directory, passing `options` to tar.
pub fn unpack(packed: &Path, into: &Path, options: &[&str]) -> io::Result<()> {
    let packed = File::open(packed)?;
    fs::create_dir_all(into)?;
    let mut tar = Command::new("tar").arg("-xC").arg(into).args(options).stdin(Stdio::piped()).spawn()?;
    let copied = zstd::stream::copy_decode(packed, tar.stdin.take().expect("a pipe"));
    if tar.wait()?.success() { copied } else { Err(io::Error::other("tar has failed")) }
}
