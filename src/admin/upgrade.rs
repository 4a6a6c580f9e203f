//! `redoubt ctl upgrade`: the members of a running cluster start again from the binary that is installed now, one at a time.

pub(crate) mod nodes;

use crate::cluster::{Awake, Overview, Recipient, standby};
use crate::datadir::members::Cluster;
use crate::datadir::owner::{Description, Request};
use crate::datadir::registry::Registry;
use crate::datadir::requests::Call;
use crate::datadir::topology::Topology;
use crate::datadir::{control, directory};
use crate::error::{Class, Context, Error, Result};
use crate::instance::rehearsal;
use crate::instance::reports::{GroupStatus, WriterStatus};
use crate::{cluster, program};
use nodes::NodeUpgrade;
use redoubt_quic::MemberName;
use redoubt_session::cluster::{Member, Role};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// In the directory of a server without a router: a request here has it start again.
pub(crate) const RESTART_SOCKET: &str = "restart";
/// How long a running member may take to answer what needs no work.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long one member may take to be back.
const LIMIT: Duration = Duration::from_secs(120);
const LOOK: Duration = Duration::from_millis(20);

/// The outcome of an upgrade.
pub(crate) struct Upgraded {
    pub(crate) version: String,
    /// The instances that are members and were not heard. One that is cut off still runs the old binary.
    pub(crate) silent: Vec<u16>,
}

/// The formats of release 0.3.0, whose members this binary can replace one by one.
const PREVIOUS_FORMATS: &str = "directory 4, catalog 3, storage protocol 3, instance protocol 3";

/// The formats of the clusters that this binary can join, a line each. Release 0.3.0 does not ask for `all`, and expects only its own.
pub(crate) fn compatible_formats(all: bool) -> String {
    if all { format!("{}\n{PREVIOUS_FORMATS}", formats()) } else { PREVIOUS_FORMATS.into() }
}

/// What this binary writes.
pub(crate) fn formats() -> String {
    let (directory, catalog) = (directory::FORMAT_VERSION, redoubt_catalog::CATALOG_VERSION);
    let (storage, instances) = (redoubt_protocol::PROTOCOL_VERSION, cluster::PROTOCOL_VERSION);
    format!(
        "directory {directory}, catalog {catalog}, storage protocol {storage}, instance protocol {instances}"
    )
}

/// Whether this process could start again from its binary and stay in its cluster. Returns that binary's version.
pub(crate) fn check_server() -> Result<String> {
    let version = check(&program::binary()?, &formats())?;
    rehearsal::run().map(|()| version)
}

/// Nodes, then readers, then the writer, each before its supervisor. It stops at the first member that does not come back.
/// `upgraded` gets the name of each that has.
pub(crate) fn run(dir: &Path, upgraded: impl Fn(&str) -> Result<()>) -> Result<Upgraded> {
    let topology = Topology::of(dir)?;
    if matches!(topology, Topology::Standby(_)) {
        let (old, version) = (standby::current_run(dir)?, standby::upgrade(dir)?);
        wait("the standby", || standby::current_run(dir).ok().filter(|new| *new != old))?;
        // It answers that before it has an engine.
        wait("the standby", || Call::to(dir, crate::instance::checks::SOCKET).ok())?;
        return Ok(Upgraded { version, silent: Vec::new() });
    }
    let owner = describe(dir, None)?;
    // An owner of release 0.2.0 cannot check its binary. Another machine's file may have another path.
    let is_machine = matches!(topology, Topology::Machine(_));
    check(&if is_machine { program::binary()? } else { owner.binary }, &owner.formats)?;
    let version = installed_version(dir, None)?;
    if matches!(topology, Topology::Embedded) {
        return upgrade_server(dir).map(|()| Upgraded { version, silent: Vec::new() });
    }
    for member in Overview::of(dir)?.instances.unwrap_or_default() {
        expect_version(&member.name(), installed_version(dir, Some(member.id)), &version)?;
    }
    upgrade_nodes(dir, &version, &upgraded)?;
    let (instances, mut silent) = (Overview::of(dir)?.instances, Vec::new());
    if let Topology::Machine(machine) = &topology {
        silent.extend(Registry::read(&machine.store()?)?.instances());
        silent.retain(|id| instances.iter().flatten().all(|member| member.id != *id));
    }
    match instances {
        Some(instances) => upgrade_instances(dir, instances, is_machine, &upgraded)?,
        None => {
            upgrade_server(&dir.join(MemberName::Writer.to_string())).and_then(|()| upgraded("writer"))?
        }
    }
    if !is_machine {
        upgrade_supervisor(dir, None)?;
    }
    // A paused cluster has not shown yet that the new binary opens it.
    Awake::keep(dir, Some(LIMIT))?;
    Ok(Upgraded { version, silent })
}

fn describe(dir: &Path, instance: Option<u16>) -> Result<Description> {
    Recipient::Owner(instance).ask(dir, &Request::Describe, Some(PATIENCE))
}

/// The answer takes a rehearsal of a start, which is waited for however slow it is, once its owner is known to run.
fn installed_version(dir: &Path, instance: Option<u16>) -> Result<String> {
    describe(dir, instance)?;
    Recipient::Owner(instance).ask(dir, &Request::CheckBinary, None)
}

/// A `redoubt start` that owns other processes, with its router.
fn upgrade_supervisor(dir: &Path, instance: Option<u16>) -> Result<()> {
    let run = wait("redoubt start", || describe(dir, instance).ok())?.run;
    match Recipient::Owner(instance).ask::<()>(dir, &Request::Upgrade { run }, Some(PATIENCE)) {
        // The answer may be lost when the router that passes it on starts again.
        Err(error) if error.class() != Class::Unavailable => Err(error),
        _ => wait("redoubt start", || describe(dir, instance).ok().filter(|new| new.run != run)).map(drop),
    }
}

fn check(binary: &Path, running: &str) -> Result<String> {
    let formats = output_of(binary, "formats --all").or_else(|_| output_of(binary, "formats"))?;
    if formats.lines().all(|formats| formats != running) {
        let installed = formats.lines().next().unwrap_or_default().into();
        return Err(Error::OtherFormats { installed, running: running.into() });
    }
    output_of(binary, "--version")
}

fn expect_version(member: &str, installed: Result<String>, version: &str) -> Result<()> {
    match installed.context(member)? {
        installed if installed == version => Ok(()),
        other => Err(format!("{member} would start as {other}; install {version} there first").into()),
    }
}

fn upgrade_nodes(dir: &Path, version: &str, upgraded: &impl Fn(&str) -> Result<()>) -> Result<()> {
    let cluster = Cluster::read(dir)?;
    let mut upgrade = NodeUpgrade::begin(cluster.metadata()?)?;
    let members = || cluster.nodes.iter().map(|entry| (entry.id, MemberName::Node(entry.node()).to_string()));
    for (id, name) in members() {
        let may_run = cluster.machine.is_some() || Call::to(dir, &format!("{name}/control")).is_ok();
        let reply = may_run.then(|| poll(PATIENCE, || upgrade.reply(id))).flatten();
        let reply =
            reply.ok_or_else(|| Error::Unavailable(format!("{name} is not running; start it first")))?;
        expect_version(&name, reply.version.map_err(Error::from), version)?;
    }
    wait_for_segments(dir)?;
    for (id, name) in members() {
        let old = wait(&name, || upgrade.reply(id))?.run;
        upgrade.restart(old)?;
        wait(&name, || upgrade.reply(id).filter(|new| new.run != old))?;
        wait_for_segments(dir)?;
        upgraded(&name)?;
    }
    Ok(())
}

fn upgrade_instances(
    dir: &Path,
    mut instances: Vec<Member>,
    have_own_supervisors: bool,
    upgraded: &impl Fn(&str) -> Result<()>,
) -> Result<()> {
    instances.sort_by_key(|member| member.role == Role::Writer);
    for old in instances {
        // The members, once this one has a role in a run other than `not`. A pause has upgraded them all.
        let settled = |not: Option<u64>| {
            let is_back =
                |new: &Member| new.id == old.id && Some(new.run) != not && new.role != Role::Starting;
            let is_paused = |members: &[Member]| members.is_empty() && not.is_none();
            wait(&old.name(), || {
                Overview::of(dir)
                    .ok()?
                    .instances
                    .filter(|members| is_paused(members) || members.iter().any(is_back))
            })
        };
        let begun = Instant::now();
        loop {
            let members = settled(None)?;
            let Some(current) = members.iter().find(|member| member.run == old.run) else { break };
            let asked = match current.role == Role::Writer
                && members.iter().any(|member| member.role == Role::Reader)
            {
                true => cluster::failover(dir, None).map(drop),
                false => cluster::restart_instance(dir, old.id),
            };
            match asked {
                // A router that has just started again may not have been heard yet.
                Err(error) if error.class() == Class::Unavailable && begun.elapsed() < PATIENCE => {
                    std::thread::park_timeout(LOOK)
                }
                asked => drop(asked.and_then(|()| settled(Some(old.run)))?),
            }
        }
        // By now its instance is a reader if it can be, so a slow start of the router causes no failover.
        if have_own_supervisors {
            upgrade_supervisor(dir, Some(old.id))?;
        }
        upgraded(&old.name())?;
    }
    Ok(())
}

/// An embedded server, or a writer without a router.
fn upgrade_server(home: &Path) -> Result<()> {
    // As in `installed_version`.
    poll(PATIENCE, || control::ask::<WriterStatus>(home))
        .ok_or_else(|| Error::Unavailable("the writer does not answer".into()))?;
    let call = Call::to(home, RESTART_SOCKET).context("the writer does not answer")?;
    let epoch: u64 = call.ask(&(), None)?;
    wait("the writer", || control::ask::<WriterStatus>(home).filter(|now| now.volume_epoch > epoch)).map(drop)
}

/// Until every segment takes the writer's records, and has all that were durable at the call.
fn wait_for_segments(dir: &Path) -> Result<()> {
    let before = wait("the writer", || groups(dir))?;
    let is_whole = |(now, before): (&GroupStatus, &GroupStatus)| {
        now.segments.iter().all(|segment| segment.ready && segment.scl >= before.tail)
    };
    wait("a storage node", || groups(dir).filter(|now| now.iter().zip(&before).all(is_whole))).map(drop)
}

/// As the writer sees them. A paused cluster has none to wait for.
fn groups(dir: &Path) -> Option<Vec<GroupStatus>> {
    let Overview { instances, writer } = Overview::of(dir).ok()?;
    instances.filter(Vec::is_empty).map(|_| Vec::new()).or(writer.map(|writer| writer.groups))
}

fn wait<T>(whom: &str, look: impl Fn() -> Option<T>) -> Result<T> {
    let late = || format!("{whom} is not ready after {} s; the upgrade stops here", LIMIT.as_secs());
    poll(LIMIT, look).ok_or_else(|| Error::Unavailable(late()))
}

fn poll<T>(limit: Duration, look: impl Fn() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        match look() {
            None if begun.elapsed() < limit => std::thread::park_timeout(LOOK),
            found => return found,
        }
    }
}

fn output_of(binary: &Path, arguments: &str) -> Result<String> {
    let failed = |reason: String| format!("\"{} {arguments}\" has failed: {reason}", binary.display());
    let output = Command::new(binary)
        .args(arguments.split(' '))
        .output()
        .map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(failed(output.status.to_string()).into()) }
}
