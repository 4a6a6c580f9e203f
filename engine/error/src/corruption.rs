//! Reports errors that indicate corrupted stored data to the server.
//!
//! These are the errors created by [`PgError::data_corrupted`] and [`PgError::index_corrupted`]. Pages that storage
//! cannot deliver are detected where they are read.

use crate::PgError;
use std::sync::OnceLock;

/// A callback that receives an error that reports data corruption, and the database name if it is known.
pub type CorruptionObserver = fn(&PgError, Option<&str>);

static CORRUPTION_OBSERVER: OnceLock<CorruptionObserver> = OnceLock::new();

/// Sets the process-wide callback for errors that report data corruption. Later calls have no effect.
pub fn set_observer(observer: CorruptionObserver) {
    CORRUPTION_OBSERVER.get_or_init(|| observer);
}

/// Passes an error to the observer, if it indicates corruption. Call this wherever an error is consumed: at the end of
/// a statement or a background task, in an exception handler, and before the error is sent to another instance.
pub fn report_if_corruption(error: &PgError, database: Option<&str>) {
    if error.fields().is_corruption
        && let Some(observer) = CORRUPTION_OBSERVER.get()
    {
        observer(error, database);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::code;
    use std::cell::RefCell;

    thread_local! {
        static REPORTED_MESSAGES: RefCell<Vec<String>> = RefCell::default();
    }

    #[test]
    fn only_errors_about_stored_data_are_reported_as_corruption() {
        set_observer(|error, _| REPORTED_MESSAGES.with_borrow_mut(|all| all.push(error.message().into())));
        report_if_corruption(&PgError::data_corrupted("row").context("in a function"), None);
        report_if_corruption(&PgError::new(code::DATA_CORRUPTED, "raised"), None);
        report_if_corruption(&PgError::index_corrupted("key"), None);
        assert_eq!(REPORTED_MESSAGES.take(), ["row", "key"]);
    }
}
