//! A blocking PostgreSQL client, used by `postgres_fdw`, `dblink`, subscriptions and imports. It checks for the
//! session's interrupts while waiting.
//!
//! pgwire encodes the outgoing messages. [`MessageReader`] decodes the server's, because pgwire's decoders panic on
//! truncated messages.

mod certificate;
mod connect;
mod conninfo;
mod login;
mod results;
mod transport;

pub use conninfo::ConnectionInfo;
pub(crate) use conninfo::SERVER_KEYWORDS;
use pgwire::messages::copy::{CopyData, CopyDone};
use pgwire::messages::{Message, simplequery::Query, terminate::Terminate};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::{interrupts, memory};
pub use redoubt_plan::foreign::quote_remote_name;
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
pub(crate) use results::{RemoteServerStatus, StatementOutcome};
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};
use transport::{Address, Encryption, Stream};

/// How long cleanup after an error may take before the connection is abandoned.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_MESSAGE_BYTES: usize = 1 << 30;
/// How often a message's contents are in memory before the statement's own checks see them: as bytes, as text and as
/// a value.
const COPIES_OF_A_MESSAGE: usize = 3;
/// A message of this size takes the input buffer with it, instead of being copied from it.
const LARGE_MESSAGE_BYTES: usize = 1 << 20;
/// SET commands that make the remote server format values in a way that parses identically under any local settings.
const SESSION_SETUP_SQL: &str = "SET search_path = pg_catalog; SET timezone = 'UTC'; SET datestyle = ISO; \
                      SET intervalstyle = postgres; SET extra_float_digits = 3";

/// A connection to another server.
pub struct RemoteConnection {
    stream: Box<dyn Stream>,
    /// The address to send cancel requests to.
    address: socket2::SockAddr,
    input: Vec<u8>,
    /// The number of bytes of `input` that have been consumed.
    consumed_bytes: usize,
    /// Whether the memory limit has been checked for the message that is arriving.
    has_memory_for_message: bool,
    /// How much is still to be discarded of a message for which there was no memory.
    bytes_to_skip: usize,
    /// Whether a failure to log in may be due to the use or the lack of TLS.
    may_try_other_encryption: bool,
    cancel_key: Vec<u8>,
    deadline: Option<Instant>,
    /// Whether a query has been sent and its response is not yet complete.
    is_busy: bool,
    /// The status and notifications that the server has sent alongside query results.
    pub(crate) server_status: RemoteServerStatus,
    /// Whether the server requested the password during authentication.
    pub used_password: bool,
    /// The server's major version.
    pub major_version: u32,
}

/// The result of a remote query.
#[derive(Default)]
pub struct RemoteResult {
    /// The rows of all the query's statements, as text.
    pub rows: Vec<Vec<Option<String>>>,
    /// The command tag of the last statement.
    pub tag: String,
}

/// A callback that receives each row of a result as it arrives.
pub(crate) type RowCallback<'a> = &'a mut dyn FnMut(Vec<Option<String>>) -> PgResult<()>;

/// Reads the fields of a protocol message in order. All methods fail with `08P01` if the message is too short.
pub struct MessageReader<'a>(pub &'a [u8]);

impl RemoteConnection {
    /// Connects and authenticates. `parameters` go into the startup packet unless `info` overrides them.
    pub fn connect(
        tx: Transaction<'_>,
        info: &ConnectionInfo,
        parameters: &[(&str, &str)],
    ) -> PgResult<RemoteConnection> {
        BranchMode::check_outside_access()?;
        RemoteConnection::open(&RemoteConnection::connection_info_with_defaults(tx, info), parameters)
    }

    /// Connects and authenticates for running a user's own statements. Unlike [`RemoteConnection::connect`], it leaves
    /// the server's settings unchanged, and collects notifications.
    pub(crate) fn connect_without_setup(
        tx: Transaction<'_>,
        info: &ConnectionInfo,
    ) -> PgResult<RemoteConnection> {
        BranchMode::check_outside_access()?;
        let mut remote = RemoteConnection::connect_and_log_in(
            &RemoteConnection::connection_info_with_defaults(tx, info),
            &[],
            None,
        )?;
        remote.server_status.notifications = Some(Vec::new());
        Ok(remote)
    }

    fn connection_info_with_defaults(tx: Transaction<'_>, info: &ConnectionInfo) -> ConnectionInfo {
        let mut info = info.clone();
        info.set_default("user", &tx.session_info.current_user());
        // Without a host, use this server's own socket directory and, by default, its port.
        if info.get("hostaddr").or(info.get("host")).is_none() {
            let directories = tx.settings.text(Parameter::UnixSocketDirectories);
            let directory = directories.split(',').map(str::trim).find(|path| path.starts_with('/'));
            info.set("host", directory.unwrap_or_default());
            info.set_default("port", &tx.settings.int(Parameter::Port).to_string());
        }
        info
    }

    /// Connects on behalf of a caller that has no local session. `info` must specify the user.
    pub fn open(info: &ConnectionInfo, parameters: &[(&str, &str)]) -> PgResult<RemoteConnection> {
        RemoteConnection::connect_and_log_in(info, parameters, Some(SESSION_SETUP_SQL))
    }

    fn connect_and_log_in(
        info: &ConnectionInfo,
        parameters: &[(&str, &str)],
        set_up: Option<&str>,
    ) -> PgResult<RemoteConnection> {
        info.check_supported()?;
        let (address, deadline) = (
            Address::from_info(info)?,
            info.duration_from_seconds("connect_timeout")?.map(|time| Instant::now() + time),
        );
        let mut failures = Vec::new();
        let mut open = || {
            let (first, second) = Encryption::attempts(&address, info)?;
            let mut remote = RemoteConnection::open_stream(&address, info, first, deadline)?;
            if let Err(error) = remote.log_in(info, parameters) {
                // A server that does not offer TLS has already been tried without it.
                let is_different = |next: &Encryption| (*next == Encryption::Off) == remote.stream.uses_tls();
                let may_retry = remote.may_try_other_encryption
                    && deadline.is_none_or(|deadline| Instant::now() < deadline);
                let Some(next) =
                    second.filter(|next| may_retry && is_different(next) && !ends_statement(&error))
                else {
                    return Err(error);
                };
                failures.push(error);
                remote = RemoteConnection::open_stream(&address, info, next, deadline)?;
                remote.log_in(info, parameters)?;
            }
            set_up.map(|sql| remote.query(sql)).transpose()?;
            remote.deadline = None;
            Ok(remote)
        };
        open().map_err(|error| {
            if ends_statement(&error) {
                return error;
            }
            let describe =
                |error: &PgError| format!("connection to server {address} failed: {}", error.message());
            connection_failure_error(Vec::from_iter(failures.iter().chain([&error]).map(describe)).join("\n"))
        })
    }

    fn open_stream(
        address: &Address,
        info: &ConnectionInfo,
        encryption: Encryption,
        deadline: Option<Instant>,
    ) -> PgResult<RemoteConnection> {
        let stream = transport::open_stream(address, info, encryption, deadline)?;
        // For a Unix socket use the path that was given, because the peer may report a different one.
        let reached = match address {
            Address::Unix(path) => socket2::SockAddr::unix(path),
            Address::Tcp(..) => stream.socket().peer_addr(),
        };
        Ok(RemoteConnection {
            address: reached.map_err(connection_failure_error)?,
            stream,
            input: Vec::new(),
            consumed_bytes: 0,
            has_memory_for_message: false,
            bytes_to_skip: 0,
            may_try_other_encryption: true,
            cancel_key: Vec::new(),
            deadline,
            is_busy: false,
            server_status: RemoteServerStatus::default(),
            used_password: false,
            major_version: 0,
        })
    }

    /// Runs statements and reads their results until they finish or COPY data begins.
    pub fn query(&mut self, sql: &str) -> PgResult<RemoteResult> {
        self.query_with_callback(sql, None)
    }

    /// Runs statements like [`RemoteConnection::query`]. If `each` is given, rows are passed to it instead of being
    /// collected in the result.
    pub(crate) fn query_with_callback(
        &mut self,
        sql: &str,
        each: Option<RowCallback<'_>>,
    ) -> PgResult<RemoteResult> {
        self.is_busy = true;
        self.send(Query::new(sql.into()))?;
        self.read_result_with_callback(each)
    }

    /// Returns the process ID of the session on the other server.
    pub(crate) fn process_id(&self) -> Option<i32> {
        self.cancel_key.first_chunk().copied().map(i32::from_be_bytes)
    }

    /// Whether the connection is closed, tested by sending an empty query.
    pub(crate) fn is_closed(&mut self) -> PgResult<bool> {
        match self.query("") {
            Err(error) if is_interrupt(&error) => Err(error),
            answer => interrupts::check().map(|()| answer.is_err()),
        }
    }

    /// Returns the next chunk of COPY data, or `None` at the end.
    pub fn next_copy_data(&mut self) -> PgResult<Option<Vec<u8>>> {
        loop {
            match self.receive()? {
                (b'd', data) => return Ok(Some(data)),
                (b'E', report) => return Err(parse_error_response(&report)?),
                (b'Z', _) => return Ok(None),
                _ => {}
            }
        }
    }

    /// Whether a complete message has arrived. If `waits` is set, waits briefly for one first.
    pub fn has_message(&mut self, waits: bool) -> PgResult<bool> {
        if waits && self.complete_message_length()?.is_none() {
            self.read_some()?;
        }
        Ok(self.complete_message_length()?.is_some())
    }

    /// Sends a chunk of COPY data.
    pub fn send_copy_data(&mut self, data: Vec<u8>) -> PgResult<()> {
        self.send(CopyData::new(data.into()))
    }

    /// Ends the data of a COPY FROM STDIN and returns the command's result.
    pub fn end_copy(&mut self) -> PgResult<RemoteResult> {
        self.send(CopyDone::new())?;
        self.read_result()
    }

    fn send(&mut self, message: impl Message) -> PgResult<()> {
        self.write(&encode_message(message)?)
    }

    /// Cleans up after a local error: cancels any running remote statement, then runs `sql`. If this fails, the
    /// connection is unusable.
    pub fn cancel_query_and_run_cleanup(&mut self, sql: &str) -> PgResult<()> {
        self.deadline = Some(Instant::now() + CLEANUP_TIMEOUT);
        while self.is_busy {
            // The server ignores a cancel request that arrives before the statement has started, so repeat it.
            transport::send_cancel_request(&self.address, &self.cancel_key);
            while self.is_busy && self.has_message(true)? {
                self.receive()?;
            }
        }
        self.query(sql).map(|_| self.deadline = None)
    }

    /// Ends a START_REPLICATION stream, and waits briefly for the server to end its side.
    pub fn end_stream(mut self) {
        self.deadline = Some(Instant::now() + CLEANUP_TIMEOUT);
        if self.send(CopyDone::new()).is_ok() {
            while let Ok(Some(_)) = self.next_copy_data() {}
        }
    }

    fn read_result(&mut self) -> PgResult<RemoteResult> {
        self.read_result_with_callback(None)
    }

    fn read_result_with_callback(&mut self, mut each: Option<RowCallback<'_>>) -> PgResult<RemoteResult> {
        let (mut answer, mut error) = (RemoteResult::default(), None);
        loop {
            let (kind, body) = self.receive().map_err(|lost| {
                error.take().filter(|_| lost.code() == code::CONNECTION_FAILURE).unwrap_or(lost)
            })?;
            let mut fields = MessageReader(&body);
            match kind {
                b'D' => {
                    let values = (0..fields.u16()?).map(|_| {
                        fields
                            .nullable_value()?
                            .map(|bytes| validate_text(bytes).map(str::to_owned))
                            .transpose()
                    });
                    let row = values.collect::<PgResult<_>>()?;
                    match &mut each {
                        Some(each) => each(row)?,
                        None => answer.rows.push(row),
                    }
                }
                b'C' => answer.tag = fields.string()?.to_owned(),
                b'E' => error = Some(parse_error_response(&body)?),
                b'K' => self.cancel_key = body,
                b'S' if fields.string()? == "server_version" => {
                    let digits = fields.string()?.split(|c: char| !c.is_ascii_digit()).next();
                    self.major_version =
                        digits.and_then(|digits| digits.parse().ok()).ok_or_else(protocol_violation_error)?;
                }
                b'Z' | b'G' | b'H' | b'W' => return error.map_or(Ok(answer), Err),
                b'T' | b'I' | b'S' => {}
                _ => return Err(protocol_violation_error()),
            }
        }
    }

    fn receive(&mut self) -> PgResult<(u8, Vec<u8>)> {
        loop {
            if let Some(bytes) = self.complete_message_length()? {
                let message = &self.input[self.consumed_bytes..][..bytes];
                self.consumed_bytes += bytes;
                self.has_memory_for_message = false;
                self.is_busy &= message[0] != b'Z';
                self.server_status.handle_message(message[0], &message[5..])?;
                let kind = message[0];
                if bytes < LARGE_MESSAGE_BYTES {
                    return Ok((kind, message[5..].to_vec()));
                }
                let end = std::mem::take(&mut self.consumed_bytes);
                let rest = self.input.split_off(end);
                let mut body = std::mem::replace(&mut self.input, rest);
                body.drain(..end - bytes + 5);
                body.shrink_to_fit();
                return Ok((kind, body));
            }
            self.read_some()?;
        }
    }

    /// Returns the length of the next message if all of it has arrived. Notices and notifications are consumed and
    /// skipped.
    fn complete_message_length(&mut self) -> PgResult<Option<usize>> {
        while let [kind, a, b, c, d, ..] = self.input[self.consumed_bytes..] {
            match u32::from_be_bytes([a, b, c, d]) as usize {
                ..4 | MAX_MESSAGE_BYTES.. => return Err(protocol_violation_error()),
                length if self.consumed_bytes + length >= self.input.len() => {
                    return self.check_memory_for_message(length + 1).map(|()| None);
                }
                length if matches!(kind, b'N' | b'A') => {
                    self.server_status.handle_message(
                        kind,
                        &self.input[self.consumed_bytes + 5..=self.consumed_bytes + length],
                    )?;
                    self.consumed_bytes += length + 1;
                    self.has_memory_for_message = false;
                }
                length => return Ok(Some(length + 1)),
            }
        }
        Ok(None)
    }

    /// Checks that a message that has begun to arrive fits in the memory limit. Otherwise it is discarded, so that the
    /// connection can still be cleaned up.
    fn check_memory_for_message(&mut self, bytes: usize) -> PgResult<()> {
        if bytes < LARGE_MESSAGE_BYTES || self.has_memory_for_message {
            return Ok(());
        }
        let checked = memory::check_allocation(bytes * COPIES_OF_A_MESSAGE);
        self.has_memory_for_message = checked.is_ok();
        if checked.is_err() {
            self.bytes_to_skip = self.consumed_bytes + bytes - self.input.len();
            self.consumed_bytes = self.input.len();
        }
        checked
    }

    fn read_some(&mut self) -> PgResult<()> {
        check_deadline(self.deadline)?;
        let mut piece = [0; 32 << 10];
        self.input.drain(..std::mem::take(&mut self.consumed_bytes));
        match try_io(self.deadline, || self.stream.read(&mut piece))? {
            Some(0) => return Err(connection_failure_error("server closed the connection unexpectedly")),
            Some(bytes) => {
                let skipped = bytes.min(self.bytes_to_skip);
                self.bytes_to_skip -= skipped;
                self.input.extend_from_slice(&piece[skipped..bytes]);
            }
            None => {}
        }
        Ok(())
    }

    fn write(&mut self, mut bytes: &[u8]) -> PgResult<()> {
        while !bytes.is_empty() {
            bytes = &bytes[try_io(self.deadline, || self.stream.write(bytes))?.unwrap_or(0)..];
        }
        while try_io(self.deadline, || self.stream.flush())?.is_none() {}
        Ok(())
    }
}

impl Drop for RemoteConnection {
    fn drop(&mut self) {
        let _may_be_gone = encode_message(Terminate::new()).map(|bytes| self.stream.write_all(&bytes));
    }
}

impl RemoteResult {
    /// Returns the rows, which must have `N` values each. NULL becomes the empty string.
    pub fn into_text_rows<const N: usize>(self) -> PgResult<Vec<[String; N]>> {
        let row = |row| {
            <[Option<String>; N]>::try_from(row)
                .map(|row| row.map(Option::unwrap_or_default))
                .map_err(|_| protocol_violation_error())
        };
        self.rows.into_iter().map(row).collect()
    }
}

impl<'a> MessageReader<'a> {
    /// Reads `N` bytes.
    pub fn take<const N: usize>(&mut self) -> PgResult<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk().ok_or_else(protocol_violation_error)?;
        self.0 = rest;
        Ok(*first)
    }

    /// Reads one byte, such as a type code or flags.
    pub fn u8(&mut self) -> PgResult<u8> {
        self.take().map(u8::from_be_bytes)
    }

    /// Reads a 16-bit integer, such as a column count.
    pub fn u16(&mut self) -> PgResult<u16> {
        self.take().map(u16::from_be_bytes)
    }

    /// Reads a 32-bit integer, such as an OID or a count.
    pub fn u32(&mut self) -> PgResult<u32> {
        self.take().map(u32::from_be_bytes)
    }

    /// Reads a 64-bit integer, such as an LSN or a timestamp.
    pub fn u64(&mut self) -> PgResult<u64> {
        self.take().map(u64::from_be_bytes)
    }

    /// Reads a null-terminated string.
    pub fn string(&mut self) -> PgResult<&'a str> {
        let (string, rest) = self.0.split_at(memchr::memchr(0, self.0).ok_or_else(protocol_violation_error)?);
        self.0 = &rest[1..];
        validate_text(string)
    }

    /// Reads a length-prefixed value. Returns `None` for NULL.
    pub fn nullable_value(&mut self) -> PgResult<Option<&'a [u8]>> {
        match self.u32()? {
            u32::MAX => Ok(None),
            length => self.0.split_off(..length as usize).map(Some).ok_or_else(protocol_violation_error),
        }
    }
}

/// Validates bytes from the other server as UTF-8 text without null bytes.
pub fn validate_text(bytes: &[u8]) -> PgResult<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or_else(protocol_violation_error)
}

/// Builds the `08P01` error for an invalid message from the other server.
pub fn protocol_violation_error() -> PgError {
    PgError::new(code::PROTOCOL_VIOLATION, "invalid message from the remote server")
}

fn encode_message(message: impl Message) -> PgResult<bytes::BytesMut> {
    let mut bytes = bytes::BytesMut::new();
    let too_long =
        |_| PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "message is too long for the remote server");
    message.encode(&mut bytes).map_err(too_long)?;
    Ok(bytes)
}

fn connection_failure_error(message: impl ToString) -> PgError {
    PgError::new(code::CONNECTION_FAILURE, message.to_string())
}

/// Whether an error is a local cancellation or out-of-memory error, which ends the statement but does not mean that the
/// connection failed.
pub(crate) fn is_interrupt(error: &PgError) -> bool {
    redoubt_txn::Interrupt::is_cancellation(error) || error.code() == code::OUT_OF_MEMORY
}

fn ends_statement(error: &PgError) -> bool {
    error.code() == code::ADMIN_SHUTDOWN || is_interrupt(error)
}

/// Makes one call on a socket that has short timeouts. Returns `None` if the call must be retried.
fn try_io<T>(deadline: Option<Instant>, call: impl FnOnce() -> io::Result<T>) -> PgResult<Option<T>> {
    match redoubt_buffer::run_blocking(call) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
            check_deadline(deadline).map(|()| None)
        }
        result => result.map(Some).map_err(connection_failure_error),
    }
}

fn check_deadline(deadline: Option<Instant>) -> PgResult<()> {
    interrupts::check()?;
    if deadline.is_some_and(|deadline| Instant::now() > deadline) {
        Err(connection_failure_error("timeout expired"))
    } else {
        Ok(())
    }
}

/// Converts an ErrorResponse from the other server to a local error.
fn parse_error_response(body: &[u8]) -> PgResult<PgError> {
    let field = |kind| {
        body.split(|byte| *byte == 0)
            .find_map(|field| field.strip_prefix(&[kind]))
            .map(String::from_utf8_lossy)
    };
    let state = field(b'C')
        .filter(|state| state.len() == 5 && state.is_ascii())
        .ok_or_else(protocol_violation_error)?;
    let error = PgError::new(SqlState::new(&state), field(b'M').unwrap_or_default());
    let error = field(b'D').into_iter().fold(error, PgError::detail);
    let error = field(b'H').into_iter().fold(error, PgError::hint);
    Ok(field(b'W').into_iter().fold(error, PgError::context))
}
