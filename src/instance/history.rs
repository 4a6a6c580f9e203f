//! Keeps the console's history (`console/src/history.rs`) on an instance that has a console.
//!
//! The sampler never waits. The recorder may wait for the catalogs, and the keeper for the log or the writer, so each
//! has a thread. No session waits for either.

mod pages;
mod recorder;

use crate::datadir::requests::{self, Call};
use crate::error::Result;
use redoubt_access::Engine;
use redoubt_console::history::{History, News, SETTLED_S, now_s};
use redoubt_session::Instance;
use redoubt_session::settings::Parameter;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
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

/// The keeper's thread, which drops what it is sent when it ends.
pub(crate) struct Keeping(mpsc::Sender<mpsc::Sender<()>>);

struct Keeper {
    history: Arc<History>,
    instance: Weak<Instance>,
    directory: PathBuf,
    dial: DialWriter,
    /// The writer's last answer.
    answer: News,
    /// Once this is the writer.
    saved: Option<Instant>,
    is_failing: bool,
}

impl Recording {
    /// Starts the instance's sampler too.
    pub(crate) fn start(
        instance: &Arc<Instance>,
        engine: &Arc<Engine>,
        directory: &Path,
        dial: DialWriter,
    ) -> io::Result<Self> {
        let history = Arc::new(History::new(Box::new(pages::VolumePages(engine.clone()))));
        instance.start_sampling(Some(recorder::start(
            instance,
            engine.pool(),
            directory,
            history.clone(),
        )?))?;
        let keeper = Keeper {
            history: history.clone(),
            instance: Arc::downgrade(instance),
            directory: directory.into(),
            dial,
            answer: News::default(),
            saved: None,
            is_failing: false,
        };
        Ok(Self { history, keeper })
    }

    /// Begins to save or exchange it. The instance must have taken its first role.
    pub(crate) fn keep(self) -> Keeping {
        let (mut keeper, (stop, stopping)) = (self.keeper, mpsc::channel());
        let run = move || {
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
        Keeping(stop)
    }
}

impl Keeping {
    /// Begins the last save. The result waits for it.
    pub(crate) fn stop(self) -> impl FnOnce() {
        let (begun, (running, ended)) = (Instant::now(), mpsc::channel());
        drop(self.0.send(running));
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
        if (is_due || is_last) && instance.may_answer() {
            let outcome =
                self.history.save(if is_last { now_s() + 1 } else { now_s().saturating_sub(SETTLED_S) });
            instance.hasten(redoubt_buffer::last_appended());
            if let (Err(error), false) = (&outcome, self.is_failing) {
                tracing::warn!(error = error.message(), "the console's history was not saved");
            }
            (self.saved, self.is_failing) = (Some(Instant::now()), outcome.is_err());
        }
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
