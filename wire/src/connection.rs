//! The message loop of one client connection. It decodes and executes all messages that have arrived, collects the
//! responses in one buffer, and writes the buffer at each Sync or Flush.
//!
//! A session is synchronous. The task awaits in only five places: for input, for the volume to be durable up to the LSN
//! that the responses depend on, for the socket to accept the responses, for a dependency of the next statement, and
//! for the admission of a transaction.

mod handover;
mod notifications;
mod waiting;

use crate::encode::{ResponseBuffer, ResponseSink};
use crate::frame::{Message, next_frame, parse_function_call, protocol_violation, read_message};
use crate::handover::{HandoverHandle, Transport};
use crate::incoming::ClientInput;
use crate::startup::connection_lost;
use crate::wakeup::Wakeup;
use crate::workers::{block_on_future, current_admission_queue};
use bytes::{BufMut, BytesMut};
use pgwire::messages::PgWireFrontendMessage;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_session::{Client, DurabilityBarrier, Instance, Session, SessionHandle, WaitEvent};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt, WriteHalf};

/// The maximum size of a buffer that is kept for reuse. A buffer that has grown beyond this for a large message or
/// result is freed after use.
const MAX_RETAINED_BUFFER_BYTES: usize = 64 * 1024;

/// The minimum free buffer space for a read, so that a short request is not split over two reads.
const MIN_READ_BYTES: usize = 1024;

/// Until the client sends Sync or Flush, responses are sent only in whole multiples of this size, as with PostgreSQL's
/// send buffer.
const SEND_BUFFER_BYTES: usize = 8192;

/// How often a blocked write checks whether its session has been terminated.
const TERMINATION_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The write half of the client's stream. Long results and notices are also sent through it in the middle of a
/// statement.
struct ResponseWriter<S> {
    write_half: WriteHalf<S>,
    durability_barrier: DurabilityBarrier,
    session_handle: SessionHandle,
    /// The value of `wal_sender_timeout`, once the connection has started streaming replication data.
    wal_sender_timeout: Option<Duration>,
    instance: Arc<Instance>,
}

impl<S: AsyncWrite + Send + 'static> ResponseSink for ResponseWriter<S> {
    fn flush_blocking(&mut self, buffer: &mut BytesMut) -> PgResult<()> {
        let Some(timeout) = self.wal_sender_timeout else { return block_on_future(self.write(buffer)) };
        // The timeout applies to each piece, so that a slow client can receive a large row.
        while !buffer.is_empty() {
            let mut piece = buffer.split_to(buffer.len().min(MAX_RETAINED_BUFFER_BYTES));
            block_on_future(tokio::time::timeout(timeout, self.write(&mut piece)))
                .map_err(|late| connection_lost(late.into()))??;
        }
        Ok(())
    }

    fn set_timeout(&mut self, timeout: Option<Duration>) {
        self.wal_sender_timeout = timeout;
    }
}

impl<S: AsyncWrite> ResponseWriter<S> {
    /// Writes and clears the buffer, once the volume is durable up to the LSN that the session's responses depend on.
    /// If that can no longer happen because the writer is fenced, nothing is written. A commit with an unknown outcome
    /// is thus never reported to the client.
    async fn write(&mut self, buffer: &mut BytesMut) -> PgResult<()> {
        let (of_tags, all) =
            (self.durability_barrier.required_lsn_for_command_tags(), self.durability_barrier.required_lsn());
        let hold = if all > of_tags && can_skip_durability_wait(buffer) { of_tags } else { all };
        if self.durability_barrier.may_hold_row_locks() {
            self.instance.request_flush(hold);
        }
        if !self.instance.can_acknowledge_up_to(hold) {
            self.instance.wait_durable(hold, &self.session_handle).await?;
        }
        self.send(buffer).await
    }

    async fn send(&mut self, buffer: &mut BytesMut) -> PgResult<()> {
        let at_once = poll_fn(|context| {
            let mut half = Pin::new(&mut self.write_half);
            let Poll::Ready(taken) = half.as_mut().poll_write(context, buffer)? else {
                return Poll::Ready(Ok((0, false)));
            };
            Poll::Ready(Ok((taken, taken == buffer.len() && half.poll_flush(context)?.is_ready())))
        });
        let (taken, is_sent) = at_once.await.map_err(connection_lost)?;
        if !is_sent {
            Box::pin(self.send_remaining(&buffer[taken..])).await?;
        }
        buffer.clear();
        if buffer.capacity() > MAX_RETAINED_BUFFER_BYTES {
            *buffer = BytesMut::with_capacity(8192);
        }
        Ok(())
    }

    /// Waits for the client to accept the data that did not fit in the socket's buffer.
    async fn send_remaining(&mut self, buffer: &[u8]) -> PgResult<()> {
        let ResponseWriter { write_half, session_handle, .. } = self;
        let written = async {
            write_half.write_all(buffer).await?;
            // TLS buffers the data that the socket has not accepted, so it needs a flush.
            write_half.flush().await
        };
        let terminated = async {
            let _shown = session_handle.wait_state().publish(WaitEvent::ClientWrite);
            while !session_handle.is_terminated() {
                tokio::time::sleep(TERMINATION_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            written = written => written.map_err(connection_lost),
            () = terminated => Err(connection_lost(std::io::ErrorKind::Interrupted.into())),
        }
    }
}

/// Whether the responses report only that one row was changed in a transaction that is still open. Such responses may
/// be sent before the commit that last changed that row is durable. This transaction's COMMIT will wait for that
/// anyway, and one log flush then serves both commits.
fn can_skip_durability_wait(mut responses: &[u8]) -> bool {
    const ALLOWED_RESPONSES: [&[u8]; 6] = [
        b"1\0\0\0\x04",
        b"2\0\0\0\x04",
        b"n\0\0\0\x04",
        b"C\0\0\0\x0dUPDATE 1\0",
        b"C\0\0\0\x0dDELETE 1\0",
        b"C\0\0\0\x0fINSERT 0 1\0",
    ];
    while let Some(rest) = ALLOWED_RESPONSES.iter().find_map(|step| responses.strip_prefix(*step)) {
        responses = rest;
    }
    responses == b"Z\0\0\0\x05T"
}

/// One client's connection.
pub struct Connection<S> {
    output: ResponseBuffer<ResponseWriter<S>, ClientInput<S>>,
    session: Session,
    instance: Arc<Instance>,
    /// Whether messages are being skipped until the next Sync, as they are after an error in the extended protocol.
    is_skipping_to_sync: bool,
    /// Whether the last message was a successful step of the extended protocol, whose response is buffered until Sync
    /// or Flush.
    is_mid_pipeline: bool,
    handover: HandoverHandle,
    /// Whether the stream can be handed over to another process, or the reason why not. See
    /// [`Transport::check_movable`].
    handover_support: Result<(), &'static str>,
}

/// Whether a message of this type begins a statement. Such a message waits until the commits that the session depends
/// on are durable. Messages that end a transaction do not wait, so that one log flush can serve both those commits and
/// the transaction's own.
fn begins_statement(kind: u8) -> bool {
    !matches!(kind, b'S' | b'H' | b'C' | b'X')
}

/// What to do after a message.
enum NextAction {
    Continue,
    /// Flush the buffered responses now, because the client is waiting for them even if it has sent more messages
    /// since.
    Flush,
    Close,
    /// Hand the connection over or close it, because the instance is stepping down, the connection is being drained, or
    /// a reader has accepted the session.
    HandOver,
}

impl<S: Transport> Connection<S> {
    /// Creates a connection. `input` holds the bytes already received from the client.
    pub fn new(
        stream: S,
        input: BytesMut,
        session: Session,
        instance: Arc<Instance>,
        handover: HandoverHandle,
    ) -> Self {
        let handover_support = stream.check_movable();
        let (reader, write_half) = tokio::io::split(stream);
        let woken = Arc::new(Wakeup::default());
        handover.set_wakeup(&woken);
        let notify = woken.clone();
        session.set_interrupt_waker(move || notify.raise());
        let outgoing = ResponseWriter {
            write_half,
            durability_barrier: session.durability_barrier(),
            wal_sender_timeout: None,
            session_handle: session.handle(),
            instance: instance.clone(),
        };
        let incoming = ClientInput::new(reader, input, woken);
        Connection {
            output: ResponseBuffer::new(outgoing, incoming),
            session,
            instance,
            is_skipping_to_sync: false,
            is_mid_pipeline: false,
            handover,
            handover_support,
        }
    }

    /// Serves the connection until it ends.
    pub async fn run(mut self) {
        let account = self.session.handle().memory().clone();
        loop {
            let result = {
                let mut round = pin!(self.process_input());
                poll_fn(|context| account.run_with_memory_accounting(|| round.as_mut().poll(context))).await
            };
            match result {
                Ok(NextAction::Continue | NextAction::Flush) => {}
                Ok(NextAction::Close) => break,
                Ok(NextAction::HandOver) => return Box::pin(self.hand_over()).await,
                Err(error) => {
                    self.session.report_fatal(&error);
                    Box::pin(self.send_fatal_error(&error)).await;
                    break;
                }
            }
        }
        self.session.log_disconnection();
        // End the session before the client sees its socket close. A TLS stream sends `close_notify` when it is
        // dropped.
        drop(self.session);
    }

    /// Whether the connection must stop now, to be handed over or closed. A Sync that has already arrived is handled
    /// first. libpq blocks until that Sync is answered, which would stall the client's other connections too.
    fn must_stop_for_handover(&mut self) -> bool {
        self.handover.must_stop_for_handover(&self.session)
            && !self.is_skipping_to_sync
            && self.session.is_between_transactions()
            && self.output.input().bytes.first() != Some(&b'S')
    }

    /// Executes every complete message that has arrived, writes the responses that are due, and reads more input.
    async fn process_input(&mut self) -> PgResult<NextAction> {
        while !self.must_stop_for_handover()
            && let Some(frame) = next_frame(&mut self.output.input().bytes)?
        {
            let kind = frame[0];
            if begins_statement(kind)
                && let Some(lsn) = self.session.pending_commit_lsn()
                && !self.instance.can_acknowledge_up_to(lsn)
            {
                let lifeline = self.session.handle();
                self.instance.wait_durable(lsn, &lifeline).await?;
            }
            if self.session.needs_admission_control()
                && begins_statement(kind)
                && !self.is_skipping_to_sync
                && let Err(error) = Box::pin(self.wait_for_admission()).await
            {
                self.reject_message(error, matches!(kind, b'Q' | b'F'))?;
                continue;
            }
            match self.session.handle().run_in_session(|| self.handle_statement_messages(frame))? {
                NextAction::Continue | NextAction::HandOver => {}
                NextAction::Flush => self.flush().await?,
                NextAction::Close => {
                    self.flush().await?;
                    return Ok(NextAction::Close);
                }
            }
        }
        // Check here too, because COPY and admission can consume the wakeup that comes with an eviction request.
        self.session.evict_caches_if_requested();
        let input = &mut self.output.input().bytes;
        if input.is_empty() && input.capacity() > MAX_RETAINED_BUFFER_BYTES {
            *input = BytesMut::with_capacity(8192);
        }
        input.reserve(if input.is_empty() { MIN_READ_BYTES } else { 0 });
        if self.output.has_pending() {
            self.write_pending_output(if self.is_mid_pipeline && !self.is_skipping_to_sync {
                SEND_BUFFER_BYTES
            } else {
                1
            })
            .await?;
        }
        if self.must_stop_for_handover() {
            return Ok(NextAction::HandOver);
        }
        match self.output.input().reserve_for_partial_message() {
            Ok(()) => return self.read(true).await,
            Err(error) => Box::pin(self.reject_oversized_message(error)).await?,
        }
        Ok(NextAction::Continue)
    }

    /// Skips the partly received message, for which there is not enough memory, and reports the error.
    async fn reject_oversized_message(&mut self, error: PgError) -> PgResult<()> {
        let input = self.output.input();
        let (kind, mut left) = (input.bytes[0], input.message_bytes());
        loop {
            // Run this like a statement, because the end of a statement wakes the sessions that are waiting for its
            // memory.
            left = self.session.handle().run_in_session(|| self.output.input().discard(left));
            if left == 0 {
                break;
            }
            // A partly received message cannot be handed over to another writer.
            if self.must_stop_for_handover() {
                return Err(error);
            }
            self.read(false).await?;
        }
        // CopyData messages of a failed COPY are ignored.
        if kind != b'd' && !self.is_skipping_to_sync {
            self.reject_message(error, matches!(kind, b'Q' | b'F'))?;
        }
        self.flush().await
    }

    /// Reports an error to the client for a message that is rejected without being executed.
    fn reject_message(&mut self, error: PgError, is_query: bool) -> PgResult<()> {
        self.session.reject_message(error, "", &mut self.output)?;
        self.is_skipping_to_sync = !is_query;
        if is_query {
            self.ready_for_query()?;
        }
        Ok(())
    }

    /// Waits until the session may begin its next transaction, or is cancelled. New transactions are queued while many
    /// statements are waiting for locks.
    async fn wait_for_admission(&mut self) -> PgResult<()> {
        let instance = &*self.instance;
        let Some(admission) =
            current_admission_queue().filter(|queue| !queue.can_skip_queue(instance.short_lock_wait_count()))
        else {
            return Ok(());
        };
        self.session.handle_idle_interrupts()?;
        let (lifeline, woken) = (self.session.handle(), self.output.input().wakeup.clone());
        let _shown = lifeline.wait_state().publish(WaitEvent::TransactionAdmission);
        let mut admitted = Box::pin(admission.wait_for_admission(|| instance.short_lock_wait_count()));
        loop {
            tokio::select! {
                () = &mut admitted => return self.session.check_for_interrupts(),
                () = woken.wait() => self.session.check_for_interrupts()?,
            }
        }
    }

    fn flush(&mut self) -> impl Future<Output = PgResult<()>> {
        self.write_pending_output(1)
    }

    async fn write_pending_output(&mut self, unit_bytes: usize) -> PgResult<()> {
        let Some((mut buffer, mut outgoing)) = self.output.take_for_write(unit_bytes) else { return Ok(()) };
        let result = outgoing.write(&mut buffer).await;
        self.output.finish_write(buffer, outgoing);
        result
    }

    /// Routes the session's notices to the client from now on.
    pub fn install_notice_callback(&mut self) {
        self.output.set_encoding(self.session.client_encoding());
        self.session.set_notice_callback(self.output.notice_callback());
    }

    /// Sends the startup responses to a newly authenticated client. Returns false if a login trigger rejected the
    /// client.
    pub async fn finish_startup(&mut self) -> bool {
        self.session.log_connection();
        self.session.report_connected();
        self.output.set_encoding(self.session.client_encoding());
        self.output.put_message(b'R', |body| body.put_i32(0));
        for (name, value) in self.session.reported_settings() {
            self.output.parameter_status(name, &value);
        }
        self.install_notice_callback();
        let (pid, secret) = (self.session.process_id(), self.session.cancel_secret());
        self.output.put_message(b'K', |body| {
            body.put_i32(pid);
            body.put_slice(&secret.to_bytes());
        });
        if let Err(error) = self.session.fire_login_triggers() {
            self.send_fatal_error(&error).await;
            return false;
        }
        self.ready_for_query().is_ok()
    }

    fn ready_for_query(&mut self) -> PgResult<()> {
        self.is_mid_pipeline = false;
        self.output.set_encoding(self.session.client_encoding());
        if let Some(end) = self.session.pending_notifications_end() {
            self.append_notifications(end)?;
        }
        if self.session.settings().has_pending_reports() {
            for (name, value) in self.session.take_changed_settings() {
                self.output.parameter_status(name, &value);
            }
        }
        self.output.ready_for_query(self.session.transaction_status());
        Ok(())
    }

    /// Sends the client the error that ends the connection, if that is still possible.
    async fn send_fatal_error(&mut self, error: &PgError) {
        if error.code() == code::CONNECTION_FAILURE {
            tracing::debug!(%error, "connection ended");
            return self.session.log_lost_connection();
        }
        let fatal = error.clone().with_severity(Severity::Fatal);
        self.session.log(&fatal, "");
        let is_in_doubt = error.code() == code::DISK_FULL
            && self.session.durability_barrier().required_lsn() > self.instance.durable_lsn();
        if is_in_doubt && let Some((_, outgoing)) = self.output.take_for_write(1) {
            // Discard the buffered responses, which may report a commit that will never be durable. The error itself is
            // safe to send.
            self.output.finish_write(BytesMut::new(), outgoing);
        }
        self.output.send_report(&fatal, "");
        let Some((mut buffer, mut outgoing)) = self.output.take_for_write(1) else { return };
        let told =
            if is_in_doubt { outgoing.send(&mut buffer).await } else { outgoing.write(&mut buffer).await };
        self.output.finish_write(buffer, outgoing);
        if let Err(error) = told {
            tracing::debug!(%error, "could not send the reason for closing the connection to the client");
        }
    }

    /// Handles a message and the following messages of the same statement that have already arrived, up to their Sync.
    fn handle_statement_messages(&mut self, mut frame: BytesMut) -> PgResult<NextAction> {
        let mut is_just_bound = false;
        loop {
            let next = self.handle_message(&frame, is_just_bound)?;
            is_just_bound = matches!(*frame, [b'B', _, _, _, _, 0, ..]) || is_just_bound && frame[0] == b'D';
            let goes_on = match (frame[0], self.output.input().bytes.first()) {
                (b'P' | b'B' | b'D' | b'E', Some(b'S')) => true,
                (b'P' | b'B' | b'D', Some(_)) => {
                    self.session.pending_commit_lsn().is_none_or(|lsn| lsn <= self.instance.durable_lsn())
                }
                _ => false,
            };
            if !goes_on || self.must_stop_for_handover() {
                return Ok(next);
            }
            let Some(following) = next_frame(&mut self.output.input().bytes)? else { return Ok(next) };
            frame = following;
        }
    }

    /// Handles one message. `is_just_bound` means that the unnamed portal has just been bound: since its Bind, no
    /// message other than Describe has arrived, and the connection's task has not awaited anything.
    fn handle_message(&mut self, frame: &[u8], is_just_bound: bool) -> PgResult<NextAction> {
        let message = match read_message(frame, self.session.client_encoding()) {
            Ok(message) => message,
            Err(error) if error.fields().severity >= Severity::Fatal => return Err(error),
            Err(_) if self.is_skipping_to_sync => return Ok(NextAction::Continue),
            // Text that is invalid in the client's encoding fails like an error in its statement.
            Err(error) => return self.reject_message(error, frame[0] == b'Q').map(|()| NextAction::Continue),
        };
        let (session, output) = (&mut self.session, &mut self.output);
        let result = match message {
            Message::Other(other) => return self.handle_other_message(&other),
            Message::Sync => {
                self.is_skipping_to_sync = false;
                session.sync(output)?;
                self.ready_for_query()?;
                return Ok(NextAction::Flush);
            }
            Message::Query(_) if self.is_skipping_to_sync => return Ok(NextAction::Flush),
            _ if self.is_skipping_to_sync => return Ok(NextAction::Continue),
            Message::Query(text) => {
                session.simple_query(&text, output)?;
                self.ready_for_query()?;
                return Ok(NextAction::Flush);
            }
            Message::FunctionCall => return self.call_function(frame),
            Message::Parse { name, text, types } => session.parse(&name, &text, &types, output),
            Message::Bind { portal, statement, formats, mut values, result_formats } => session.bind(
                &portal,
                &statement,
                &formats.read(),
                &mut values,
                &result_formats.read(),
                output,
            ),
            Message::Describe { is_statement: true, name } => session.describe_statement(&name, output),
            Message::Describe { is_statement: false, name } => session.describe_portal(&name, output),
            Message::Execute { portal, max_rows } => {
                let limit = u64::try_from(max_rows).unwrap_or(0);
                match is_just_bound && portal.is_empty() {
                    true => session.execute_with_bind(limit, output),
                    false => session.execute(&portal, limit, output),
                }
            }
            Message::Close { is_statement, name } => session.close(is_statement, &name, output),
        };
        self.is_mid_pipeline = true;
        self.skip_to_sync_on_error(result).map(|()| NextAction::Continue)
    }

    fn handle_other_message(&self, message: &PgWireFrontendMessage) -> PgResult<NextAction> {
        use PgWireFrontendMessage as M;
        match message {
            M::Terminate(_) => Ok(NextAction::Close),
            M::Flush(_) => Ok(NextAction::Flush),
            // These are ignored outside a COPY, as in PostgreSQL.
            M::CopyData(_) | M::CopyDone(_) | M::CopyFail(_) => Ok(NextAction::Continue),
            _ if self.is_skipping_to_sync => Ok(NextAction::Continue),
            other => Err(protocol_violation(&format!("unexpected message: {other:?}"))),
        }
    }

    fn call_function(&mut self, frame: &[u8]) -> PgResult<NextAction> {
        if let Some(value) = self.session.function_call(&parse_function_call(frame)?, &mut self.output)? {
            self.output.put_message(b'V', |body| {
                body.put_i32(value.as_ref().map_or(-1, |bytes| bytes.len() as i32));
                body.put_slice(value.as_deref().unwrap_or_default());
            });
        }
        self.ready_for_query()?;
        Ok(NextAction::Flush)
    }

    /// After an extended-protocol error, which the session has already reported, starts skipping to Sync. Fatal errors
    /// are returned, and end the connection.
    fn skip_to_sync_on_error(&mut self, result: PgResult<()>) -> PgResult<()> {
        match result {
            Err(error) if error.fields().severity < Severity::Fatal => {
                self.is_skipping_to_sync = true;
                Ok(())
            }
            other => other,
        }
    }
}
