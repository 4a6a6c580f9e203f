//! Maintains the web console's performance history (`console/src/history.rs`) on an instance that has a console.
//!
//! The sampler, which observes sessions, never blocks. The recorder, which turns samples into history, may block on the
//! catalogs, and the persister, which saves it, on the log or the writer, so each has its own thread. No session waits
//! for either.

mod pages;
mod recorder;
mod watcher;

use crate::datadir::requests::{self, RequestConnection};
use crate::error::Result;
use crate::instance::events;
use pages::VolumePages;
use redoubt_access::Engine;
use redoubt_buffer::{EVENT_LOG_NODE, LOAD_HISTORY_NODE};
use redoubt_client::Volume;
use redoubt_console::history::{
    EventKind, EventLevel, EventLog, HistorySyncMessage, LastWriterRecord, LoadHistory, PROPAGATION_DELAY_S,
    now_s,
};
use redoubt_error::PgResult;
use redoubt_session::Instance;
use redoubt_session::settings::Parameter;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

const HISTORY_SOCKET: &str = "history";
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The longest that the final save of the console's history may delay a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A function that connects to a socket in the writer's directory, without resuming a paused cluster.
pub(crate) type ConnectToWriterFn = fn(&Path, &str) -> io::Result<UnixStream>;

/// The console's performance history in its first stage: it is being recorded, but the thread that saves it has not
/// started yet.
pub(crate) struct HistoryRecording {
    pub(crate) history: Arc<LoadHistory>,
    persister: HistoryPersister,
}

/// The threads that save the web console's performance history and detect events while the instance serves clients.
pub(crate) struct HistoryThreads {
    /// Stops the persister thread. The message is a second sender, which the thread drops when it exits so that the
    /// caller can wait for that.
    stop_persister: mpsc::Sender<mpsc::Sender<()>>,
    _watcher: Option<mpsc::Sender<()>>,
}

struct HistoryPersister {
    history: Arc<LoadHistory>,
    instance: Weak<Instance>,
    instance_name: String,
    directory: PathBuf,
    connect_to_writer: ConnectToWriterFn,
    /// The writer's last response when this reader exchanged console history with it.
    last_writer_response: HistorySyncMessage,
    /// When the history was last saved. Set once this instance is the writer.
    last_saved_at: Option<Instant>,
    is_save_failing: bool,
    /// Whether this instance started as a reader.
    started_as_reader: bool,
    /// Whether this instance has checked if the previous writer crashed. This keeps a retried save from reporting the
    /// crash twice.
    has_checked_for_writer_crash: bool,
    /// Whether the volume records this instance as the last writer.
    is_recorded_as_writer: bool,
}

/// Records in the event log that a writer has started on a copied or rewound volume for the first time. Without this
/// event, the previous writer named in the volume would be reported as crashed, although it was simply running at the
/// time of the copy.
pub(crate) fn record_first_start_on_branch(engine: &Arc<Engine>) {
    let message = "first start after a clone, a restore, a backtrack or a standby's promotion";
    events::record(EventKind::Backup, EventLevel::Info, message, "");
    let log = EventLog::new(Arc::default(), Box::new(VolumePages::new(engine, EVENT_LOG_NODE)));
    let outcome = log.last_writer().and_then(|last| match last {
        Some(last) if !last.has_stopped => {
            log.set_last_writer(&LastWriterRecord { has_stopped: true, ..last })
        }
        _ => Ok(()),
    });
    if let Err(error) = outcome {
        tracing::warn!(error = error.message(), "the console may list a crash that did not happen");
    }
}

impl HistoryRecording {
    /// Starts recording the console's load history, and also starts the instance's sampler.
    pub(crate) fn start(
        instance: &Arc<Instance>,
        engine: &Arc<Engine>,
        directory: &Path,
        connect_to_writer: ConnectToWriterFn,
    ) -> io::Result<Self> {
        let instance_name = recorder::instance_name(instance, directory);
        events::RECENT_EVENTS.set_instance_name(&instance_name);
        let log =
            EventLog::new(events::RECENT_EVENTS.clone(), Box::new(VolumePages::new(engine, EVENT_LOG_NODE)));
        let history = Arc::new(LoadHistory::new(Box::new(VolumePages::new(engine, LOAD_HISTORY_NODE)), log));
        instance.start_sampling(Some(recorder::start(
            instance,
            engine.pool(),
            directory,
            &instance_name,
            history.clone(),
        )?))?;
        let persister = HistoryPersister {
            history: history.clone(),
            instance: Arc::downgrade(instance),
            instance_name,
            directory: directory.into(),
            connect_to_writer,
            last_writer_response: HistorySyncMessage::default(),
            last_saved_at: None,
            is_save_failing: false,
            started_as_reader: false,
            has_checked_for_writer_crash: false,
            is_recorded_as_writer: false,
        };
        Ok(Self { history, persister })
    }

    /// Starts saving the console's history (on the writer) or exchanging it with the writer (on a reader). The instance
    /// must already have become the writer or a reader.
    pub(crate) fn start_persisting(self, volume: &Arc<OnceLock<Volume>>) -> HistoryThreads {
        let (mut keeper, (stop, stopping)) = (self.persister, mpsc::channel());
        keeper.started_as_reader = volume.get().is_none();
        let message = if keeper.started_as_reader { "started as a reader" } else { "started as the writer" };
        let version = format!("version={}", crate::program::version());
        events::record(EventKind::Restart, EventLevel::Info, message, &version);
        let _watcher = watcher::start(keeper.instance.clone(), Arc::clone(volume))
            .inspect_err(|error| tracing::warn!(%error, "the console will list no events of storage nodes or throttling"))
            .ok();
        let run = move || {
            // Run once right away, because an instance that keeps crashing may not live for a whole interval.
            keeper.run_once(false);
            loop {
                let told = stopping.recv_timeout(EXCHANGE_INTERVAL);
                let is_last = !matches!(told, Err(RecvTimeoutError::Timeout));
                keeper.run_once(is_last);
                if is_last {
                    return;
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().name("redoubt-history".into()).spawn(run) {
            tracing::warn!(%error, "the console's history will not be saved");
        }
        HistoryThreads { stop_persister: stop, _watcher }
    }
}

impl HistoryThreads {
    /// Starts the final save. Returns a function that waits for it.
    pub(crate) fn stop(self) -> impl FnOnce() {
        let (begun, (running, ended)) = (Instant::now(), mpsc::channel());
        events::record(EventKind::Restart, EventLevel::Info, "stopped", "");
        drop(self.stop_persister.send(running));
        move || {
            let _ended_or_stuck = ended.recv_timeout(STOP_TIMEOUT.saturating_sub(begun.elapsed()));
        }
    }
}

impl HistoryPersister {
    fn run_once(&mut self, is_last: bool) {
        let Some(instance) = self.instance.upgrade() else { return };
        if instance.settings().bool(Parameter::InHotStandby) {
            // Ignore failures: there may be no writer, or one without a console.
            let _tried_again = self.exchange_history_with_writer();
            return;
        }
        if self.last_saved_at.is_none() && instance.cluster().is_some() {
            self.serve_history_to_readers();
        }
        let is_due = self.last_saved_at.get_or_insert_with(Instant::now).elapsed() >= SAVE_INTERVAL;
        if !instance.may_respond_to_clients() {
            return;
        }
        // After a failure, saving events also waits for the next interval.
        let mut outcome =
            if !self.is_save_failing || is_due || is_last { self.save_events(is_last) } else { Ok(false) };
        if is_due || is_last {
            let before_s = if is_last { now_s() + 1 } else { now_s().saturating_sub(PROPAGATION_DELAY_S) };
            outcome = self.history.save(before_s).and(outcome).map(|_| true);
            self.last_saved_at = Some(Instant::now());
        }
        if matches!(outcome, Ok(false)) {
            return;
        }
        instance.request_flush(redoubt_buffer::last_appended_lsn());
        if let (Err(error), false) = (&outcome, self.is_save_failing) {
            tracing::warn!(error = error.message(), "the console's history was not saved");
        }
        self.is_save_failing = outcome.is_err();
    }

    /// Saves new events to the volume, and returns whether anything was written. If the previous writer crashed, this
    /// also records an event for that crash.
    fn save_events(&mut self, is_last: bool) -> PgResult<bool> {
        let (log, is_first) = (&self.history.events, !self.is_recorded_as_writer);
        let previous = if self.has_checked_for_writer_crash { None } else { log.last_writer()? };
        self.has_checked_for_writer_crash = true;
        if let Some(before) = previous.filter(|before| !before.has_stopped) {
            let is_failover = self.started_as_reader || before.instance != self.instance_name;
            events::record(
                if is_failover { EventKind::Failover } else { EventKind::Restart },
                EventLevel::Warning,
                "the previous writer ended without a clean stop",
                &format!("\"{}\" crashed, hung or was cut off", before.instance),
            );
        }
        if is_first || is_last {
            log.set_last_writer(&LastWriterRecord {
                instance: self.instance_name.clone(),
                has_stopped: is_last,
            })?;
            self.is_recorded_as_writer = true;
        }
        Ok(log.save_unsaved_events()? || is_first || is_last)
    }

    fn exchange_history_with_writer(&mut self) -> Result<()> {
        let writer = (self.connect_to_writer)(&self.directory, HISTORY_SOCKET)?;
        writer.set_write_timeout(Some(EXCHANGE_TIMEOUT))?;
        self.last_writer_response = RequestConnection::from(writer)
            .request(&self.history.build_update(&self.last_writer_response), Some(EXCHANGE_TIMEOUT))?;
        self.history.merge_update(&self.last_writer_response, now_s());
        Ok(())
    }

    fn serve_history_to_readers(&self) {
        let history = Arc::downgrade(&self.history);
        let answer = move |news: HistorySyncMessage, call: RequestConnection| {
            let Some(history) = history.upgrade() else { return };
            history.merge_update(&news, now_s());
            call.respond(Ok(history.build_update(&news)));
        };
        if let Err(error) = requests::serve(&self.directory, HISTORY_SOCKET, answer) {
            tracing::warn!(%error, "could not open the socket for readers: the console's history will not include them");
        }
    }
}
