//! The log files of `logging_collector`. The thread that logs an entry appends it itself, after rotating the files if
//! that is due.

use super::entry::{SECOND_US, format_time, log_timezone_at};
use super::pieces::{Piece, write_pieces};
use crate::instance::Instance;
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{memory, timestamp};
use redoubt_statement::settings::{Parameter, Settings};
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The state of `logging_collector`. It is process-wide, because the server's own log events belong to no session.
/// `tracing` must not be used while this is locked.
static COLLECTOR: Mutex<Option<LogCollector>> = Mutex::new(None);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Text,
    Csv,
    Json,
}

impl Format {
    pub(crate) const ALL: [Format; 3] = [Format::Text, Format::Csv, Format::Json];

    /// Returns the format's name in `log_destination`.
    pub(crate) fn name(self) -> &'static str {
        ["stderr", "csvlog", "jsonlog"][self as usize]
    }

    pub(super) fn is_enabled(self, settings: &Settings) -> bool {
        settings.text(Parameter::LogDestination).to_ascii_lowercase().contains(self.name())
    }
}

struct LogCollector {
    settings: Arc<Settings>,
    started_us: i64,
    /// The open files, indexed by [`Format`].
    files: [Option<LogFile>; 3],
    /// The start of the `log_rotation_age` period in which the files were opened.
    rotation_period_start_us: Option<i64>,
    /// When to retry after a file could not be opened. The old files stay in use until then.
    retry_at_us: Option<i64>,
}

struct LogFile {
    file: File,
    /// The file's path. It is relative to the data directory, unless `log_directory` is absolute.
    path: PathBuf,
    size_bytes: u64,
}

impl LogFile {
    /// Appends an entry completely or not at all. A partial entry, as left by a full disk, would make the later entries
    /// unreadable.
    fn append(&mut self, entry: &[Piece<'_>]) -> bool {
        let before_bytes = self.size_bytes;
        if write_pieces(&mut *self, entry).is_ok() {
            return true;
        }
        let written = self.size_bytes - before_bytes;
        if written > 0
            && let Ok(metadata) = self.file.metadata()
        {
            // Ignore failure, because a device cannot be truncated.
            let _cut = self.file.set_len(metadata.len().saturating_sub(written));
        }
        self.size_bytes = before_bytes;
        false
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).inspect(|count| self.size_bytes += *count as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Instance {
    /// Opens the log files, if `logging_collector` is on.
    ///
    /// # Errors
    /// Fails if a file or its directory cannot be created or opened.
    pub fn open_log_files(&self) -> PgResult<()> {
        let (settings, started_us) = (self.settings(), timestamp::now_us());
        if !settings.bool(Parameter::LoggingCollector) {
            let _absent = fs::remove_file(current_logfiles_path(&settings));
            return Ok(());
        }
        let period_us = rotation_period_start_us(&settings, started_us);
        let mut collector = LogCollector {
            settings,
            started_us,
            files: Default::default(),
            rotation_period_start_us: period_us,
            retry_at_us: None,
        };
        collector.open(&Format::ALL, started_us, false)?;
        let directory = collector.settings.text(Parameter::LogDirectory).to_string();
        tracing::info!(directory, "sessions log to files from now on");
        *COLLECTOR.lock() = Some(collector);
        Ok(())
    }
}

/// Appends an entry to the file of a format. Returns false if there is no such file or the write failed.
pub(super) fn append_to_log_file(format: Format, entry: &[Piece<'_>]) -> bool {
    with_collector(|collector| {
        collector.rotate_if_due(format);
        collector.files[format as usize].as_mut().is_some_and(|log| log.append(entry))
    })
    .unwrap_or(false)
}

/// Returns the server's settings, and the time at which the collector started.
pub(super) fn settings_and_start_time() -> Option<(Arc<Settings>, i64)> {
    with_collector(|collector| (collector.settings.clone(), collector.started_us))
}

/// Returns the path of the file that a format's next entry is written to.
pub(crate) fn current_file_path(format: Format) -> Option<String> {
    with_collector(|collector| {
        collector.rotate_if_due(format);
        collector.files[format as usize].as_ref().map(|log| log.path.display().to_string())
    })?
}

/// Rotates the log files. Returns false if `logging_collector` is off.
pub(crate) fn rotate() -> bool {
    with_collector(|collector| collector.reopen(&Format::ALL, timestamp::now_us(), false)).is_some()
}

/// Applies reloaded settings, reopening files as necessary.
pub(crate) fn apply_settings(settings: &Arc<Settings>) {
    with_collector(|collector| {
        let (old, now_us) =
            (std::mem::replace(&mut collector.settings, settings.clone()), timestamp::now_us());
        let has_moved = [Parameter::LogDirectory, Parameter::LogFilename]
            .into_iter()
            .any(|parameter| old.text(parameter) != settings.text(parameter));
        if rotation_period_start_us(&old, now_us) != rotation_period_start_us(settings, now_us) {
            collector.rotation_period_start_us = rotation_period_start_us(settings, now_us);
        }
        let has_changed = |format: &Format| {
            has_moved
                || collector.retry_at_us.is_some()
                || format.is_enabled(settings) != collector.files[*format as usize].is_some()
        };
        let formats = Vec::from_iter(Format::ALL.into_iter().filter(has_changed));
        collector.reopen(&formats, now_us, false);
    });
}

/// Returns the prefix of this instance's log file names. It keeps instances' files apart, because instances may share a
/// log directory, and their sessions' process IDs overlap.
pub(crate) fn log_file_name_prefix(settings: &Settings) -> String {
    match settings.text(Parameter::InstanceName) {
        name if !name.is_empty() && settings.bool(Parameter::LoggingCollector) => format!("{name}-"),
        _ => String::new(),
    }
}

fn with_collector<T>(act: impl FnOnce(&mut LogCollector) -> T) -> Option<T> {
    memory::without_memory_accounting(|| COLLECTOR.lock().as_mut().map(act))
}

/// Returns the path of `current_logfiles`, which lists the current log files.
fn current_logfiles_path(settings: &Settings) -> PathBuf {
    let data = Path::new(settings.text(Parameter::DataDirectory));
    data.join(settings.text(Parameter::InstanceName)).join("current_logfiles")
}

/// Returns the start of the current `log_rotation_age` period, aligned to local time, or `None` if files are not
/// rotated by age.
fn rotation_period_start_us(settings: &Settings, now_us: i64) -> Option<i64> {
    let length_us =
        Some(settings.int(Parameter::LogRotationAge) * 60 * SECOND_US).filter(|length| *length > 0)?;
    let local_us = now_us + i64::from(log_timezone_at(settings, now_us).0) * SECOND_US;
    Some(now_us - local_us.rem_euclid(length_us))
}

fn file_path(settings: &Settings, format: Format, at_us: i64) -> PathBuf {
    let name = format_time(settings, at_us, settings.text(Parameter::LogFilename));
    let stem = name.strip_suffix(".log").unwrap_or(&name);
    let name = match format {
        Format::Text => name.clone(),
        Format::Csv => format!("{stem}.csv"),
        Format::Json => format!("{stem}.json"),
    };
    PathBuf::from(format!(
        "{}/{}{name}",
        settings.text(Parameter::LogDirectory),
        log_file_name_prefix(settings)
    ))
}

fn open_file(settings: &Settings, path: &Path, truncates: bool) -> io::Result<LogFile> {
    let data = Path::new(settings.text(Parameter::DataDirectory));
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(data.join(settings.text(Parameter::LogDirectory)))?;
    // The server must be able to write the file, regardless of `log_file_mode`.
    let (whole, mode) = (data.join(path), (settings.int(Parameter::LogFileMode) as u32 | 0o200) & 0o666);
    let is_new = !whole.exists();
    let file = OpenOptions::new().create(true).append(true).mode(mode).open(whole)?;
    if is_new {
        // Set the mode again, because the umask may have cleared some bits.
        file.set_permissions(Permissions::from_mode(mode))?;
    } else if truncates {
        file.set_len(0)?;
    }
    Ok(LogFile { size_bytes: file.metadata()?.len(), file, path: path.to_path_buf() })
}

impl LogCollector {
    fn rotate_if_due(&mut self, format: Format) {
        let now_us = timestamp::now_us();
        if let Some(retry_us) = self.retry_at_us {
            if now_us >= retry_us {
                self.rotation_period_start_us = rotation_period_start_us(&self.settings, now_us);
                self.reopen(&Format::ALL, now_us, false);
            }
            return;
        }
        let most_bytes = self.settings.int(Parameter::LogRotationSize) as u64 * 1024;
        if let Some(period_us) = rotation_period_start_us(&self.settings, now_us)
            .filter(|new| Some(*new) > self.rotation_period_start_us)
        {
            self.rotation_period_start_us = Some(period_us);
            self.reopen(&Format::ALL, period_us, self.settings.bool(Parameter::LogTruncateOnRotation));
        } else if let Some(log) = &self.files[format as usize]
            && (1..=log.size_bytes).contains(&most_bytes)
            && log.path != file_path(&self.settings, format, now_us)
        {
            self.reopen(&[format], now_us, false);
        }
    }

    fn reopen(&mut self, formats: &[Format], at_us: i64, may_truncate: bool) {
        let opened = self.open(formats, at_us, may_truncate);
        let was_failing = self.retry_at_us.is_some();
        self.retry_at_us = opened.is_err().then(|| timestamp::now_us() + SECOND_US);
        if let Err(error) = opened
            && !was_failing
        {
            let _written = writeln!(io::stderr(), "{}; the old files stay in use", error.message());
        }
    }

    /// Opens a file for each of `formats` that is enabled, named for the time `at_us`. Closes the file of each of
    /// `formats` that is disabled.
    fn open(&mut self, formats: &[Format], at_us: i64, may_truncate: bool) -> PgResult<()> {
        for &format in formats {
            let (path, slot) = (file_path(&self.settings, format, at_us), &mut self.files[format as usize]);
            let truncates = may_truncate && slot.as_ref().is_some_and(|log| log.path != path);
            let opened =
                format.is_enabled(&self.settings).then(|| open_file(&self.settings, &path, truncates));
            *slot = opened.transpose().map_err(|error| {
                PgError::new(
                    code::IO_ERROR,
                    format!("could not open log file \"{}\": {error}", path.display()),
                )
            })?;
        }
        let open =
            Format::ALL.iter().zip(&self.files).filter_map(|(format, log)| Some((format, log.as_ref()?)));
        let list = String::from_iter(
            open.map(|(format, log)| format!("{} {}\n", format.name(), log.path.display())),
        );
        let path = current_logfiles_path(&self.settings);
        let new = path.with_extension("tmp");
        // Logging continues even if the list cannot be written.
        let _listed = fs::write(&new, list).and_then(|()| fs::rename(&new, &path));
        Ok(())
    }
}
