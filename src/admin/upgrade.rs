//! `redoubt ctl upgrade`: a rolling upgrade, which restarts the members of a running cluster one at a time from the
//! currently installed binary.

pub(crate) mod definitions;
pub(crate) mod nodes;

use crate::cluster::progress_wait::{
    POLL_INTERVAL, ProgressMark, cpu_time_progress, poll_while_progressing, progress_mark_from_heartbeat,
    starting_instance_progress, wait_while_progressing,
};
use crate::cluster::{ClusterOverview, KeepAwakeGuard, RequestRecipient, manifests, restart, standby};
use crate::datadir::members::Cluster;
use crate::datadir::requests::RequestConnection;
use crate::datadir::supervisor_socket::{Request, SupervisorInfo};
use crate::datadir::topology::{DataDirectory, Topology};
use crate::datadir::{control, directory};
use crate::error::{Context, Error, ErrorClass, Result};
use crate::instance::dry_run;
use crate::instance::reports::{GroupStatus, WriterStatus};
use crate::{cluster, program};
use nodes::NodeUpgrade;
use redoubt_quic::MemberName;
use redoubt_session::cluster::{Member, Role};
use redoubt_wire::HandoverReport;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The name of the socket on which a server without a router accepts restart requests. It is in the server's directory.
pub(crate) const RESTART_SOCKET: &str = "restart";
/// The timeout for a running member to respond to a trivial request, such as `Describe`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The outcome of an upgrade.
pub(crate) struct UpgradeReport {
    pub(crate) version: String,
    /// The registered instances that did not respond. If such an instance is running but unreachable, it still runs the
    /// old binary.
    pub(crate) unresponsive_instances: Vec<u16>,
}

/// A progress event of an upgrade. Each carries the name of a member.
pub(crate) enum UpgradeEvent<'a> {
    Upgraded(&'a str),
    /// How many of the member's sessions were moved. `None` if the metadata store lost the count.
    SessionsMoved(&'a str, Option<HandoverReport>),
}

struct RollingUpgrade<'a> {
    dir: &'a Path,
    on_event: &'a dyn Fn(UpgradeEvent<'_>) -> Result<()>,
}

/// The format and protocol versions of release 0.6.0, the only other release beside which this binary can run.
const PREVIOUS_RELEASE_FORMATS: &str = "directory 7, catalog 6, storage protocol 3, instance protocol 3";

/// Returns the format and protocol versions of the clusters that this binary can join, one set per line.
pub(crate) fn compatible_format_versions() -> String {
    format!("{}\n{PREVIOUS_RELEASE_FORMATS}", current_format_versions())
}

/// Returns the format and protocol versions that this binary writes.
pub(crate) fn current_format_versions() -> String {
    let (directory, catalog) = (directory::FORMAT_VERSION, redoubt_catalog::CATALOG_VERSION);
    let (storage, instances) = (redoubt_protocol::PROTOCOL_VERSION, cluster::PROTOCOL_VERSION);
    format!(
        "directory {directory}, catalog {catalog}, storage protocol {storage}, instance protocol {instances}"
    )
}

/// Checks that this process could restart from its installed binary and stay in its cluster. Returns that binary's
/// version.
pub(crate) fn check_installed_binary() -> Result<String> {
    let version = check_binary_compatible(&program::binary_path()?, &current_format_versions())?;
    dry_run::run().map(|()| version)
}

/// Fails if the installed binary cannot run beside the members, so that the upgrade needs a stop. A standby makes this
/// check itself.
pub(crate) fn check_needs_no_stop(dir: &Path) -> Result<()> {
    let directory = DataDirectory::read(dir)?;
    if directory.is_standby() {
        return Ok(());
    }
    let owner = fetch_supervisor_info(dir, None)?;
    // On another machine the binary may have a different path.
    let binary = if directory.as_cluster_member().is_some() { program::binary_path()? } else { owner.binary };
    check_binary_compatible(&binary, &owner.formats).map(drop)
}

/// Whether the running members have the formats of this binary.
pub(super) fn runs_this_release(dir: &Path) -> Result<bool> {
    Ok(fetch_supervisor_info(dir, None)?.formats == current_format_versions())
}

/// Upgrades the storage nodes, then the readers, then the writer. Each member is upgraded before its supervisor. Stops
/// at the first member that does not come back. Members complete a requested restart on their own, so this command can
/// be killed at any point and repeated.
pub(crate) fn run(dir: &Path, on_event: &dyn Fn(UpgradeEvent<'_>) -> Result<()>) -> Result<UpgradeReport> {
    let (directory, upgrade) = (DataDirectory::read(dir)?, RollingUpgrade { dir, on_event });
    if directory.is_standby() {
        return upgrade
            .upgrade_standby()
            .map(|version| UpgradeReport { version, unresponsive_instances: Vec::new() });
    }
    let is_machine = directory.as_cluster_member().is_some();
    let version = installed_version(dir, None)?;
    if matches!(directory.topology(), Topology::Embedded) {
        return upgrade
            .upgrade_server(dir)
            .map(|()| UpgradeReport { version, unresponsive_instances: Vec::new() });
    }
    for member in ClusterOverview::fetch(dir)?.instances.unwrap_or_default() {
        expect_version(&member.name(), installed_version(dir, Some(member.id)), &version)?;
    }
    upgrade.upgrade_nodes(directory.cluster()?, &version)?;
    let (instances, mut unresponsive_instances) =
        (ClusterOverview::fetch(dir)?.instances, directory.registered_instances()?);
    unresponsive_instances.retain(|id| instances.iter().flatten().all(|member| member.id != *id));
    match instances {
        Some(instances) => upgrade.upgrade_instances(instances, is_machine)?,
        None => upgrade
            .upgrade_server(&directory.member_dir(MemberName::Writer))
            .and_then(|()| on_event(UpgradeEvent::Upgraded("writer")))?,
    }
    if !is_machine {
        upgrade.upgrade_supervisor(None)?;
    }
    // If the cluster is paused, it has not yet been shown that the new binary can open it.
    wait_while_progressing(
        "a writer to start",
        || upgrade.instance_startup_progress(),
        || KeepAwakeGuard::acquire(dir, Some(RESPONSE_TIMEOUT)).ok(),
    )?;
    Ok(UpgradeReport { version, unresponsive_instances })
}

fn fetch_supervisor_info(dir: &Path, instance: Option<u16>) -> Result<SupervisorInfo> {
    RequestRecipient::Owner(instance).request(dir, &Request::Describe, Some(RESPONSE_TIMEOUT))
}

/// Returns the version of the binary installed for an instance. To respond, the instance's supervisor does a startup
/// dry run, which can be slow. This function therefore first checks that the supervisor is running, and then waits
/// without a timeout.
fn installed_version(dir: &Path, instance: Option<u16>) -> Result<String> {
    fetch_supervisor_info(dir, instance)?;
    RequestRecipient::Owner(instance).request(dir, &Request::CheckBinary, None)
}

fn check_binary_compatible(binary: &Path, running: &str) -> Result<String> {
    let formats = run_and_capture_output(binary, "formats --all")?;
    if formats.lines().all(|formats| formats != running) {
        let installed = formats.lines().next().unwrap_or_default().into();
        return Err(Error::IncompatibleFormats { installed, running: running.into() });
    }
    run_and_capture_output(binary, "--version")
}

fn expect_version(member: &str, installed: Result<String>, version: &str) -> Result<()> {
    match installed.context(member)? {
        installed if installed == version => Ok(()),
        other => Err(format!("{member} would start as {other}; install {version} there first").into()),
    }
}

impl RollingUpgrade<'_> {
    /// Upgrades a standby. Returns the version that it now runs.
    fn upgrade_standby(&self) -> Result<String> {
        let (dir, name) = (self.dir, "the standby");
        let (pid, old, version) =
            (standby::status(dir)?.pid, standby::current_run_id(dir)?, standby::upgrade(dir)?);
        wait_while_progressing(
            "the standby to start again",
            || cpu_time_progress(pid),
            || standby::current_run_id(dir).ok().filter(|new| *new != old),
        )?;
        // The standby responds to that request before its engine is open.
        wait_while_progressing(
            "the standby to serve",
            || cpu_time_progress(pid),
            || RequestConnection::open(dir, crate::instance::checks::CHECK_SOCKET).ok(),
        )?;
        (self.on_event)(UpgradeEvent::SessionsMoved(name, restart::fetch_handover_report(dir)))
            .map(|()| version)
    }

    /// Upgrades an embedded server, or a writer without a router.
    fn upgrade_server(&self, home: &Path) -> Result<()> {
        let (name, status) = ("the writer", || control::query_member_status::<WriterStatus>(home));
        // As in `installed_version`: first check that it is running, then wait without a timeout.
        let old = poll_while_progressing(RESPONSE_TIMEOUT, "the writer to answer", || None, status);
        let pid = old.ok_or_else(|| Error::Unavailable("the writer does not answer".into()))?.pid;
        let call = RequestConnection::open(home, RESTART_SOCKET).context("the writer does not answer")?;
        let epoch: u64 = call.request(&(), None)?;
        wait_while_progressing(
            "the writer to start again",
            || cpu_time_progress(pid),
            || status().filter(|now| now.volume_epoch > epoch),
        )?;
        (self.on_event)(UpgradeEvent::SessionsMoved(name, restart::fetch_handover_report(home)))
    }

    /// Upgrades a `redoubt start` process that supervises other processes, along with its router.
    fn upgrade_supervisor(&self, instance: Option<u16>) -> Result<()> {
        let name =
            instance.map_or_else(|| "redoubt start".into(), |id| format!("redoubt start of instance-{id}"));
        let current = || Some(fetch_supervisor_info(self.dir, instance).ok()?.run);
        let run = wait_while_progressing(&format!("{name} to answer"), || None, current)?;
        match RequestRecipient::Owner(instance).request::<()>(self.dir, &Request::Upgrade { run }, None) {
            // The response may be lost when the router that forwards it restarts.
            Err(error) if error.class() != ErrorClass::Unavailable => Err(error),
            // Its router waits for instances that are starting. A response from the old process does not count as
            // progress.
            _ => {
                let awaited = format!("{name} to start again, once its instances serve");
                wait_while_progressing(
                    &awaited,
                    || self.instance_startup_progress(),
                    || current().filter(|new| *new != run),
                )
                .map(drop)
            }
        }
    }

    fn upgrade_nodes(&self, cluster: &Cluster, version: &str) -> Result<()> {
        let mut nodes = NodeUpgrade::begin(cluster.metadata()?)?;
        let members =
            || cluster.nodes.iter().map(|entry| (entry.id, MemberName::Node(entry.node_id()).to_string()));
        for (id, name) in members() {
            let may_run = cluster.machine.is_some()
                || RequestConnection::open(self.dir, &format!("{name}/control")).is_ok();
            let reply = if may_run {
                poll_while_progressing(
                    RESPONSE_TIMEOUT,
                    &format!("{name} to check its binary"),
                    || nodes.read_heartbeat(id),
                    || nodes.read_reply(id),
                )
            } else {
                None
            };
            let reply =
                reply.ok_or_else(|| Error::Unavailable(format!("{name} is not running; start it first")))?;
            expect_version(&name, reply.version.map_err(Error::from), version)?;
        }
        self.wait_for_segments()?;
        for (id, name) in members() {
            let old = wait_while_progressing(
                &format!("{name} to answer"),
                || nodes.read_heartbeat(id),
                || nodes.read_reply(id),
            )?
            .run;
            nodes.request_restart(old)?;
            wait_while_progressing(
                &format!("{name} to start again"),
                || nodes.read_heartbeat(id),
                || nodes.read_reply(id).filter(|new| new.run != old),
            )?;
            self.wait_for_segments()?;
            (self.on_event)(UpgradeEvent::Upgraded(&name))?;
        }
        Ok(())
    }

    /// Waits until every segment accepts the writer's records and has all the records that were durable at the time of
    /// the call.
    fn wait_for_segments(&self) -> Result<()> {
        let before = wait_while_progressing(
            "a writer to answer",
            || self.instance_startup_progress(),
            || fetch_protection_groups(self.dir),
        )?;
        // The node and SCL of each segment that has not caught up.
        let behind = || {
            let segments =
                fetch_protection_groups(self.dir)?.into_iter().zip(&before).flat_map(|(now, before)| {
                    now.segments.into_iter().filter(|segment| !segment.ready || segment.scl < before.tail)
                });
            Some(segments.map(|segment| (segment.node, segment.scl)).collect::<Vec<_>>())
        };
        let sign = || {
            Some((
                0,
                behind()?.into_iter().fold(0, |sum: u64, (_, scl)| sum.wrapping_add(scl).wrapping_add(1)),
            ))
        };
        let caught_up = || behind().filter(Vec::is_empty).map(drop);
        // Under load any node may lag briefly, so do not name one in a message yet.
        if poll_while_progressing(Duration::ZERO, "the nodes to catch up", || None, caught_up).is_some() {
            return Ok(());
        }
        let late = behind().and_then(|behind| behind.into_iter().min_by_key(|(_, scl)| *scl));
        let whom = late.map_or_else(|| "the nodes".into(), |(node, _)| format!("node-{node}"));
        wait_while_progressing(&format!("{whom} to catch up"), sign, caught_up)
    }

    fn upgrade_instances(&self, mut instances: Vec<Member>, have_own_supervisors: bool) -> Result<()> {
        instances.sort_by_key(|member| member.role == Role::Writer);
        for old in &instances {
            self.step_down(old, None)?;
            // By now its instance is a reader if possible, so a slow restart of the router causes no failover.
            if have_own_supervisors {
                self.upgrade_supervisor(Some(old.id))?;
            }
            (self.on_event)(UpgradeEvent::Upgraded(&old.name()))?;
        }
        instances.last().map_or(Ok(()), |old_writer| self.switch_back_if_preferred(old_writer))
    }

    /// Makes the former writer the writer again if its successor has a higher promotion tier.
    fn switch_back_if_preferred(&self, old: &Member) -> Result<()> {
        let members = self.fetch_members().unwrap_or_default();
        let back = members.iter().find(|member| member.id == old.id && member.role == Role::Reader);
        let writer = members.iter().find(|member| member.role == Role::Writer);
        let Some((back, writer)) = back.zip(writer) else { return Ok(()) };
        if writer.promotion_tier() > back.promotion_tier() {
            self.step_down(writer, Some(back.id))?;
        }
        Ok(())
    }

    /// Makes an instance hand over its sessions and restart. A writer hands them to `successor`, or else to the best
    /// reader.
    fn step_down(&self, old: &Member, successor: Option<u16>) -> Result<()> {
        let mut refused_at = None;
        let role = loop {
            let members = self.wait_until_started(old, None)?;
            let Some(current) = members.iter().find(|member| member.run == old.run) else { return Ok(()) };
            let asked = match current.role == Role::Writer
                && members.iter().any(|member| member.role == Role::Reader)
            {
                true => cluster::failover(self.dir, successor).map(drop),
                false => cluster::restart_instance(self.dir, old.id),
            };
            match asked {
                // The router has stopped waiting, but the switchover continues.
                Err(error) if error.to_string() == cluster::SWITCHOVER_TIMEOUT_MESSAGE => break current.role,
                // A router that has just restarted may not be known to the others yet.
                Err(error)
                    if error.class() == ErrorClass::Unavailable
                        && refused_at.get_or_insert_with(Instant::now).elapsed() < RESPONSE_TIMEOUT =>
                {
                    std::thread::park_timeout(POLL_INTERVAL)
                }
                asked => break asked.map(|()| current.role)?,
            }
        };
        let is_next = |new: &Member| if role == Role::Writer { new.role == role } else { new.id == old.id };
        let next = self.wait_until_started(old, Some(old.run))?.into_iter().find(is_next);
        (self.on_event)(UpgradeEvent::SessionsMoved(
            &old.name(),
            next.and_then(|next| manifests::wait_for_report(self.dir, &next)),
        ))
    }

    /// Waits until the instance `old` has finished starting, and returns all members. `not` is the run ID of the
    /// process being replaced, whose status is ignored. If the cluster has paused, all instances count as upgraded.
    fn wait_until_started(&self, old: &Member, not: Option<u64>) -> Result<Vec<Member>> {
        let is_back = |new: &Member| new.id == old.id && Some(new.run) != not && new.role != Role::Starting;
        let is_settled =
            |members: &Vec<Member>| members.is_empty() && not.is_none() || members.iter().any(is_back);
        let sign = || {
            self.fetch_members()?.iter().find(|member| member.id == old.id).map(progress_mark_from_heartbeat)
        };
        let step = if not.is_some() { "hand over its sessions and start again" } else { "serve" };
        wait_while_progressing(&format!("{} to {step}", old.name()), sign, || {
            self.fetch_members().filter(is_settled)
        })
    }

    fn instance_startup_progress(&self) -> Option<ProgressMark> {
        starting_instance_progress(&self.fetch_members()?)
    }

    fn fetch_members(&self) -> Option<Vec<Member>> {
        ClusterOverview::fetch(self.dir).ok()?.instances
    }
}

/// Returns the status of the protection groups, as reported by the writer. The list is empty for a paused cluster.
fn fetch_protection_groups(dir: &Path) -> Option<Vec<GroupStatus>> {
    let ClusterOverview { instances, writer } = ClusterOverview::fetch(dir).ok()?;
    instances.filter(Vec::is_empty).map(|_| Vec::new()).or(writer.map(|writer| writer.groups))
}

fn run_and_capture_output(binary: &Path, arguments: &str) -> Result<String> {
    let failed = |reason: String| format!("\"{} {arguments}\" has failed: {reason}", binary.display());
    let output = Command::new(binary)
        .args(arguments.split(' '))
        .output()
        .map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(failed(output.status.to_string()).into()) }
}
