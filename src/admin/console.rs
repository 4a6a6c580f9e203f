//! The requests of the console.

use crate::admin::status::Status;
use crate::error::{Context, Result};
use redoubt_console::Operation;
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs `redoubt ctl` in a process of its own: a failover outlives this instance, and a clone opens a second volume.
pub(super) fn operate(directory: &Path, operation: &Operation) -> Result<Value> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("ctl").stdin(Stdio::null());
    let place = ["-D".as_ref(), directory.as_os_str()];
    match operation {
        Operation::Status => return Ok(serde_json::to_value(Status::of(directory)?)?),
        Operation::Backups => command.args(["backup", "list", "--json"]).args(place),
        Operation::Failover { to } => command.args(["failover", &format!("--to={to}")]).args(place),
        Operation::Snapshot { name } => {
            command.args(["snapshot", "create", "--json"]).args(place).args(["--", name])
        }
        Operation::Clone { directory } if Path::new(directory).is_relative() => {
            return Err("the clone's directory must be an absolute path".into());
        }
        Operation::Clone { directory } => {
            command.args(["clone", "--json"]).args(place).args(["--", directory])
        }
    };
    let output = command.output().context("could not run redoubt ctl")?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr)
            .lines()
            .last()
            .unwrap_or("redoubt ctl has failed")
            .trim_start_matches("redoubt: ")
            .into());
    }
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
}
