//! `redoubt ctl clone` and `detach`. A clone is a data directory whose volume starts out empty. It reads unmodified
//! pages from its origin, the `origin` subdirectory, which shares objects with the parent's archive or fetches them
//! from there on demand. An on-demand restore is a clone that detaches itself.

pub(crate) mod multi_machine;

use crate::backup::branch::{self, SourceClusterState};
use crate::backup::offline;
use crate::backup::reservation::VolumeReservation;
use crate::backup::restore::{self, RecoveryPoint, RecoveryTarget};
use crate::datadir::config;
use crate::datadir::copies;
use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::joining::{JoinOptions, Machine};
use crate::datadir::topology::DataDirectory;
use crate::datadir::{disk_space, shared_config};
use crate::error::{Error, Result};
use crate::instance::storage::NewVolume;
use crate::progress;
use parking_lot::Mutex;
use redoubt_archive::{Archive, ArchiveListingSource, BaseImage, CachedBaseImage, RestorePlan};
use redoubt_buffer::{BufferPool, pages_in_use};
use redoubt_client::{BaseImageReader, MirroredMetadata, Volume};
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::CopyCount;
use redoubt_session::AlterSystemChange;
use redoubt_session::settings::Settings;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

pub(crate) use crate::datadir::origin::BASE_IMAGE_DIR;

/// The signal file that requests a clone to detach. While the file exists, the writer copies the pages shared with the
/// parent into the clone's volume. The file contains the error of the last failed attempt.
const DETACH_SIGNAL_FILE: &str = "detach.signal";
const DETACH_BATCH_PAGES: usize = 64;
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How often a writer checks that the parent's archive still has the objects that the clone needs.
const PARENT_ARCHIVE_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// How many times a clone's writer tries to release its retention hold on the parent's archive. The number is limited
/// because that archive may be permanently gone.
const MAX_HOLD_RELEASE_ATTEMPTS: u32 = 30;

/// The error of this writer's last attempt to fetch, check or detach from the clone's origin (the data shared with its
/// parent).
static LAST_BASE_IMAGE_ERROR: Mutex<Option<String>> = Mutex::new(None);

/// Whether a clone's volume still reads pages from its origin, the data that it shares with its parent.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum CloneState {
    Attached,
    /// The writer is copying the pages shared with the parent into the clone's volume. `error` is why the last attempt
    /// failed.
    Detaching {
        error: Option<String>,
    },
    Detached,
}

/// Where a clone's [`CloneState`] is stored.
pub(crate) enum CloneStateStore {
    Directory(PathBuf),
    /// The metadata store, for a multi-machine cluster.
    Metadata(MirroredMetadata),
}

impl CloneStateStore {
    pub(crate) fn open(dir: &Path, machine: Option<&Machine>) -> Result<Self> {
        machine.map_or(Ok(Self::Directory(dir.into())), |machine| machine.open_store().map(Self::Metadata))
    }

    pub(crate) fn get(&self) -> Result<CloneState> {
        Ok(match self {
            Self::Metadata(store) => {
                VolumeReservation::read(store)?.origin.map_or(CloneState::Detached, |shared| shared.state)
            }
            Self::Directory(dir) => match fs::read_to_string(dir.join(DETACH_SIGNAL_FILE)) {
                Ok(error) => CloneState::Detaching { error: Some(error).filter(|error| !error.is_empty()) },
                Err(_) if dir.join(BASE_IMAGE_DIR).exists() => CloneState::Attached,
                Err(_) => CloneState::Detached,
            },
        })
    }

    /// Requests that the clone be detached from its parent. The request is stored, so if the writer stops, the next
    /// writer continues the work.
    pub(crate) fn request_detach(&self) -> Result<()> {
        self.set(&CloneState::Detaching { error: None })
    }

    fn set(&self, state: &CloneState) -> Result<()> {
        match (self, state) {
            (Self::Metadata(store), _) => multi_machine::set_state(store, state),
            (Self::Directory(dir), CloneState::Detaching { error }) => {
                Ok(directory::write_durably(&dir.join(DETACH_SIGNAL_FILE), error.as_deref().unwrap_or(""))?)
            }
            (Self::Directory(dir), _) => Ok(fs::remove_file(dir.join(DETACH_SIGNAL_FILE))?),
        }
    }

    /// Releases a detached clone's retention hold on its parent's archive. This does nothing for a single-machine
    /// cluster, which releases the hold once it has fetched all objects from that archive.
    fn release_hold(&self) {
        let Self::Metadata(store) = self else { return };
        for _ in 0..MAX_HOLD_RELEASE_ATTEMPTS {
            let Err(error) = multi_machine::release_hold(store) else { return };
            tracing::warn!("{error}");
            thread::park_timeout(RETRY_DELAY);
        }
    }
}

/// How a new clone obtains the objects of its parent's archive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FetchMode {
    OnDemand,
    /// The archive's objects are hard-linked or copied. Linked objects are not read.
    LinkOrCopy,
    /// The archive's objects are hard-linked or copied, and then all are read back to verify them.
    LinkOrCopyAndVerify,
}

/// Creates a clone in `directory` from the archive or cluster at `from`.
pub(crate) fn run(
    from: &str,
    target: &RecoveryTarget,
    directory: &Path,
    mode: ProcessMode,
    copies: Option<CopyCount>,
    joining: Option<&JoinOptions>,
    reading: FetchMode,
) -> Result<RecoveryPoint> {
    let source = ArchiveListingSource::SavedListing;
    restore::create_restored_directory(
        from,
        source,
        target,
        directory,
        mode,
        joining,
        |archive, plan, dir| {
            copies::record_copy_count(dir, copies)?;
            let base_image =
                create_base_image(archive, plan, reading, dir, disk_space::new_volume_bytes(dir, 0)?)?;
            if !shared_config::has_declarative_config(dir.path())? {
                // The clone's first base backup would use up the space that cloning has saved.
                config::alter_system(dir.path(), &AlterSystemChange::Set("archive_mode", "off"))?;
            }
            finish_clone(
                archive,
                target,
                &base_image,
                dir,
                CloneState::Attached,
                SourceClusterState::MayHaveAdvanced,
            )
        },
    )
}

/// Like [`restore::restore_into`], but does not copy the pages from the archive. The cluster's writer copies them
/// later.
pub(crate) fn restore_on_demand(
    archive: &Archive,
    plan: &RestorePlan,
    target: &RecoveryTarget,
    dir: &DataDirectory,
) -> Result<RecoveryPoint> {
    let base_bytes = archive.base_backup_bytes(plan);
    let fetched_bytes =
        if dir.machine().is_some() { 0 } else { clone_base_image_disk_bytes(archive, plan, dir.path()) };
    let later_bytes = fetched_bytes + disk_space::new_volume_bytes(dir, base_bytes)?;
    let base_image = create_base_image(archive, plan, FetchMode::OnDemand, dir, later_bytes)?;
    let source = SourceClusterState::from_archive_at(archive, base_image.lsn());
    finish_clone(archive, target, &base_image, dir, CloneState::Detaching { error: None }, source)
}

/// Creates a clone's volume on top of `origin`, the base image that it shares with its parent. Also makes the archive
/// retain the objects that the clone needs. `dir` is still the staging directory.
fn finish_clone(
    archive: &Archive,
    target: &RecoveryTarget,
    base_image: &BaseImage,
    dir: &DataDirectory,
    state: CloneState,
    source: SourceClusterState,
) -> Result<RecoveryPoint> {
    if let Some(machine) = dir.machine() {
        let is_snapshot = matches!(target, RecoveryTarget::Snapshot(_));
        multi_machine::create_volume(archive, is_snapshot, base_image, dir, machine, state, source)?;
    } else {
        create_volume(base_image, dir, &Settings::default(), source)?;
        if state != CloneState::Attached {
            CloneStateStore::Directory(dir.path().into()).request_detach()?;
        }
    }
    base_image.confirm_hold(archive, &describe_place(dir.path().parent().unwrap_or(dir.path()))?)?;
    Ok(recovery_point_of(base_image))
}

/// Returns `HOST:PATH`, by which operators can find the clone that has a hold on an archive.
pub(crate) fn describe_place(dir: &Path) -> Result<String> {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    Ok(format!("{}:{}", host.trim(), std::path::absolute(dir)?.display()))
}

/// Returns the disk space needed in `dir` for a clone's copy of the archive objects. It is zero if they can be
/// hard-linked.
fn clone_base_image_disk_bytes(archive: &Archive, plan: &RestorePlan, dir: &Path) -> u64 {
    let is_linked =
        archive.location().directory().is_some_and(|folder| disk_space::can_link_between(folder, dir));
    if is_linked { 0 } else { archive.base_backup_bytes(plan) }
}

pub(crate) fn recovery_point_of(base_image: &BaseImage) -> RecoveryPoint {
    RecoveryPoint::new(base_image.lsn(), base_image.last_commit_time())
}

/// Writes a new clone's configuration files and creates its origin, the data shared with the parent. Fails unless the
/// disk has space for the origin plus `other_bytes`.
pub(crate) fn create_base_image(
    archive: &Archive,
    plan: &RestorePlan,
    reading: FetchMode,
    data: &DataDirectory,
    other_bytes: u64,
) -> Result<BaseImage> {
    let dir = data.path();
    let copied_bytes =
        if reading == FetchMode::OnDemand { 0 } else { clone_base_image_disk_bytes(archive, plan, dir) };
    disk_space::check_free_space(&[(dir, copied_bytes + other_bytes)])?;
    restore::write_config_files(data, &archive.config_files(plan)?)?;
    create_origin(archive, plan, reading, dir)
}

/// Creates the origin of a new clone in `dir`. Fails if an engine could not open it.
pub(crate) fn create_origin(
    archive: &Archive,
    plan: &RestorePlan,
    reading: FetchMode,
    dir: &Path,
) -> Result<BaseImage> {
    let base_image = progress::with_progress("reading", |progress| {
        let create = if reading == FetchMode::LinkOrCopyAndVerify {
            BaseImage::create_verified
        } else {
            BaseImage::create
        };
        let plan = plan.clone().with_on_demand_fetch(reading == FetchMode::OnDemand);
        create(archive, &plan, restore::commit_time, &dir.join(BASE_IMAGE_DIR), progress)
    })?;
    restore::check_openable(&base_image.manifest(), &base_image.read_page(PageId::new(0))?)?;
    progress::mark_step("origin-made");
    Ok(base_image)
}

/// Creates a clone's volume on top of `origin`, the base image that the clone starts from. The image must already be
/// saved to disk.
pub(crate) fn create_volume(
    base_image: &BaseImage,
    dir: &DataDirectory,
    settings: &Settings,
    source: SourceClusterState,
) -> Result<()> {
    offline::with_volume(dir, Some(volume_parameters(base_image)), settings, |volume| {
        initialize_volume(base_image, volume)?;
        volume.attach_base_image(&base_image_opener(dir.path()))?;
        branch::open_and_record_branch(volume, source)
    })
}

/// Returns the parameters of a volume that starts from `base_image`.
pub(crate) fn volume_parameters(base_image: &BaseImage) -> NewVolume {
    NewVolume { segment_pages: base_image.manifest().segment_pages, base_lsn: base_image.lsn() }
}

/// Makes a new volume a clone of `base_image`.
pub(crate) fn initialize_volume(base_image: &BaseImage, volume: &Volume) -> Result<()> {
    base_image.initialize_clone(volume, pages_in_use(&base_image.read_page(PageId::new(0))?))?;
    progress::mark_step("volume-filled");
    Ok(())
}

/// Returns a function that opens the origin of the clone in `dir` (the data shared with its parent), for
/// [`Volume::attach_base_image`].
pub(crate) fn base_image_opener(dir: &Path) -> impl Fn() -> Result<Arc<dyn BaseImageReader>, String> {
    move || match CachedBaseImage::open(&dir.join(BASE_IMAGE_DIR)) {
        Ok(base_image) => Ok(Arc::new(base_image) as _),
        Err(error) => Err(format!("it is a clone, and its origin is required: {error}")),
    }
}

/// Starts the background thread of a clone's writer. The thread fetches the remaining objects from the parent's archive
/// or periodically checks that they still exist, and detaches the clone on request.
pub(crate) fn start_clone_maintenance_thread(volume: &Volume, pool: &BufferPool, dir: &Path) -> Result<()> {
    let (volume, pool, base_image_dir, store) = (
        volume.clone(),
        pool.clone(),
        dir.join(BASE_IMAGE_DIR),
        CloneStateStore::open(dir, Machine::read(dir)?.as_ref())?,
    );
    let attend = move || {
        let mut check_at = Instant::now();
        while volume.terminal_error().is_none() {
            let outcome = match store.get() {
                Ok(CloneState::Detached) => return store.release_hold(),
                Ok(CloneState::Attached)
                    if volume.base_image_lsn().is_some() && Instant::now() >= check_at =>
                {
                    fetch_remaining_objects(&base_image_dir)
                        .and_then(|()| Ok(BaseImage::check_published_objects(&base_image_dir)?))
                        .map(|()| check_at = Instant::now() + PARENT_ARCHIVE_CHECK_INTERVAL)
                        .inspect_err(
                            |error| tracing::warn!(%error, "the clone still needs its parent's archive"),
                        )
                }
                Ok(CloneState::Attached) | Err(_) => {
                    thread::park_timeout(POLL_INTERVAL);
                    continue;
                }
                Ok(CloneState::Detaching { .. }) => copy_inherited_pages(&volume, &pool, &base_image_dir)
                    .and_then(|()| store.set(&CloneState::Detached))
                    .inspect_err(|error| {
                        tracing::error!(%error, "the volume is not detached from its origin yet");
                        let _logged = store.set(&CloneState::Detaching { error: Some(error.to_string()) });
                    }),
            };
            *LAST_BASE_IMAGE_ERROR.lock() = outcome.as_ref().err().map(Error::to_string);
            if outcome.is_err() {
                thread::park_timeout(RETRY_DELAY);
            }
        }
    };
    thread::Builder::new().name("redoubt-detach".into()).spawn(attend).map(drop).map_err(Error::ThreadSpawn)
}

/// Returns the last error in fetching, checking or detaching from the base image that a clone starts from. It is shown
/// in the writer's status.
pub(crate) fn last_error() -> Option<String> {
    LAST_BASE_IMAGE_ERROR.lock().clone()
}

fn fetch_remaining_objects(base_image_dir: &Path) -> Result<()> {
    progress::mark_step("clone-opened");
    if BaseImage::fetch_remaining_objects(base_image_dir)? {
        tracing::info!("the clone no longer needs its parent's archive");
    }
    Ok(())
}

fn copy_inherited_pages(volume: &Volume, pool: &BufferPool, base_image_dir: &Path) -> Result<()> {
    if volume.base_image_lsn().is_some() {
        fetch_remaining_objects(base_image_dir)?;
        let (end, mut last) = (pages_in_use(&pool.pin(PageId::new(0))?.read()), Lsn::ZERO);
        for first in (0..end).step_by(DETACH_BATCH_PAGES) {
            let ids: Vec<_> = (first..end).take(DETACH_BATCH_PAGES).map(PageId::new).collect();
            last = last.max(pool.copy_inherited_pages(&ids)?);
            if (first..first + DETACH_BATCH_PAGES as u64).contains(&(end / 2)) {
                progress::mark_step("clone-partly-detached");
            }
        }
        volume.wait_durable_blocking(last)?;
        // A read at an earlier LSN, such as by a reader instance, still needs the origin.
        while volume.lowest_read_point() < last {
            volume.terminal_error().map_or(Ok(()), Err)?;
            thread::park_timeout(POLL_INTERVAL);
        }
        volume.set_base_image_lsn(None)?;
        tracing::info!(pages = end, "the volume is detached from its origin");
    }
    Ok(if base_image_dir.exists() { fs::remove_dir_all(base_image_dir) } else { Ok(()) }?)
}
