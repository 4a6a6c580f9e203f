//! Data API sessions, each on its own thread. A session serves at most one transaction, so no state leaks from one
//! caller to the next.

use crate::call::ApiRequest;
use crate::fault::{ApiError, ApiErrorKind};
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_session::CancelSecret;
use redoubt_session::{Instance, settings::Parameter};
use redoubt_wire::{AuthProof, ClientInfo, ConnectionHost, SocketlessSession};
use std::collections::HashMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{timeout, timeout_at};

const MAX_TRANSACTION_DURATION: Duration = Duration::from_secs(24 * 3600);
/// The interval at which a cancel request is repeated, because one that arrives between two statements is ignored.
const CANCEL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Caller {
    pub client_info: ClientInfo,
    pub role: String,
    /// If set, the role must have this OID.
    pub role_oid: Option<u32>,
}

pub(crate) struct ApiSessions {
    host: ConnectionHost,
    transactions: Mutex<HashMap<String, Arc<ApiSessionHandle>>>,
}

/// A handle to a session's thread. The thread ends when the handle is dropped.
pub(crate) struct ApiSessionHandle {
    id: String,
    role: String,
    role_oid: Option<u32>,
    instance: Arc<Instance>,
    cancel_key: (i32, CancelSecret),
    event_sender: mpsc::Sender<Event>,
    call_permit: Arc<Semaphore>,
}

enum Event {
    /// Work to run in the session. It returns whether the session is still usable.
    Job(Box<dyn FnOnce(&mut SocketlessSession) -> bool + Send>),
    Interrupted,
    HandleDropped,
}

/// The time at which a call times out.
#[derive(Clone, Copy)]
pub(crate) struct Deadline(Instant);

impl Deadline {
    pub(crate) fn check(self) -> PgResult<()> {
        if Instant::now() < self.0 {
            Ok(())
        } else {
            Err(PgError::new(code::QUERY_CANCELED, "the call has timed out"))
        }
    }
}

fn duration_setting(instance: &Instance, parameter: Parameter) -> Duration {
    Duration::from_secs(instance.settings().int(parameter) as u64)
}

fn transaction_not_found() -> ApiError {
    ApiErrorKind::TransactionNotFound.with_message("the transaction is not found: it has ended or expired")
}

impl ApiSessions {
    pub(crate) fn new(host: ConnectionHost) -> Arc<Self> {
        Arc::new(ApiSessions { host, transactions: Mutex::default() })
    }

    pub(crate) async fn session_for_call(
        self: &Arc<Self>,
        caller: Caller,
        call: &ApiRequest,
    ) -> Result<Arc<ApiSessionHandle>, ApiError> {
        if call.transaction_id.is_empty() {
            self.open(caller, call, false).await
        } else {
            self.find_transaction(&caller, call)
        }
    }

    pub(crate) async fn begin_transaction(
        self: &Arc<Self>,
        caller: Caller,
        call: &ApiRequest,
    ) -> Result<String, ApiError> {
        let session = self.open(caller, call, true).await?;
        session.clone().run_command("BEGIN").await?;
        Ok(session.id.clone())
    }

    pub(crate) async fn end_transaction(
        &self,
        caller: &Caller,
        call: &ApiRequest,
        command: &'static str,
    ) -> Result<(), ApiError> {
        if self.find_transaction(caller, call)?.run_command(command).await? == command {
            return Ok(());
        }
        Err(PgError::new(code::IN_FAILED_SQL_TRANSACTION, "the transaction has failed and was rolled back")
            .into())
    }

    fn find_transaction(
        &self,
        caller: &Caller,
        call: &ApiRequest,
    ) -> Result<Arc<ApiSessionHandle>, ApiError> {
        self.transactions
            .lock()
            .get(&call.transaction_id)
            .filter(|session| session.role == caller.role)
            .filter(|session| caller.role_oid.is_none() || caller.role_oid == session.role_oid)
            .cloned()
            .ok_or_else(transaction_not_found)
    }

    async fn open(
        self: &Arc<Self>,
        Caller { client_info, role, role_oid }: Caller,
        call: &ApiRequest,
        is_transaction: bool,
    ) -> Result<Arc<ApiSessionHandle>, ApiError> {
        let database = if call.database.is_empty() { "postgres".into() } else { call.database.clone() };
        let (sessions, (tell, opened)) = (self.clone(), oneshot::channel());
        tokio::task::spawn_blocking(move || {
            let mut direct = match sessions.host.log_in(
                &client_info,
                &role,
                &database,
                AuthProof::AccessKeySignature(role_oid),
                &[("application_name", "Data API")],
            ) {
                Ok(direct) => direct,
                Err(error) => return drop(tell.send(Err(error))),
            };
            direct.session.log_connection();
            direct.session.report_connected();
            let ((event_sender, events), id) = (mpsc::channel(), redoubt_wire::token::new_secret());
            let (waker, cancel_key) =
                (event_sender.clone(), (direct.session.process_id(), direct.session.cancel_secret()));
            direct.session.set_interrupt_waker(move || drop(waker.send(Event::Interrupted)));
            let (instance, call_permit) = (sessions.host.instance.clone(), Arc::new(Semaphore::new(1)));
            let handle = Arc::new(ApiSessionHandle {
                id: id.clone(),
                role,
                role_oid: direct.credential.role(),
                instance,
                cancel_key,
                event_sender,
                call_permit,
            });
            sessions.transactions.lock().extend(is_transaction.then(|| (id.clone(), handle.clone())));
            if tell.send(Ok(handle)).is_ok() {
                sessions.run_session(&mut direct, &events);
            }
            sessions.transactions.lock().remove(&id);
            direct.session.log_disconnection();
        });
        Ok(opened.await.map_err(ApiError::internal)??)
    }

    fn run_session(&self, direct: &mut SocketlessSession, events: &mpsc::Receiver<Event>) {
        let (begun, mut used) = (Instant::now(), Instant::now());
        while begun.elapsed() < MAX_TRANSACTION_DURATION && !direct.session.handle().is_terminated() {
            let own = direct.session.idle_timeout_ms().map_or(Duration::MAX, Duration::from_millis);
            let idle = own.min(duration_setting(&self.host.instance, Parameter::DataApiIdleTimeout));
            match events.recv_timeout(idle.saturating_sub(used.elapsed())) {
                Ok(Event::Job(job)) => {
                    if !job(direct) || direct.session.transaction_status() == b'I' {
                        return;
                    }
                    used = Instant::now();
                }
                Ok(Event::Interrupted) if direct.session.handle_idle_interrupts().is_ok() => {
                    direct.session.evict_caches_if_requested();
                }
                _ => return,
            }
        }
    }
}

impl ApiSessionHandle {
    async fn run_command(self: Arc<Self>, sql: &'static str) -> Result<String, ApiError> {
        self.run(false, move |direct, _| Ok(direct.execute(sql, &[], &mut |_, _, _| Ok(()))?.command_tag))
            .await
    }

    /// Runs one API call in the session. At its timeout the call is cancelled, unless `continue_after_timeout` is set.
    /// A call that commits despite the cancel request reports success.
    pub(crate) async fn run<T: Send + 'static>(
        self: Arc<Self>,
        continue_after_timeout: bool,
        call: impl FnOnce(&mut SocketlessSession, Deadline) -> PgResult<T> + Send + 'static,
    ) -> Result<T, ApiError> {
        let turn =
            self.call_permit.clone().try_acquire_owned().map_err(|_| {
                ApiErrorKind::DatabaseError.with_message("Transaction is still running a query")
            })?;
        let (deadline, (tell, mut done)) = (
            Deadline(Instant::now() + duration_setting(&self.instance, Parameter::DataApiCallTimeout)),
            oneshot::channel(),
        );
        let job = move |direct: &mut SocketlessSession| {
            let result = direct.run_and_sync(|direct| call(direct, deadline));
            let is_fatal = result.as_ref().is_err_and(|error| error.fields().severity >= Severity::Fatal);
            // The permit is sent with the result, so it is released after the last cancel request, or here if nobody is
            // waiting.
            drop(tell.send((result, turn)));
            !is_fatal
        };
        self.event_sender.send(Event::Job(Box::new(job))).map_err(|_| transaction_not_found())?;
        // This is a separate task so that the timeout applies even if the caller has disconnected.
        let watch = tokio::spawn(async move {
            let mut ended = timeout_at(deadline.0.into(), &mut done).await;
            while ended.is_err() && !continue_after_timeout {
                self.instance.cancel_local_statement(self.cancel_key.0, self.cancel_key.1);
                ended = timeout(CANCEL_INTERVAL, &mut done).await;
            }
            let late = || {
                ApiErrorKind::StatementTimeout
                    .with_message("the call has taken longer than redoubt.data_api_call_timeout_s")
            };
            match ended.map_err(|_| late())?.map_err(|_| transaction_not_found())?.0 {
                Err(error) if error.code() == code::QUERY_CANCELED && deadline.check().is_err() => {
                    Err(late())
                }
                result => Ok(result?),
            }
        });
        watch.await.map_err(|_| {
            ApiErrorKind::DatabaseError.with_message("the server is stopping; the outcome is unknown")
        })?
    }
}

impl Drop for ApiSessionHandle {
    fn drop(&mut self) {
        let _ended_already = self.event_sender.send(Event::HandleDropped);
    }
}
