//! Reports errors that indicate corrupted stored data to the server.
//!
//! These are the errors created by [`PgError::data_corrupted`] and [`PgError::index_corrupted`]. Pages that storage
//! cannot deliver are detected where they are read.

use redoubt_error::PgError;
use std::sync::OnceLock;

/// A callback that receives an error that reports data corruption, and the database name if it is known.
pub type CorruptionObserver = fn(&PgError, Option<&str>);

static CORRUPTION_OBSERVER: OnceLock<CorruptionObserver> = OnceLock::new();

/// Sets the process-wide callback for errors that report data corruption. Later calls have no effect.
pub fn set_observer(observer: CorruptionObserver) {
    CORRUPTION_OBSERVER.get_or_init(|| observer);
}

/// Passes an error that ended a statement or a background task to the observer, if it indicates corruption.
pub(crate) fn report_if_corruption(error: &PgError, database: Option<&str>) {
    if error.fields().is_corruption
        && let Some(observer) = CORRUPTION_OBSERVER.get()
    {
        observer(error, database);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use redoubt_error::code;

    #[test]
    fn only_errors_about_stored_data_are_reported_as_corruption() {
        const TEST_DATABASE: Option<&str> = Some("observed");
        static SEEN_CORRUPTION_MESSAGES: Mutex<Vec<String>> = Mutex::new(Vec::new());
        set_observer(|error, database| {
            SEEN_CORRUPTION_MESSAGES
                .lock()
                .extend((database == TEST_DATABASE).then(|| error.message().into()))
        });
        report_if_corruption(&PgError::data_corrupted("row").context("in a function"), TEST_DATABASE);
        report_if_corruption(&PgError::new(code::DATA_CORRUPTED, "raised"), TEST_DATABASE);
        report_if_corruption(&PgError::index_corrupted("key"), TEST_DATABASE);
        assert_eq!(*SEEN_CORRUPTION_MESSAGES.lock(), ["row", "key"]);
    }
}
