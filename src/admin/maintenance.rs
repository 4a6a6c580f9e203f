//! Maintenance operations that stop a running cluster and restart it afterwards.

use crate::admin::backups;
use crate::admin::status::Status;
use crate::backup::backtrack::{self, BacktrackReport};
use crate::backup::reservation::{self, ReservationPurpose, VolumeReservation};
use crate::backup::restore::RecoveryTarget;
use crate::backup::{archiving, branch};
use crate::cluster::progress_wait::{self, POLL_INTERVAL};
use crate::cluster::{ClusterOverview, KeepAwakeGuard, RequestRecipient, standby};
use crate::datadir::process_discovery::{self, ProcessKind};
use crate::datadir::settings;
use crate::datadir::supervisor_socket::{self, MAINTENANCE_LOCK_FILE, Request, SupervisorInfo};
use crate::datadir::topology::{DataDirectory, Topology};
use crate::error::{Context, Error, ErrorClass, Result};
use crate::progress;
use redoubt_archive::{ArchiveListingSource, StopReason};
use redoubt_session::settings::Settings;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

/// The timeout for an instance of a multi-machine cluster to check, in a dry run, that it could restart. The instance's
/// machine may hang, and the maintenance operation can proceed without its response.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(60);

/// Rewinds a cluster to `target`, or undoes an earlier backtrack. `overrides` are settings for the storage nodes.
pub(crate) fn backtrack(
    place: &str,
    target: &RecoveryTarget,
    overrides: &[String],
) -> Result<BacktrackReport> {
    let dir = Path::new(place);
    let cluster = MaintenanceTarget::open(dir, overrides)?;
    archiving::open(place, ArchiveListingSource::SavedListing)?;
    let check = || {
        backups::flush_archiver(place);
        backtrack::dry_run(place, target, &cluster.directory)
    };
    let run = |stop| backtrack::run(place, target, &cluster.directory, &cluster.settings, stop);
    let done = cluster.run_while_stopped(ReservationPurpose::Backtrack, check, run)?;
    branch::check_config_files(dir).map(|()| done)
}

/// A cluster whose volume a maintenance command is about to modify.
pub(super) struct MaintenanceTarget {
    pub(super) directory: DataDirectory,
    pub(super) running_supervisor: Option<SupervisorInfo>,
    /// The settings for the storage nodes.
    pub(super) settings: Settings,
}

impl MaintenanceTarget {
    pub(super) fn open(dir: &Path, overrides: &[String]) -> Result<Self> {
        let directory = DataDirectory::read(dir)?;
        if directory.as_cluster_member().is_some_and(|machine| machine.is_node) {
            return Err(
                "a storage node cannot write to the volume; specify the directory of an instance".into()
            );
        }
        let running_supervisor =
            match supervisor_socket::send_supervisor_request::<SupervisorInfo>(dir, &Request::Describe) {
                Err(error @ Error::NoResponse(_)) => return Err(error),
                answer => answer.ok(),
            };
        let given = running_supervisor.as_ref().map_or(&[][..], |running| &running.settings);
        let settings = settings::load_for_node(dir, &[given, overrides].concat())?;
        Ok(Self { directory, running_supervisor, settings })
    }

    /// Runs `work` while all instances are stopped. `check` runs before any is stopped, so that a mistake in the
    /// command ends no sessions.
    pub(super) fn run_while_stopped<T>(
        &self,
        purpose: ReservationPurpose,
        check: impl FnOnce() -> Result<()>,
        work: impl FnOnce(StopReason) -> Result<T>,
    ) -> Result<T> {
        let (dir, pid) = (self.directory.path(), self.running_supervisor.as_ref().map(|running| running.pid));
        match (self.directory.topology(), pid) {
            (Topology::MultiMachine(_), _) => {
                let instances = ClusterOverview::fetch(dir)
                    .ok()
                    .and_then(|overview| overview.instances)
                    .unwrap_or_default();
                for member in &instances {
                    check_can_restart(dir, Some(member.id)).context(member.name())?;
                }
                check()?;
                let done = run_with_volume_reserved(&self.directory, purpose, || {
                    work(StopReason::ShutdownRequested)
                })?;
                let pid = pid.or_else(|| pid_of_server_waiting_to_start(dir));
                if pid.is_none() && instances.is_empty() {
                    done
                } else {
                    wait_for_restart_after_maintenance(dir, pid, done)
                }
            }
            (_, Some(_)) => {
                check_can_restart(dir, None).and_then(|()| check())?;
                wait_for_restart_after_maintenance(
                    dir,
                    pid,
                    run_while_suspended(dir, || work(StopReason::ShutdownRequested))?,
                )
            }
            (_, None) => work(StopReason::ClusterShutdown),
        }
    }

    /// Returns the settings given on the running server's command line.
    pub(super) fn command_line_settings(&self) -> &[String] {
        self.running_supervisor.as_ref().map_or(&[], |running| &running.settings)
    }
}

/// Returns the PID of a server that is still waiting to start because an earlier maintenance command did not finish.
/// Such a server has no socket, and no instance in the metadata store.
fn pid_of_server_waiting_to_start(dir: &Path) -> Option<u32> {
    let server = process_discovery::list_processes(dir)
        .into_iter()
        .find(|process| process.kind == ProcessKind::Server)?;
    Some(server.pid.as_raw_nonzero().get().cast_unsigned())
}

/// Fails if the server of `instance` (or the only server, for `None`) would be unable to restart.
fn check_can_restart(dir: &Path, instance: Option<u16>) -> Result<()> {
    match RequestRecipient::Owner(instance).request(
        dir,
        &Request::Rehearse,
        instance.map(|_| DRY_RUN_TIMEOUT),
    ) {
        Err(error @ Error::NoResponse(_)) if instance.is_none() => Err(error),
        // The machine is out of reach, or its server has just stopped.
        Err(error) if error.class() == ErrorClass::Unavailable => {
            tracing::warn!(%error, "could not verify that the server can restart");
            Ok(())
        }
        answer => answer.context("the server was left running"),
    }
}

/// Waits for the cluster to restart, then returns `done`, the result of the maintenance work. Fails if no writer
/// starts, even if the work succeeded.
fn wait_for_restart_after_maintenance<T>(dir: &Path, pid: Option<u32>, done: Result<T>) -> Result<T> {
    let restarted = wait_for_writer(dir, pid);
    if let (Err(_), Err(error)) = (&done, &restarted) {
        tracing::error!("{error}");
    }
    done.and_then(|done| restarted.map(|()| done).context("the volume has been changed"))
}

/// Reserves the volume for this command, which stops the instances on all machines, and runs `work`. An outer error
/// means that a backtrack may be half done. The instances then stay stopped, because they would retry opening such a
/// volume forever.
fn run_with_volume_reserved<T>(
    directory: &DataDirectory,
    purpose: ReservationPurpose,
    work: impl FnOnce() -> Result<T>,
) -> Result<Result<T>> {
    let metadata = directory.cluster()?.metadata()?;
    let was_unfinished = VolumeReservation::read(&*metadata)?.purpose == Some(ReservationPurpose::Backtrack);
    if was_unfinished && purpose != ReservationPurpose::Backtrack {
        return Err("a backtrack is under way or was interrupted; finish or undo it first".into());
    }
    let (reservation, begun) = (VolumeReservation::acquire(&*metadata, purpose)?, std::time::Instant::now());
    // A writer that takes longer to notice the reservation is fenced, and no other writer can open the volume.
    while begun.elapsed() < 3 * reservation::POLL_INTERVAL
        || supervisor_socket::is_listening(directory.path())
    {
        std::thread::park_timeout(POLL_INTERVAL);
    }
    progress::mark_step("cluster-stopped");
    match work() {
        Err(error) if was_unfinished || matches!(error.cause(), Error::BacktrackUnfinished { .. }) => {
            Err(error).context("all instances stay stopped")
        }
        done => reservation.release(&*metadata).map(|()| done),
    }
}

/// Promotes a standby. Returns its report once there is a writer.
pub(crate) fn promote(dir: &Path, allow_data_loss: bool) -> Result<standby::PromotionReport> {
    let report = standby::promote(dir, allow_data_loss)?;
    wait_for_writer(dir, Some(report.pid)).context(&report.message)?;
    Ok(report)
}

/// Stops a running cluster and runs `work`. The cluster restarts whatever the outcome.
fn run_while_suspended<T>(directory: &Path, work: impl FnOnce() -> T) -> Result<T> {
    let lock = File::create(directory.join(MAINTENANCE_LOCK_FILE))?;
    lock.try_lock().map_err(|_| "another backtrack or upgrade is in progress")?;
    supervisor_socket::send_supervisor_request::<()>(directory, &Request::Suspend)?;
    progress::mark_step("cluster-stopped");
    Ok(work())
}

/// Waits until the cluster has a writer. `pid` is the process expected to start it, if that process is on this machine.
fn wait_for_writer(directory: &Path, pid: Option<u32>) -> Result<()> {
    let lives =
        |pid| fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
    // The directory is re-read each time, because a promotion changes its topology.
    let has_writer = |_awake| Status::query_dir(directory).is_ok_and(|status| status.writer.is_some());
    // Check twice, because a process briefly appears dead while it re-executes itself.
    let has_ended = |pid| {
        !lives(pid) && {
            std::thread::park_timeout(POLL_INTERVAL);
            !lives(pid)
        }
    };
    let outcome = || match KeepAwakeGuard::acquire(directory, None).is_ok_and(has_writer) {
        true => Some(Ok(())),
        false => pid.is_some_and(has_ended).then(|| Err("the server did not restart; see its log".into())),
    };
    // A supervisor may stay alive while its instance keeps failing, so its CPU time counts as progress only until it
    // has a router.
    let sign = || match ClusterOverview::fetch(directory).ok().and_then(|overview| overview.instances) {
        Some(members) => progress_wait::starting_instance_progress(&members),
        None => progress_wait::cpu_time_progress(pid?),
    };
    progress_wait::wait_while_progressing("the server to start a writer", sign, outcome)?
}
