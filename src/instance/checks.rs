//! The server side of `redoubt ctl check`. Routers forward only one response per request, so the command starts a check
//! and then polls it. A check is cancelled if its command disappears.
//!
//! The same socket also reports which settings need a restart, and accepts the requests to compare and repair page
//! copies (see the `copies` module).

use crate::datadir::options::ServerOptions;
use crate::datadir::requests::{self, RequestConnection};
use crate::datadir::settings;
use crate::error::{Error, Result};
use crate::instance::copies::{self, PageCopyChecker};
use crate::instance::damage;
use parking_lot::Mutex;
use redoubt_session::Instance;
use redoubt_session::check::{self, CheckHandle, Report};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
use std::time::Duration;

pub(crate) const CHECK_SOCKET: &str = "check";
/// How long a poll request from `ctl check` waits for the check to finish before it returns the progress instead.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a check keeps running after `ctl check` has stopped polling it.
const ABANDONED_CHECK_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Start(check::Request),
    Poll {
        id: u64,
    },
    /// Requests the names of the settings in the current files that need a restart.
    PendingRestart,
    /// A request to compare or repair the storage nodes' copies of pages.
    Copies(copies::PageCopyRequest),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum CheckResponse {
    Running { id: u64, done: u64, total: u64 },
    Ended(Report),
}

/// For each running check, by its ID: the channel on which it receives the requests that poll its progress.
type RunningChecks = Mutex<HashMap<u64, Sender<RequestConnection>>>;

/// Serves the request socket in the cluster's directory, on the writer or a standby.
pub(crate) fn serve_request_socket(
    start: &ServerOptions,
    instance: &Arc<Instance>,
    copies: Option<Weak<PageCopyChecker>>,
) {
    let (directory, start) = (&start.directory, start.clone());
    let (instance, running) = (Arc::downgrade(instance), Arc::<RunningChecks>::default());
    let handle = move |request, call: RequestConnection| match request {
        Request::Start(request) => match RunningCheck::start(&instance, request) {
            Ok(check) => check.serve_polls(call, &running),
            Err(error) => call.respond_with_error(error),
        },
        Request::PendingRestart => call.respond(settings_pending_restart(&start, &instance)),
        Request::Copies(request) => call.respond(copies::handle_request(copies.as_ref(), request)),
        Request::Poll { id } => match running.lock().get(&id) {
            Some(polls) => drop(polls.send(call)),
            None => {
                call.respond_with_error(Error::Unavailable("the check was interrupted; run it again".into()))
            }
        },
    };
    if let Err(error) = requests::serve(directory, CHECK_SOCKET, handle) {
        tracing::warn!(%error, "could not open the command socket: ctl check will not find this server");
    }
}

fn settings_pending_restart(start: &ServerOptions, instance: &Weak<Instance>) -> Result<Vec<&'static str>> {
    let instance = instance.upgrade().ok_or_else(|| Error::Unavailable("the server is stopping".into()))?;
    let mut running = (*instance.settings()).clone();
    Ok(running.apply_reload(&settings::load_settings(start, true)?))
}

struct RunningCheck {
    /// The check's ID. It is random, so that after a failover the next writer does not mistake it for one of its own
    /// checks.
    id: u64,
    handle: Arc<CheckHandle>,
    report: Receiver<Result<Report>>,
}

impl RunningCheck {
    fn start(instance: &Weak<Instance>, request: check::Request) -> Result<Self> {
        let instance =
            instance.upgrade().ok_or_else(|| Error::Unavailable("the server is stopping".into()))?;
        let ((ended, report), handle) = (mpsc::channel(), Arc::<CheckHandle>::default());
        let started = Self { id: getrandom::u64()?, handle: handle.clone(), report };
        let work = move || {
            let before = damage::known_damage_before_check();
            let outcome = check::run(&instance, &request, &handle);
            if let Ok(report) = &outcome {
                damage::update_damage_after_check(&before, &request, &handle.visited_tables(), report);
            }
            drop(ended.send(outcome.map_err(Error::from)));
        };
        let thread = std::thread::Builder::new().name("redoubt-check".into());
        thread.stack_size(redoubt_wire::STACK_BYTES).spawn(work).map_err(Error::ThreadSpawn)?;
        Ok(started)
    }

    /// Reports the check's progress or result to the request that started it, and then to each later poll request.
    fn serve_polls(self, first: RequestConnection, running: &RunningChecks) {
        let (sender, polls) = mpsc::channel();
        running.lock().insert(self.id, sender);
        for call in std::iter::once(first)
            .chain(std::iter::from_fn(|| polls.recv_timeout(ABANDONED_CHECK_TIMEOUT).ok()))
        {
            match self.report.recv_timeout(POLL_TIMEOUT) {
                Err(RecvTimeoutError::Timeout) => {
                    let (done, total) = self.handle.done_and_total_pages();
                    if call.try_respond(Ok(CheckResponse::Running { id: self.id, done, total })).is_ok() {
                        continue;
                    }
                }
                Err(RecvTimeoutError::Disconnected) => {
                    call.respond_with_error("the check failed; see the server's log".into())
                }
                Ok(report) => call.respond(report.map(CheckResponse::Ended)),
            }
            break;
        }
        running.lock().remove(&self.id);
        self.handle.cancel();
    }
}
