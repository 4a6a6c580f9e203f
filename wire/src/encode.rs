//! Encodes responses as protocol messages, in one buffer per connection.

use bytes::{BufMut, BytesMut};
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, Severity};
use redoubt_functions::{Datum, Encoding, Env, Oid, io, memory};
use redoubt_session::{Client, CopyReadResult, ExecContext, Execution, Format, OutputColumn, RawTextColumns};
use std::sync::Arc;
use std::time::Duration;

/// Sends buffered responses to the client in the middle of a statement. Sending notifies the runtime and then blocks.
/// It fails if the client has disconnected.
pub trait ResponseSink: Send + 'static {
    /// Writes and clears `buffer`, once the volume is durable up to the LSN that the session's responses depend on.
    fn flush_blocking(&mut self, buffer: &mut BytesMut) -> PgResult<()>;
    /// Sets the time after which a client that accepts no data is treated as disconnected.
    fn set_timeout(&mut self, _timeout: Option<Duration>) {}
}

/// The source of COPY data. Reading from it notifies the async runtime and then blocks; it fails if the client has
/// disconnected.
pub trait CopyDataSource: Send {
    /// Waits for data and appends what has arrived to `data`. The wait is interrupted after `timeout`.
    fn receive(&mut self, data: &mut Vec<u8>, timeout: Option<Duration>) -> PgResult<CopyReadResult>;
}

/// Long results are sent in pieces of about this size.
const FLUSH_THRESHOLD_BYTES: usize = 256 * 1024;

/// The row buffer is freed after use if it has grown beyond this size.
const MAX_RETAINED_ROW_BYTES: usize = 64 * 1024;

/// The maximum number of encoded row descriptions that a connection caches.
const MAX_CACHED_DESCRIPTIONS: usize = 16;
const MAX_CACHED_DESCRIPTION_BYTES: usize = 2048;

/// A cached RowDescription message in the client's current encoding. It keeps its columns alive, because their address
/// is the cache key and must not be reused.
struct CachedRowDescription {
    columns: Arc<[OutputColumn]>,
    message: Box<[u8]>,
}

/// The responses that have not been written yet, and the sink that they are written to.
struct PendingOutput<D> {
    buffer: BytesMut,
    /// The sink, or `None` while a write is in progress.
    sink: Option<D>,
    /// A copy of [`ResponseBuffer`]'s encoding, used for notices.
    encoding: Encoding,
}

impl<D: ResponseSink> PendingOutput<D> {
    fn drain(&mut self) -> PgResult<()> {
        let drain = self.sink.as_mut().expect("nobody answers while answers are written");
        drain.flush_blocking(&mut self.buffer)
    }
}

/// The response buffer of one connection. The session's notices are inserted through a separate callback
/// (`notice_callback`), which is why the pending output is behind a lock. The lock is never contended, because the same
/// task writes both responses and notices.
pub struct ResponseBuffer<D, R> {
    pending: Arc<Mutex<PendingOutput<D>>>,
    /// The row being encoded. It has its own buffer because a type's output function may raise notices meanwhile.
    row_buffer: Vec<u8>,
    /// The cached row descriptions, oldest first.
    cached_descriptions: Vec<CachedRowDescription>,
    input: R,
    encoding: Encoding,
}

impl<D: ResponseSink, R: CopyDataSource> ResponseBuffer<D, R> {
    /// Creates an empty response buffer. When it gets full, it is written to the sink `drain`.
    pub fn new(drain: D, input: R) -> Self {
        let buffer = BytesMut::with_capacity(8192);
        let pending = PendingOutput { buffer, sink: Some(drain), encoding: Encoding::UTF8 };
        ResponseBuffer {
            pending: Arc::new(Mutex::new(pending)),
            row_buffer: Vec::new(),
            cached_descriptions: Vec::new(),
            input,
            encoding: Encoding::UTF8,
        }
    }

    /// Whether there is anything to write.
    pub fn has_pending(&self) -> bool {
        !self.pending.lock().buffer.is_empty()
    }

    /// Takes a multiple of `unit_bytes` out of the buffer, together with the sink that writes to the client. Returns
    /// `None` if fewer than `unit_bytes` are pending. [`ResponseBuffer::finish_write`] puts both back.
    #[inline]
    pub fn take_for_write(&self, unit_bytes: usize) -> Option<(BytesMut, D)> {
        let mut pending = self.pending.lock();
        let length = pending.buffer.len();
        if length < unit_bytes {
            return None;
        }
        let drain = pending.sink.take().expect("answers are written once");
        Some(match length % unit_bytes {
            0 => (std::mem::take(&mut pending.buffer), drain),
            rest => (pending.buffer.split_to(length - rest), drain),
        })
    }

    /// Puts back the response buffer and the connection's output sink, which were taken out to write to the client. The
    /// buffer is empty unless the write failed.
    #[inline]
    pub fn finish_write(&self, mut buffer: BytesMut, drain: D) {
        let mut pending = self.pending.lock();
        if !pending.buffer.is_empty() {
            buffer.extend_from_slice(&pending.buffer);
        }
        pending.buffer = buffer;
        pending.sink = Some(drain);
    }

    /// Writes the pending responses, and blocks until the client has accepted them.
    pub fn flush_blocking(&self) -> PgResult<()> {
        self.pending.lock().drain()
    }

    /// Returns the number of bytes not yet written.
    pub fn pending_bytes(&self) -> usize {
        self.pending.lock().buffer.len()
    }

    /// Returns the sink and the input, once the session has ended.
    pub fn into_sink_and_input(self) -> (D, R) {
        (self.pending.lock().sink.take().expect("no answers are being written"), self.input)
    }

    /// Returns the input, from which COPY data and all other client messages are read.
    pub fn input(&mut self) -> &mut R {
        &mut self.input
    }

    /// Returns a callback that sends a notice immediately, together with any buffered responses that precede it.
    pub fn notice_callback(&self) -> impl Fn(&PgError, &str) + Send + 'static {
        let pending = self.pending.clone();
        move |report, statement| {
            let mut pending = pending.lock();
            let encoding = pending.encoding;
            write_message(&mut pending.buffer, b'N', |buffer| {
                put_error_fields(buffer, report, statement, encoding)
            });
            if let Err(error) = pending.drain() {
                // The statement continues, as in PostgreSQL. Sending its response will fail with the same error.
                tracing::debug!(%error, "a notice could not be sent");
            }
        }
    }

    /// Appends a message: type byte, length, and what `body` writes.
    pub fn put_message(&self, kind: u8, body: impl FnOnce(&mut BytesMut)) {
        write_message(&mut self.pending.lock().buffer, kind, body);
    }

    /// Appends ReadyForQuery.
    pub fn ready_for_query(&self, status: u8) {
        self.pending.lock().buffer.extend_from_slice(&[b'Z', 0, 0, 0, 5, status]);
    }

    /// Appends a DataRow.
    fn put_row(
        &mut self,
        columns: &[OutputColumn],
        values: &[Datum],
        texts: Option<&RawTextColumns>,
        env: &dyn Env,
    ) -> PgResult<()> {
        assert_eq!(columns.len(), values.len(), "a row has as many values as its description has columns");
        self.row_buffer.clear();
        let [high, low] = (values.len() as i16).to_be_bytes();
        self.row_buffer.extend_from_slice(&[b'D', 0, 0, 0, 0, high, low]);
        for (at, (column, value)) in columns.iter().zip(values).enumerate() {
            match value {
                Datum::Null => match texts.and_then(|texts| texts.get(at)) {
                    // The binary form of such a value is the same as its text form.
                    Some(text) => put_bytes(&mut self.row_buffer, text),
                    None => self.row_buffer.extend_from_slice(&(-1_i32).to_be_bytes()),
                },
                Datum::Text(text)
                    if io::is_raw_string_type(column.type_oid)
                        && column.format == Format::Text
                        && !self.encoding.needs_conversion() =>
                {
                    put_bytes(&mut self.row_buffer, text.as_bytes());
                }
                _ => put_value(&mut self.row_buffer, column, value, env, self.encoding)?,
            }
            if self.row_buffer.len() >= memory::MEMORY_MEASUREMENT_INTERVAL_BYTES {
                self.reserve_memory_for_large_row()?;
            }
        }
        let length = (self.row_buffer.len() - 1) as i32;
        self.row_buffer[1..5].copy_from_slice(&length.to_be_bytes());
        let mut pending = self.pending.lock();
        pending.buffer.extend_from_slice(&self.row_buffer);
        if self.row_buffer.capacity() > MAX_RETAINED_ROW_BYTES {
            self.row_buffer = Vec::new();
        }
        if pending.buffer.len() < FLUSH_THRESHOLD_BYTES { Ok(()) } else { pending.drain() }
    }

    /// Reserves memory for copying a large row into the pending output. A row can be very large, because many columns
    /// can refer to the same large value.
    #[cold]
    fn reserve_memory_for_large_row(&mut self) -> PgResult<()> {
        let claimed = match i32::try_from(self.row_buffer.len()) {
            Ok(_) => memory::check_allocation(self.row_buffer.len()),
            Err(_) => {
                Err(PgError::new(redoubt_error::code::PROGRAM_LIMIT_EXCEEDED, "result row is too large"))
            }
        };
        claimed.inspect_err(|_| self.row_buffer = Vec::new())
    }

    fn put_empty_message(&self, kind: u8) {
        self.pending.lock().buffer.extend_from_slice(&[kind, 0, 0, 0, 4]);
    }

    fn put_copy_response(&mut self, kind: u8, format: Format, columns: usize) {
        self.put_message(kind, |buffer| {
            buffer.put_u8(format as u8);
            buffer.put_i16(columns as i16);
            (0..columns).for_each(|_| buffer.put_i16(format as i16));
        });
    }
}

/// Appends one backend message to `buffer`; the length is filled in afterwards.
pub fn write_message(buffer: &mut BytesMut, kind: u8, body: impl FnOnce(&mut BytesMut)) {
    let start = buffer.len() + 1;
    buffer.extend_from_slice(&[kind, 0, 0, 0, 0]);
    body(buffer);
    let length = i32::try_from(buffer.len() - start).expect("messages are bounded by the row size limit");
    buffer[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Appends a zero-terminated string; an embedded zero byte would end it early, so it is dropped.
pub fn put_cstring(buffer: &mut BytesMut, text: &str) {
    match text.as_bytes().contains(&0) {
        true => buffer.extend(text.bytes().filter(|byte| *byte != 0)),
        false => buffer.extend_from_slice(text.as_bytes()),
    }
    buffer.extend_from_slice(&[0]);
}

/// Fails with `22P05` if the encoding lacks a character of the text.
#[inline]
fn check_encodable(text: &str, encoding: Encoding) -> PgResult<()> {
    if encoding.needs_conversion() { encoding.encode_tail_in_place(&mut text.into(), 0) } else { Ok(()) }
}

/// Like [`put_cstring`], but in the client's encoding. Sending a message must not fail, so characters that the encoding
/// lacks become `?`.
#[inline]
fn put_text(buffer: &mut BytesMut, text: &str, encoding: Encoding) {
    if !encoding.needs_conversion() {
        return put_cstring(buffer, text);
    }
    buffer.extend(encoding.encode_lossy(text).into_iter().filter(|byte| *byte != 0));
    buffer.put_u8(0);
}

/// Encodes an ErrorResponse or NoticeResponse body (documentation, "Error and Notice Message
/// Fields"). The position counts characters from one.
pub fn put_error_fields(buffer: &mut BytesMut, report: &PgError, statement: &str, encoding: Encoding) {
    let fields = report.fields();
    let mut field = |kind: u8, text: &str| {
        buffer.put_u8(kind);
        put_text(buffer, text, encoding);
    };
    field(b'S', fields.severity.as_str());
    field(b'V', fields.severity.as_str());
    field(b'C', fields.code.as_str());
    field(b'M', &fields.message);
    let mut optional = |kind: u8, text: &Option<String>| {
        if let Some(text) = text {
            field(kind, text);
        }
    };
    optional(b'D', &fields.detail);
    optional(b'H', &fields.hint);
    let position = fields.position.map(|at| character_position(statement, at).to_string());
    optional(b'P', &position);
    if let Some((query, at)) = &fields.internal_query {
        optional(b'p', &at.map(|at| character_position(query, at).to_string()));
        optional(b'q', &Some(query.clone()));
    }
    optional(b'W', &fields.context);
    optional(b's', &fields.schema);
    optional(b't', &fields.table);
    optional(b'c', &fields.column);
    optional(b'd', &fields.data_type);
    optional(b'n', &fields.constraint);
    field(b'F', fields.source.file());
    field(b'L', &fields.source.line().to_string());
    field(b'R', redoubt_session::routine_of(fields));
    buffer.put_u8(0);
}

/// The 1-based character position of a byte offset.
fn character_position(statement: &str, offset: usize) -> usize {
    statement.char_indices().take_while(|(at, _)| *at < offset).count() + 1
}

impl<D: ResponseSink, R: CopyDataSource> Client for ResponseBuffer<D, R> {
    fn set_encoding(&mut self, encoding: Encoding) {
        if encoding != self.encoding {
            self.encoding = encoding;
            self.cached_descriptions.clear();
            self.pending.lock().encoding = encoding;
        }
    }

    fn row_description(&mut self, columns: &[OutputColumn]) -> PgResult<()> {
        columns.iter().try_for_each(|column| check_encodable(&column.name, self.encoding))?;
        self.put_message(b'T', |buffer| {
            buffer.extend_from_slice(&(columns.len() as i16).to_be_bytes());
            for column in columns {
                put_text(buffer, &column.name, self.encoding);
                let mut fields = [0; 18];
                fields[..4].copy_from_slice(&column.table_oid.to_be_bytes());
                fields[4..6].copy_from_slice(&column.attribute_number.to_be_bytes());
                fields[6..10].copy_from_slice(&column.type_oid.to_be_bytes());
                fields[10..12].copy_from_slice(&column.type_length.to_be_bytes());
                fields[12..16].copy_from_slice(&column.typmod.to_be_bytes());
                fields[17] = column.format as u8;
                buffer.extend_from_slice(&fields);
            }
        });
        Ok(())
    }

    fn send_reusable_row_description(&mut self, columns: &Arc<[OutputColumn]>) -> PgResult<()> {
        if let Some(known) =
            self.cached_descriptions.iter().rfind(|known| Arc::ptr_eq(&known.columns, columns))
        {
            self.pending.lock().buffer.extend_from_slice(&known.message);
            return Ok(());
        }
        let start = self.pending.lock().buffer.len();
        self.row_description(columns)?;
        let message = &self.pending.lock().buffer[start..];
        if message.len() <= MAX_CACHED_DESCRIPTION_BYTES {
            if self.cached_descriptions.len() == MAX_CACHED_DESCRIPTIONS {
                self.cached_descriptions.remove(0);
            }
            self.cached_descriptions
                .push(CachedRowDescription { columns: columns.clone(), message: message.into() });
        }
        Ok(())
    }

    fn data_row(&mut self, columns: &[OutputColumn], values: &[Datum], env: &dyn Env) -> PgResult<()> {
        self.put_row(columns, values, None, env)
    }

    fn data_rows(
        &mut self,
        columns: &[OutputColumn],
        execution: &mut Execution,
        context: &ExecContext<'_>,
        limit: u64,
    ) -> PgResult<u64> {
        if self.encoding.needs_conversion() {
            return execution.fetch(context, limit, &mut |row| self.data_row(columns, row, context.env));
        }
        execution.fetch_for_client(context, limit, &mut |row, texts| {
            self.put_row(columns, row, texts, context.env)
        })
    }

    fn command_complete(&mut self, tag: &str) {
        self.put_message(b'C', |buffer| {
            buffer.extend_from_slice(tag.as_bytes());
            buffer.extend_from_slice(&[0]);
        });
    }

    fn empty_query(&mut self) {
        self.put_empty_message(b'I');
    }

    fn send_report(&mut self, report: &PgError, statement: &str) {
        let kind = if report.fields().severity >= Severity::Error { b'E' } else { b'N' };
        self.put_message(kind, |buffer| put_error_fields(buffer, report, statement, self.encoding));
    }

    fn parameter_status(&mut self, name: &str, value: &str) {
        self.put_message(b'S', |buffer| {
            put_cstring(buffer, name);
            put_text(buffer, value, self.encoding);
        });
    }

    fn parse_complete(&mut self) {
        self.put_empty_message(b'1');
    }

    fn bind_complete(&mut self) {
        self.put_empty_message(b'2');
    }

    fn close_complete(&mut self) {
        self.put_empty_message(b'3');
    }

    fn no_data(&mut self) {
        self.put_empty_message(b'n');
    }

    fn parameter_description(&mut self, types: &[Oid]) {
        self.put_message(b't', |buffer| {
            // The count is unsigned in practice: 65,535 parameters are allowed.
            buffer.put_u16(types.len() as u16);
            for oid in types {
                buffer.put_u32(*oid);
            }
        });
    }

    fn portal_suspended(&mut self) {
        self.put_empty_message(b's');
    }

    fn copy_in(&mut self, format: Format, columns: usize) -> PgResult<()> {
        self.put_copy_response(b'G', format, columns);
        // Flush now, because the client sends nothing until it has read this message.
        self.pending.lock().drain()
    }

    fn read_copy_data(&mut self, data: &mut Vec<u8>) -> PgResult<CopyReadResult> {
        self.input.receive(data, None)
    }

    fn copy_both(&mut self, timeout: Option<Duration>) -> PgResult<()> {
        self.put_copy_response(b'W', Format::Text, 0);
        self.pending.lock().sink.iter_mut().for_each(|drain| drain.set_timeout(timeout));
        Ok(())
    }

    fn flush_and_read_copy_data(
        &mut self,
        data: &mut Vec<u8>,
        patience: Duration,
    ) -> PgResult<CopyReadResult> {
        self.pending.lock().drain()?;
        self.input.receive(data, Some(patience))
    }

    fn read_buffered_copy_data(&mut self, data: &mut Vec<u8>) {
        // The limit guards against a client that never stops sending.
        while data.len() < FLUSH_THRESHOLD_BYTES
            && matches!(self.input.receive(data, Some(Duration::ZERO)), Ok(CopyReadResult::Received))
        {
        }
    }

    fn copy_out(&mut self, format: Format, columns: usize) {
        self.put_copy_response(b'H', format, columns);
    }

    fn copy_data(&mut self, data: &[u8]) -> PgResult<()> {
        const MAX_MESSAGE_BYTES: usize = 0x3fff_ffff;
        if data.len() > MAX_MESSAGE_BYTES {
            let message = "a row of COPY data is too large";
            return Err(PgError::new(redoubt_error::code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if data.len() >= memory::MEMORY_MEASUREMENT_INTERVAL_BYTES {
            memory::check_allocation(data.len())?;
        }
        let mut pending = self.pending.lock();
        write_message(&mut pending.buffer, b'd', |buffer| buffer.put_slice(data));
        if pending.buffer.len() < FLUSH_THRESHOLD_BYTES { Ok(()) } else { pending.drain() }
    }

    fn copy_done(&mut self) {
        self.put_empty_message(b'c');
    }

    fn notification(&mut self, process_id: i32, channel: &str, payload: &str) -> PgResult<()> {
        [channel, payload].into_iter().try_for_each(|text| check_encodable(text, self.encoding))?;
        self.put_message(b'A', |buffer| {
            buffer.put_i32(process_id);
            put_text(buffer, channel, self.encoding);
            put_text(buffer, payload, self.encoding);
        });
        Ok(())
    }
}

#[inline(always)]
fn put_bytes(row: &mut Vec<u8>, bytes: &[u8]) {
    row.extend_from_slice(&(bytes.len() as i32).to_be_bytes());
    row.extend_from_slice(bytes);
}

#[inline(always)]
fn put_value(
    row: &mut Vec<u8>,
    column: &OutputColumn,
    value: &Datum,
    env: &dyn Env,
    encoding: Encoding,
) -> PgResult<()> {
    let start = row.len();
    row.extend_from_slice(&[0; 4]);
    match column.format {
        Format::Text => {
            io::output(value, column.type_oid, env, row)?;
            encoding.encode_tail_in_place(row, start + 4)?;
        }
        Format::Binary => io::send(value, column.type_oid, env, row)?,
    }
    let length = (row.len() - start - 4) as i32;
    row[start..start + 4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
