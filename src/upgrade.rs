//! `redoubt ctl upgrade`: the members of a running cluster start again from the binary that is installed now, one at a time.

use crate::owner::{self, Description, Request};
use crate::{cluster, ctl, directory};
use redoubt_session::cluster::{Member, Role};
use serde_json::Value;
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
pub(crate) fn run(dir: &Path) -> Result<String, String> {
    let (owner, status) = (owner::ask::<Description>(dir, &Request::Describe)?, ctl::status(dir)?);
    let mut instances = cluster::members(dir).unwrap_or_default();
    if status["mode"] != "processes" || !instances.iter().any(|member| member.role == Role::Reader) {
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
        ));
    }
    if let Some(node) = each(&status["nodes"]).find(|node| node["pid"].is_null()) {
        return Err(format!("node-{} is not running; start it first", node["node"]));
    }
    wait_for_segments(dir)?;
    for id in each(&status["nodes"]).filter_map(|node| node["node"].as_u64()) {
        owner::ask::<()>(dir, &Request::RestartNode(id as u16))?;
        wait_for_segments(dir)?;
        ctl::print(&format!("node-{id} is upgraded\n"))?;
    }
    instances.sort_by_key(|member| member.role == Role::Writer);
    for old in instances {
        match old.role {
            Role::Writer => cluster::failover(dir, None).map(|_| ())?,
            _ => cluster::restart_reader(dir, old.id)?,
        }
        let is_back = |new: &Member| new.id == old.id && new.run != old.run && new.role != Role::Starting;
        wait(&old.name(), || cluster::members(dir).is_some_and(|members| members.iter().any(is_back)))?;
        ctl::print(&format!("{} is upgraded\n", old.name()))?;
    }
    Ok(format!("all members run {}\n", output_of(&owner.binary, "--version")?))
}

/// Until every node runs, takes the writer's records, and has all that were durable at the call.
fn wait_for_segments(dir: &Path) -> Result<(), String> {
    let before = ctl::status(dir)?;
    let is_whole = |(now, before): (&Value, &Value)| {
        each(&now["segments"])
            .all(|segment| segment["ready"] == true && segment["scl"].as_u64() >= before["tail"].as_u64())
    };
    wait("a storage node", || {
        ctl::status(dir).is_ok_and(|now| {
            each(&now["nodes"]).chain([&now["writer"]]).all(|member| member["pid"].is_u64())
                && each(&now["writer"]["groups"]).zip(each(&before["writer"]["groups"])).all(is_whole)
        })
    })
}

fn wait(whom: &str, is_back: impl Fn() -> bool) -> Result<(), String> {
    let begun = Instant::now();
    while !is_back() {
        if begun.elapsed() > LIMIT {
            return Err(format!("{whom} is not ready after {} s; the upgrade stops here", LIMIT.as_secs()));
        }
        std::thread::park_timeout(LOOK);
    }
    Ok(())
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn output_of(binary: &Path, argument: &str) -> Result<String, String> {
    let failed = |reason: String| format!("\"{} {argument}\" has failed: {reason}", binary.display());
    let output = Command::new(binary).arg(argument).output().map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(failed(output.status.to_string())) }
}
