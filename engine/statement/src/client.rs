//! The interface through which a session sends output to its client. The wire front end turns the calls into protocol
//! messages.

use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ExecContext, Execution};
use redoubt_functions::{Datum, Encoding, Env, Oid};
use std::time::Duration;

/// Text (0) or binary (1) representation of a value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Format {
    /// Text format, produced by the type's output function.
    #[default]
    Text,
    /// Binary format, produced by the type's send function.
    Binary,
}

/// One column of a result, as described in a `RowDescription` message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OutputColumn {
    /// Column name.
    pub name: std::sync::Arc<str>,
    /// Table the column comes from, 0 if it is an expression.
    pub table_oid: Oid,
    /// The attribute number of the column in the table that it comes from, or 0 if it is an expression.
    pub attribute_number: i16,
    /// The OID of the column's type.
    pub type_oid: Oid,
    /// The size of the column's type in bytes, or a negative number for a variable-length type (`pg_type.typlen`).
    pub type_length: i16,
    /// Type modifier, -1 if none.
    pub typmod: i32,
    /// The format in which the column's values are sent: text or binary.
    pub format: Format,
}

/// The result of waiting for COPY data from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyReadResult {
    /// Data was received and appended to the buffer.
    Received,
    /// The client has sent all of the data.
    Done,
    /// The client aborted the COPY, with this reason.
    Failed(String),
    /// The session was interrupted while waiting.
    Interrupted,
}

/// The recipient of a session's responses.
///
/// Calls append to a single buffer. The front end sends the buffer once all commits that its contents could reveal are
/// durable.
pub trait Client {
    /// Sets the encoding of subsequent text. In-process clients ignore this and take text unconverted.
    fn set_encoding(&mut self, _encoding: Encoding) {}
    /// Sends the description of the rows that follow. Fails if the client's encoding cannot represent a name.
    fn row_description(&mut self, columns: &[OutputColumn]) -> PgResult<()>;
    /// Like [`Client::row_description`], for the columns of a plan or prepared statement, which are likely to be sent
    /// again.
    fn send_reusable_row_description(&mut self, columns: &std::sync::Arc<[OutputColumn]>) -> PgResult<()> {
        self.row_description(columns)
    }
    /// Sends one row. Fails if a type's output function fails or the connection is lost.
    fn data_row(&mut self, columns: &[OutputColumn], values: &[Datum], env: &dyn Env) -> PgResult<()>;
    /// Sends up to `limit` rows of an execution, and returns the number sent.
    fn data_rows(
        &mut self,
        columns: &[OutputColumn],
        execution: &mut Execution,
        context: &ExecContext<'_>,
        limit: u64,
    ) -> PgResult<u64> {
        execution.fetch(context, limit, &mut |row| self.data_row(columns, row, context.env))
    }
    /// Reports that a statement has completed. `tag` is its command tag.
    fn command_complete(&mut self, tag: &str);
    /// Reports that the statement text was empty.
    fn empty_query(&mut self);
    /// Sends a notice, warning or error.
    fn send_report(&mut self, report: &PgError, statement: &str);
    /// Reports the new value of a setting (ParameterStatus).
    fn parameter_status(&mut self, name: &str, value: &str);
    /// Sends the response to Parse.
    fn parse_complete(&mut self);
    /// Sends the response to Bind.
    fn bind_complete(&mut self);
    /// Sends the response to Close.
    fn close_complete(&mut self);
    /// Reports that the described statement or portal returns no rows.
    fn no_data(&mut self);
    /// Sends the parameter types of a described statement.
    fn parameter_description(&mut self, types: &[Oid]);
    /// Reports that Execute stopped at its row limit.
    fn portal_suspended(&mut self);
    /// Requests COPY data with this many columns from the client. The request is sent immediately.
    fn copy_in(&mut self, format: Format, columns: usize) -> PgResult<()>;
    /// Waits for COPY data, marking the session as blocked, and appends what has arrived to `data`. An error means that
    /// the connection is lost.
    fn read_copy_data(&mut self, data: &mut Vec<u8>) -> PgResult<CopyReadResult>;
    /// Announces that COPY data with this many columns follows.
    fn copy_out(&mut self, format: Format, columns: usize);
    /// Switches to bidirectional COPY. A client that accepts no data for `timeout` is treated as disconnected.
    fn copy_both(&mut self, _timeout: Option<Duration>) -> PgResult<()> {
        Err(PgError::unsupported("replication without a connection"))
    }
    /// Sends the buffered output, then waits for COPY data from the client and appends it to `data`. Returns
    /// `Interrupted` if the timeout expires first.
    fn flush_and_read_copy_data(
        &mut self,
        data: &mut Vec<u8>,
        _timeout: Duration,
    ) -> PgResult<CopyReadResult> {
        self.read_copy_data(data)
    }
    /// Appends any COPY data that has already arrived to `data`. This neither sends nor waits, so it also works after a
    /// send has failed.
    fn read_buffered_copy_data(&mut self, _data: &mut Vec<u8>) {}
    /// Sends a chunk of COPY data.
    fn copy_data(&mut self, data: &[u8]) -> PgResult<()>;
    /// Reports the end of the COPY data.
    fn copy_done(&mut self);
    /// Delivers a notification from the session with this process ID. Fails if the client's encoding cannot
    /// represent it.
    fn notification(&mut self, process_id: i32, channel: &str, payload: &str) -> PgResult<()>;
}
