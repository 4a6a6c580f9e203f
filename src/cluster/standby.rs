//! A standby: a continuous restore of the primary's archive, meant for another region. It has no volume, only a base
//! image like a clone's. That image follows the archive, and a single process serves reads from it. Promotion creates
//! the volume, and then starts the directory like any other.

mod follower;
mod replay;

use super::restart;
use crate::backup::branch::{self, SourceClusterState};
use crate::backup::restore::{self, RecoveryPoint};
use crate::backup::{cloning, reservation};
use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::last_start::LastStart;
use crate::datadir::members::Cluster;
use crate::datadir::options::ServerOptions;
use crate::datadir::requests::{self, RequestConnection};
use crate::datadir::topology::{DataDirectory, PRIMARY_ARCHIVE_FILE};
use crate::error::{Context, Error, Result};
use crate::instance::server::{AdminCallbacks, BoundServer};
use crate::instance::storage::NewVolume;
use crate::{program, progress, signals};
use follower::{ArchiveFollower, StopReason};
use redoubt_archive::{Archive, BaseImage, Location, LogMirror, RestorePlan, Time};
use redoubt_buffer::backtrack_start_lsn;
use redoubt_io::DirectoryLock;
use redoubt_page::{Page, PageId};
use redoubt_session::settings::{Parameter, Settings};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const STANDBY_SOCKET: &str = "standby";
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// The file that names the archive folder of the primary from which this standby was created.
const PRIMARY_VOLUME_FILE: &str = "primary_volume";

#[derive(Serialize, Deserialize)]
enum Request {
    Status,
    Promote { allow_data_loss: bool },
    Run,
    Upgrade,
}

/// The status that a running standby reports.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StandbyStatus {
    #[serde(flatten)]
    pub(crate) replayed: RecoveryPoint,
    pub(crate) pid: u32,
    pub(crate) port: u16,
    pub(crate) lag_ms: u64,
    pub(crate) archive: String,
    pub(crate) received_lsn: String,
    /// A time, by the primary's clock, such that the standby has received every commit made before it.
    pub(crate) complete_at: Option<String>,
    pub(crate) error: Option<String>,
}

/// The outcome of a promotion.
#[derive(Serialize, Deserialize)]
pub(crate) struct PromotionReport {
    #[serde(flatten)]
    pub(crate) at: RecoveryPoint,
    /// Whether the standby has every commit of the old primary.
    pub(crate) complete: bool,
    /// Whether all of the standby's pages were read successfully.
    #[serde(default)]
    pub(crate) verified: bool,
    pub(crate) message: String,
    pub(crate) pid: u32,
}

/// Creates a standby in an empty directory. Returns the point in time that it starts from.
pub(crate) fn create(archive: &Archive, plan: &RestorePlan, data: &DataDirectory) -> Result<RecoveryPoint> {
    let (base_image, dir) = (
        cloning::create_base_image(archive, plan, cloning::FetchMode::LinkOrCopyAndVerify, data, 0)?,
        data.path(),
    );
    check_same_branch(dir, archive.location())?;
    directory::write_durably(
        &dir.join(PRIMARY_ARCHIVE_FILE),
        &format!("{}\n", archive.location().to_absolute()),
    )?;
    Ok(cloning::recovery_point_of(&base_image))
}

/// Fails if `source` is the archive of a different branch of the cluster's history than the one that the standby
/// started with. Each branch is archived in a differently named folder, and may have different records at the same
/// LSNs.
fn check_same_branch(dir: &Path, source: &Location) -> Result<()> {
    let source = source.to_string();
    let Some(folder) = source
        .rsplit(['/', '?'])
        .find(|part| part.strip_prefix("volume-").is_some_and(|number| number.len() == 16))
    else {
        return Ok(());
    };
    let path = dir.join(PRIMARY_VOLUME_FILE);
    match fs::read_to_string(&path) {
        Ok(known) if known == folder => Ok(()),
        Ok(known) => Err(format!(
            "{PRIMARY_ARCHIVE_FILE} names {folder}, which is on another branch, not {known}; recreate this standby"
        )
        .into()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(directory::write_durably(&path, folder)?),
        Err(error) => Err(format!("could not read \"{}\": {error}", path.display()).into()),
    }
}

/// Returns the status of a running standby.
pub(crate) fn status(dir: &Path) -> Result<StandbyStatus> {
    send_request(dir, &Request::Status)
}

/// Promotes a standby. Returns once it has its volume and is restarting as a writer.
pub(crate) fn promote(dir: &Path, allow_data_loss: bool) -> Result<PromotionReport> {
    send_request(dir, &Request::Promote { allow_data_loss })
}

/// Makes a standby restart from the currently installed binary. Returns that binary's version.
pub(crate) fn upgrade(dir: &Path) -> Result<String> {
    send_request(dir, &Request::Upgrade)
}

/// Returns the random ID of the standby's current process. See [`program::run_id`].
pub(crate) fn current_run_id(dir: &Path) -> Result<u64> {
    send_request(dir, &Request::Run)
}

fn send_request<A: serde::de::DeserializeOwned>(dir: &Path, request: &Request) -> Result<A> {
    let call = RequestConnection::open(dir, STANDBY_SOCKET)
        .map_err(|_| Error::Unavailable(format!("no standby is running in \"{}\"", dir.display())))?;
    let needs_no_work = matches!(request, Request::Status | Request::Run);
    call.request(request, needs_no_work.then_some(STATUS_TIMEOUT))
}

/// Follows the archive and serves reads until the standby is stopped or promoted.
pub(crate) fn run(start: &ServerOptions, data: &DataDirectory, services: AdminCallbacks) -> Result<()> {
    let (dir, mode) = (&start.directory, data.mode());
    // An instance without a name would reject the settings meant for the router that it will have after promotion.
    let name = if mode == ProcessMode::Processes { "instance-1" } else { "" };
    let sessions = restart::inherit_listeners_and_sessions(dir)?;
    let front = BoundServer::bind(start, &directory::detect_state(dir, mode)?, name, 0, services)?;
    let (settings, folder) = (front.settings.clone(), dir.join(cloning::BASE_IMAGE_DIR));
    let _lock = DirectoryLock::acquire(&folder)?;
    let source = fs::read_to_string(dir.join(PRIMARY_ARCHIVE_FILE))?;
    let source = Location::parse(source.trim_end(), dir).context(PRIMARY_ARCHIVE_FILE)?;
    check_same_branch(dir, &source)?;
    directory::upgrade_version_file(dir)?;
    LastStart::record_server_options(start);
    let base_image = Arc::new(BaseImage::open(&folder)?);
    let is_backtracking = |control: &Page| matches!(backtrack_start_lsn(control), Ok(Some(_)));
    let mirror = LogMirror::open(base_image.clone(), source.clone(), is_backtracking)?;
    let following =
        ArchiveFollower::start(data, base_image, mirror, source, settings.int(Parameter::Port) as u16)?;
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let (asked, upgrade) = (following.clone(), is_upgraded.clone());
    requests::serve(dir, STANDBY_SOCKET, move |request, call| match request {
        Request::Status => call.respond(Ok(asked.standby_status())),
        Request::Promote { allow_data_loss } => asked.begin_promotion(allow_data_loss, Some(call)),
        Request::Run => call.respond(Ok(program::run_id())),
        Request::Upgrade => match (services.check_upgrade)() {
            Ok(version) => {
                call.respond(Ok(version));
                upgrade.store(true, Ordering::SeqCst);
                signals::request_stop();
            }
            Err(error) => call.respond_with_error(error),
        },
    })?;
    following.catch_up_until_consistent()?;
    let (server, replay) = replay::build_server(front, start, &following)?;
    let (host, listeners, mut kept) = (server.host.clone(), server.listeners().duplicate_sockets()?, None);
    sessions.reserve_advisory_locks(&host).resume();
    server.run_and_drain(Arc::default(), None, signals::wait_for_stop_signal(false), async {
        let (host, listeners) = (host, listeners);
        if is_upgraded.load(Ordering::SeqCst) {
            kept = Some((listeners, restart::detach_sessions_for_handover(&host).await));
        }
        following.request_stop(StopReason::Stop);
    });
    replay.join().map_err(|_| "replay has panicked")??;
    let _absent = fs::remove_file(dir.join(STANDBY_SOCKET));
    let save = || {
        if let Err(error) = following.base_image.save() {
            tracing::warn!(%error, "could not save the origin; the next start replays its log again");
        }
    };
    match following.take_stop_reason() {
        StopReason::Stop => {
            save();
            let Some(((listeners, _socket_files), sessions)) = kept else { return Ok(()) };
            return restart::re_exec_with_clients(listeners, sessions);
        }
        StopReason::Restart => save(),
        StopReason::Promote { stopped_at, is_verified, requester } => {
            let report = become_primary(&following, stopped_at, is_verified, &settings);
            if let Err(error) = &report {
                tracing::error!(%error, "the promotion has failed");
            }
            if let Some(call) = requester {
                call.respond(report);
            }
        }
    }
    program::re_exec()
}

/// Promotes the standby to a primary. The directory remains a standby's until the last step.
fn become_primary(
    following: &ArchiveFollower,
    stopped_at: Option<Time>,
    is_verified: bool,
    settings: &Settings,
) -> Result<PromotionReport> {
    let (base_image, data) = (&following.base_image, &following.reread_data_directory()?);
    let (dir, mode, has_joined) = (data.path(), data.mode(), data.machine().is_some());
    progress::mark_step("promotion-sessions-ended");
    following.replay_received_log()?;
    restore::check_openable(&base_image.manifest(), &base_image.read_page(PageId::new(0))?)?;
    base_image.save()?;
    progress::mark_step("promotion-origin-saved");
    let source = if stopped_at.is_some() {
        SourceClusterState::Replaced(base_image.lsn())
    } else {
        SourceClusterState::MayHaveAdvanced
    };
    if has_joined {
        // Other machines cannot read this machine's origin, so all pages are written to the storage nodes first.
        let new =
            NewVolume { segment_pages: base_image.manifest().segment_pages, base_lsn: base_image.lsn() };
        let page_count = redoubt_buffer::pages_in_use(&base_image.read_page(PageId::new(0))?);
        reservation::fill_reserved_volume(data, &following.archive_location.to_string(), new, |volume| {
            base_image.write_to_volume(volume, page_count, &mut |_, _| ())?;
            progress::mark_step("volume-filled");
            branch::open_and_record_branch(volume, source)
        })?;
    } else {
        remove_partial_volume(dir, mode)?;
        let made = cloning::create_volume(base_image, data, settings, source)
            .and_then(|()| cloning::CloneStateStore::Directory(dir.into()).request_detach());
        // The standby keeps running, and may need the disk space.
        made.inspect_err(|_| drop(remove_partial_volume(dir, mode)))?;
    }
    progress::mark_step("promotion-volume-made");
    fs::remove_file(dir.join(PRIMARY_ARCHIVE_FILE))?;
    File::open(dir)?.sync_all()?;
    progress::mark_step("promotion-done");
    if has_joined && let Err(error) = fs::remove_dir_all(dir.join(cloning::BASE_IMAGE_DIR)) {
        tracing::warn!(
            %error,
            "the folder \"{}\" is no longer needed, but was not removed",
            cloning::BASE_IMAGE_DIR
        );
    }
    let verified = is_verified || has_joined;
    let doubt =
        if verified { "" } else { "; its pages are unverified until redoubt ctl detach has returned" };
    let verdict = match stopped_at {
        Some(time) if !verified => format!("the log has arrived up to the primary's clean stop at {time}"),
        Some(time) => format!("nothing is lost up to the primary's clean stop at {time}"),
        None => "later commits of the old primary are lost".into(),
    };
    let left_out =
        if following.log_mirror.ends_in_backtrack() { "; an unfinished backtrack was ignored" } else { "" };
    let message =
        format!("promoted at {}; {verdict}{left_out}{doubt}", cloning::recovery_point_of(base_image));
    tracing::info!("{message}");
    Ok(PromotionReport {
        at: cloning::recovery_point_of(base_image),
        complete: stopped_at.is_some(),
        verified,
        message,
        pid: std::process::id(),
    })
}

/// Removes the partial volume that an unfinished promotion has left.
fn remove_partial_volume(dir: &Path, mode: ProcessMode) -> Result<()> {
    let _none_runs = directory::lock_member_directories(dir)?;
    if directory::volume_dir(dir).exists() {
        fs::remove_dir_all(directory::volume_dir(dir))?;
    }
    if mode == ProcessMode::Processes { Cluster::remove_members(dir) } else { Ok(()) }
}
