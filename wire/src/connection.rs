//! The message loop of one client connection. It decodes and executes all messages that have arrived, collects the
//! responses in one buffer, and writes the buffer at each Sync or Flush.
//!
//! A session is synchronous. The task awaits in only five places: for input, for the volume to be durable up to the LSN
//! that the responses depend on, for the socket to accept the responses, for a dependency of the next statement, and
//! for the admission of a transaction.

mod leaving;
mod notifications;

use crate::encode::{Drain, Output};
use crate::frame::{Message, function_call, next_frame, read_message, violation};
use crate::handover::{Ticket, Transport};
use crate::incoming::Incoming;
use crate::startup::connection_lost;
use crate::wakeup::Wakeup;
use crate::workers::{admission, wait_for};
use bytes::{BufMut, BytesMut};
use pgwire::messages::PgWireFrontendMessage;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_session::{Client, Hold, Instance, Lifeline, Session, Wait};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, WriteHalf};

/// A buffer that a large message or result has grown beyond this size is freed after use.
const KEEP_BYTES: usize = 64 * 1024;

/// The minimum free buffer space for a read, so that a short request is not split over two reads.
const READ_ROOM_BYTES: usize = 1024;

/// Before a Sync or Flush, responses are sent only in full units of this size, as with PostgreSQL's send buffer.
const SEND_BUFFER_BYTES: usize = 8192;

/// How often a blocked write checks whether its session has been terminated.
const LOOK_AROUND: Duration = Duration::from_millis(50);

/// The write half of the client's stream. Long results and notices are also sent through it in the middle of a
/// statement.
struct Outgoing<S> {
    half: WriteHalf<S>,
    hold: Hold,
    lifeline: Lifeline,
    /// `wal_sender_timeout`, once the connection has started streaming replication data.
    timeout: Option<Duration>,
    instance: Arc<Instance>,
}

impl<S: AsyncWrite + Send + 'static> Drain for Outgoing<S> {
    fn drain(&mut self, buffer: &mut BytesMut) -> PgResult<()> {
        let Some(timeout) = self.timeout else { return wait_for(self.write(buffer)) };
        // The timeout applies to each piece, so that a slow client can receive a large row.
        while !buffer.is_empty() {
            let mut piece = buffer.split_to(buffer.len().min(KEEP_BYTES));
            wait_for(tokio::time::timeout(timeout, self.write(&mut piece)))
                .map_err(|late| connection_lost(late.into()))??;
        }
        Ok(())
    }

    fn set_timeout(&mut self, timeout: Option<Duration>) {
        self.timeout = timeout;
    }
}

impl<S: AsyncWrite> Outgoing<S> {
    /// Writes and clears the buffer once the volume is durable up to the session's durability barrier. If the volume
    /// can no longer guarantee that (the writer is fenced), nothing is written, so a commit in doubt is never reported
    /// to the client.
    async fn write(&mut self, buffer: &mut BytesMut) -> PgResult<()> {
        let (of_tags, all) = (self.hold.position_of_tags(), self.hold.position());
        let hold = if all > of_tags && is_provisional(buffer) { of_tags } else { all };
        if self.hold.is_urgent() {
            self.instance.hasten(hold);
        }
        if !self.instance.may_answer_up_to(hold) {
            self.instance.wait_durable(hold, &self.lifeline).await?;
        }
        self.send(buffer).await
    }

    async fn send(&mut self, buffer: &mut BytesMut) -> PgResult<()> {
        let at_once = poll_fn(|context| {
            let mut half = Pin::new(&mut self.half);
            let Poll::Ready(taken) = half.as_mut().poll_write(context, buffer)? else {
                return Poll::Ready(Ok((0, false)));
            };
            Poll::Ready(Ok((taken, taken == buffer.len() && half.poll_flush(context)?.is_ready())))
        });
        let (taken, is_sent) = at_once.await.map_err(connection_lost)?;
        if !is_sent {
            Box::pin(self.send_rest(&buffer[taken..])).await?;
        }
        buffer.clear();
        if buffer.capacity() > KEEP_BYTES {
            *buffer = BytesMut::with_capacity(8192);
        }
        Ok(())
    }

    /// Waits for the client to accept the data that did not fit in the socket's buffer.
    async fn send_rest(&mut self, buffer: &[u8]) -> PgResult<()> {
        let Outgoing { half, lifeline, .. } = self;
        let written = async {
            half.write_all(buffer).await?;
            // TLS buffers the data that the socket has not accepted, so it needs a flush.
            half.flush().await
        };
        let terminated = async {
            let _shown = lifeline.wait_sign().show(Wait::ClientWrite);
            while !lifeline.is_terminated() {
                tokio::time::sleep(LOOK_AROUND).await;
            }
        };
        tokio::select! {
            biased;
            written = written => written.map_err(connection_lost),
            () = terminated => Err(connection_lost(std::io::ErrorKind::Interrupted.into())),
        }
    }
}

/// Whether the responses report only that one row was changed in a transaction that is still open. Such responses need
/// not wait for the row's previous writer to be durable: the COMMIT waits for that, and one flush serves both.
fn is_provisional(mut answers: &[u8]) -> bool {
    const STEPS: [&[u8]; 6] = [
        b"1\0\0\0\x04",
        b"2\0\0\0\x04",
        b"n\0\0\0\x04",
        b"C\0\0\0\x0dUPDATE 1\0",
        b"C\0\0\0\x0dDELETE 1\0",
        b"C\0\0\0\x0fINSERT 0 1\0",
    ];
    while let Some(rest) = STEPS.iter().find_map(|step| answers.strip_prefix(*step)) {
        answers = rest;
    }
    answers == b"Z\0\0\0\x05T"
}

/// One client's connection.
pub struct Connection<S> {
    output: Output<Outgoing<S>, Incoming<S>>,
    session: Session,
    instance: Arc<Instance>,
    /// After an error in the extended protocol everything up to Sync is skipped.
    skip_to_sync: bool,
    /// Whether the last message was a successful step of the extended protocol, whose response is buffered until Sync
    /// or Flush.
    is_mid_pipeline: bool,
    ticket: Ticket,
    /// See [`Transport::check_movable`].
    movable: Result<(), &'static str>,
}

/// Whether a message requires the commits that the session depends on to be durable first. Messages that end a
/// transaction do not, because one flush then serves both.
fn begins_statement(kind: u8) -> bool {
    !matches!(kind, b'S' | b'H' | b'C' | b'X')
}

/// The event that ends a wait for client input.
enum Event {
    Read(std::io::Result<usize>),
    Interrupt,
    Timeout,
}

/// What to do after a message.
enum Next {
    Continue,
    /// Flush the responses so far, because the client is waiting for them regardless of what it has sent since.
    Answer,
    Close,
    /// Hand the connection over or close it, because the instance is stepping down or the connection is being drained.
    Move,
}

impl<S: Transport> Connection<S> {
    /// Creates a connection. `input` holds the bytes already received from the client.
    pub fn new(
        stream: S,
        input: BytesMut,
        session: Session,
        instance: Arc<Instance>,
        ticket: Ticket,
    ) -> Self {
        let movable = stream.check_movable();
        let (reader, half) = tokio::io::split(stream);
        let woken = Arc::new(Wakeup::default());
        let notify = woken.clone();
        session.on_interrupt(move || notify.raise());
        let outgoing = Outgoing {
            half,
            hold: session.hold(),
            timeout: None,
            lifeline: session.lifeline(),
            instance: instance.clone(),
        };
        let incoming = Incoming::new(reader, input, woken);
        Connection {
            output: Output::new(outgoing, incoming),
            session,
            instance,
            skip_to_sync: false,
            is_mid_pipeline: false,
            ticket,
            movable,
        }
    }

    /// Serves the connection until it ends.
    pub async fn run(mut self) {
        let account = self.session.lifeline().memory().clone();
        loop {
            let result = {
                let mut round = pin!(self.round());
                poll_fn(|context| account.charge(|| round.as_mut().poll(context))).await
            };
            match result {
                Ok(Next::Continue | Next::Answer) => {}
                Ok(Next::Close) => break,
                Ok(Next::Move) => return Box::pin(self.leave()).await,
                Err(error) => {
                    self.session.report_fatal(&error);
                    Box::pin(self.farewell(&error)).await;
                    break;
                }
            }
        }
        self.session.log_disconnection();
        // End the session before the client sees its socket close. A TLS stream sends `close_notify` when it is
        // dropped.
        drop(self.session);
    }

    /// Whether the connection must stop now for a handover or a drain. A Sync that has already arrived is handled
    /// first, because libpq blocks on its response, which would stall the client's other connections too.
    fn has_to_move(&mut self) -> bool {
        self.ticket.is_called(&self.session)
            && !self.skip_to_sync
            && self.session.is_between_transactions()
            && self.output.input().bytes.first() != Some(&b'S')
    }

    /// Executes every complete message that has arrived, writes the responses that are due, and reads more input.
    async fn round(&mut self) -> PgResult<Next> {
        while !self.has_to_move()
            && let Some(frame) = next_frame(&mut self.output.input().bytes)?
        {
            let kind = frame[0];
            if begins_statement(kind)
                && let Some(lsn) = self.session.dependency()
                && !self.instance.may_answer_up_to(lsn)
            {
                let lifeline = self.session.lifeline();
                self.instance.wait_durable(lsn, &lifeline).await?;
            }
            if self.session.needs_admission()
                && begins_statement(kind)
                && !self.skip_to_sync
                && let Err(error) = Box::pin(self.wait_for_admission()).await
            {
                self.refuse(error, matches!(kind, b'Q' | b'F'))?;
                continue;
            }
            match self.session.lifeline().attend(|| self.handle_run(frame))? {
                Next::Continue | Next::Move => {}
                Next::Answer => self.flush().await?,
                Next::Close => {
                    self.flush().await?;
                    return Ok(Next::Close);
                }
            }
        }
        // Check here too, because COPY and admission can consume the wakeup that comes with an eviction request.
        self.session.evict_caches_if_asked();
        let input = &mut self.output.input().bytes;
        if input.is_empty() && input.capacity() > KEEP_BYTES {
            *input = BytesMut::with_capacity(8192);
        }
        input.reserve(if input.is_empty() { READ_ROOM_BYTES } else { 0 });
        if self.output.has_pending() {
            self.write(if self.is_mid_pipeline && !self.skip_to_sync { SEND_BUFFER_BYTES } else { 1 })
                .await?;
        }
        if self.has_to_move() {
            return Ok(Next::Move);
        }
        match self.output.input().claim_rest() {
            Ok(()) => self.read().await?,
            Err(error) => Box::pin(self.refuse_long_message(error)).await?,
        }
        Ok(Next::Continue)
    }

    /// Skips the partly received message, for which there is not enough memory, and reports the error.
    async fn refuse_long_message(&mut self, error: PgError) -> PgResult<()> {
        let input = self.output.input();
        let (kind, mut left) = (input.bytes[0], input.message_bytes());
        loop {
            // Run this like a statement, because the end of a statement wakes the sessions that are waiting for its
            // memory.
            left = self.session.lifeline().attend(|| self.output.input().discard(left));
            if left == 0 {
                break;
            }
            // A partly received message cannot be handed over to another writer.
            if self.has_to_move() {
                return Err(error);
            }
            self.read().await?;
        }
        // CopyData messages of a failed COPY are ignored.
        if kind != b'd' && !self.skip_to_sync {
            self.refuse(error, matches!(kind, b'Q' | b'F'))?;
        }
        self.flush().await
    }

    /// Reports an error for a message without executing it.
    fn refuse(&mut self, error: PgError, is_query: bool) -> PgResult<()> {
        self.session.refuse(error, "", &mut self.output)?;
        self.skip_to_sync = !is_query;
        if is_query {
            self.ready_for_query()?;
        }
        Ok(())
    }

    /// Waits until the next transaction may begin, or is cancelled.
    async fn wait_for_admission(&mut self) -> PgResult<()> {
        let instance = &*self.instance;
        let Some(admission) = admission().filter(|queue| !queue.is_open(instance.short_lock_waits())) else {
            return Ok(());
        };
        self.session.check_while_idle()?;
        let (lifeline, woken) = (self.session.lifeline(), self.output.input().woken.clone());
        let _shown = lifeline.wait_sign().show(Wait::Admission);
        let mut admitted = Box::pin(admission.wait(|| instance.short_lock_waits()));
        loop {
            tokio::select! {
                () = &mut admitted => return self.session.check_for_interrupts(),
                () = woken.wait() => self.session.check_for_interrupts()?,
            }
        }
    }

    fn flush(&mut self) -> impl Future<Output = PgResult<()>> {
        self.write(1)
    }

    async fn write(&mut self, unit_bytes: usize) -> PgResult<()> {
        let Some((mut buffer, mut outgoing)) = self.output.take(unit_bytes) else { return Ok(()) };
        let result = outgoing.write(&mut buffer).await;
        self.output.written(buffer, outgoing);
        result
    }

    /// Waits for bytes, an interrupt, or an idle timeout.
    async fn read(&mut self) -> PgResult<()> {
        let idle = self.session.idle_timeout_ms().map(Duration::from_millis);
        let mut timeout = idle.map(|idle| Box::pin(tokio::time::sleep(idle)));
        // Interrupts have priority over input only on the first poll, so that neither can starve the other.
        let mut is_first = true;
        loop {
            let Incoming { half, bytes, woken, .. } = self.output.input();
            let event = poll_fn(|context| {
                if std::mem::take(&mut is_first) && woken.take() {
                    Poll::Ready(Event::Interrupt)
                } else if let Poll::Ready(read) = pin!(half.read_buf(bytes)).poll(context) {
                    Poll::Ready(Event::Read(read))
                } else if timeout.as_mut().is_some_and(|timeout| timeout.as_mut().poll(context).is_ready()) {
                    Poll::Ready(Event::Timeout)
                } else {
                    woken.poll(context).map(|()| Event::Interrupt)
                }
            });
            match event.await {
                Event::Read(Ok(0)) => return Err(connection_lost(std::io::ErrorKind::UnexpectedEof.into())),
                Event::Read(read) => return read.map(drop).map_err(connection_lost),
                Event::Timeout => return Err(self.session.idle_timeout_error()),
                Event::Interrupt if self.has_to_move() => return Ok(()),
                Event::Interrupt => self.session.check_while_idle()?,
            }
            self.session.evict_caches_if_asked();
            // If part of a message has arrived, the client is not idle, so notifications wait.
            if self.output.input().bytes.is_empty()
                && let Some(end) = self.session.pending_notifications()
            {
                Box::pin(self.send_notifications(end)).await?;
            }
        }
    }

    /// Routes the session's notices to the client from now on.
    pub fn connect_notices(&mut self) {
        self.output.set_encoding(self.session.client_encoding());
        self.session.on_notice(self.output.notices());
    }

    /// Sends the startup responses to a newly authenticated client. Returns false if a login trigger rejected it.
    pub async fn greet(&mut self) -> bool {
        self.session.log_connection();
        self.session.report_connected();
        self.output.set_encoding(self.session.client_encoding());
        self.output.message(b'R', |body| body.put_i32(0));
        for (name, value) in self.session.reports() {
            self.output.parameter_status(name, &value);
        }
        self.connect_notices();
        let (pid, secret) = (self.session.process_id(), self.session.secret());
        self.output.message(b'K', |body| {
            body.put_i32(pid);
            body.put_slice(&secret.to_bytes());
        });
        if let Err(error) = self.session.fire_login_triggers() {
            self.farewell(&error).await;
            return false;
        }
        self.ready_for_query().is_ok()
    }

    fn ready_for_query(&mut self) -> PgResult<()> {
        self.is_mid_pipeline = false;
        self.output.set_encoding(self.session.client_encoding());
        if let Some(end) = self.session.pending_notifications() {
            self.append_notifications(end)?;
        }
        if self.session.settings().has_reports() {
            for (name, value) in self.session.take_reports() {
                self.output.parameter_status(name, &value);
            }
        }
        self.output.ready_for_query(self.session.transaction_status());
        Ok(())
    }

    /// Sends the client the error that ends the connection, if that is still possible.
    async fn farewell(&mut self, error: &PgError) {
        if error.code() == code::CONNECTION_FAILURE {
            tracing::debug!(%error, "connection ended");
            return;
        }
        let fatal = error.clone().with_severity(Severity::Fatal);
        self.session.log(&fatal, "");
        let is_in_doubt =
            error.code() == code::DISK_FULL && self.session.hold().position() > self.instance.durable_end();
        if is_in_doubt && let Some((_, outgoing)) = self.output.take(1) {
            // Discard the buffered responses, which may report a commit that will never be durable. The error itself is
            // safe to send.
            self.output.written(BytesMut::new(), outgoing);
        }
        self.output.report(&fatal, "");
        let Some((mut buffer, mut outgoing)) = self.output.take(1) else { return };
        let told =
            if is_in_doubt { outgoing.send(&mut buffer).await } else { outgoing.write(&mut buffer).await };
        self.output.written(buffer, outgoing);
        if let Err(error) = told {
            tracing::debug!(%error, "the client could not be told why its connection ends");
        }
    }

    /// Handles a message and the following messages of the same statement that have already arrived, up to their Sync.
    fn handle_run(&mut self, mut frame: BytesMut) -> PgResult<Next> {
        let mut is_just_bound = false;
        loop {
            let next = self.handle(&frame, is_just_bound)?;
            is_just_bound = matches!(*frame, [b'B', _, _, _, _, 0, ..]) || is_just_bound && frame[0] == b'D';
            let goes_on = match (frame[0], self.output.input().bytes.first()) {
                (b'P' | b'B' | b'D' | b'E', Some(b'S')) => true,
                (b'P' | b'B' | b'D', Some(_)) => {
                    self.session.dependency().is_none_or(|lsn| lsn <= self.instance.durable_end())
                }
                _ => false,
            };
            if !goes_on || self.has_to_move() {
                return Ok(next);
            }
            let Some(following) = next_frame(&mut self.output.input().bytes)? else { return Ok(next) };
            frame = following;
        }
    }

    /// Handles one message. `is_just_bound` means that only Describe has arrived since the Bind of the unnamed portal,
    /// and that the task has not awaited since.
    fn handle(&mut self, frame: &[u8], is_just_bound: bool) -> PgResult<Next> {
        let message = match read_message(frame, self.session.client_encoding()) {
            Ok(message) => message,
            Err(error) if error.fields().severity >= Severity::Fatal => return Err(error),
            Err(_) if self.skip_to_sync => return Ok(Next::Continue),
            // Text that is invalid in the client's encoding fails like an error in its statement.
            Err(error) => return self.refuse(error, frame[0] == b'Q').map(|()| Next::Continue),
        };
        let (session, output) = (&mut self.session, &mut self.output);
        let result = match message {
            Message::Other(other) => return self.handle_other(&other),
            Message::Sync => {
                self.skip_to_sync = false;
                session.sync(output)?;
                self.ready_for_query()?;
                return Ok(Next::Answer);
            }
            Message::Query(_) if self.skip_to_sync => return Ok(Next::Answer),
            _ if self.skip_to_sync => return Ok(Next::Continue),
            Message::Query(text) => {
                session.simple_query(&text, output)?;
                self.ready_for_query()?;
                return Ok(Next::Answer);
            }
            Message::FunctionCall => return self.call_function(frame),
            Message::Parse { name, text, types } => session.parse(&name, &text, &types, output),
            Message::Bind { portal, statement, formats, mut values, results } => {
                session.bind(&portal, &statement, &formats.read(), &mut values, &results.read(), output)
            }
            Message::Describe { is_statement: true, name } => session.describe_statement(&name, output),
            Message::Describe { is_statement: false, name } => session.describe_portal(&name, output),
            Message::Execute { portal, max_rows } => {
                let limit = u64::try_from(max_rows).unwrap_or(0);
                match is_just_bound && portal.is_empty() {
                    true => session.execute_just_bound(limit, output),
                    false => session.execute(&portal, limit, output),
                }
            }
            Message::Close { is_statement, name } => session.close(is_statement, &name, output),
        };
        self.is_mid_pipeline = true;
        self.settle(result).map(|()| Next::Continue)
    }

    fn handle_other(&self, message: &PgWireFrontendMessage) -> PgResult<Next> {
        use PgWireFrontendMessage as M;
        match message {
            M::Terminate(_) => Ok(Next::Close),
            M::Flush(_) => Ok(Next::Answer),
            // These are ignored outside a COPY, as in PostgreSQL.
            M::CopyData(_) | M::CopyDone(_) | M::CopyFail(_) => Ok(Next::Continue),
            _ if self.skip_to_sync => Ok(Next::Continue),
            other => Err(violation(&format!("unexpected message: {other:?}"))),
        }
    }

    fn call_function(&mut self, frame: &[u8]) -> PgResult<Next> {
        if let Some(value) = self.session.function_call(&function_call(frame)?, &mut self.output)? {
            self.output.message(b'V', |body| {
                body.put_i32(value.as_ref().map_or(-1, |bytes| bytes.len() as i32));
                body.put_slice(value.as_deref().unwrap_or_default());
            });
        }
        self.ready_for_query()?;
        Ok(Next::Answer)
    }

    /// After an extended-protocol error, which the session has already reported, starts skipping to Sync. Fatal errors
    /// are returned, and end the connection.
    fn settle(&mut self, result: PgResult<()>) -> PgResult<()> {
        match result {
            Err(error) if error.fields().severity < Severity::Fatal => {
                self.skip_to_sync = true;
                Ok(())
            }
            other => other,
        }
    }
}
