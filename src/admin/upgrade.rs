//! `redoubt ctl upgrade`: the members of a running cluster start again from the binary that is installed now, one at a time.

use crate::admin::status::{Kind, Status};
use crate::cluster;
use crate::datadir::directory;
use crate::datadir::owner::{self, Description, Request};
use crate::error::Result;
use crate::instance::reports::GroupStatus;
use redoubt_session::cluster::{Member, Role};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// How long one member may take to be back.
const LIMIT: Duration = Duration::from_secs(120);
const LOOK: Duration = Duration::from_millis(20);

/// What two binaries must agree in to be members of one cluster.
pub(crate) fn formats() -> String {
    let (directory, catalog) = (directory::FORMAT_VERSION, redoubt_catalog::CATALOG_VERSION);
    let (storage, instances) = (redoubt_protocol::PROTOCOL_VERSION, cluster::PROTOCOL_VERSION);
    format!(
        "directory {directory}, catalog {catalog}, storage protocol {storage}, instance protocol {instances}"
    )
}

/// Nodes, then readers, then the writer. It stops at the first member that does not come back.
/// `upgraded` gets the name of each that has. Returns the version that all run.
pub(crate) fn run(dir: &Path, upgraded: impl Fn(&str) -> Result<()>) -> Result<String> {
    let (owner, status) = (owner::ask::<Description>(dir, &Request::Describe)?, Status::of(dir)?);
    let mut instances = cluster::members(dir).unwrap_or_default();
    if status.mode != Kind::Processes || !instances.iter().any(|member| member.role == Role::Reader) {
        return Err(
            "only a cluster with --processes and a running reader is upgraded as it runs; restart this one"
                .into(),
        );
    }
    let formats = output_of(&owner.binary, "formats")?;
    if formats != owner.formats {
        return Err(format!(
            "the new binary has {formats}, and the cluster {}; stop it to upgrade",
            owner.formats
        )
        .into());
    }
    if let Some(node) = status.nodes.iter().find(|node| node.process.is_none()) {
        return Err(format!("node-{} is not running; start it first", node.node).into());
    }
    wait_for_segments(dir)?;
    for id in status.nodes.iter().map(|node| node.node) {
        owner::ask::<()>(dir, &Request::RestartNode(id))?;
        wait_for_segments(dir)?;
        upgraded(&format!("node-{id}"))?;
    }
    instances.sort_by_key(|member| member.role == Role::Writer);
    for old in instances {
        match old.role {
            Role::Writer => cluster::failover(dir, None).map(|_| ())?,
            _ => cluster::restart_reader(dir, old.id)?,
        }
        let is_back = |new: &Member| new.id == old.id && new.run != old.run && new.role != Role::Starting;
        wait(&old.name(), || cluster::members(dir).is_some_and(|members| members.iter().any(is_back)))?;
        upgraded(&old.name())?;
    }
    output_of(&owner.binary, "--version")
}

/// Until every node runs, takes the writer's records, and has all that were durable at the call.
fn wait_for_segments(dir: &Path) -> Result<()> {
    let before = Status::of(dir)?.writer.unwrap_or_default();
    let is_whole = |(now, before): (&GroupStatus, &GroupStatus)| {
        now.segments.iter().all(|segment| segment.ready && segment.scl >= before.tail)
    };
    wait("a storage node", || {
        Status::of(dir).is_ok_and(|now| {
            now.nodes.iter().all(|node| node.process.is_some())
                && now.writer.is_some_and(|writer| writer.groups.iter().zip(&before.groups).all(is_whole))
        })
    })
}

fn wait(whom: &str, is_back: impl Fn() -> bool) -> Result<()> {
    let begun = Instant::now();
    while !is_back() {
        if begun.elapsed() > LIMIT {
            return Err(
                format!("{whom} is not ready after {} s; the upgrade stops here", LIMIT.as_secs()).into()
            );
        }
        std::thread::park_timeout(LOOK);
    }
    Ok(())
}

fn output_of(binary: &Path, argument: &str) -> Result<String> {
    let failed = |reason: String| format!("\"{} {argument}\" has failed: {reason}", binary.display());
    let output = Command::new(binary).arg(argument).output().map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(failed(output.status.to_string()).into()) }
}
