//! `redoubt ctl check` as the last step of a test: whatever it has done, indexes and constraints agree with the rows.
//! A `Target` has the same as a method, `Target::check_integrity`.

use crate::server::{Server, redoubt_binary};
use std::path::Path;
use std::process::Command;

/// Checks what `options` select of the cluster that runs in `dir`. Other sessions may go on, but the check waits for
/// one that holds a table exclusively.
///
/// # Errors
/// What `binary` has printed, if something is damaged or could not be checked.
pub fn check_integrity(binary: &Path, dir: &Path, options: &[String]) -> Result<(), String> {
    let mut command = Command::new(binary);
    command.args(["ctl", "check", "-D"]).arg(dir).args(options);
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("ctl check:\n{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat())))
}

/// Fails the test unless all databases of the cluster that runs in `dir` are sound.
#[track_caller]
pub fn assert_integrity(dir: &Path) {
    if let Err(report) = check_integrity(&redoubt_binary(), dir, &[]) {
        panic!("{}: {report}", dir.display());
    }
}

impl Server {
    /// [`assert_integrity`] of its directory.
    #[track_caller]
    pub fn assert_integrity(&self) {
        assert_integrity(&self.dir);
    }
}
