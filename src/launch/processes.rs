//! `redoubt start` as a supervisor. With `--processes` it supervises the storage nodes and either a writer or several
//! instances. In a multi-machine cluster it supervises that machine's instance.
//!
//! It stays in the foreground, and stops all members when it is signalled to stop. A member that crashes is restarted,
//! unless `restart_after_crash` is off. A member that was stopped deliberately is not.

mod child;
mod upgrade;

use super::{dependencies, reservation_watch};
use crate::backup::offline;
use crate::backup::reservation::VolumeReservation;
use crate::cluster::restart::HandoverFiles;
use crate::cluster::scaling::DesiredInstances;
use crate::cluster::{BoundRouter, RouterHandle};
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::members::{Cluster, NodeEntry};
use crate::datadir::options::ServerOptions;
use crate::datadir::{access_rules, control, process_discovery, settings};
use crate::error::{Context, Error, Result};
use crate::instance::{dry_run, server};
use crate::launch::supervisor_requests::SupervisorSocket;
use crate::program::shell_quote;
use crate::{program, signals};
use child::Child;
use redoubt_io::DirectoryLock;
use redoubt_quic::MemberName;
use redoubt_session::settings::{Parameter, Settings};
use rustix::process::{Signal, WaitOptions};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use upgrade::SavedSupervisor;

/// How long members get to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The initial delay before a crashed member is restarted. The delay leaves the CPUs free for a reader to be promoted
/// first, and doubles with each crash.
const RESTART_DELAY: Duration = Duration::from_millis(300);
/// The maximum restart delay. A member's delay goes back to its initial value if the member has run for this long, or
/// was killed externally.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(5);
/// How often to check whether the writer is ready or a member has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Starts and supervises the directory's members.
pub(crate) fn run(server_options: &ServerOptions, has_other_machines: bool) -> Result<()> {
    let (mut kept, files) = HandoverFiles::inherit::<SavedSupervisor>()?.unzip();
    let (mut files, handover) =
        (files.unwrap_or_default(), kept.as_mut().and_then(|kept| kept.router.take()));
    handover.iter().try_for_each(|handover| handover.register_inherited_listeners(&mut files))?;
    let mut reservation = kept.as_mut().and_then(|kept| kept.reservation.take());
    if has_other_machines {
        reservation =
            reservation_watch::wait_for_and_watch_unreserved_volume(&server_options.directory, reservation)?;
    }
    let found = directory::detect_state(&server_options.directory, ProcessMode::Processes)?;
    let settings = kept.as_ref().map_or_else(
        || server::check_can_start(server_options, &found),
        |kept| kept.load_settings(server_options),
    )?;
    dry_run::record_ports_in_use(&settings);
    if has_other_machines {
        settings::check_autoscaling_disabled(&settings)?;
    }
    let router =
        (has_other_machines || server_options.readers > 0 || settings::is_autoscaling_enabled(&settings))
            .then(|| BoundRouter::new(server_options, &settings))
            .transpose()?;
    let wanted = router.as_ref().and_then(BoundRouter::desired_instances);
    let (cluster, lock) = lock_and_initialize(server_options, &found)?;
    directory::upgrade_version_file(&server_options.directory)?;
    if has_other_machines {
        dependencies::wait_for_clone_base_image(&cluster)?;
    }
    let router = router
        .map(|router| router.spawn(server_options, &cluster, &settings, handover.zip(Some(&mut files))))
        .transpose();
    let mut members = Supervisor {
        server_options,
        cluster: &cluster,
        settings,
        reservation,
        binary: program::binary_path()?,
        running_members: Vec::new(),
        pending_starts: Vec::new(),
        backoffs: BTreeMap::new(),
        was_writer_ready: has_other_machines,
        is_paused: false,
        is_new_cluster: found != DirectoryState::HasCluster,
        router: router.context("could not start the router")?,
    };
    let stop = signals::watch_for_stop().map_err(Error::ThreadSpawn)?;
    let started = match kept {
        Some(kept) => members.restore_saved_state(kept, &mut files),
        None => members.spawn_all(),
    };
    let outcome = started.and_then(|()| members.supervise(&stop, wanted.as_ref()));
    let is_paused = wanted.is_some_and(|wanted| wanted.lock().is_empty());
    members.stop();
    if is_paused && members.settings.text(Parameter::ArchiveMode) != "off" {
        drop((members.router, lock));
        if let Err(error) = offline::archive_clean_stop(&server_options.directory, &members.settings) {
            tracing::warn!(%error, "the server's shutdown is not recorded in the archive");
        }
    }
    outcome
}

/// Locks the directory, and initialises it if it is new. The certificates and the cluster description are created here,
/// and the volume by the writer.
fn lock_and_initialize(start: &ServerOptions, found: &DirectoryState) -> Result<(Cluster, DirectoryLock)> {
    let directory = start.directory.as_path();
    let lock = match found {
        DirectoryState::HasCluster => directory::lock(directory, directory)?,
        DirectoryState::Empty | DirectoryState::Unfinished => {
            let lock = directory::begin_server_initialization(start, ProcessMode::Processes)?;
            access_rules::apply_initial_option(start)?;
            lock
        }
    };
    let cluster = match found {
        DirectoryState::HasCluster => Cluster::read(directory)?,
        DirectoryState::Empty | DirectoryState::Unfinished => Cluster::create(directory)?,
    };
    Ok((cluster, lock))
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum SupervisedMember {
    Node(u16),
    Writer,
    Instance(u16),
}

impl std::fmt::Display for SupervisedMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node-{id}"),
            Self::Writer => MemberName::Writer.fmt(f),
            Self::Instance(id) => write!(f, "instance-{id}"),
        }
    }
}

/// The supervisor's state: the member processes that it runs.
struct Supervisor<'a> {
    server_options: &'a ServerOptions,
    cluster: &'a Cluster,
    /// The settings as of startup.
    settings: Settings,
    reservation: Option<VolumeReservation>,
    binary: PathBuf,
    running_members: Vec<(SupervisedMember, Child)>,
    /// The cluster members whose processes are waiting to be started, each with its start time.
    pending_starts: Vec<(SupervisedMember, Instant)>,
    /// For each crashed member, by name: the last restart delay and the time at which it ends.
    backoffs: BTreeMap<String, (Duration, Instant)>,
    /// Whether a writer has ever been ready. Until one has, a member's failure is treated as a configuration error.
    was_writer_ready: bool,
    /// Whether the cluster has paused, and no instance has been started since.
    is_paused: bool,
    is_new_cluster: bool,
    router: Option<RouterHandle>,
}

impl Supervisor<'_> {
    fn spawn(&mut self, member: SupervisedMember) -> Result<()> {
        let arguments = match member {
            SupervisedMember::Node(id) => node_arguments(self.server_options, self.cluster.node(id)?),
            SupervisedMember::Writer => writer_arguments(self.server_options),
            SupervisedMember::Instance(id) => instance_arguments(self.server_options, id),
        };
        let ends_pause =
            matches!(member, SupervisedMember::Instance(_)) && std::mem::take(&mut self.is_paused);
        let binary = &self.binary;
        let shown: Vec<String> = arguments.iter().map(|argument| shell_quote(argument)).collect();
        tracing::info!("{member}: {} {}", shell_quote(&binary.display().to_string()), shown.join(" "));
        let _blocked = signals::SighupBlockGuard::new();
        let spawned = Command::new(binary)
            .args(arguments)
            .arg("--owned")
            .envs(ends_pause.then_some((program::ENDS_PAUSE_ENV_VAR, "1")))
            // The pipe stays open while this process lives, so a member stops if its supervisor dies.
            .stdin(Stdio::piped())
            // A Ctrl-C should reach only this process, which stops the members in the right order.
            .process_group(0)
            .spawn();
        self.running_members
            .push((member, spawned.context(format!("{member} could not be started"))?.into()));
        Ok(())
    }

    fn spawn_all(&mut self) -> Result<()> {
        let cluster = self.cluster;
        for entry in cluster.nodes.iter().filter(|_| cluster.machine.is_none()) {
            self.spawn(SupervisedMember::Node(entry.id))?;
        }
        self.spawn(match self.router {
            Some(_) => SupervisedMember::Instance(cluster.machine.as_ref().map_or(1, |machine| machine.id)),
            None => SupervisedMember::Writer,
        })?;
        // Readers are started once there is a volume.
        self.pending_starts.extend(
            (2..=self.server_options.readers + 1).map(|id| (SupervisedMember::Instance(id), Instant::now())),
        );
        Ok(())
    }

    /// Keeps the members running until this process is signalled to stop.
    fn supervise(&mut self, stop: &JoinHandle<()>, wanted: Option<&DesiredInstances>) -> Result<()> {
        // Once this socket is gone, a stopping writer can tell that no other writer will succeed it.
        let _owner = SupervisorSocket::serve(self.server_options, wanted.cloned())?;
        loop {
            std::thread::park_timeout(POLL_INTERVAL);
            if stop.is_finished() {
                break;
            }
            self.was_writer_ready =
                self.was_writer_ready || control::is_listening(&self.cluster.member_dir(MemberName::Writer));
            for (member, status) in self.reap() {
                match member {
                    SupervisedMember::Instance(_) if wanted.is_some() && status.success() => {
                        self.was_writer_ready = true
                    }
                    SupervisedMember::Writer | SupervisedMember::Instance(_)
                        if status.success() && !self.was_writer_ready =>
                    {
                        // Without a volume, no other instance could serve.
                        if directory::detect_state(&self.server_options.directory, ProcessMode::Processes)?
                            != DirectoryState::HasCluster
                        {
                            tracing::info!(
                                "{member} was stopped while the cluster was being created; stopping the cluster"
                            );
                            return Ok(());
                        }
                        // The member may have become ready between two polls, so treat this like any later stop.
                        self.was_writer_ready = true;
                        self.on_exit(member, status)?;
                    }
                    _ => self.on_exit(member, status)?,
                }
            }
            wanted.into_iter().for_each(|wanted| self.apply_desired_instances(wanted));
            self.spawn_due_members();
            self.upgrade_when_due()?;
            // Do this last, so that the reload is not sent to a router that has just handed over.
            if self.was_writer_ready && signals::take_reload_request() {
                self.reload();
            }
        }
        // Drain only after a signal: a backtrack or a PostgreSQL upgrade is about to fence the writer, and does not
        // wait.
        if let Some((router, limit)) = self.router.as_ref().zip(self.server_options.drain_timeout)
            && signals::has_stop_signal()
        {
            router.drain(limit);
        }
        tracing::info!("stopping the cluster");
        Ok(())
    }

    fn on_exit(&mut self, member: SupervisedMember, status: ExitStatus) -> Result<()> {
        let is_node = |member: SupervisedMember| matches!(member, SupervisedMember::Node(_));
        let nodes = self.running_members.iter().filter(|(member, _)| is_node(*member)).count();
        // Half of the nodes form a read quorum.
        let may_open = is_node(member) && !self.is_new_cluster && 2 * nodes >= self.cluster.nodes.len();
        let is_fatal = !status.success() && !self.was_writer_ready && !may_open;
        // Read the setting now, so that it reflects the current configuration.
        let is_restarted = || {
            let loaded = settings::reload(self.server_options).ok();
            loaded.is_none_or(|(settings, _)| settings.bool(Parameter::RestartAfterCrash))
        };
        if status.success() || is_fatal || !is_restarted() {
            tracing::warn!("{member} has ended: {}; not restarting it", describe_exit(status));
        } else {
            tracing::warn!("{member} has ended: {}; restarting it", describe_exit(status));
            if status.signal() == Some(Signal::KILL.as_raw()) {
                self.backoffs.remove(&member.to_string());
            }
            self.schedule_restart(member);
        }
        if is_fatal { Err(format!("{member} ended while the cluster was starting").into()) } else { Ok(()) }
    }

    fn schedule_restart(&mut self, member: SupervisedMember) {
        let recent =
            self.backoffs.get(&member.to_string()).filter(|(_, at)| at.elapsed() < MAX_RESTART_DELAY);
        let delay = recent.map_or(RESTART_DELAY, |(delay, _)| MAX_RESTART_DELAY.min(*delay * 2));
        self.backoffs.insert(member.to_string(), (delay, Instant::now() + delay));
        self.pending_starts.push((member, Instant::now() + delay));
    }

    fn spawn_due_members(&mut self) {
        for (member, at) in std::mem::take(&mut self.pending_starts) {
            if !self.was_writer_ready || Instant::now() < at {
                self.pending_starts.push((member, at));
            } else if is_running_externally(&self.server_options.directory.join(member.to_string())) {
                self.pending_starts.push((member, Instant::now() + RESTART_DELAY));
            } else if let Err(error) = self.spawn(member) {
                tracing::error!("{error}");
                self.schedule_restart(member);
            }
        }
    }

    /// Stops the instances that should not be running, and schedules a start for those that are missing.
    fn apply_desired_instances(&mut self, wanted: &DesiredInstances) {
        let mut missing = wanted.lock().clone();
        self.is_paused |= missing.is_empty();
        for (member, child) in &mut self.running_members {
            if matches!(member, SupervisedMember::Instance(id) if !missing.remove(id)) {
                drop(child.stdin.take());
            }
        }
        self.pending_starts
            .retain(|(member, _)| !matches!(member, SupervisedMember::Instance(id) if !missing.remove(id)));
        self.pending_starts
            .extend(missing.into_iter().map(|id| (SupervisedMember::Instance(id), Instant::now())));
    }

    /// Forwards a SIGHUP to the members.
    fn reload(&self) {
        self.router.iter().for_each(RouterHandle::reload);
        for (_, child) in
            self.running_members.iter().filter(|(member, _)| *member == SupervisedMember::Writer)
        {
            child.signal(Signal::HUP);
        }
    }

    /// Removes the members that have exited from the list, and returns them with their exit statuses.
    fn reap(&mut self) -> Vec<(SupervisedMember, ExitStatus)> {
        let mut ended = Vec::new();
        self.running_members.retain(|(member, child)| match child.wait(WaitOptions::NOHANG) {
            Some(status) => {
                ended.push((*member, status));
                false
            }
            None => true,
        });
        ended
    }

    /// Stops the writer first and then the storage nodes, so that the nodes still receive the writer's last records.
    fn stop(&mut self) {
        self.router.iter().for_each(RouterHandle::begin_shutdown);
        // Manually added instances stop with the router anyway, and one of them may be the writer.
        let mut added = if self.router.is_some() {
            process_discovery::list_processes(&self.server_options.directory)
        } else {
            Vec::new()
        };
        added.retain(|process| process.is_manually_added_instance() && process.signal(Signal::TERM).is_ok());
        let deadline = Instant::now() + STOP_TIMEOUT;
        self.stop_matching(|member| !matches!(member, SupervisedMember::Node(_)));
        while added.iter().any(process_discovery::Process::is_alive) && Instant::now() < deadline {
            std::thread::park_timeout(POLL_INTERVAL);
        }
        self.stop_matching(|_| true);
    }

    fn stop_matching(&mut self, wanted: impl Fn(SupervisedMember) -> bool) {
        for (_, child) in self.running_members.iter_mut().filter(|(member, _)| wanted(*member)) {
            // Closing a member's standard input makes it stop.
            drop(child.stdin.take());
        }
        let deadline = std::time::Instant::now() + STOP_TIMEOUT;
        while self.running_members.iter().any(|(member, _)| wanted(*member))
            && std::time::Instant::now() < deadline
        {
            self.reap();
            std::thread::park_timeout(POLL_INTERVAL);
        }
        for (member, child) in self.running_members.iter_mut().filter(|(member, _)| wanted(*member)) {
            tracing::warn!("{member} did not stop in time and is killed");
            child.signal(Signal::KILL);
            child.wait(WaitOptions::empty());
        }
        self.running_members.retain(|(member, _)| !wanted(*member));
    }
}

/// Returns whether the member with this directory is running without having been started by this supervisor. This
/// checks the PID file, because a writer that has fenced another does not hold the directory lock. If the supervisor
/// overlooked such a writer, it would start a new one and fence it.
fn is_running_externally(home: &Path) -> bool {
    std::fs::File::open(home.join("pid")).is_ok_and(|file| file.try_lock().is_err())
}

fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// Returns the command-line arguments that start a storage node.
fn node_arguments(start: &ServerOptions, entry: &NodeEntry) -> Vec<String> {
    let directory = start.directory.display().to_string();
    let (id, zone) = (entry.id.to_string(), entry.zone.to_string());
    let mut line = ["node", "-D", &directory, "--id", &id, "--zone", &zone].map(String::from).to_vec();
    append_setting_arguments(&mut line, start);
    line
}

/// Returns the command-line arguments that start the writer.
fn writer_arguments(start: &ServerOptions) -> Vec<String> {
    let mut line: Vec<String> =
        ["writer", "-D", &start.directory.display().to_string()].map(String::from).to_vec();
    if let Some(port) = start.port {
        line.extend(["-p".into(), port.to_string()]);
    }
    for address in &start.listen {
        line.extend(["--listen".into(), address.to_string()]);
    }
    if let Some(version) = start.postgres_version {
        line.extend(["--postgres-version".into(), version.to_string()]);
    }
    if let Some(pages) = start.segment_pages {
        line.extend(["--segment-pages".into(), pages.to_string()]);
    }
    append_setting_arguments(&mut line, start);
    line
}

/// Returns the command-line arguments that start an instance. They include no settings, because the instance gets those
/// from the router.
fn instance_arguments(start: &ServerOptions, id: u16) -> Vec<String> {
    ["reader", "-D", &start.directory.display().to_string(), "--id", &id.to_string()]
        .map(String::from)
        .to_vec()
}

fn append_setting_arguments(line: &mut Vec<String>, start: &ServerOptions) {
    for setting in &start.settings {
        line.extend(["-c".into(), setting.clone()]);
    }
}
