//! The data directory: whether it is ours, and what a new one gets.
//!
//! ```text
//! DIR/REDOUBT_VERSION   format version and mode, written last when the directory is made
//! DIR/postgresql.conf   settings
//! DIR/pg_hba.conf       who may connect
//! DIR/configuration.json  its copy of the cluster's configuration (`shared_config`)
//! DIR/keys/             with encryption at rest: the nodes' key, encrypted
//! DIR/pgsql_tmp/        what statements hold back: files without names, nothing of it durable
//! DIR/file_cache/       pages that the buffer pool has dropped, and their index
//! DIR/prewarm           which pages were cached: a hint for the next start
//! DIR/archive/          the archive, unless it is kept elsewhere
//! DIR/archive_location  where it was last kept: a hint for ctl backup and restore
//! DIR/damage.json       damage that was found and is not resolved (`damage`)
//! DIR/saved_pages/      images of pages whose copies have differed (`saved_pages`)
//! DIR/last_start.json   the options of the last start, for the status (`last_start`)
//! DIR/volume/           embedded: the cluster's metadata and the nodes' files (storage)
//! ```
//!
//! What a cluster of processes keeps beside these is in `members`.

use crate::datadir::members::Cluster;
use crate::datadir::options::Start;
use crate::datadir::topology::DataDirectory;
use crate::datadir::{copies, encryption, room};
use crate::error::{Context, Error, Result};
use crate::progress;
use redoubt_io::{DirectoryLock, LockError};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The format this binary writes. Since 3 a node may have several shards, and nodes may share page stores.
/// Since 4 the catalogs store definitions as trees. Since 5 `jsonb` has PostgreSQL's hash. Since 6 a row may hold compressed values.
/// Format 7 covers all changes since release 0.5.0.
pub const FORMAT_VERSION: u32 = 7;
/// The oldest format it reads.
const OLDEST_VERSION: u32 = 2;
pub(crate) const VERSION_FILE: &str = "REDOUBT_VERSION";

/// What a new data directory's `postgresql.conf` says: everything is at its default.
pub(crate) const DEFAULT_CONFIGURATION: &str = "\
# Settings, one `name = value` a line, under PostgreSQL's names. Everything is at its default;
# SHOW ALL lists what there is.
";

/// How a cluster runs; fixed when its directory is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Engine and storage nodes in one process.
    #[default]
    Embedded,
    /// A process for each.
    Processes,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Processes => "processes",
        }
    }

    /// The mode in which the cluster in a directory was made; nothing when it cannot be told.
    pub fn of(dir: &Path) -> Option<Self> {
        let text = fs::read_to_string(dir.join(VERSION_FILE)).ok()?;
        let name = text.split_whitespace().nth(1).unwrap_or(Self::Embedded.name());
        [Self::Embedded, Self::Processes].into_iter().find(|mode| mode.name() == name)
    }
}

/// What a directory turned out to be.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// Absent or empty: a new cluster can be made here.
    Empty,
    /// A cluster of this format and mode.
    Cluster,
    /// The remains of an initialisation that did not finish: nothing in it was ever acknowledged.
    Unfinished,
}

/// Looks without touching.
pub fn examine(dir: &Path, mode: Mode) -> Result<Found> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Empty),
        Err(error) => return Err(format!("could not open directory \"{}\": {error}", dir.display()).into()),
    };
    let names: Vec<String> = entries
        .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
        .collect::<Result<_, _>>()
        .context(format!("could not read directory \"{}\"", dir.display()))?;
    if names.is_empty() {
        return Ok(Found::Empty);
    }
    let version = match fs::read_to_string(dir.join(VERSION_FILE)) {
        Ok(version) => version,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let ours = names.iter().any(|name| name == UNFINISHED_FILE);
            return if ours {
                Ok(Found::Unfinished)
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
    check_version(dir, &version, mode).map(|()| Found::Cluster)
}

fn check_version(dir: &Path, text: &str, wanted: Mode) -> Result<()> {
    let mut words = text.split_whitespace();
    let (version, mode) = (words.next().unwrap_or(""), words.next().unwrap_or(Mode::Embedded.name()));
    if !version.parse().is_ok_and(|version| (OLDEST_VERSION..=FORMAT_VERSION).contains(&version)) {
        return Err(format!(
            "directory \"{}\" has format version {version}, but this server reads versions {OLDEST_VERSION} to {FORMAT_VERSION}",
            dir.display()
        ).into());
    }
    if mode != wanted.name() {
        let with = if mode == Mode::Processes.name() { "with" } else { "without" };
        return Err(format!(
            "directory \"{}\" was made in {mode} mode; start it {with} --processes",
            dir.display()
        )
        .into());
    }
    Ok(())
}

/// Present from the first moment of an initialisation to its end.
const UNFINISHED_FILE: &str = "REDOUBT_UNFINISHED";

/// Locks `folder`, which is the data directory `dir` or a part of it.
pub(crate) fn lock(dir: &Path, folder: &Path) -> Result<DirectoryLock> {
    DirectoryLock::acquire(folder).map_err(|error| match error {
        LockError::Held { .. } => Error::InUse(dir.into()),
        other => other.into(),
    })
}

/// Keeps out every member that has ever run in a directory.
pub(crate) fn lock_members(dir: &Path) -> Result<Vec<DirectoryLock>> {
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

/// Makes the directory, locks it and marks it as being initialised. What an unfinished initialisation left is removed.
/// It refuses if another process is making the directory, or has made it since the caller looked.
pub fn begin(dir: &Path) -> Result<DirectoryLock> {
    let failed = format!("could not make directory \"{}\"", dir.display());
    // A restore takes this lock too. It needs no file, which would make an empty directory a stranger's.
    let making = super::permissions::create(dir).and_then(|()| File::open(dir)).context(&failed)?;
    let is_finished = || dir.join(VERSION_FILE).exists();
    if matches!(making.try_lock(), Err(fs::TryLockError::WouldBlock)) || is_finished() {
        return Err(Error::InUse(dir.into()));
    }
    // The caller's own sockets may be there by now. In this order, because `finish` makes the one file of the other.
    if !dir.join(UNFINISHED_FILE).exists() && !is_finished() {
        File::create(dir.join(UNFINISHED_FILE)).and_then(|_| making.sync_all()).context(&failed)?;
    }
    let (lock, _members) = (lock(dir, dir)?, lock_members(dir)?);
    if is_finished() {
        return Err(Error::InUse(dir.into()));
    }
    progress::step("directory-marked");
    initialise(dir).context(&failed)?;
    Ok(lock)
}

fn initialise(dir: &Path) -> io::Result<()> {
    // Its own entry, and those of the directories that were made for it. One that may not be read was not made here.
    for parent in dir.canonicalize()?.ancestors().skip(1).flat_map(File::open) {
        if parent.metadata()?.dev() == dir.metadata()?.dev() {
            parent.sync_all()?;
        }
    }
    write_durably(&dir.join(UNFINISHED_FILE), "This directory is being made.\n")?;
    let volume = volume_dir(dir);
    if volume.exists() {
        fs::remove_dir_all(&volume)?;
    }
    encryption::make_key(dir)?;
    write_durably(&dir.join("postgresql.conf"), DEFAULT_CONFIGURATION)?;
    write_durably(&dir.join("pg_hba.conf"), redoubt_wire::DEFAULT_HBA_FILE)
}

const ARCHIVE_LINE: &str = "archive_mode = on\n";

/// As [`begin`], for a server that makes its own directory.
pub(crate) fn begin_for(start: &Start, mode: Mode) -> Result<DirectoryLock> {
    let lock = begin(&start.directory)?;
    if start.init_archive {
        write_durably(
            &start.directory.join("postgresql.conf"),
            &[DEFAULT_CONFIGURATION, ARCHIVE_LINE].concat(),
        )?;
    }
    let directory = DataDirectory::to_start(&start.directory, mode)?;
    copies::choose(&directory, start.copies)?;
    if mode == Mode::Processes {
        Cluster::remove_members(&start.directory)?;
    }
    room::check_new_volume(&directory, 0)?;
    progress::step("directory-configured");
    Ok(lock)
}

/// Whether a directory that is not finished will archive. The process that has begun it may be another.
pub(crate) fn begins_with_archive(start: &Start) -> bool {
    start.init_archive
        || fs::read_to_string(start.directory.join("postgresql.conf"))
            .is_ok_and(|text| text.ends_with(ARCHIVE_LINE))
}

/// Marks the directory as a finished cluster. It is never both: a mark that stayed would have the volume removed if the
/// version were ever lost.
pub fn finish(dir: &Path, mode: Mode) -> io::Result<()> {
    progress::step("directory-filled");
    write_durably(&dir.join(UNFINISHED_FILE), &version_text(mode))?;
    fs::rename(dir.join(UNFINISHED_FILE), dir.join(VERSION_FILE))?;
    File::open(dir)?.sync_all()
}

/// Marks a cluster of an older format as one of this, before anything is written that an older server would overlook.
/// The files of older formats are valid in this one as they are.
pub fn upgrade(dir: &Path) -> Result<()> {
    let Some(mode) = Mode::of(dir) else { return Ok(()) };
    let path = dir.join(VERSION_FILE);
    let mark = || -> io::Result<()> {
        // The members of a cluster of processes start at the same time.
        let lock = File::open(dir)?;
        lock.lock()?;
        let old = fs::read_to_string(&path)?;
        if old != version_text(mode) {
            write_durably(&path, &version_text(mode))?;
        }
        // Later formats have both copies, and their nodes may be running and replacing these files.
        if old.split_whitespace().next() == Some("2") {
            let nodes = (1..=6).map(|id| dir.join(format!("node-{id}")));
            let folders = [volume_dir(dir), dir.join("meta")].into_iter().chain(nodes);
            for folder in folders.filter(|folder| folder.exists()) {
                if let Err(error) = redoubt_io::portable::double_control_files(&folder) {
                    tracing::warn!(folder = %folder.display(), %error, "control files were left with one copy");
                }
            }
        }
        Ok(())
    };
    mark().context(format!("could not write \"{}\"", path.display()))
}

/// Whether [`upgrade`] has something to do.
pub(crate) fn is_of_older_format(dir: &Path) -> bool {
    fs::read_to_string(dir.join(VERSION_FILE)).ok() != Mode::of(dir).map(version_text)
}

fn version_text(mode: Mode) -> String {
    format!("{FORMAT_VERSION}\n{}\n", mode.name())
}

/// Where storage keeps its files.
pub fn volume_dir(dir: &Path) -> PathBuf {
    dir.join("volume")
}

/// Whether there are storage nodes' files in a directory, in either mode.
pub(crate) fn has_volume(dir: &Path) -> bool {
    volume_dir(dir).exists() || dir.join("node-1").exists()
}

/// Replaces a file so that after a power loss it has its old content or its new one.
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

    fn scratch(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("redoubt-directory-{name}-{}", std::process::id()));
        if dir.exists() {
            fs::remove_dir_all(&dir).expect("removable");
        }
        dir
    }

    #[test]
    fn a_directory_is_made_found_and_kept_from_strangers() {
        let dir = scratch("made");
        assert_eq!(examine(&dir, Mode::Embedded).ok(), Some(Found::Empty));
        let first = begin(&dir).expect("made");
        assert_eq!(examine(&dir, Mode::Embedded).ok(), Some(Found::Unfinished));
        fs::create_dir(volume_dir(&dir)).expect("made");
        assert!(matches!(begin(&dir), Err(Error::InUse(_))) && volume_dir(&dir).exists());
        drop(first);
        begin(&dir).expect("made again");
        assert!(!volume_dir(&dir).exists(), "remains of an unfinished start are removed");
        finish(&dir, Mode::Embedded).expect("finished");
        assert!(matches!(begin(&dir), Err(Error::InUse(_))));
        assert_eq!(examine(&dir, Mode::Embedded).ok(), Some(Found::Cluster));
        fs::write(dir.join(VERSION_FILE), "1\n").expect("written");
        assert!(
            examine(&dir, Mode::Embedded)
                .expect_err("another version")
                .to_string()
                .contains("format version 1")
        );
        fs::write(dir.join(VERSION_FILE), "2\nprocesses\n").expect("written");
        assert!(
            examine(&dir, Mode::Embedded).expect_err("another mode").to_string().contains("processes mode")
        );
        assert_eq!(examine(&dir, Mode::Processes).ok(), Some(Found::Cluster));
        assert_eq!(Mode::of(&dir), Some(Mode::Processes));
        fs::remove_dir_all(&dir).expect("removed");
    }
}
