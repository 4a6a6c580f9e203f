//! Runs `redoubt ctl check` as the last step of a test, to verify that indexes and constraints are consistent with the
//! rows. `TestServer::check_integrity` does the same for a `TestServer`.

use crate::server::{Server, redoubt_binary};
use std::path::Path;
use std::process::Command;

/// Checks the objects that `options` select in the cluster running in `dir`. Other sessions may keep running, but the
/// check waits for any that holds an exclusive table lock.
///
/// # Errors
/// Returns the output of `binary` if something is corrupt or could not be checked.
pub fn check_integrity(binary: &Path, dir: &Path, options: &[String]) -> Result<(), String> {
    let mut command = Command::new(binary);
    command.args(["ctl", "check", "-D"]).arg(dir).args(options);
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("ctl check:\n{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat())))
}

/// Fails the test unless all databases of the cluster running in `dir` pass the integrity check.
#[track_caller]
pub fn assert_integrity(dir: &Path) {
    if let Err(report) = check_integrity(&redoubt_binary(), dir, &[]) {
        panic!("{}: {report}", dir.display());
    }
}

impl Server {
    /// Calls [`assert_integrity`] on the server's directory.
    #[track_caller]
    pub fn assert_integrity(&self) {
        assert_integrity(&self.dir);
    }
}
