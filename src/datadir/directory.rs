//! Recognises and initialises a data directory.
//!
//! ```text
//! DIR/REDOUBT_VERSION   format version and mode, written last when the directory is created
//! DIR/postgresql.conf   settings
//! DIR/pg_hba.conf       client authentication rules
//! DIR/configuration.json  local copy of the cluster's configuration (`shared_config`)
//! DIR/keys/             with encryption at rest: the storage nodes' key, encrypted
//! DIR/pgsql_tmp/        temporary files of statements: unnamed and not durable
//! DIR/file_cache/       pages evicted from the buffer pool, and their index
//! DIR/prewarm           the list of cached pages: a hint for the next start
//! DIR/archive/          the archive, unless it is stored elsewhere
//! DIR/archive_location  the last archive location: a hint for ctl backup and restore
//! DIR/branches/         the branches and the open moments of the past (`managed_branches`)
//! DIR/damage.json       detected damage that is not yet resolved (`damage`)
//! DIR/saved_pages/      images of pages whose copies differed (`saved_pages`)
//! DIR/last_start.json   the options of the last start, for the status (`last_start`)
//! DIR/volume/           embedded mode: the cluster's metadata and the storage nodes' files
//! ```
//!
//! See `members` for the additional files of a multi-process cluster.

use crate::datadir::members::Cluster;
use crate::datadir::options::ServerOptions;
use crate::datadir::topology::DataDirectory;
use crate::datadir::{copies, disk_space, encryption};
use crate::error::{Context, Error, Result};
use crate::progress;
use redoubt_io::{DirectoryLock, LockError};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The directory format version that this binary writes. Since version 3 a node may have several shards, and nodes may
/// share page stores. Since 4 the catalogs store definitions as trees. Since 5 `jsonb` uses PostgreSQL's hash. Since 6
/// a row may contain compressed values. Release 0.6.0 wrote version 7, and 8 covers all changes since.
pub const FORMAT_VERSION: u32 = 8;
/// The oldest format version that this binary reads.
const OLDEST_FORMAT_VERSION: u32 = 2;
pub(crate) const VERSION_FILE: &str = "REDOUBT_VERSION";

/// The contents of a new data directory's `postgresql.conf`, which leave every setting at its default.
pub(crate) const DEFAULT_CONFIGURATION: &str = "\
# Settings, one `name = value` a line, under PostgreSQL's names. Everything is at its default;
# SHOW ALL lists what there is.
";

/// Whether a cluster runs as one process or several. Fixed when its directory is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProcessMode {
    /// The engine and the storage nodes run in one process.
    #[default]
    Embedded,
    /// The engine and each storage node run as separate processes.
    Processes,
}

impl ProcessMode {
    fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Processes => "processes",
        }
    }

    /// Returns the mode that the cluster in a directory was created with, or `None` if that cannot be determined.
    pub fn detect(dir: &Path) -> Option<Self> {
        let text = fs::read_to_string(dir.join(VERSION_FILE)).ok()?;
        let name = text.split_whitespace().nth(1).unwrap_or(Self::Embedded.name());
        [Self::Embedded, Self::Processes].into_iter().find(|mode| mode.name() == name)
    }
}

/// The result of examining a data directory.
#[derive(Debug, PartialEq, Eq)]
pub enum DirectoryState {
    /// The directory is missing or empty, so a new cluster can be created in it.
    Empty,
    /// The directory contains a cluster of a supported format and the expected mode.
    HasCluster,
    /// The directory contains the remains of an unfinished initialisation. No commit in it was ever acknowledged.
    Unfinished,
}

/// Determines the state of a directory without modifying it.
pub fn detect_state(dir: &Path, mode: ProcessMode) -> Result<DirectoryState> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(DirectoryState::Empty),
        Err(error) => return Err(format!("could not open directory \"{}\": {error}", dir.display()).into()),
    };
    let names: Vec<String> = entries
        .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
        .collect::<Result<_, _>>()
        .context(format!("could not read directory \"{}\"", dir.display()))?;
    if names.is_empty() {
        return Ok(DirectoryState::Empty);
    }
    let version = match fs::read_to_string(dir.join(VERSION_FILE)) {
        Ok(version) => version,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let ours = names.iter().any(|name| name == INIT_IN_PROGRESS_FILE);
            return if ours {
                Ok(DirectoryState::Unfinished)
            } else {
                Err(format!(
                    "directory \"{}\" is not empty and is not a Redoubt data directory",
                    dir.display()
                )
                .into())
            };
        }
        Err(error) => {
            return Err(format!("could not read \"{}\": {error}", dir.join(VERSION_FILE).display()).into());
        }
    };
    check_version(dir, &version, mode).map(|()| DirectoryState::HasCluster)
}

fn check_version(dir: &Path, text: &str, wanted: ProcessMode) -> Result<()> {
    let mut words = text.split_whitespace();
    let (version, mode) = (words.next().unwrap_or(""), words.next().unwrap_or(ProcessMode::Embedded.name()));
    if !version.parse().is_ok_and(|version| (OLDEST_FORMAT_VERSION..=FORMAT_VERSION).contains(&version)) {
        return Err(format!(
            "directory \"{}\" has format version {version}, but this server reads versions {OLDEST_FORMAT_VERSION} to {FORMAT_VERSION}",
            dir.display()
        ).into());
    }
    if mode != wanted.name() {
        let with = if mode == ProcessMode::Processes.name() { "with" } else { "without" };
        return Err(format!(
            "directory \"{}\" was made in {mode} mode; start it {with} --processes",
            dir.display()
        )
        .into());
    }
    Ok(())
}

/// The marker file that exists from the very start of an initialisation until its end.
const INIT_IN_PROGRESS_FILE: &str = "REDOUBT_UNFINISHED";

/// Locks `folder`, which is the data directory `dir` or one of its subdirectories.
pub(crate) fn lock(dir: &Path, folder: &Path) -> Result<DirectoryLock> {
    DirectoryLock::acquire(folder).map_err(|error| match error {
        LockError::Held { .. } => Error::InUse(dir.into()),
        other => other.into(),
    })
}

/// Locks the subdirectory of every member that has ever run in `dir`, so that none can start.
pub(crate) fn lock_member_directories(dir: &Path) -> Result<Vec<DirectoryLock>> {
    let mut locks = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if ["node-", "writer", "instance", "volume"]
            .iter()
            .any(|kind| name.to_string_lossy().starts_with(kind))
            && dir.join(&name).is_dir()
        {
            locks.push(DirectoryLock::acquire(&dir.join(name))?);
        }
    }
    Ok(locks)
}

/// Creates the directory, locks it and marks it as being initialised. Removes the remains of an unfinished
/// initialisation. Fails if another process is creating the directory, or has created it since the caller examined it.
pub fn begin_initialization(dir: &Path) -> Result<DirectoryLock> {
    let failed = format!("could not make directory \"{}\"", dir.display());
    // A restore takes this lock too. It locks the directory itself, because a lock file would make an empty directory
    // look like a foreign one.
    let making =
        super::permissions::create_private_dir(dir).and_then(|()| File::open(dir)).context(&failed)?;
    let is_finished = || dir.join(VERSION_FILE).exists();
    if matches!(making.try_lock(), Err(fs::TryLockError::WouldBlock)) || is_finished() {
        return Err(Error::InUse(dir.into()));
    }
    // The caller's own sockets may exist by now. Check in this order, because `finish` renames the first file to the
    // second.
    if !dir.join(INIT_IN_PROGRESS_FILE).exists() && !is_finished() {
        File::create(dir.join(INIT_IN_PROGRESS_FILE)).and_then(|_| making.sync_all()).context(&failed)?;
    }
    let (lock, _members) = (lock(dir, dir)?, lock_member_directories(dir)?);
    if is_finished() {
        return Err(Error::InUse(dir.into()));
    }
    progress::mark_step("directory-marked");
    write_initial_files(dir).context(&failed)?;
    Ok(lock)
}

fn write_initial_files(dir: &Path) -> io::Result<()> {
    // Sync the directory's own entry and those of any parents created for it. A parent that cannot be read was not
    // created here.
    for parent in dir.canonicalize()?.ancestors().skip(1).flat_map(File::open) {
        if parent.metadata()?.dev() == dir.metadata()?.dev() {
            parent.sync_all()?;
        }
    }
    write_durably(&dir.join(INIT_IN_PROGRESS_FILE), "This directory is being made.\n")?;
    let volume = volume_dir(dir);
    if volume.exists() {
        fs::remove_dir_all(&volume)?;
    }
    encryption::create_data_key(dir)?;
    write_durably(&dir.join("postgresql.conf"), DEFAULT_CONFIGURATION)?;
    write_durably(&dir.join("pg_hba.conf"), redoubt_wire::DEFAULT_HBA_FILE)
}

const ARCHIVE_MODE_ON_LINE: &str = "archive_mode = on\n";

/// Like [`begin_initialization`], for a server that creates its own directory.
pub(crate) fn begin_server_initialization(start: &ServerOptions, mode: ProcessMode) -> Result<DirectoryLock> {
    let lock = begin_initialization(&start.directory)?;
    if start.enables_archiving_at_init {
        write_durably(
            &start.directory.join("postgresql.conf"),
            &[DEFAULT_CONFIGURATION, ARCHIVE_MODE_ON_LINE].concat(),
        )?;
    }
    let directory = DataDirectory::for_start(&start.directory, mode)?;
    copies::record_copy_count(&directory, start.copies)?;
    if mode == ProcessMode::Processes {
        Cluster::remove_members(&start.directory)?;
    }
    disk_space::check_space_for_new_volume(&directory, 0)?;
    progress::mark_step("directory-configured");
    Ok(lock)
}

/// Returns whether a directory that is still being initialised will have archiving enabled. Another process may have
/// started creating it.
pub(crate) fn starts_with_archiving(start: &ServerOptions) -> bool {
    start.enables_archiving_at_init
        || fs::read_to_string(start.directory.join("postgresql.conf"))
            .is_ok_and(|text| text.ends_with(ARCHIVE_MODE_ON_LINE))
}

/// Marks the directory as fully initialised, by renaming the `REDOUBT_UNFINISHED` marker to the version file. A rename
/// ensures that the two never coexist. If the marker were left behind and the version file were later lost, the next
/// start would delete the volume.
pub fn finish_initialization(dir: &Path, mode: ProcessMode) -> io::Result<()> {
    progress::mark_step("directory-filled");
    write_durably(&dir.join(INIT_IN_PROGRESS_FILE), &version_text(mode))?;
    fs::rename(dir.join(INIT_IN_PROGRESS_FILE), dir.join(VERSION_FILE))?;
    File::open(dir)?.sync_all()
}

/// Updates the version file of an older-format cluster to the current format. This must precede any write that an older
/// server would overlook. Files of older formats are valid in the current one without conversion.
pub fn upgrade_version_file(dir: &Path) -> Result<()> {
    let Some(mode) = ProcessMode::detect(dir) else { return Ok(()) };
    let path = dir.join(VERSION_FILE);
    let mark = || -> io::Result<()> {
        // The members of a multi-process cluster start concurrently.
        let lock = File::open(dir)?;
        lock.lock()?;
        let old = fs::read_to_string(&path)?;
        if old != version_text(mode) {
            write_durably(&path, &version_text(mode))?;
        }
        // Later formats already have both copies of the control files, and their nodes may be running and replacing
        // them.
        if old.split_whitespace().next() == Some("2") {
            let nodes = (1..=6).map(|id| dir.join(format!("node-{id}")));
            let folders = [volume_dir(dir), dir.join("meta")].into_iter().chain(nodes);
            for folder in folders.filter(|folder| folder.exists()) {
                if let Err(error) = redoubt_io::portable::add_second_copy_to_control_files(&folder) {
                    tracing::warn!(folder = %folder.display(), %error, "could not write the second copy of the control files");
                }
            }
        }
        Ok(())
    };
    mark().context(format!("could not write \"{}\"", path.display()))
}

/// Returns whether the directory's version file records an older format than the current one.
pub(crate) fn has_older_data_format(dir: &Path) -> bool {
    fs::read_to_string(dir.join(VERSION_FILE)).ok() != ProcessMode::detect(dir).map(version_text)
}

fn version_text(mode: ProcessMode) -> String {
    format!("{FORMAT_VERSION}\n{}\n", mode.name())
}

/// Returns the directory of an embedded cluster's storage files.
pub fn volume_dir(dir: &Path) -> PathBuf {
    dir.join("volume")
}

/// Returns whether a directory contains storage nodes' files, in either mode.
pub(crate) fn has_volume(dir: &Path) -> bool {
    volume_dir(dir).exists() || dir.join("node-1").exists()
}

/// Replaces a file atomically, so that after a power loss it has either its old or its new content.
pub(crate) fn write_durably(path: &Path, content: &str) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(path.parent().expect("files live in the data directory"))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scratch_dir(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("redoubt-directory-{name}-{}", std::process::id()));
        if dir.exists() {
            fs::remove_dir_all(&dir).expect("removable");
        }
        dir
    }

    #[test]
    fn a_directory_is_created_locked_and_checked_for_version_and_mode() {
        let dir = scratch_dir("made");
        assert_eq!(detect_state(&dir, ProcessMode::Embedded).ok(), Some(DirectoryState::Empty));
        let first = begin_initialization(&dir).expect("made");
        assert_eq!(detect_state(&dir, ProcessMode::Embedded).ok(), Some(DirectoryState::Unfinished));
        fs::create_dir(volume_dir(&dir)).expect("made");
        assert!(matches!(begin_initialization(&dir), Err(Error::InUse(_))) && volume_dir(&dir).exists());
        drop(first);
        begin_initialization(&dir).expect("made again");
        assert!(!volume_dir(&dir).exists(), "remains of an unfinished start are removed");
        finish_initialization(&dir, ProcessMode::Embedded).expect("finished");
        assert!(matches!(begin_initialization(&dir), Err(Error::InUse(_))));
        assert_eq!(detect_state(&dir, ProcessMode::Embedded).ok(), Some(DirectoryState::HasCluster));
        fs::write(dir.join(VERSION_FILE), "1\n").expect("written");
        assert!(
            detect_state(&dir, ProcessMode::Embedded)
                .expect_err("another version")
                .to_string()
                .contains("format version 1")
        );
        fs::write(dir.join(VERSION_FILE), "2\nprocesses\n").expect("written");
        assert!(
            detect_state(&dir, ProcessMode::Embedded)
                .expect_err("another mode")
                .to_string()
                .contains("processes mode")
        );
        assert_eq!(detect_state(&dir, ProcessMode::Processes).ok(), Some(DirectoryState::HasCluster));
        assert_eq!(ProcessMode::detect(&dir), Some(ProcessMode::Processes));
        fs::remove_dir_all(&dir).expect("removed");
    }
}
