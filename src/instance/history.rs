//! Keeps the console's history (`console/src/history.rs`) on an instance that has a console.
//!
//! The sampler never waits. The recorder may wait for the catalogs, and the keeper for the log or the writer, so each
//! has a thread. No session waits for either.

mod pages;
mod recorder;
mod watcher;

use crate::datadir::requests::{self, Call};
use crate::error::Result;
use crate::instance::events;
use pages::VolumePages;
use redoubt_access::Engine;
use redoubt_buffer::{EVENTS_NODE, HISTORY_NODE};
use redoubt_client::Volume;
use redoubt_console::history::{
    EventKind, EventLevel, EventLog, History, LastWriter, News, SETTLED_S, now_s,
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

const SOCKET: &str = "history";
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The last save does not hold up a stop for longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to a socket in the writer's directory, without ending a pause.
pub(crate) type DialWriter = fn(&Path, &str) -> io::Result<UnixStream>;

/// A history that is being recorded.
pub(crate) struct Recording {
    pub(crate) history: Arc<History>,
    keeper: Keeper,
}

/// The threads that run while the instance serves clients.
pub(crate) struct Keeping {
    /// The keeper drops what it is sent when it ends.
    keeper: mpsc::Sender<mpsc::Sender<()>>,
    _watcher: Option<mpsc::Sender<()>>,
}

struct Keeper {
    history: Arc<History>,
    instance: Weak<Instance>,
    name: String,
    directory: PathBuf,
    dial: DialWriter,
    /// The writer's last answer.
    answer: News,
    /// Once this is the writer.
    saved: Option<Instant>,
    is_failing: bool,
    /// It has started as a reader.
    was_reader: bool,
    /// It has looked how the previous writer ended. A save that is tried again must not report that twice.
    has_checked_previous: bool,
    /// The volume names it as the last writer.
    is_on_record: bool,
}

/// For the first writer of a volume that was copied or taken back. The writer that the volume names has not crashed: it was
/// running at that point.
pub(crate) fn note_new_branch(engine: &Arc<Engine>) {
    let message = "first start after a clone, a restore, a backtrack or a standby's promotion";
    events::record(EventKind::Backup, EventLevel::Info, message, "");
    let log = EventLog::new(Arc::default(), Box::new(VolumePages::new(engine, EVENTS_NODE)));
    let outcome = log.last_writer().and_then(|last| match last {
        Some(last) if !last.has_stopped => log.set_last_writer(&LastWriter { has_stopped: true, ..last }),
        _ => Ok(()),
    });
    if let Err(error) = outcome {
        tracing::warn!(error = error.message(), "the console may list a crash that did not happen");
    }
}

impl Recording {
    /// Starts the instance's sampler too.
    pub(crate) fn start(
        instance: &Arc<Instance>,
        engine: &Arc<Engine>,
        directory: &Path,
        dial: DialWriter,
    ) -> io::Result<Self> {
        let name = recorder::instance_name(instance, directory);
        events::RECENT.set_instance(&name);
        let log = EventLog::new(events::RECENT.clone(), Box::new(VolumePages::new(engine, EVENTS_NODE)));
        let history = Arc::new(History::new(Box::new(VolumePages::new(engine, HISTORY_NODE)), log));
        instance.start_sampling(Some(recorder::start(
            instance,
            engine.pool(),
            directory,
            &name,
            history.clone(),
        )?))?;
        let keeper = Keeper {
            history: history.clone(),
            instance: Arc::downgrade(instance),
            name,
            directory: directory.into(),
            dial,
            answer: News::default(),
            saved: None,
            is_failing: false,
            was_reader: false,
            has_checked_previous: false,
            is_on_record: false,
        };
        Ok(Self { history, keeper })
    }

    /// Begins to save or exchange it. The instance must have taken its first role.
    pub(crate) fn keep(self, volume: &Arc<OnceLock<Volume>>) -> Keeping {
        let (mut keeper, (stop, stopping)) = (self.keeper, mpsc::channel());
        keeper.was_reader = volume.get().is_none();
        let message = if keeper.was_reader { "started as a reader" } else { "started as the writer" };
        let version = format!("version={}", crate::program::version());
        events::record(EventKind::Restart, EventLevel::Info, message, &version);
        let _watcher = watcher::start(keeper.instance.clone(), Arc::clone(volume))
            .inspect_err(|error| tracing::warn!(%error, "the console will list no events of storage nodes or throttling"))
            .ok();
        let run = move || {
            // An instance that crashes again and again may not live for a whole interval.
            keeper.round(false);
            loop {
                let told = stopping.recv_timeout(EXCHANGE_INTERVAL);
                let is_last = !matches!(told, Err(RecvTimeoutError::Timeout));
                keeper.round(is_last);
                if is_last {
                    return;
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().name("redoubt-history".into()).spawn(run) {
            tracing::warn!(%error, "the console's history will not be saved");
        }
        Keeping { keeper: stop, _watcher }
    }
}

impl Keeping {
    /// Begins the last save. The result waits for it.
    pub(crate) fn stop(self) -> impl FnOnce() {
        let (begun, (running, ended)) = (Instant::now(), mpsc::channel());
        events::record(EventKind::Restart, EventLevel::Info, "stopped", "");
        drop(self.keeper.send(running));
        move || {
            let _ended_or_stuck = ended.recv_timeout(STOP_TIMEOUT.saturating_sub(begun.elapsed()));
        }
    }
}

impl Keeper {
    fn round(&mut self, is_last: bool) {
        let Some(instance) = self.instance.upgrade() else { return };
        if instance.settings().bool(Parameter::InHotStandby) {
            // There may be no writer, or one without a console or of an earlier release.
            let _tried_again = self.exchange();
            return;
        }
        if self.saved.is_none() && instance.cluster().is_some() {
            self.serve_readers();
        }
        let is_due = self.saved.get_or_insert_with(Instant::now).elapsed() >= SAVE_INTERVAL;
        if !instance.may_answer() {
            return;
        }
        // After a failure, events too wait for the next interval.
        let mut outcome =
            if !self.is_failing || is_due || is_last { self.save_events(is_last) } else { Ok(false) };
        if is_due || is_last {
            let before_s = if is_last { now_s() + 1 } else { now_s().saturating_sub(SETTLED_S) };
            outcome = self.history.save(before_s).and(outcome).map(|_| true);
            self.saved = Some(Instant::now());
        }
        if matches!(outcome, Ok(false)) {
            return;
        }
        instance.hasten(redoubt_buffer::last_appended());
        if let (Err(error), false) = (&outcome, self.is_failing) {
            tracing::warn!(error = error.message(), "the console's history was not saved");
        }
        self.is_failing = outcome.is_err();
    }

    /// Returns whether it has written anything. A writer that crashes cannot say so; the next one does.
    fn save_events(&mut self, is_last: bool) -> PgResult<bool> {
        let (log, is_first) = (&self.history.events, !self.is_on_record);
        let previous = if self.has_checked_previous { None } else { log.last_writer()? };
        self.has_checked_previous = true;
        if let Some(before) = previous.filter(|before| !before.has_stopped) {
            let is_failover = self.was_reader || before.instance != self.name;
            events::record(
                if is_failover { EventKind::Failover } else { EventKind::Restart },
                EventLevel::Warning,
                "the previous writer ended without a clean stop",
                &format!("\"{}\" crashed, hung or was cut off", before.instance),
            );
        }
        if is_first || is_last {
            log.set_last_writer(&LastWriter { instance: self.name.clone(), has_stopped: is_last })?;
            self.is_on_record = true;
        }
        Ok(log.save()? || is_first || is_last)
    }

    fn exchange(&mut self) -> Result<()> {
        let writer = (self.dial)(&self.directory, SOCKET)?;
        writer.set_write_timeout(Some(EXCHANGE_TIMEOUT))?;
        self.answer = Call::from(writer).ask(&self.history.news_for(&self.answer), Some(EXCHANGE_TIMEOUT))?;
        self.history.receive(&self.answer, now_s());
        Ok(())
    }

    fn serve_readers(&self) {
        let history = Arc::downgrade(&self.history);
        let answer = move |news: News, call: Call| {
            let Some(history) = history.upgrade() else { return };
            history.receive(&news, now_s());
            call.answer(Ok(history.news_for(&news)));
        };
        if let Err(error) = requests::serve(&self.directory, SOCKET, answer) {
            tracing::warn!(%error, "no socket for readers: the console's history will lack them");
        }
    }
}
