//! The memory and temporary file limits of a session's statements, derived from its settings.

use crate::settings::{Parameter, Settings};
use crate::transaction::Transaction;
use redoubt_exec::{WorkLimits, WorkSpace};
use std::path::PathBuf;

/// Returns the directory for temporary files. The files are unlinked right after they are created.
pub(crate) fn temp_file_directory(settings: &Settings) -> PathBuf {
    match settings.text(Parameter::DataDirectory) {
        "" => std::env::temp_dir(),
        directory => PathBuf::from(directory).join(settings.text(Parameter::InstanceName)).join("pgsql_tmp"),
    }
}

/// Removes temporary files left by a server that crashed before unlinking them.
pub fn remove_leftover_files(settings: &Settings) {
    if settings.text(Parameter::DataDirectory).is_empty() {
        return;
    }
    let directory = temp_file_directory(settings);
    if let Err(error) = WorkSpace::remove_leftover_files(&directory) {
        tracing::warn!(directory = %directory.display(), %error, "temporary files could not be removed");
    }
}

/// Tells the storage of temporary tables where its file belongs, and how much memory the instance has.
pub fn configure_temporary_tables(space: &redoubt_buffer::Space, settings: &Settings) {
    let limit_pages = settings.int(Parameter::MemoryLimit) as usize * 1024 / redoubt_page::PAGE_BYTES;
    space.configure_temporary_relations(
        temp_file_directory(settings),
        (limit_pages > 0).then_some(limit_pages),
    );
}

/// Creates the temporary file space of a new session.
pub(crate) fn new_work_space(settings: &Settings, process_id: i32) -> WorkSpace {
    WorkSpace::new(temp_file_directory(settings), process_id)
}

impl Transaction<'_> {
    /// Returns the memory and temporary file limits for a statement that starts now.
    #[inline]
    pub fn work_limits(self) -> WorkLimits {
        let settings = self.settings.borrow();
        let sort_bytes = limited_memory_kib(&settings, Parameter::WorkMem) as usize * 1024;
        let hash_bytes = sort_bytes as f64 * settings.real(Parameter::HashMemMultiplier);
        let temp_file_limit_bytes =
            u64::try_from(settings.int(Parameter::TempFileLimit)).ok().map(|kib| kib * 1024);
        let statement_limit_bytes = settings.int(Parameter::StatementMemory) as u64 * 1024;
        let memory_bytes = match settings.int(Parameter::MemoryLimit) {
            0 => u64::MAX,
            kib => kib as u64 * 1024,
        };
        WorkLimits {
            sort_bytes,
            hash_limit_bytes: hash_bytes.min(statement_limit_bytes as f64) as usize,
            dedup_table_limit_bytes: (statement_limit_bytes / 2).min(memory_bytes / 8),
            statement_limit_bytes,
            temp_file_limit_bytes,
            space: self.state.work_space.clone(),
        }
    }
}

/// Returns an amount of memory that any role may set, but at most `redoubt.statement_memory`.
#[inline]
pub(crate) fn limited_memory_kib(settings: &Settings, parameter: Parameter) -> i64 {
    settings.int(parameter).min(settings.int(Parameter::StatementMemory))
}
