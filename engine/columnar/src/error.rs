//! Converts PostgreSQL errors to pass through DataFusion, and DataFusion's errors for the client.

use arrow::error::ArrowError;
use datafusion_common::DataFusionError;
use redoubt_error::corruption::report_if_corruption;
use redoubt_error::{PgError, SqlState, code};
use serde::{Deserialize, Serialize};

/// The marker that precedes a [`SerializedError`] in the text of an error received from a read replica.
const SERIALIZED_ERROR_MARKER: &str = "redoubt error: ";

/// The fields of an error that are sent between instances.
#[derive(Serialize, Deserialize)]
pub(crate) struct SerializedError {
    code: [char; 5],
    message: String,
    detail: Option<String>,
    hint: Option<String>,
}

impl SerializedError {
    pub(crate) fn from_error(error: &PgError) -> SerializedError {
        let (report, code) = (error.fields(), error.code());
        SerializedError {
            code: std::array::from_fn(|at| code.as_str().as_bytes()[at].into()),
            message: report.message.clone(),
            detail: report.detail.clone(),
            hint: report.hint.clone(),
        }
    }

    pub(crate) fn into_error(self) -> PgError {
        let is_code = self.code.iter().all(char::is_ascii_alphanumeric);
        let code = if is_code { SqlState::new(&String::from_iter(self.code)) } else { code::INTERNAL_ERROR };
        let error = self.detail.into_iter().fold(PgError::new(code, self.message), PgError::detail);
        self.hint.into_iter().fold(error, PgError::hint)
    }
}

/// Encodes a task's error so that gRPC can carry it and [`from_datafusion`] can recover it.
pub(crate) fn encode_for_coordinator(error: &DataFusionError) -> DataFusionError {
    let error = from_datafusion(error);
    // The coordinator does not report a received error, because it recovers that from text that a user can influence.
    report_if_corruption(&error, None);
    let sent = serde_json::to_string(&SerializedError::from_error(&error)).expect("errors are JSON");
    DataFusionError::Execution(format!("{SERIALIZED_ERROR_MARKER}{sent}"))
}

/// Converts a library error to an internal error, unless its text contains an error sent by a read replica.
fn from_library_error(library: &str, error: &dyn std::fmt::Display) -> PgError {
    let text = error.to_string();
    let sent = text.split_once(SERIALIZED_ERROR_MARKER).and_then(|(_, json)| {
        SerializedError::deserialize(&mut serde_json::Deserializer::from_str(json)).ok()
    });
    sent.map_or_else(|| PgError::internal(format!("{library}: {text}")), SerializedError::into_error)
}

/// Wraps an error so that [`from_datafusion`] can recover it.
pub(crate) fn to_datafusion(error: PgError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// Converts a DataFusion error to a `PgError`. A wrapped `PgError` is returned unchanged, including its SQLSTATE.
pub(crate) fn from_datafusion(error: &DataFusionError) -> PgError {
    match error {
        DataFusionError::External(inner) => match inner.downcast_ref::<PgError>() {
            Some(ours) => ours.clone(),
            None => match inner.downcast_ref::<DataFusionError>() {
                Some(nested) => from_datafusion(nested),
                None => from_library_error("DataFusion", inner),
            },
        },
        DataFusionError::ArrowError(inner, _) => from_arrow(inner),
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => from_datafusion(inner),
        DataFusionError::IoError(inner) => from_io(inner),
        DataFusionError::Shared(inner) => from_datafusion(inner),
        DataFusionError::Collection(errors) if !errors.is_empty() => from_datafusion(&errors[0]),
        DataFusionError::ResourcesExhausted(what) => {
            let mut error = PgError::new(code::OUT_OF_MEMORY, "out of memory");
            error = error.detail(what.clone());
            error.hint("Raise redoubt.datafusion_mem, or set redoubt.executor to row.")
        }
        other => from_library_error("DataFusion", other),
    }
}

fn from_arrow(error: &ArrowError) -> PgError {
    match error {
        ArrowError::ExternalError(inner) => match inner.downcast_ref::<DataFusionError>() {
            Some(nested) => from_datafusion(nested),
            None => match inner.downcast_ref::<PgError>() {
                Some(ours) => ours.clone(),
                None => from_library_error("Arrow", inner),
            },
        },
        ArrowError::IoError(_, inner) => from_io(inner),
        other => from_library_error("Arrow", other),
    }
}

fn from_io(error: &std::io::Error) -> PgError {
    let ours = error.get_ref().and_then(|inner| inner.downcast_ref::<PgError>());
    ours.cloned().unwrap_or_else(|| PgError::new(code::IO_ERROR, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    thread_local! {
        static REPORT_COUNT: Cell<u32> = Cell::default();
    }

    #[test]
    fn corruption_is_reported_by_the_instance_that_finds_it() {
        redoubt_error::corruption::set_observer(|_, _| REPORT_COUNT.set(REPORT_COUNT.get() + 1));
        let sent = encode_for_coordinator(&to_datafusion(PgError::data_corrupted("row")));
        assert_eq!(REPORT_COUNT.get(), 1);
        let received = from_datafusion(&sent);
        assert_eq!((received.code(), received.fields().is_corruption), (code::DATA_CORRUPTED, false));
    }
}
