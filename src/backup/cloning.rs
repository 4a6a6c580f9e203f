//! `redoubt ctl clone` and `detach`. A clone is a data directory whose volume starts out empty. It reads unmodified
//! pages from its origin, the `origin` subdirectory, which shares objects with the parent's archive or fetches them
//! from there on demand. An on-demand restore is a clone that detaches itself.

pub(crate) mod machines;

use crate::backup::branch::{self, Source};
use crate::backup::offline::{self, NewVolume};
use crate::backup::reservation::Reservation;
use crate::backup::restore::{self, AsOf, RecoveryTarget};
use crate::datadir::config;
use crate::datadir::copies;
use crate::datadir::directory::{self, Mode};
use crate::datadir::joining::{Joining, Machine};
use crate::datadir::topology::DataDirectory;
use crate::datadir::{room, shared_config};
use crate::error::{Error, Result};
use crate::progress;
use parking_lot::Mutex;
use redoubt_archive::{Archive, CachedOrigin, CatalogSource, Origin, Plan};
use redoubt_buffer::{BufferPool, pages_in_use};
use redoubt_client::{Inherited, MirroredMetadata, Volume};
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::Copies;
use redoubt_session::SystemChange;
use redoubt_session::settings::Settings;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

pub(crate) use crate::datadir::origin::ORIGIN;

/// While this file exists, writers copy the inherited pages into the volume. It contains the error of the last failed
/// attempt.
const DETACH_FILE: &str = "detach.signal";
const PAGES_TOGETHER: usize = 64;
pub(crate) const LOOK: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How often a writer checks that the parent's archive still has the objects that the clone needs.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// How many times a writer tries to release a retention hold. The archive may be permanently gone.
const RELEASE_ATTEMPTS: u32 = 30;

/// The error of this writer's last attempt to fetch, check or detach from its origin.
static FAILURE: Mutex<Option<String>> = Mutex::new(None);

/// Whether a volume still reads pages from an origin.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum State {
    Attached,
    /// Writers are copying the inherited pages into the volume. `error` is why the last attempt failed.
    Detaching {
        error: Option<String>,
    },
    Detached,
}

/// Where a clone's [`State`] is stored.
pub(crate) enum StateStore {
    Directory(PathBuf),
    /// The metadata store, for a multi-machine cluster.
    Metadata(MirroredMetadata),
}

impl StateStore {
    pub(crate) fn of(dir: &Path, machine: Option<&Machine>) -> Result<Self> {
        machine.map_or(Ok(Self::Directory(dir.into())), |machine| machine.store().map(Self::Metadata))
    }

    pub(crate) fn get(&self) -> Result<State> {
        Ok(match self {
            Self::Metadata(store) => {
                Reservation::read(store)?.origin.map_or(State::Detached, |shared| shared.state)
            }
            Self::Directory(dir) => match fs::read_to_string(dir.join(DETACH_FILE)) {
                Ok(error) => State::Detaching { error: Some(error).filter(|error| !error.is_empty()) },
                Err(_) if dir.join(ORIGIN).exists() => State::Attached,
                Err(_) => State::Detached,
            },
        })
    }

    /// Requests that the clone be detached. Successive writers work on it until one finishes.
    pub(crate) fn request_detach(&self) -> Result<()> {
        self.set(&State::Detaching { error: None })
    }

    fn set(&self, state: &State) -> Result<()> {
        match (self, state) {
            (Self::Metadata(store), _) => machines::set_state(store, state),
            (Self::Directory(dir), State::Detaching { error }) => {
                Ok(directory::write_durably(&dir.join(DETACH_FILE), error.as_deref().unwrap_or(""))?)
            }
            (Self::Directory(dir), _) => Ok(fs::remove_file(dir.join(DETACH_FILE))?),
        }
    }

    /// Releases the retention hold of a detached volume. For a single-machine cluster, fetching the origin has released
    /// it already.
    fn release_hold(&self) {
        let Self::Metadata(store) = self else { return };
        for _ in 0..RELEASE_ATTEMPTS {
            let Err(error) = machines::release_hold(store) else { return };
            tracing::warn!("{error}");
            thread::park_timeout(RETRY_AFTER);
        }
    }
}

/// How a new origin obtains the archive's objects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    OnDemand,
    /// Objects are hard-linked or copied. Linked objects are not read.
    Shared,
    /// Like `Shared`, and all objects are read back to verify them.
    Verified,
}

/// Creates a clone in `directory` from the archive or cluster at `from`.
pub(crate) fn run(
    from: &str,
    target: &RecoveryTarget,
    directory: &Path,
    mode: Mode,
    copies: Option<Copies>,
    joining: Option<&Joining>,
    reading: Reading,
) -> Result<AsOf> {
    let source = CatalogSource::SavedListing;
    restore::make_directory(from, source, target, directory, mode, joining, |archive, plan, dir| {
        copies::choose(dir, copies)?;
        let origin = begin(archive, plan, reading, dir, room::of_new_volume(dir, 0)?)?;
        if !shared_config::is_declared(dir.path())? {
            // The clone's first base backup would use up the space that cloning has saved.
            config::alter_system(dir.path(), &SystemChange::Set("archive_mode", "off"))?;
        }
        finish(archive, target, &origin, dir, State::Attached, Source::MayHaveGoneOn)
    })
}

/// Like [`restore::restore_into`], but leaves it to the cluster's writers to copy the pages.
pub(crate) fn restore_on_demand(
    archive: &Archive,
    plan: &Plan,
    target: &RecoveryTarget,
    dir: &DataDirectory,
) -> Result<AsOf> {
    let base_bytes = archive.base_bytes(plan);
    let fetched_bytes = if dir.machine().is_some() { 0 } else { copied_bytes(archive, plan, dir.path()) };
    let later_bytes = fetched_bytes + room::of_new_volume(dir, base_bytes)?;
    let origin = begin(archive, plan, Reading::OnDemand, dir, later_bytes)?;
    let source = Source::at(archive, origin.lsn());
    finish(archive, target, &origin, dir, State::Detaching { error: None }, source)
}

/// Creates the volume on top of a new origin, and makes the archive retain the objects that it needs. `dir` is still
/// the staging directory.
fn finish(
    archive: &Archive,
    target: &RecoveryTarget,
    origin: &Origin,
    dir: &DataDirectory,
    state: State,
    source: Source,
) -> Result<AsOf> {
    if let Some(machine) = dir.machine() {
        let is_snapshot = matches!(target, RecoveryTarget::Snapshot(_));
        machines::make_volume(archive, is_snapshot, origin, dir, machine, state, source)?;
    } else {
        make_volume(origin, dir, &Settings::default(), source)?;
        if state != State::Attached {
            StateStore::Directory(dir.path().into()).request_detach()?;
        }
    }
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let home = std::path::absolute(dir.path().parent().unwrap_or(dir.path()))?;
    origin.confirm_hold(archive, &format!("{}:{}", host.trim(), home.display()))?;
    Ok(describe(origin))
}

/// Returns the disk space that a complete origin takes in `dir`.
fn copied_bytes(archive: &Archive, plan: &Plan, dir: &Path) -> u64 {
    let is_linked = archive.location().directory().is_some_and(|folder| room::is_same_disk(folder, dir));
    if is_linked { 0 } else { archive.base_bytes(plan) }
}

pub(crate) fn describe(origin: &Origin) -> AsOf {
    AsOf::new(origin.lsn(), origin.last_commit())
}

/// Writes a new directory's configuration files and creates its origin. Fails unless the disk also has space for
/// `other_bytes`.
pub(crate) fn begin(
    archive: &Archive,
    plan: &Plan,
    reading: Reading,
    data: &DataDirectory,
    other_bytes: u64,
) -> Result<Origin> {
    let dir = data.path();
    let copied_bytes = if reading == Reading::OnDemand { 0 } else { copied_bytes(archive, plan, dir) };
    room::check(&[(dir, copied_bytes + other_bytes)])?;
    restore::write_files(data, &archive.files(plan)?)?;
    let origin = progress::show("reading", |progress| {
        let create = if reading == Reading::Verified { Origin::create_verified } else { Origin::create };
        let plan = plan.clone().on_demand(reading == Reading::OnDemand);
        create(archive, &plan, restore::commit_time, &dir.join(ORIGIN), progress)
    })?;
    restore::check(&origin.manifest(), &origin.page(PageId::new(0))?)?;
    progress::step("origin-made");
    Ok(origin)
}

/// Creates the volume on top of an origin that has been saved to disk.
pub(crate) fn make_volume(
    origin: &Origin,
    dir: &DataDirectory,
    settings: &Settings,
    source: Source,
) -> Result<()> {
    let new = NewVolume { segment_pages: origin.manifest().segment_pages, base_lsn: origin.lsn() };
    let page_count = pages_in_use(&origin.page(PageId::new(0))?);
    offline::with_volume(dir, Some(new), settings, |volume| {
        origin.bequeath(volume, page_count)?;
        progress::step("volume-filled");
        volume.inherit(&opener(dir.path()))?;
        branch::open(volume, source)
    })
}

/// Returns a function that opens the directory's origin, for [`Volume::inherit`].
pub(crate) fn opener(dir: &Path) -> impl Fn() -> Result<Arc<dyn Inherited>, String> {
    move || match CachedOrigin::open(&dir.join(ORIGIN)) {
        Ok(origin) => Ok(Arc::new(origin) as _),
        Err(error) => Err(format!("it is a clone, and cannot do without its origin: {error}")),
    }
}

/// Starts the writer's thread that fetches the rest of its origin or keeps checking it, and detaches the volume on
/// request.
pub(crate) fn attend(volume: &Volume, pool: &BufferPool, dir: &Path) -> Result<()> {
    let (volume, pool, origin, store) =
        (volume.clone(), pool.clone(), dir.join(ORIGIN), StateStore::of(dir, Machine::read(dir)?.as_ref())?);
    let attend = move || {
        let mut check_at = Instant::now();
        while volume.ended().is_none() {
            let outcome = match store.get() {
                Ok(State::Detached) => return store.release_hold(),
                Ok(State::Attached) if volume.origin_lsn().is_some() && Instant::now() >= check_at => {
                    fetch_rest(&origin)
                        .and_then(|()| Ok(Origin::check_published(&origin)?))
                        .map(|()| check_at = Instant::now() + CHECK_INTERVAL)
                        .inspect_err(
                            |error| tracing::warn!(%error, "the clone still needs its parent's archive"),
                        )
                }
                Ok(State::Attached) | Err(_) => {
                    thread::park_timeout(LOOK);
                    continue;
                }
                Ok(State::Detaching { .. }) => take_over(&volume, &pool, &origin)
                    .and_then(|()| store.set(&State::Detached))
                    .inspect_err(|error| {
                        tracing::error!(%error, "the volume is not detached from its origin yet");
                        let _logged = store.set(&State::Detaching { error: Some(error.to_string()) });
                    }),
            };
            *FAILURE.lock() = outcome.as_ref().err().map(Error::to_string);
            if outcome.is_err() {
                thread::park_timeout(RETRY_AFTER);
            }
        }
    };
    thread::Builder::new().name("redoubt-detach".into()).spawn(attend).map(drop).map_err(Error::Threads)
}

/// Returns the last error concerning the origin, for the writer's status.
pub(crate) fn failure() -> Option<String> {
    FAILURE.lock().clone()
}

fn fetch_rest(origin: &Path) -> Result<()> {
    progress::step("clone-opened");
    if Origin::fetch_rest(origin)? {
        tracing::info!("the clone no longer needs its parent's archive");
    }
    Ok(())
}

fn take_over(volume: &Volume, pool: &BufferPool, origin: &Path) -> Result<()> {
    if volume.origin_lsn().is_some() {
        fetch_rest(origin)?;
        let (end, mut last) = (pages_in_use(&pool.pin(PageId::new(0))?.read()), Lsn::ZERO);
        for first in (0..end).step_by(PAGES_TOGETHER) {
            let ids: Vec<_> = (first..end).take(PAGES_TOGETHER).map(PageId::new).collect();
            last = last.max(pool.take_over(&ids)?);
            if (first..first + PAGES_TOGETHER as u64).contains(&(end / 2)) {
                progress::step("clone-partly-detached");
            }
        }
        volume.wait_durable_blocking(last)?;
        // A read at an earlier LSN, such as by a reader instance, still needs the origin.
        while volume.lowest_read_point() < last {
            volume.ended().map_or(Ok(()), Err)?;
            thread::park_timeout(LOOK);
        }
        volume.set_origin_lsn(None)?;
        tracing::info!(pages = end, "the volume is detached from its origin");
    }
    Ok(if origin.exists() { fs::remove_dir_all(origin) } else { Ok(()) }?)
}
