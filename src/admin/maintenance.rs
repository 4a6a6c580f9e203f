//! Work for which a running cluster is stopped and started again.

use crate::admin::backups;
use crate::admin::status::Status;
use crate::backup::archiving;
use crate::backup::backtrack::{self, Backtracked};
use crate::backup::reservation::{self, Purpose, Reservation};
use crate::backup::restore::RecoveryTarget;
use crate::cluster::standby;
use crate::datadir::members::Cluster;
use crate::datadir::owner::{self, Description, MAINTENANCE_FILE, Request};
use crate::datadir::settings;
use crate::datadir::topology::Topology;
use crate::error::Result;
use redoubt_archive::{CatalogSource, Stop};
use redoubt_session::settings::Settings;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(20);

/// Takes a cluster back, or forward again. `overrides` are settings for the storage nodes.
pub(crate) fn backtrack(place: &str, target: &RecoveryTarget, overrides: &[String]) -> Result<Backtracked> {
    let dir = Path::new(place);
    let cluster = Maintenance::of(dir, overrides)?;
    archiving::open(place, CatalogSource::SavedListing)?;
    let check = || {
        backups::flush(place);
        target.plan(place, CatalogSource::SavedListing).map(drop)
    };
    let run = |stop| backtrack::run(place, target, cluster.topology.mode(), &cluster.settings, stop);
    cluster.while_stopped(dir, Purpose::Backtrack, check, run)
}

/// A cluster whose volume a command is going to write.
pub(super) struct Maintenance {
    pub(super) topology: Topology,
    pub(super) running: Option<Description>,
    /// For the storage nodes.
    pub(super) settings: Settings,
}

impl Maintenance {
    pub(super) fn of(dir: &Path, overrides: &[String]) -> Result<Self> {
        let topology = Topology::of(dir)?;
        if matches!(&topology, Topology::Machine(machine) if machine.is_node) {
            return Err("a storage node may not write the volume; name the directory of an instance".into());
        }
        let running = owner::ask::<Description>(dir, &Request::Describe).ok();
        let given = running.as_ref().map_or(&[][..], |running| &running.settings);
        let settings = settings::load_for_node(dir, &[given, overrides].concat())?;
        Ok(Self { topology, running, settings })
    }

    /// Does `work` while no instance runs. `check` comes before any is stopped: a slip in the command costs no session.
    pub(super) fn while_stopped<T>(
        &self,
        dir: &Path,
        purpose: Purpose,
        check: impl FnOnce() -> Result<()>,
        work: impl FnOnce(Stop) -> Result<T>,
    ) -> Result<T> {
        match (&self.topology, self.running.as_ref().map(|running| running.pid)) {
            (Topology::Machine(_), pid) => {
                check().and_then(|()| while_reserved(dir, pid, purpose, || work(Stop::Resign)))?
            }
            (_, Some(pid)) => check().and_then(|()| while_suspended(dir, pid, || work(Stop::Resign)))?,
            (_, None) => work(Stop::Final),
        }
    }
}

/// Does `work` while the instances of all machines are stopped. `pid` is this machine's server, if it runs.
fn while_reserved<T>(dir: &Path, pid: Option<u32>, purpose: Purpose, work: impl FnOnce() -> T) -> Result<T> {
    let metadata = Cluster::read(dir)?.metadata()?;
    let (reservation, begun) = (Reservation::take(&*metadata, purpose)?, std::time::Instant::now());
    // A writer that takes longer to notice is fenced, and no other can open the volume.
    while begun.elapsed() < 3 * reservation::POLL || owner::is_there(dir) {
        std::thread::park_timeout(LOOK);
    }
    let done = work();
    reservation.release(&*metadata)?;
    if let Some(Err(error)) = pid.map(|pid| wait_for_writer(dir, pid)) {
        tracing::error!("{error}");
    }
    Ok(done)
}

/// Promotes a standby. Returns its report once there is a writer.
pub(crate) fn promote(dir: &Path, allow_data_loss: bool) -> Result<standby::Promoted> {
    let report = standby::promote(dir, allow_data_loss)?;
    wait_for_writer(dir, report.pid)?;
    Ok(report)
}

/// Does `work` while a running cluster is stopped. It starts again however that ends.
pub(crate) fn while_suspended<T>(directory: &Path, pid: u32, work: impl FnOnce() -> T) -> Result<T> {
    let lock = File::create(directory.join(MAINTENANCE_FILE))?;
    lock.try_lock().map_err(|_| "another backtrack or upgrade is under way")?;
    owner::ask::<()>(directory, &Request::Suspend)?;
    let done = work();
    drop(lock);
    if let Err(error) = wait_for_writer(directory, pid) {
        tracing::error!("{error}");
    }
    Ok(done)
}

/// Waits for as long as the process lives that is to start one.
pub(crate) fn wait_for_writer(directory: &Path, pid: u32) -> Result<()> {
    while !Status::of(directory).is_ok_and(|status| status.writer.is_some()) {
        let has_ended =
            || !fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
        let had_ended = has_ended();
        std::thread::park_timeout(LOOK);
        if had_ended && has_ended() {
            return Err("the server did not start again; its log says why".into());
        }
    }
    Ok(())
}
