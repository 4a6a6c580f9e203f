//! Reads a query's results one statement at a time, optionally without blocking, as `dblink` requires.

use super::{
    MessageReader, RemoteConnection, connection_failure_error, parse_error_response,
    protocol_violation_error, transport, validate_text,
};
use pgwire::messages::copy::CopyFail;
use pgwire::messages::simplequery::Query;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{TupleStore, WorkLimits};
use redoubt_functions::{Datum, memory};

/// The result of one remote statement.
pub(crate) enum StatementOutcome {
    /// A result set whose values are text or NULL.
    Rows {
        column_count: usize,
        rows: Box<TupleStore>,
    },
    /// The command tag of a statement that returns no rows.
    CommandTag(String),
    Failed(PgError),
}

/// The transaction status, parameter values and notifications that a server sends without being asked.
#[derive(Default)]
pub(crate) struct RemoteServerStatus {
    pub is_in_transaction: bool,
    pub date_style: String,
    pub interval_style: String,
    /// The channel, process ID and payload of each notification received; `None` if notifications are not collected.
    pub notifications: Option<Vec<Vec<Datum>>>,
}

impl RemoteServerStatus {
    pub(super) fn handle_message(&mut self, kind: u8, body: &[u8]) -> PgResult<()> {
        let mut fields = MessageReader(body);
        match (kind, &mut self.notifications) {
            (b'Z', _) => self.is_in_transaction = fields.u8()? != b'I',
            (b'S', _) => match fields.string()? {
                "DateStyle" => self.date_style = fields.string()?.into(),
                "IntervalStyle" => self.interval_style = fields.string()?.into(),
                _ => {}
            },
            (b'A', Some(kept)) => {
                let process = Datum::Int4(fields.u32()?.cast_signed());
                memory::push_row_checked(
                    kept,
                    &[Datum::text(fields.string()?), process, Datum::text(fields.string()?)],
                )?;
            }
            _ => {}
        }
        Ok(())
    }
}

impl RemoteConnection {
    /// Sends a query. All results of the previous query must already have been read with
    /// [`RemoteConnection::next_outcome`].
    pub(crate) fn send_query(&mut self, sql: &str) -> PgResult<()> {
        if std::mem::replace(&mut self.is_busy, true) {
            return Err(connection_failure_error("another command is already in progress"));
        }
        // After a partly sent message the connection is unusable, so shut it down on error.
        self.send(Query::new(sql.into()))
            .inspect_err(|_| drop(self.stream.socket().shutdown(std::net::Shutdown::Both)))
    }

    /// Waits for the next statement's result. Returns `None` after the last.
    pub(crate) fn next_outcome(&mut self, work: &WorkLimits) -> PgResult<Option<StatementOutcome>> {
        let mut outcome = None;
        while self.is_busy {
            let (kind, body) = self.receive()?;
            let mut fields = MessageReader(&body);
            match (kind, &mut outcome) {
                (b'T', _) => {
                    outcome = Some(StatementOutcome::Rows {
                        column_count: fields.u16()?.into(),
                        rows: Box::default(),
                    })
                }
                (b'D', Some(StatementOutcome::Rows { column_count, rows })) => {
                    let values = (0..fields.u16()?).map(|_| {
                        fields
                            .nullable_value()?
                            .map_or(Ok(Datum::Null), |bytes| validate_text(bytes).map(Datum::text))
                    });
                    let row: Vec<_> = values.collect::<PgResult<_>>()?;
                    if row.len() != *column_count {
                        return Err(protocol_violation_error());
                    }
                    rows.push_result_row(work, row)?;
                }
                (b'D', None) => {
                    outcome = Some(StatementOutcome::Failed(connection_failure_error(
                        "an earlier call has read a part of the result",
                    )))
                }
                (b'C', Some(_)) => break,
                (b'C', None) => return Ok(Some(StatementOutcome::CommandTag(fields.string()?.into()))),
                (b'E', _) => return Ok(Some(StatementOutcome::Failed(parse_error_response(&body)?))),
                (b'G', _) => self.send(CopyFail::new("dblink has no data to send".into()))?,
                (b'H', _) => {
                    outcome =
                        Some(StatementOutcome::Failed(PgError::unsupported("COPY TO STDOUT through dblink")))
                }
                (b'D' | b'I' | b'S' | b'Z' | b'c' | b'd', _) => {}
                _ => return Err(protocol_violation_error()),
            }
        }
        Ok(outcome)
    }

    /// Reads any input that has arrived, and returns whether [`RemoteConnection::next_outcome`] would block.
    pub(crate) fn poll_is_busy(&mut self) -> PgResult<bool> {
        // The number of unread input bytes known not to contain the end of a result.
        let mut checked = 0;
        loop {
            self.complete_message_length()?;
            while let Some(&[kind, a, b, c, d, ..]) = self.input.get(self.consumed_bytes + checked..) {
                if matches!(kind, b'C' | b'E' | b'G' | b'Z') {
                    return Ok(false);
                }
                if checked == 0 && matches!(kind, b'N' | b'A') {
                    break;
                }
                checked += u32::from_be_bytes([a, b, c, d]) as usize + 1;
            }
            let before = self.input.len() - self.consumed_bytes;
            self.stream.socket().set_nonblocking(true).map_err(connection_failure_error)?;
            let read = self.read_some();
            self.stream.socket().set_nonblocking(false).map_err(connection_failure_error).and(read)?;
            match self.input.len() - before {
                0 => return Ok(self.is_busy),
                _ => memory::check_memory_limit()?,
            }
        }
    }

    /// Sends a request to cancel the running statement.
    pub(crate) fn cancel(&self) {
        transport::send_cancel_request(&self.address, &self.cancel_key);
    }
}
