//! A query's results one by one, and without waiting, as `dblink` needs them.

use super::{Fields, Remote, failure, reported, text, transport, violation};
use pgwire::messages::copy::CopyFail;
use pgwire::messages::simplequery::Query;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{TupleStore, Work};
use redoubt_functions::{Datum, memory};

/// What came of one statement.
pub(crate) enum Outcome {
    /// Texts and NULLs.
    Rows {
        columns: usize,
        rows: Box<TupleStore>,
    },
    /// The tag of one without rows.
    Command(String),
    Failed(PgError),
}

/// What a server tells without being asked.
#[derive(Default)]
pub(crate) struct Reported {
    pub is_in_transaction: bool,
    pub date_style: String,
    pub interval_style: String,
    /// Channel, process and payload of each; nothing if they are not kept.
    pub notifications: Option<Vec<Vec<Datum>>>,
}

impl Reported {
    pub(super) fn note(&mut self, kind: u8, body: &[u8]) -> PgResult<()> {
        let mut fields = Fields(body);
        match (kind, &mut self.notifications) {
            (b'Z', _) => self.is_in_transaction = fields.u8()? != b'I',
            (b'S', _) => match fields.string()? {
                "DateStyle" => self.date_style = fields.string()?.into(),
                "IntervalStyle" => self.interval_style = fields.string()?.into(),
                _ => {}
            },
            (b'A', Some(kept)) => {
                let process = Datum::Int4(fields.u32()?.cast_signed());
                memory::keep_row(
                    kept,
                    &[Datum::text(fields.string()?), process, Datum::text(fields.string()?)],
                )?;
            }
            _ => {}
        }
        Ok(())
    }
}

impl Remote {
    /// Sends a query. [`Remote::next_outcome`] must have read all of the one before.
    pub(crate) fn send_query(&mut self, sql: &str) -> PgResult<()> {
        if std::mem::replace(&mut self.is_busy, true) {
            return Err(failure("another command is already in progress"));
        }
        // Nothing can follow half a message.
        self.send(Query::new(sql.into()))
            .inspect_err(|_| drop(self.stream.socket().shutdown(std::net::Shutdown::Both)))
    }

    /// Waits for the next statement's outcome; nothing after the last.
    pub(crate) fn next_outcome(&mut self, work: &Work) -> PgResult<Option<Outcome>> {
        let mut outcome = None;
        while self.is_busy {
            let (kind, body) = self.receive()?;
            let mut fields = Fields(&body);
            match (kind, &mut outcome) {
                (b'T', _) => {
                    outcome = Some(Outcome::Rows { columns: fields.u16()?.into(), rows: Box::default() })
                }
                (b'D', Some(Outcome::Rows { columns, rows })) => {
                    let values = (0..fields.u16()?).map(|_| {
                        fields.value()?.map_or(Ok(Datum::Null), |bytes| text(bytes).map(Datum::text))
                    });
                    let row: Vec<_> = values.collect::<PgResult<_>>()?;
                    if row.len() != *columns {
                        return Err(violation());
                    }
                    rows.push_result(work, row)?;
                }
                (b'D', None) => {
                    outcome = Some(Outcome::Failed(failure("an earlier call has read a part of the result")))
                }
                (b'C', Some(_)) => break,
                (b'C', None) => return Ok(Some(Outcome::Command(fields.string()?.into()))),
                (b'E', _) => return Ok(Some(Outcome::Failed(reported(&body)?))),
                (b'G', _) => self.send(CopyFail::new("dblink has no data to send".into()))?,
                (b'H', _) => {
                    outcome = Some(Outcome::Failed(PgError::unsupported("COPY TO STDOUT through dblink")))
                }
                (b'D' | b'I' | b'S' | b'Z' | b'c' | b'd', _) => {}
                _ => return Err(violation()),
            }
        }
        Ok(outcome)
    }

    /// Takes in what has arrived, and says whether [`Remote::next_outcome`] would wait.
    pub(crate) fn poll(&mut self) -> PgResult<bool> {
        // How much of the unread input is known not to end an outcome.
        let mut checked = 0;
        loop {
            self.whole_message()?;
            while let Some(&[kind, a, b, c, d, ..]) = self.input.get(self.taken + checked..) {
                if matches!(kind, b'C' | b'E' | b'G' | b'Z') {
                    return Ok(false);
                }
                if checked == 0 && matches!(kind, b'N' | b'A') {
                    break;
                }
                checked += u32::from_be_bytes([a, b, c, d]) as usize + 1;
            }
            let before = self.input.len() - self.taken;
            self.stream.socket().set_nonblocking(true).map_err(failure)?;
            let read = self.read_some();
            self.stream.socket().set_nonblocking(false).map_err(failure).and(read)?;
            match self.input.len() - before {
                0 => return Ok(self.is_busy),
                _ => memory::check()?,
            }
        }
    }

    /// Asks the server to cancel what runs.
    pub(crate) fn cancel(&self) {
        transport::cancel(&self.address, &self.cancel_key);
    }
}
