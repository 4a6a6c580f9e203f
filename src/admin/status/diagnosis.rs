//! Interprets a cluster's status: an overall verdict, and a list of problems with their remedies.

mod access_rules;
mod archive;
mod readers;

use super::{Status, TopologyKind};
use crate::admin::nodes::RegisteredMember;
use crate::admin::process_control;
use crate::backup::archiving;
use crate::cluster::standby::StandbyStatus;
use crate::datadir::damage::{Damage, DamageRecordLocation};
use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::joining::Machine;
use crate::datadir::last_start::{self, LastStart, StartOption};
use crate::datadir::process_discovery;
use crate::datadir::requests::RequestConnection;
use crate::datadir::shared_config::SharedConfig;
use crate::datadir::supervisor_socket::{self, SupervisorInfo};
use crate::datadir::topology::{DataDirectory, Topology};
use crate::error::{Error, ErrorClass, Result};
use crate::instance::reports::WriterStatus;
use crate::program::shell_quote;
use redoubt_commands::unknown_settings;
use redoubt_session::cluster::Role;
use redoubt_session::settings::{Parameter, Settings};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The replication lag, in seconds, above which a reader is reported as lagging. This threshold and the one for archive
/// lag match the alert rules that ship with Redoubt.
const MAX_READER_LAG_S: u64 = 5;
const MAX_ARCHIVE_LAG_S: u64 = 300;
/// The timeout for a test write to the metadata store.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for `redoubt start` to respond to a `Describe` request.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(5);
const HUNG_PROCESS_ADVICE: &str = "if it is suspended, continue it with SIGCONT; otherwise stop it with --mode immediate, and start it again";
/// The free disk space, not counting the space kept in reserve, below which a disk is reported as nearly full.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// The overall health of a cluster, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClusterHealth {
    Healthy,
    Paused,
    /// Clients are served, but something needs attention.
    Degraded,
    /// No transaction can commit.
    Unavailable,
    Stopped,
}

#[derive(Serialize)]
pub(crate) struct HealthIssue {
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

/// The JSON output of `redoubt status --json`.
#[derive(Serialize)]
pub(crate) struct Diagnosis {
    pub(crate) verdict: ClusterHealth,
    pub(crate) troubles: Vec<HealthIssue>,
    /// Problems that do not affect the verdict.
    pub(crate) warnings: Vec<HealthIssue>,
    /// Whether any member is running in this directory.
    pub(crate) running: bool,
    /// The command line with which the directory was last started, without secrets. `None` if it was last started by an
    /// earlier release, which did not record it.
    pub(crate) start_command: Option<String>,
    /// Settings that were changed in the configuration files and need a restart to take effect.
    pub(crate) pending_restart: Vec<String>,
    #[serde(flatten)]
    pub(crate) status: Status,
}

impl Diagnosis {
    /// Diagnoses the cluster in `dir`. Fails only if the directory has no readable cluster. Does not resume a paused
    /// cluster.
    pub(crate) fn diagnose(dir: &Path) -> Result<Self> {
        let running = process_discovery::is_running(dir);
        let directory = match DataDirectory::read(dir) {
            Err(Error::NoCluster(_)) if running => return Ok(Self::for_initializing_cluster(dir)),
            directory => directory?,
        };
        let topology = directory.topology().clone();
        let mut status = match Status::query_with_remote_writer(&directory) {
            Err(error) if error.class() == ErrorClass::Unavailable => {
                Status { mode: TopologyKind::from_topology(&topology), ..Status::default() }
            }
            status => status?.with_registered_members(&topology),
        };
        let mut findings = DiagnosisBuilder::new(dir, topology);
        findings.check_all(&status, running);
        findings.check_damage(&mut status);
        findings.check_access_rules();
        let (last, pending_restart) = (LastStart::read(dir), status.settings_pending_restart(dir));
        last.iter().for_each(|last| findings.check_omitted_start_options(last));
        if !pending_restart.is_empty() {
            let problem = format!("changed settings require a restart: {}", pending_restart.join(", "));
            let remedy =
                match crate::admin::restart::settings_needing_stop(&status, &pending_restart).is_empty() {
                    true => format!("run this, which keeps the sessions: {}", format_command("restart", dir)),
                    false => "stop the server, and start it again".into(),
                };
            findings.warn(problem, remedy);
        }
        let DiagnosisBuilder { verdict, problems, warnings, topology, .. } = findings;
        let start_command = last.map(|last| start_command(dir, &topology, &last.options));
        Ok(Self { verdict, troubles: problems, warnings, running, start_command, pending_restart, status })
    }

    fn for_initializing_cluster(dir: &Path) -> Self {
        let trouble = HealthIssue {
            problem: "the cluster is being created".into(),
            remedy: "wait; if this persists, see the server's log".into(),
        };
        let mode =
            if directory::volume_dir(dir).exists() { ProcessMode::Embedded } else { ProcessMode::Processes };
        let mode =
            Topology::for_start(dir, mode).as_ref().map(TopologyKind::from_topology).unwrap_or_default();
        Self {
            verdict: ClusterHealth::Unavailable,
            troubles: vec![trouble],
            warnings: Vec::new(),
            running: true,
            start_command: None,
            pending_restart: Vec::new(),
            status: Status { mode, ..Status::default() },
        }
    }
}

/// Returns advice on how to start a directory in which nothing is running.
pub(crate) fn advice_on_starting(dir: &Path, topology: &Topology) -> String {
    match LastStart::read(dir) {
        Some(last) => format!("start it as last time: {}", start_command(dir, topology, &last.options)),
        None => format!("start it, adding its usual options: {}", start_command(dir, topology, &[])),
    }
}

fn start_command(dir: &Path, topology: &Topology, options: &[StartOption]) -> String {
    let words = match topology {
        Topology::MultiMachine(machine) if machine.is_node => "node",
        _ if topology.mode() == ProcessMode::Processes && topology.machine().is_none() => "start --processes",
        _ => "start",
    };
    format!("{} {}", format_command(words, dir), last_start::join_options(options)).trim_end().into()
}

fn format_command(words: &str, dir: &Path) -> String {
    format!("redoubt {words} -D {}", shell_quote(&dir.to_string_lossy()))
}

/// Tests a write to the metadata store under a short timeout, because the store's own retries could take longer than an
/// operator will wait for a status.
fn probe_metadata(machine: Machine) -> Result<()> {
    let (tell, told) = std::sync::mpsc::channel();
    crate::program::spawn_or_run_inline("redoubt-probe", move || {
        let _is_late = tell.send(machine.connect().and_then(|store| Ok(store.probe_writable()?)));
    });
    told.recv_timeout(PROBE_TIMEOUT).map_err(|_| format!("no answer within {} s", PROBE_TIMEOUT.as_secs()))?
}

struct DiagnosisBuilder {
    dir: PathBuf,
    topology: Topology,
    verdict: ClusterHealth,
    problems: Vec<HealthIssue>,
    warnings: Vec<HealthIssue>,
}

impl DiagnosisBuilder {
    fn new(dir: &Path, topology: Topology) -> Self {
        Self {
            dir: dir.into(),
            topology,
            verdict: ClusterHealth::Healthy,
            problems: Vec::new(),
            warnings: Vec::new(),
        }
    }

    fn warn(&mut self, problem: impl ToString, remedy: impl ToString) {
        self.warnings.push(HealthIssue { problem: problem.to_string(), remedy: remedy.to_string() });
    }

    fn add_problem(&mut self, verdict: ClusterHealth, problem: impl ToString, remedy: impl ToString) {
        self.verdict = self.verdict.max(verdict);
        self.problems.push(HealthIssue { problem: problem.to_string(), remedy: remedy.to_string() });
    }

    fn add_degraded(&mut self, problem: impl ToString, remedy: impl ToString) {
        self.add_problem(ClusterHealth::Degraded, problem, remedy);
    }

    fn check_all(&mut self, status: &Status, is_running: bool) {
        let writer = status.local_or_remote_writer();
        if !is_running {
            let verdict = if writer.is_some() { ClusterHealth::Degraded } else { ClusterHealth::Stopped };
            let remedy = advice_on_starting(&self.dir, &self.topology);
            self.add_problem(verdict, Error::no_server_running(&self.dir), remedy);
        }
        if self.verdict != ClusterHealth::Stopped {
            let expected = self.expected_instances(status);
            if status.router_hangs {
                let verdict =
                    if writer.is_some() { ClusterHealth::Degraded } else { ClusterHealth::Unavailable };
                let problem =
                    "the router in redoubt start does not answer, so clients cannot connect to its ports";
                self.add_problem(verdict, problem, HUNG_PROCESS_ADVICE);
            }
            match (writer, &status.standby) {
                (Some(writer), _) => self.check_volume(writer),
                (_, Some(standby)) => self.check_standby(standby),
                _ if status.router_hangs => {}
                _ if status.mode == TopologyKind::Processes
                    && expected.as_ref().is_some_and(BTreeSet::is_empty) =>
                {
                    self.verdict = ClusterHealth::Paused
                }
                _ => self.report_no_response(status.mode, expected.is_some()),
            }
            self.check_nodes(status);
            self.check_instances(status, expected.unwrap_or_default());
            let timeout_s =
                self.check_config_files(status).map_or(0, |settings| settings.int(Parameter::ArchiveTimeout));
            if let Some(archiver) = writer.and_then(|writer| writer.archiver.as_ref()) {
                self.check_archive(archiver, timeout_s as u64);
            }
        }
        if writer.is_none() && self.dir.join(archiving::UNARCHIVED_LOG_MARKER_FILE).exists() {
            self.add_degraded(
                "the archive lacks the last writer's last commits",
                "make redoubt.archive_location writable; the next writer archives them",
            );
        }
        if !writer.is_some_and(|writer| writer.disk_full) {
            self.check_disk_space();
        }
        self.check_metadata(status);
    }

    fn check_omitted_start_options(&mut self, LastStart { options, dropped }: &LastStart) {
        if dropped.is_empty() {
            return;
        }
        let problem = format!(
            "the last start omitted options that an earlier start had: {}",
            last_start::join_options(dropped)
        );
        let whole = start_command(&self.dir, &self.topology, &[&options[..], &dropped[..]].concat());
        let forget = format_command("ctl forget-options", &self.dir);
        let remedy = format!("if that was intended, run {forget}. Otherwise restart with: {whole}");
        if dropped.iter().any(StartOption::is_needed_for_failover_or_backups) {
            self.add_degraded(problem, remedy);
        } else {
            self.warn(problem, remedy);
        }
    }

    /// Reports the data damage that has been recorded and not yet resolved, and stores it in `status.damage`.
    fn check_damage(&mut self, status: &mut Status) {
        // An unreadable metadata store has been reported already.
        if status.mode != TopologyKind::Machine || status.members.is_some() {
            match DamageRecordLocation::open(&self.dir, &self.topology).and_then(|record| record.read()) {
                Ok(damage) => status.damage = damage,
                Err(error) => self.add_degraded(
                    format!("the record of damage cannot be read: {error}"),
                    "until it is readable, damaged data is reported only in the log",
                ),
            }
        }
        let check = format_command("ctl check", &self.dir);
        if let Some(Damage { problem, database, copies, .. }) = status.damage.first() {
            let place = database.as_ref().map(|name| format!(" in database {name}")).unwrap_or_default();
            let more = match status.damage.len() - 1 {
                0 => String::new(),
                count => format!(" ({count} more with --json)"),
            };
            let remedy = match copies {
                Some(_) => format!(
                    "do not replace any node yet. Compare the copies, and choose which to keep: {}",
                    format_command("ctl repair", &self.dir)
                ),
                None => format!(
                    "bring missing nodes back. Repair, drop or restore what this finds, and run it again: {check}"
                ),
            };
            self.add_degraded(format!("data are damaged{place}: {problem}{more}"), remedy);
        }
        let embedded = status.local_or_remote_writer().and_then(|writer| writer.embedded_nodes.as_ref());
        if let Some(nodes) = embedded.filter(|nodes| nodes.unrepaired_segments > 0) {
            self.add_degraded(
                format!("segments that are not repaired yet: {}", nodes.unrepaired_segments),
                "wait; if this persists, check the disk",
            );
        }
        // The nodes report only counters. A copy that has since been overwritten is no longer damaged, so this does not
        // prove data loss.
        let processes = status.nodes.iter().flat_map(|node| &node.process);
        let mut counts = processes
            .map(|node| (node.damage_found, node.damage_repaired))
            .chain(embedded.map(|nodes| (nodes.damage_found, nodes.damage_repaired)));
        if counts.any(|(found, repaired)| found > repaired) {
            self.warn(
                "since their start, storage nodes have found more damaged copies than they have repaired",
                format!("check the disks that the log names, and whether all data can be read: {check}"),
            );
        }
    }

    /// Reports a nearly full disk. The writer's status is not enough for this: it shows a full disk only after writes
    /// have waited for a while, and not at all if a quorum of nodes still has free space.
    fn check_disk_space(&mut self) {
        let is_short = |folder: &PathBuf| {
            matches!(redoubt_archive::free_space_shortfall_bytes(folder, MIN_FREE_BYTES), Ok(1..))
        };
        let short = process_discovery::member_dirs(&self.dir).find(is_short);
        if let Some(folder) = short {
            self.add_degraded(
                format!("the disk of \"{}\" is nearly full", folder.display()),
                "free space before writes fail",
            );
        }
    }

    fn report_no_response(&mut self, mode: TopologyKind, are_instances_known: bool) {
        let problem =
            if mode == TopologyKind::Standby { "the standby does not answer" } else { "no writer answers" };
        let mut remedy =
            "wait if it is starting, recovering or failing over; see the server's log".to_owned();
        if mode == TopologyKind::Processes && !are_instances_known {
            // A manually started writer would fence the router's writer.
            remedy += &match crate::cluster::fetch_members(&self.dir) {
                Ok(None) => format!(". If it was stopped: {}", format_command("writer", &self.dir)),
                Ok(Some(_)) | Err(_) => String::new(),
            };
        }
        self.add_problem(ClusterHealth::Unavailable, problem, remedy);
    }

    fn check_volume(&mut self, writer: &WriterStatus) {
        if writer.disk_full {
            self.add_problem(
                ClusterHealth::Unavailable,
                "the disk is full, and writes fail",
                "free space, or drop a table; nothing has to be restarted",
            );
        }
        for slot in &writer.lost_slots {
            self.warn(
                format!("replication slot \"{slot}\" is lost, because its changes exceeded their limit or the disk"),
                "drop the slot, and give its client a new copy of the data",
            );
        }
        if let Some(error) = &writer.origin_error {
            self.add_degraded(
                format!("the volume still depends on its origin: {error}"),
                format!(
                    "fix that error; the volume stops depending on its origin after {}",
                    format_command("ctl detach", &self.dir)
                ),
            );
        }
        let segments = || writer.groups.iter().flat_map(|group| &group.segments);
        let has_damage = segments().any(|segment| segment.damaged);
        let filling = segments().filter(|segment| segment.filling).count();
        match writer.tolerates {
            Some(left) if left.data < 0 && left.writes >= 0 && has_damage => {}
            Some(left) if left.data >= 0 && left.writes < 0 && filling > 0 => self.add_problem(
                ClusterHealth::Unavailable,
                "there is no write quorum, and commits wait",
                "wait until the segments are filled, and keep every node running",
            ),
            Some(left) if left.data < 0 => self.add_problem(
                ClusterHealth::Unavailable,
                "too few storage nodes answer to confirm that the data is intact",
                "bring nodes back; if their disks are lost, see redoubt restore and redoubt salvage",
            ),
            Some(left) if left.writes < 0 => self.add_problem(
                ClusterHealth::Unavailable,
                "there is no write quorum, and commits wait",
                format!("bring at least {} of the missing storage nodes back", -left.writes),
            ),
            _ => {}
        }
        let damaged = segments().filter(|segment| segment.damaged).count();
        if filling + damaged > 0 {
            self.add_degraded(
                format!("segments that lack data: {filling} being filled, {damaged} damaged"),
                "wait, and keep every node running and its files; the others may lack the same data",
            );
        }
        let changing = writer.groups.iter().filter(|group| group.change.is_some()).count();
        if changing > 0 {
            self.add_degraded(
                format!("segments are being replaced in {changing} of {} groups", writer.groups.len()),
                "wait, and keep the other nodes running",
            );
        }
    }

    /// Reports at most one problem for each storage node, however many protection groups it belongs to.
    fn check_nodes(&mut self, status: &Status) {
        let segments = status
            .local_or_remote_writer()
            .into_iter()
            .flat_map(|writer| &writer.groups)
            .flat_map(|group| &group.segments);
        let mut failing = BTreeMap::from_iter(
            segments.filter(|segment| !segment.ready).map(|segment| (segment.node, &segment.failed)),
        );
        for node in &status.nodes {
            let id = node.node;
            let Some(process) = &node.process else {
                failing.remove(&id);
                let start = format_command(&format!("node --id {id}"), &self.dir);
                self.add_degraded(
                    format!("node {id} does not answer"),
                    format!("unless it is starting, start it with: {start}"),
                );
                continue;
            };
            if process.chunks_set_aside > 0 {
                self.warn(
                    format!("node {id} holds more log than usual, and may exceed redoubt.log_size"),
                    "the log shrinks once absent nodes are back or replaced, and have caught up; watch the node's disk space",
                );
            }
            if process.segments.iter().any(|segment| segment.joined && !segment.clean) {
                self.add_degraded(
                    format!("node {id} has segments that are not repaired yet"),
                    "wait, and keep the other nodes running; if this persists, check its disk",
                );
            }
        }
        for (id, failure) in failing {
            let remedy = match status.mode {
                TopologyKind::Machine => format!(
                    "check its process, disk and network. If it is gone for good, add another to its zone, then: {}",
                    format_command(&format!("ctl node drain {id}"), &self.dir)
                ),
                _ => "if this persists, check the disk, and see the server's log".into(),
            };
            self.add_degraded(
                format!(
                    "node {id} does not accept writes: {}",
                    failure.as_deref().unwrap_or("not connected")
                ),
                remedy,
            );
        }
    }

    /// Returns the IDs of the instances that should be running. `None` if there is no router or they cannot be
    /// determined.
    fn expected_instances(&mut self, status: &Status) -> Option<BTreeSet<u16>> {
        if status.mode == TopologyKind::Machine {
            let instance = |member: &RegisteredMember| match member {
                RegisteredMember::Instance { id, .. } => Some(*id),
                RegisteredMember::Node { .. } => None,
            };
            return Some(status.members.as_ref()?.iter().filter_map(instance).collect());
        }
        if status.mode != TopologyKind::Processes || status.router_hangs {
            return None;
        }
        let answer = RequestConnection::open(&self.dir, supervisor_socket::SUPERVISOR_SOCKET)
            .map_err(|error| Error::connect_failed("server", &self.dir, error))
            .and_then(|call| {
                call.request::<SupervisorInfo>(
                    &supervisor_socket::Request::Describe,
                    Some(SUPERVISOR_TIMEOUT),
                )
            });
        if matches!(answer, Err(Error::NoResponse(_))) {
            self.add_degraded(
                "redoubt start does not answer, so crashed members are not restarted",
                HUNG_PROCESS_ADVICE,
            );
        }
        answer.ok()?.instances
    }

    fn check_instances(&mut self, status: &Status, mut missing: BTreeSet<u16>) {
        for member in status.instances.iter().flatten() {
            missing.remove(&member.id);
            let (name, lag_s) = (member.name(), member.lag_us / 1_000_000);
            match member.role {
                Role::Starting => {
                    self.add_degraded(format!("{name} is starting"), "wait; if this persists, see its log")
                }
                Role::Reader if lag_s >= MAX_READER_LAG_S => self.report_lagging_reader(member, status.mode),
                _ => {}
            }
        }
        for id in missing {
            let (advice, words) = match status.mode {
                TopologyKind::Machine => {
                    ("start it on its machine. If that is gone for good", "cluster remove-instance")
                }
                _ => ("unless it is starting, start it with", "reader --id"),
            };
            self.add_degraded(
                format!("instance-{id} does not answer"),
                format!("{advice}: {}", format_command(&format!("{words} {id}"), &self.dir)),
            );
        }
    }

    fn check_standby(&mut self, standby: &StandbyStatus) {
        let lag_s = standby.lag_ms / 1000;
        match &standby.error {
            Some(error) => self.add_degraded(
                format!("the standby is not following its primary: {error}"),
                "make the archive readable; after a gap in its log, make a new standby with redoubt restore --standby",
            ),
            None if lag_s > MAX_ARCHIVE_LAG_S => self.add_degraded(
                format!("the standby is {lag_s} s behind"),
                "check that the primary is archiving, and that no long transaction here blocks replay",
            ),
            None => {}
        }
    }

    fn check_config_files(&mut self, status: &Status) -> Option<Settings> {
        let remedy = format!("correct it, then: {}", format_command("reload", &self.dir));
        let loaded = process_control::load_settings(&self.dir, status);
        let settings = loaded
            .map_err(|error| self.add_degraded(format!("the configuration does not load: {error}"), &remedy))
            .ok()??;
        for warning in settings.custom_names().filter_map(unknown_settings::unknown_setting_warning) {
            self.add_degraded(warning.message(), &remedy);
        }
        Some(settings)
    }

    fn check_metadata(&mut self, status: &Status) {
        const METADATA_STORE_ADVICE: &str =
            "until it is back there is no failover; if its data are lost, see redoubt cluster rebuild";
        let Topology::MultiMachine(machine) = &self.topology else { return };
        if status.members.is_none() {
            return self.add_degraded("the metadata store cannot be read", METADATA_STORE_ADVICE);
        }
        if let Err(error) = probe_metadata(machine.clone()) {
            return self.add_degraded(
                format!("the metadata store does not accept writes: {error}"),
                METADATA_STORE_ADVICE,
            );
        }
        // Configuration files that do not load have been reported already.
        for difference in SharedConfig::for_directory(&self.dir)
            .and_then(|shared| shared.differences_from_replica())
            .unwrap_or_default()
        {
            self.add_degraded(
                difference,
                "reload to apply a local edit to the whole cluster; otherwise see redoubt ctl config --help",
            );
        }
    }
}

#[cfg(test)]
mod tests;
