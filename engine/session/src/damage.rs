//! Tells the server of errors that mean that stored data are damaged.
//!
//! The SQLSTATE alone does not show that: RAISE and remote servers can give any code, and temporary files are not stored data.
//! So an error counts by the code that made it. Pages that storage cannot deliver are noticed where they are read.

use redoubt_error::{PgError, code};
use std::sync::OnceLock;

/// Gets the error, and the database if that is known.
pub type Observer = fn(&PgError, Option<&str>);

/// The code that interprets stored data.
const READERS_OF_STORED_DATA: [&str; 15] = [
    "engine/access/",
    "engine/analyze/src/stored/",
    "engine/buffer/src/pool/",
    "engine/buffer/src/space",
    "engine/catalog/",
    "engine/commands/src/ddl/sequences/",
    "engine/commands/src/inspect/",
    "engine/exec/src/bloom.rs",
    "engine/exec/src/nodes/modify/",
    "engine/extensions/",
    "engine/functions/",
    "engine/postgis/",
    "engine/session/src/sequence_functions.rs",
    "engine/statement/src/changes/",
    "engine/txn/",
];

static OBSERVER: OnceLock<Observer> = OnceLock::new();

/// Sets the process's observer. Later calls change nothing.
pub fn observe(observer: Observer) {
    OBSERVER.get_or_init(|| observer);
}

/// For an error that has ended a statement or a background task.
pub(crate) fn note(error: &PgError, database: Option<&str>) {
    if [code::DATA_CORRUPTED, code::INDEX_CORRUPTED].contains(&error.code())
        && reads_stored_data(error.fields().source.file())
        && let Some(observer) = OBSERVER.get()
    {
        observer(error, database);
    }
}

fn reads_stored_data(file: &str) -> bool {
    READERS_OF_STORED_DATA.iter().any(|path| file.contains(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn the_listed_code_exists_and_is_recognized() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for path in READERS_OF_STORED_DATA {
            assert!(root.join(path).exists(), "{path} has moved");
        }
        let damaged = redoubt_extensions::calls::damaged();
        assert!(reads_stored_data(damaged.fields().source.file()));
        assert!(!reads_stored_data(PgError::new(code::DATA_CORRUPTED, "").fields().source.file()));
    }
}
