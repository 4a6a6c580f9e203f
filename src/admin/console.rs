//! Handles the web console's requests by calling the same functions as the `redoubt ctl` commands.

use crate::admin::backups;
use crate::admin::status::Status;
use crate::backup::cloning;
use crate::backup::restore::RecoveryTarget;
use crate::cluster;
use crate::datadir::directory::ProcessMode;
use crate::error::{Context, Error, RemoteError, Result};
use crate::instance::damage;
use crate::program::shell_quote;
use redoubt_archive::RestoreTarget;
use redoubt_console::{CloneTarget, Operation};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, to_value};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A console request that must run in a separate process: a failover outlives the instance that requests it, a clone
/// opens a second volume, and the archive's object store may hang.
#[derive(Serialize, Deserialize)]
enum Request {
    Backups,
    Failover { to: u16 },
    Snapshot { name: String },
    Clone { directory: PathBuf, target: Option<CloneTarget> },
}

type Response = Result<Value, RemoteError>;

pub(super) fn handle_operation(dir: &Path, operation: &Operation) -> Result<Value> {
    let request = match operation {
        Operation::Status => {
            return Ok(to_value(Status { damage: damage::unresolved_damage(), ..Status::query_dir(dir)? })?);
        }
        Operation::Backups => Request::Backups,
        Operation::Failover { to } => Request::Failover { to: *to },
        Operation::Snapshot { name } => Request::Snapshot { name: name.clone() },
        Operation::Clone { directory, target } => {
            Request::Clone { directory: directory.into(), target: target.clone() }
        }
    };
    let mut command = Command::new("/proc/self/exe");
    command.args(["ctl", "request"]).arg(serde_json::to_string(&(dir, request))?).stdin(Stdio::null());
    let output = command.output().context("could not start a process")?;
    let answer: Response =
        serde_json::from_slice(&output.stdout).context(format!("no answer ({})", output.status))?;
    answer.map_err(Error::from)
}

/// Runs in the child process: decodes a request, executes it and returns the encoded response.
pub(crate) fn handle_encoded_request(encoded: &str) -> Result<String> {
    let (place, request): (String, Request) = serde_json::from_str(encoded)?;
    let answer: Response = execute(&place, request).map_err(RemoteError::from);
    Ok(serde_json::to_string(&answer)?)
}

fn execute(place: &str, request: Request) -> Result<Value> {
    Ok(match request {
        Request::Backups => to_value(backups::list_backups(place)?)?,
        Request::Failover { to } => cluster::failover(Path::new(place), Some(to)).map(|_| Value::Null)?,
        Request::Snapshot { name } => {
            json!({ "name": name, "lsn": backups::create_snapshot(place, &name)?.to_string() })
        }
        Request::Clone { directory, .. } if directory.is_relative() => {
            return Err("the clone's directory must be an absolute path".into());
        }
        Request::Clone { directory, target } => clone(place, &directory, target)?,
    })
}

fn clone(place: &str, directory: &Path, target: Option<CloneTarget>) -> Result<Value> {
    let target = match target {
        None => RecoveryTarget::Log(RestoreTarget::Latest),
        Some(CloneTarget::Time(time)) => RecoveryTarget::Log(RestoreTarget::Time(time.parse()?)),
        Some(CloneTarget::RestorePoint(name)) => RecoveryTarget::Log(RestoreTarget::RestorePoint(name)),
        Some(CloneTarget::Snapshot(name)) => RecoveryTarget::Snapshot(name),
    };
    backups::flush_archiver(place);
    if target.needs_current_archive() {
        backups::check_archive_is_current(place)?;
    }
    let fetch = cloning::FetchMode::LinkOrCopyAndVerify;
    let at = cloning::run(place, &target, directory, ProcessMode::Embedded, None, None, fetch)?;
    let start_command = format!("redoubt start -D {} -p PORT", shell_quote(&directory.display().to_string()));
    Ok(json!({ "lsn": at.lsn, "last_commit": at.last_commit, "start_command": start_command }))
}
