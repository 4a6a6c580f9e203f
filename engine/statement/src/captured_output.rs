//! An in-process [`Client`] that captures the output of utility statements for the function or portal that runs them.

use crate::client::{Client, CopyReadResult, Format, OutputColumn};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{StoreWriter, TupleStore, WorkLimits};
use redoubt_functions::{Datum, Env, Oid};

/// The captured output of a statement. The default value discards rows.
#[derive(Default)]
pub struct CapturedOutput {
    /// The result columns.
    pub columns: Vec<OutputColumn>,
    /// The result rows, if they are being stored.
    pub rows: Option<StoreWriter>,
    /// The data source for COPY FROM STDIN.
    pub copy_source: Option<CopySource>,
    /// The destination for COPY TO STDOUT.
    pub copy_sink: Option<CopySink>,
}

/// Returns the next chunk of COPY data, or `None` at the end.
pub type CopySource = Box<dyn FnMut() -> PgResult<Option<Vec<u8>>>>;

/// Receives each chunk of COPY data.
pub type CopySink = Box<dyn FnMut(&[u8]) -> PgResult<()>>;

impl CapturedOutput {
    /// Creates a capture that stores the result rows.
    pub fn with_row_store(work: WorkLimits) -> CapturedOutput {
        CapturedOutput { rows: Some(StoreWriter::new(work)), ..CapturedOutput::default() }
    }

    /// Removes and returns the stored rows.
    pub fn take_rows(&mut self) -> TupleStore {
        self.rows.take().map(|rows| rows.store).unwrap_or_default()
    }
}

impl Client for CapturedOutput {
    fn row_description(&mut self, columns: &[OutputColumn]) -> PgResult<()> {
        self.columns = columns.to_vec();
        Ok(())
    }

    fn data_row(&mut self, columns: &[OutputColumn], values: &[Datum], _: &dyn Env) -> PgResult<()> {
        if self.columns.is_empty() {
            self.columns = columns.to_vec();
        }
        self.rows.as_mut().map_or(Ok(()), |rows| rows.push(values.iter().cloned()))
    }

    fn copy_in(&mut self, _: Format, _: usize) -> PgResult<()> {
        self.copy_source
            .as_ref()
            .map(drop)
            .ok_or_else(|| PgError::internal("a function has no client to copy from"))
    }

    fn read_copy_data(&mut self, data: &mut Vec<u8>) -> PgResult<CopyReadResult> {
        let Some(piece) = self.copy_source.as_mut().map_or(Ok(None), |next| next())? else {
            return Ok(CopyReadResult::Done);
        };
        data.extend(piece);
        Ok(CopyReadResult::Received)
    }

    fn copy_data(&mut self, data: &[u8]) -> PgResult<()> {
        self.copy_sink.as_mut().ok_or_else(|| PgError::internal("a function has no client to copy to"))?(data)
    }

    // The remaining methods are wire protocol messages, which do not apply to functions.
    fn command_complete(&mut self, _: &str) {}
    fn empty_query(&mut self) {}
    fn send_report(&mut self, _: &PgError, _: &str) {}
    fn parameter_status(&mut self, _: &str, _: &str) {}
    fn parse_complete(&mut self) {}
    fn bind_complete(&mut self) {}
    fn close_complete(&mut self) {}
    fn no_data(&mut self) {}
    fn parameter_description(&mut self, _: &[Oid]) {}
    fn portal_suspended(&mut self) {}
    fn copy_out(&mut self, _: Format, _: usize) {}
    fn copy_done(&mut self) {}
    fn notification(&mut self, _: i32, _: &str, _: &str) -> PgResult<()> {
        Ok(())
    }
}
