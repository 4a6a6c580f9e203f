//! START_REPLICATION: streams commits as they become durable, and advances the slot when the client confirms them.

use super::decoding::{Decoder, MessageSink};
use super::lag::ReplicationLagTracker;
use crate::session::Session;
use bytes::{Buf, BufMut};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::timestamp::now_us;
use redoubt_page::Lsn;
use redoubt_sql::replication::Options;
use redoubt_statement::client::{Client, CopyReadResult};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{AcquiredSlot, LoggedCommit};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a busy WAL sender reads its client's replies. At the same interval, an idle sender tells the client how
/// far the log has advanced without a change to any published row.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A logical replication WAL sender's row in `pg_stat_replication`.
#[derive(Clone, Copy, Default)]
pub(crate) struct WalSenderProgress {
    /// The sender's state, or `None` before START_REPLICATION.
    pub state: Option<&'static str>,
    pub sent_lsn: u64,
    /// The written, flushed and applied LSNs that the client reported. 0 means unknown.
    pub write_flush_apply_lsns: [u64; 3],
    pub lags_us: [Option<i64>; 3],
    pub replied_us: Option<i64>,
}

struct WalSender<'a> {
    session: &'a Session,
    client: &'a mut dyn Client,
    slot: AcquiredSlot,
    progress: WalSenderProgress,
    lags: [ReplicationLagTracker; 3],
    timeout: Option<Duration>,
    last_poll_at: Instant,
    last_reply_at: Instant,
    has_requested_reply: bool,
    /// Whether the client has ended its half of the stream.
    has_client_finished: bool,
}

pub(super) fn stream_changes(
    session: &Session,
    slot: &str,
    start: Lsn,
    options: &Options,
    client: &mut dyn Client,
) -> PgResult<()> {
    let slot = session.acquire_slot(slot)?;
    slot.validate_start_position(start)?;
    let decoder = Decoder::new(&slot, options, &StatementScope::with_latest_snapshot(session.tx())?)?;
    let timeout = Some(Duration::from_millis(session.settings.int(Parameter::WalSenderTimeout) as u64))
        .filter(|time| !time.is_zero());
    let progress = WalSenderProgress {
        state: Some("catchup"),
        sent_lsn: slot.confirmed_lsn().get(),
        ..WalSenderProgress::default()
    };
    let now = Instant::now();
    client.copy_both(timeout)?;
    session.registration.activity.lock().transaction_start_us = 0;
    let result = WalSender {
        session,
        client,
        slot,
        progress,
        lags: Default::default(),
        timeout,
        last_poll_at: now,
        last_reply_at: now,
        has_requested_reply: false,
        has_client_finished: false,
    }
    .run(decoder, start);
    session.registration.activity.lock().wal_sender_progress = Some(WalSenderProgress::default());
    result?;
    client.copy_done();
    client.command_complete("COPY 0");
    Ok(())
}

impl WalSender<'_> {
    fn run(mut self, decoder: Decoder, start: Lsn) -> PgResult<()> {
        let result = self.send_changes(decoder, start);
        // A client may confirm a position and close its connection while changes are still being sent.
        if result.as_ref().is_err_and(|error| error.code() == code::CONNECTION_FAILURE) {
            let mut reports = Vec::new();
            self.client.read_buffered_copy_data(&mut reports);
            // Ignore a failure here, because the lost connection is the error to report.
            self.process_replies(&reports).ok();
        }
        result
    }

    fn send_changes(&mut self, mut decoder: Decoder, start: Lsn) -> PgResult<()> {
        let (instance, pid) = (self.session.instance.clone(), self.session.process_id());
        let wake = Arc::new(move || instance.wake(pid));
        let mut told = Lsn::ZERO;
        self.poll_client(Duration::ZERO)?;
        while !self.has_client_finished {
            self.slot.wake_at_next_commit(wake.clone());
            let end = self.slot.log_end()?;
            while let Some(commit) = decoder.reader.next_commit(&end, Lsn::MAX)? {
                if commit.lsn >= start {
                    decoder.decode(
                        &commit,
                        &StatementScope::with_latest_snapshot(self.session.tx())?,
                        self,
                    )?;
                }
                self.progress.sent_lsn = commit.end_lsn().get();
                self.lags.iter_mut().for_each(|lag| lag.record_sent(commit.end_lsn().get(), commit.time_us));
                self.on_progress()?;
                if self.has_client_finished {
                    return Ok(());
                }
            }
            (self.progress.state, self.progress.sent_lsn) = (Some("streaming"), end.lsn.get());
            if std::mem::replace(&mut told, end.lsn) != end.lsn {
                self.send_keepalive(false)?;
            }
            self.poll_client(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Flushes pending output, and processes the client's replies.
    fn poll_client(&mut self, max_wait: Duration) -> PgResult<()> {
        let mut data = Vec::new();
        self.session.registration.activity.lock().wal_sender_progress = Some(self.progress);
        match self.client.flush_and_read_copy_data(&mut data, max_wait)? {
            CopyReadResult::Received => self.process_replies(&data)?,
            CopyReadResult::Done | CopyReadResult::Failed(_) => self.has_client_finished = true,
            CopyReadResult::Interrupted => {}
        }
        self.last_poll_at = Instant::now();
        self.session.info.backend.check_for_interrupts()?;
        let Some(timeout) = self.timeout.filter(|timeout| self.last_reply_at.elapsed() > *timeout / 2) else {
            return Ok(());
        };
        if !std::mem::replace(&mut self.has_requested_reply, true) {
            // The client's time to reply starts now, regardless of how long the sender was busy.
            self.last_reply_at = self.last_poll_at - timeout / 2;
            return self.send_keepalive(true);
        }
        if self.last_reply_at.elapsed() > timeout {
            let message = "terminating walsender process due to replication timeout";
            return Err(PgError::report(Severity::Fatal, code::CONNECTION_EXCEPTION, message));
        }
        Ok(())
    }

    fn process_replies(&mut self, mut data: &[u8]) -> PgResult<()> {
        const STATUS_UPDATE_BYTES: usize = 33;
        const STANDBY_FEEDBACK_BYTES: usize = 24;
        (self.last_reply_at, self.has_requested_reply) = (Instant::now(), false);
        let mut wants_reply = false;
        while data.has_remaining() {
            match data.get_u8() {
                b'r' if data.len() >= STATUS_UPDATE_BYTES => {
                    self.progress.write_flush_apply_lsns = [(); 3].map(|()| data.get_u64());
                    self.progress.lags_us = [0, 1, 2].map(|at| {
                        self.lags[at].record_report(self.progress.write_flush_apply_lsns[at], now_us())
                    });
                    self.progress.replied_us = Some(data.get_i64());
                    wants_reply |= data.get_u8() != 0;
                }
                // Hot standby feedback only concerns a physical standby's snapshots, and is ignored.
                b'h' if data.len() >= STANDBY_FEEDBACK_BYTES => data.advance(STANDBY_FEEDBACK_BYTES),
                _ => {
                    return Err(PgError::report(
                        Severity::Fatal,
                        code::PROTOCOL_VIOLATION,
                        "invalid standby message",
                    ));
                }
            }
        }
        // Do not confirm beyond what has been sent, because the log that the reader still needs must be retained.
        let flushed = Lsn::new(self.progress.write_flush_apply_lsns[1].min(self.progress.sent_lsn));
        if flushed > self.slot.confirmed_lsn() {
            self.session.info.backend.record_nontransactional_change(self.slot.confirm(flushed)?);
        }
        if wants_reply { self.send_keepalive(false) } else { Ok(()) }
    }

    fn send_keepalive(&mut self, wants_reply: bool) -> PgResult<()> {
        let mut message = vec![b'k'];
        message.put_u64(self.progress.sent_lsn);
        message.put_i64(now_us());
        message.put_u8(wants_reply.into());
        self.client.copy_data(&message)
    }
}

impl MessageSink for WalSender<'_> {
    fn send(&mut self, lsn: Lsn, is_last: bool, _: &LoggedCommit, data: Vec<u8>) -> PgResult<()> {
        let lsn = if is_last { lsn.get() } else { 0 }.to_be_bytes();
        self.client.copy_data(&[&b"w"[..], &lsn, &lsn, &now_us().to_be_bytes(), &data].concat())
    }

    fn on_progress(&mut self) -> PgResult<()> {
        if self.has_client_finished || self.last_poll_at.elapsed() < POLL_INTERVAL {
            Ok(())
        } else {
            self.poll_client(Duration::ZERO)
        }
    }
}
