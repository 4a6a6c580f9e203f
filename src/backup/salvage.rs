//! `redoubt salvage`: creates a new data directory from the surviving storage nodes, when too few survive to open the
//! volume.
//!
//! The result is a separate volume, so the old one can still be opened if more nodes are recovered.

use crate::backup::archiving::{ARCHIVED_CONFIG_FILES, ENGINE_CLOCK_ZERO};
use crate::backup::branch::{self, SourceClusterState};
use crate::backup::cloning::BASE_IMAGE_DIR;
use crate::backup::offline;
use crate::backup::restore::{self, RecoveryPoint};
use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::topology::DataDirectory;
use crate::datadir::{copies, disk_space, encryption, staging};
use crate::error::{Context, Error, Result};
use crate::instance::storage::NewVolume;
use crate::progress;
use redoubt_archive::{Manifest, PgLsn, Time, estimate_compressed_bytes, fill_volume};
use redoubt_buffer::pages_in_use;
use redoubt_io::portable::PortableStorage;
use redoubt_io::{DirectoryLock, PrefixedStorage, block_on};
use redoubt_node::{SalvagedShard, SalvagedVolume, ShardError};
use redoubt_page::{Page, PageId, PgId};
use redoubt_protocol::CopyCount;
use redoubt_session::settings::Settings;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

type NodeStorage = PrefixedStorage<PortableStorage>;

/// The result of `redoubt salvage`, which rebuilds a volume from the surviving storage nodes. Transactions that
/// committed after `as_of` are missing.
#[derive(Serialize)]
pub(crate) struct SalvageReport {
    #[serde(flatten)]
    pub(crate) as_of: RecoveryPoint,
    /// Whether every page is present and is exactly as of `as_of`.
    pub(crate) consistent: bool,
    /// An LSN that the surviving nodes knew to be durable, if it is later than `as_of`.
    pub(crate) known_durable: Option<String>,
    pub(crate) groups: Vec<GroupReport>,
}

#[derive(Serialize)]
pub(crate) struct GroupReport {
    pub(crate) pg: u32,
    pub(crate) nodes: Vec<u16>,
    /// If this protection group is behind the others, the LSN after which its changes may be missing.
    pub(crate) behind_at: Option<String>,
    pub(crate) missing_pages: u64,
    /// The number of this protection group's salvaged pages that contain changes made after the salvage report's
    /// `as_of` LSN.
    pub(crate) newer_pages: u64,
}

/// Creates `directory` from the storage nodes in `sources`, none of which may be running.
pub(crate) fn run(
    sources: &[PathBuf],
    directory: &Path,
    mode: ProcessMode,
    copies: Option<CopyCount>,
) -> Result<SalvageReport> {
    staging::check_empty(directory)?;
    let (mut locks, mut shards) = (Vec::new(), Vec::new());
    for source in sources {
        shards.extend(open_nodes(source, &mut locks)?);
    }
    let salvage = block_on(SalvagedVolume::from_shards(&shards)).map_err(|error| error.to_string())?;
    let control = block_on(salvage.read_page(PageId::new(0))).filter(|page| page.is_initialised()).ok_or(
        "none of these nodes has the volume's first page; a full segment of protection group 0 is required",
    )?;
    let segment_pages = salvage.geometry.segment_pages();
    restore::check_openable(
        &Manifest { format_version: directory::FORMAT_VERSION, segment_pages, omits_inherited_pages: false },
        &control,
    )?;
    restore::create_atomically(directory, mode, None, |dir| {
        copies::record_copy_count(dir, copies)?;
        let read =
            |name: &str| Some((name.to_owned(), fs::read_to_string(sources.first()?.join(name)).ok()?));
        restore::write_config_files(dir, &ARCHIVED_CONFIG_FILES.into_iter().filter_map(read).collect())?;
        write_volume(&salvage, pages_in_use(&control), dir)
    })
}

/// Opens the shards of all storage nodes in a directory. Unreadable ones are skipped.
fn open_nodes(source: &Path, locks: &mut Vec<DirectoryLock>) -> Result<Vec<SalvagedShard<NodeStorage>>> {
    let mode = ProcessMode::detect(source).ok_or_else(|| Error::NoCluster(source.into()))?;
    directory::detect_state(source, mode)?;
    if source.join(BASE_IMAGE_DIR).exists() {
        return Err(format!("\"{}\" is a clone whose nodes lack its origin's pages", source.display()).into());
    }
    let mut homes = vec![(directory::volume_dir(source), directory::volume_dir(source))];
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("node-") {
            homes.push((entry.path(), entry.path().join("data")));
        }
    }
    let (cipher, mut shards) = (encryption::cipher_of(source)?, Vec::new());
    for (home, files) in homes.into_iter().filter(|(_, files)| files.is_dir()) {
        locks.push(DirectoryLock::acquire(&home).context("stop the storage nodes first")?);
        for storage in redoubt_embedded::shard_storages(&PortableStorage::open_read_only(&files)?, 1)? {
            match block_on(SalvagedShard::open(Rc::new(storage), cipher)) {
                Ok(shard) => shards.push(shard),
                Err(ShardError::NotFound) => {}
                Err(error) => tracing::warn!(%error, "skipping a shard in \"{}\"", files.display()),
            }
        }
    }
    Ok(shards)
}

fn write_volume(
    salvage: &SalvagedVolume<NodeStorage>,
    page_count: u64,
    dir: &DataDirectory,
) -> Result<SalvageReport> {
    let sample = |at| {
        Ok(block_on(salvage.read_page(PageId::new(at)))
            .unwrap_or_else(|| Page::never_written(PageId::new(at))))
    };
    disk_space::check_space_for_new_volume(dir, estimate_compressed_bytes(page_count, sample)?)?;
    let (point, last_page) = (salvage.target_lsn, PageId::new(page_count.saturating_sub(1)));
    let describe = |pg: PgId| GroupReport {
        pg: pg.get(),
        nodes: salvage.nodes_of_group(pg).iter().map(|node| node.get()).collect(),
        behind_at: salvage
            .group_complete_lsn(pg)
            .filter(|lsn| *lsn < point)
            .map(|lsn| PgLsn(lsn).to_string()),
        missing_pages: 0,
        newer_pages: 0,
    };
    let groups = (0..=salvage.geometry.pg_of(last_page).get()).map(PgId::new).map(describe);
    let (groups, last_commit_us) = (RefCell::new(Vec::from_iter(groups)), Cell::new(None));
    let page = |id| {
        let group = &mut groups.borrow_mut()[salvage.geometry.pg_of(id).get() as usize];
        let found = block_on(salvage.read_page(id));
        group.missing_pages += u64::from(found.is_none());
        let page = found.unwrap_or_else(|| Page::never_written(id));
        group.newer_pages += u64::from(page.lsn() > point);
        last_commit_us.set(last_commit_us.get().max(redoubt_txn::last_commit_time_us(&page)));
        Ok(page)
    };
    let new = NewVolume {
        segment_pages: salvage.geometry.segment_pages(),
        base_lsn: point.max(salvage.known_durable_lsn),
    };
    offline::with_volume(dir, Some(new), &Settings::default(), |volume| {
        progress::with_progress("writing", |progress| fill_volume(volume, page_count, page, progress))?;
        volume.ensure_groups_for_pages(last_page)?;
        progress::mark_step("volume-filled");
        branch::open_and_record_branch(volume, SourceClusterState::MayHaveAdvanced)
    })?;
    let groups = groups.into_inner();
    Ok(SalvageReport {
        as_of: RecoveryPoint::new(
            point,
            last_commit_us.get().map(|us: i64| Time(us.saturating_add(ENGINE_CLOCK_ZERO.0))),
        ),
        consistent: groups
            .iter()
            .all(|group| group.behind_at.is_none() && group.missing_pages + group.newer_pages == 0),
        known_durable: (salvage.known_durable_lsn > point)
            .then(|| PgLsn(salvage.known_durable_lsn).to_string()),
        groups,
    })
}
