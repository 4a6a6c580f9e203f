//! LISTEN, NOTIFY and UNLISTEN (PostgreSQL's async.c). Notifications are queued when the sender's transaction commits,
//! and delivered to sessions of this server between their transactions.
//!
//! A notification carries the LSN of its commit and only reaches a client once that LSN is durable, so that a query
//! issued in response sees the committed data.

mod queue;

pub use queue::QueuePosition;

use crate::functions::{FunctionTable, SrfTable, rows_from_vec, session_functions, session_srfs};
use crate::instance::Instance;
use crate::session::Session;
use parking_lot::{Mutex, MutexGuard};
use queue::NotificationQueue;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{CallContext, Datum, Rows, memory};
use redoubt_page::Lsn;
use redoubt_statement::client::Client;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use rustc_hash::FxHashSet;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum length of a channel name in bytes (PostgreSQL's NAMEDATALEN minus one).
const CHANNEL_MAX_BYTES: usize = 63;
/// The maximum length of a payload in bytes.
const PAYLOAD_MAX_BYTES: usize = 7999;
/// The size at which the notification queue is full. The limit is lower if a quarter of the memory limit is less.
const QUEUE_MAX_BYTES: usize = 256 << 20;
/// The memory charged to a session for each channel that it listens on.
const BYTES_PER_LISTENED_CHANNEL: i64 = 350;
/// The approximate number of bytes that a listener reads from the notification queue before it writes to its client.
const DELIVERY_BATCH_BYTES: usize = 32 << 10;

/// The notification queue of a server.
#[derive(Default)]
pub(crate) struct Notifications {
    /// A lock held from before a commit until its notifications are queued, so that they are queued in commit order.
    /// Must be acquired before `queue`.
    commit_order_lock: Mutex<()>,
    queue: Mutex<NotificationQueue>,
    /// A copy of [`NotificationQueue::bytes`] that can be read without the lock.
    queued_bytes: AtomicUsize,
}

/// A transaction's LISTEN, UNLISTEN and NOTIFY actions, which take effect when it commits.
#[derive(Default)]
pub(crate) struct NotifyActions {
    actions: Vec<NotifyAction>,
    /// The channel and payload of each NOTIFY action, for detecting duplicates.
    distinct_notifications: FxHashSet<(Arc<str>, Arc<str>)>,
    /// The number of actions at the time each savepoint was created.
    savepoint_marks: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum NotifyAction {
    Listen(Arc<str>),
    Unlisten(Arc<str>),
    UnlistenAll,
    Notify(Arc<str>, Arc<str>),
}

impl NotifyActions {
    pub(crate) fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Records a new savepoint.
    pub(crate) fn push_savepoint(&mut self) {
        self.savepoint_marks.push(self.actions.len());
    }

    /// Releases the savepoint at the one-based nesting `level` and all savepoints nested in it.
    pub(crate) fn release_savepoint(&mut self, level: usize) {
        self.savepoint_marks.truncate(level - 1);
    }

    /// Drops the actions since the savepoint at `level`. The savepoint itself remains.
    pub(crate) fn roll_back_to_savepoint(&mut self, level: usize) {
        if let Some(mark) = self.savepoint_marks.get(level - 1) {
            self.truncate(*mark);
        }
        self.savepoint_marks.truncate(level);
    }

    /// Discards all actions at the end of the transaction.
    pub(crate) fn clear(&mut self) {
        self.actions.clear();
        self.distinct_notifications.clear();
        self.savepoint_marks.clear();
    }

    /// Records a NOTIFY. Duplicates within a transaction are sent only once.
    ///
    /// # Errors
    /// Fails with `22023` if the channel name is empty or too long, or if the payload is too long.
    pub(crate) fn notify(&mut self, channel: &str, payload: &str) -> PgResult<()> {
        let invalid = |message: &str| Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        if channel.is_empty() {
            return invalid("channel name cannot be empty");
        }
        if channel.len() > CHANNEL_MAX_BYTES {
            return invalid("channel name too long");
        }
        if payload.len() > PAYLOAD_MAX_BYTES {
            return invalid("payload string too long");
        }
        let notification = (Arc::from(channel), Arc::from(payload));
        if self.distinct_notifications.insert(notification.clone()) {
            self.actions.push(NotifyAction::Notify(notification.0, notification.1));
        }
        Ok(())
    }

    /// Drops the actions from index `length` on.
    fn truncate(&mut self, length: usize) {
        for action in self.actions.drain(length..) {
            if let NotifyAction::Notify(channel, payload) = action {
                self.distinct_notifications.remove(&(channel, payload));
            }
        }
    }
}

impl Session {
    /// Executes LISTEN, which takes effect at commit.
    pub(crate) fn listen(&self, channel: &str) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        self.notify_actions.borrow_mut().actions.push(NotifyAction::Listen(channel.into()));
        Ok(())
    }

    /// Executes UNLISTEN, which takes effect at commit. `None` means all channels.
    pub(crate) fn unlisten(&self, channel: Option<&str>) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        let action =
            channel.map_or(NotifyAction::UnlistenAll, |channel| NotifyAction::Unlisten(channel.into()));
        self.notify_actions.borrow_mut().actions.push(action);
        Ok(())
    }

    /// Executes NOTIFY.
    pub(crate) fn notify(&self, channel: &str, payload: &str) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        self.notify_actions.borrow_mut().notify(channel, payload)
    }

    /// Whether the transaction has run NOTIFY.
    pub(crate) fn has_notified(&self) -> bool {
        !self.notify_actions.borrow().distinct_notifications.is_empty()
    }

    /// Returns the fraction of the queue that is in use.
    fn notify_queue_usage(&self) -> f64 {
        let pages = self.settings.int(Parameter::MaxNotifyQueuePages) as usize;
        let memory_bytes = match self.settings.int(Parameter::MemoryLimit) {
            0 => usize::MAX,
            kib => kib as usize * 1024,
        };
        let max_bytes = QUEUE_MAX_BYTES.min(pages * redoubt_page::PAGE_BYTES).min(memory_bytes / 4);
        (self.instance.notifications.queued_bytes() as f64 / max_bytes as f64).min(1.0)
    }

    /// Checks before a commit that the transaction's notifications can be queued.
    ///
    /// # Errors
    /// Fails with `54000` if the queue is full because listeners are not reading their notifications.
    pub(crate) fn check_notify_queue(&self) -> PgResult<()> {
        if self.has_notified() && self.notify_queue_usage() >= 1.0 {
            let message = "too many notifications in the NOTIFY queue";
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Applies the transaction's LISTEN, UNLISTEN and NOTIFY commands after its commit, and wakes the listeners.
    pub(crate) fn apply_notify_actions(&self, commit: Lsn) {
        let mut pending = self.notify_actions.borrow_mut();
        if pending.actions.is_empty() {
            return pending.savepoint_marks.clear();
        }
        let NotifyActions { actions, .. } = std::mem::take(&mut *pending);
        drop(pending);
        // Apply LISTEN first: a transaction receives its own notifications on the channels that it listens on at
        // commit.
        self.apply_listen_actions(&actions);
        let (notifications, process_id) = (&self.instance.notifications, self.process_id());
        let mut channels = FxHashSet::default();
        // Queue them one at a time, so that each payload is freed as it is copied, and listeners are not blocked for
        // the whole batch.
        for action in actions {
            let NotifyAction::Notify(channel, payload) = action else { continue };
            let key = (self.info.database, channel);
            notifications.with_queue(|queue| queue.push(&key, process_id, &payload, commit));
            channels.insert(key);
        }
        let mut listeners = BTreeSet::new();
        for key in &channels {
            listeners.extend(notifications.queue.lock().listeners_of(key));
        }
        listeners.remove(&process_id);
        listeners.into_iter().for_each(|listener| self.instance.wake(listener));
    }

    /// Applies the net effect of the LISTEN and UNLISTEN actions. A channel that is unlistened and then listened on
    /// again keeps its unread notifications.
    fn apply_listen_actions(&self, actions: &[NotifyAction]) {
        let (mut is_wanted, mut drops_others) = (BTreeMap::<&str, bool>::new(), false);
        for action in actions {
            match action {
                NotifyAction::Listen(channel) | NotifyAction::Unlisten(channel) => {
                    is_wanted.insert(channel, matches!(action, NotifyAction::Listen(_)));
                }
                NotifyAction::UnlistenAll => (is_wanted, drops_others) = (BTreeMap::new(), true),
                NotifyAction::Notify(..) => {}
            }
        }
        if is_wanted.is_empty() && !drops_others {
            return;
        }
        let (process_id, database) = (self.process_id(), self.info.database);
        let added = self.instance.notifications.with_queue(|queue| {
            let before = queue.channel_count(process_id);
            if drops_others {
                let others = queue.channels_of(process_id).into_iter();
                let others = others.filter(|(_, name)| !is_wanted.contains_key(&**name));
                others.for_each(|key| queue.unlisten(process_id, &key));
            }
            for (channel, is_wanted) in &is_wanted {
                let key = (database, Arc::from(*channel));
                if *is_wanted { queue.listen(process_id, key) } else { queue.unlisten(process_id, &key) }
            }
            queue.channel_count(process_id) as i64 - before as i64
        });
        memory::adjust_session_memory_charge(added * BYTES_PER_LISTENED_CHANNEL);
        if is_wanted.values().any(|is_wanted| *is_wanted) {
            // The session's next query must see any commit whose notification it has missed.
            self.info.backend.depend_on_commit(self.info.shared.engine.txns().last_commit_lsn());
        }
    }

    /// Makes a session that has moved to this instance listen on its channels again. It also receives the notifications
    /// that were sent here before it arrived: see [`Instance::retain_notifications`].
    pub(crate) fn restore_channels(&self, channels: &[String]) {
        self.instance.notifications.with_queue(|queue| {
            for channel in channels {
                queue.listen_and_replay_retained(
                    self.process_id(),
                    (self.info.database, channel.as_str().into()),
                );
            }
        });
        self.registration.handle.memory().run_with_memory_accounting(|| {
            memory::adjust_session_memory_charge(channels.len() as i64 * BYTES_PER_LISTENED_CHANNEL)
        });
    }

    /// Returns the queue position up to which notifications should be delivered now, or `None` if there are none or a
    /// transaction is in progress. Notifications queued later wake the session.
    #[inline]
    pub fn pending_notifications_end(&self) -> Option<QueuePosition> {
        let notifications = &self.instance.notifications;
        // Fast path, because this runs after every statement of every session.
        if notifications.queued_bytes() == 0
            || self.txn.get().is_some()
            || self.transaction_block.status_byte() != b'I'
        {
            return None;
        }
        notifications.queue.lock().end_position_if_unread(self.process_id())
    }

    /// Sends the client the next batch of notifications before `end`. Returns false if there were none left. The caller
    /// writes out each batch before requesting the next, so that no listener holds a copy of the whole queue.
    ///
    /// # Errors
    /// A FATAL `22P05` if the client's encoding cannot represent a notification, which would otherwise be lost.
    pub fn deliver_notifications(&self, end: QueuePosition, client: &mut dyn Client) -> PgResult<bool> {
        let batch = self
            .instance
            .notifications
            .with_queue(|queue| queue.read(self.process_id(), end, DELIVERY_BATCH_BYTES));
        let sent = batch.iter().try_for_each(|(channel, notification)| {
            self.info.backend.depend_on_commit(notification.commit_lsn);
            client.notification(notification.sender_pid, channel, &notification.payload)
        });
        let has_delivered = !batch.is_empty();
        memory::without_memory_accounting(|| drop(batch));
        sent.map(|()| has_delivered).map_err(|error| error.with_severity(Severity::Fatal))
    }
}

impl Instance {
    /// Retains all notifications from now on, for listeners that are moving here from another instance.
    pub fn retain_notifications(&self) {
        self.notifications.with_queue(NotificationQueue::start_retaining_notifications);
    }

    /// Stops retaining notifications for listeners that are moving here from another instance (see
    /// [`Instance::retain_notifications`]). Frees the retained notifications, except those that a current listener has
    /// yet to read.
    pub fn stop_retaining_notifications(&self) {
        self.notifications.with_queue(NotificationQueue::stop_retaining_notifications);
    }

    /// Whether a transaction is committing and has not queued its notifications yet. Once this is false after
    /// [`Instance::shut_down`], no more notifications are queued.
    pub fn is_committing_notifications(&self) -> bool {
        self.notifications.commit_order_lock.try_lock().is_none()
    }

    /// Fails if the instance is shutting down, because its listening sessions may already have moved to another
    /// instance. Called with `commit_order_lock` held.
    pub(crate) fn check_accepts_notifications(&self) -> PgResult<()> {
        if self.is_stopping() {
            let message = "terminating connection due to administrator command";
            return Err(PgError::report(Severity::Fatal, code::ADMIN_SHUTDOWN, message));
        }
        Ok(())
    }
}

impl Notifications {
    /// Acquires `commit_order_lock`, waiting for any other transaction that is committing and queuing notifications.
    pub(crate) fn lock_commit_order(&self) -> MutexGuard<'_, ()> {
        self.commit_order_lock
            .try_lock()
            .unwrap_or_else(|| redoubt_buffer::run_blocking(|| self.commit_order_lock.lock()))
    }

    /// Removes a session that has ended from all channels.
    pub(crate) fn remove_listener(&self, process_id: i32) {
        self.with_queue(|queue| queue.unlisten_all(process_id));
    }

    /// The channels that a session listens to.
    pub(crate) fn channels(&self, process_id: i32) -> Vec<Arc<str>> {
        self.queue.lock().channels_of(process_id).into_iter().map(|(_, name)| name).collect()
    }

    /// Modifies the notification queue under its lock. The queue's memory is not charged to any session, because one
    /// session allocates it and another frees it.
    fn with_queue<T>(&self, change: impl FnOnce(&mut NotificationQueue) -> T) -> T {
        memory::without_memory_accounting(|| {
            let mut queue = self.queue.lock();
            let result = change(&mut queue);
            self.queued_bytes.store(queue.bytes(), Ordering::Relaxed);
            result
        })
    }

    fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Ordering::Relaxed)
    }
}

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "pg_notify"(&Session): pg_notify;
    "pg_notification_queue_usage"(&Session): queue_usage;
};

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_listening_channels"(&Instance): listening_channels;
};

/// `pg_notify`, the function form of NOTIFY. A NULL argument is treated as an empty string.
fn pg_notify(
    session: &Session,
    _: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let text = |arg: &Datum| match arg {
        Datum::Null => Ok(Arc::from("")),
        arg => arg.as_str().map(Arc::<str>::from),
    };
    session.check_not_in_recovery("NOTIFY")?;
    session.notify_actions.borrow_mut().notify(&text(&args[0])?, &text(&args[1])?)?;
    Ok(Datum::Void)
}

fn queue_usage(session: &Session, _: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Float8(session.notify_queue_usage()))
}

fn listening_channels(
    instance: &Instance,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    _: &[Datum],
) -> PgResult<Rows> {
    let channels = instance.notifications.channels(env.session_info.backend.pid());
    Ok(rows_from_vec(channels.into_iter().map(Datum::Text).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_to_a_savepoint_drops_later_actions() {
        let mut pending = NotifyActions::default();
        pending.notify("a", "1").expect("it is valid");
        pending.notify("a", "1").expect("it is valid");
        pending.push_savepoint();
        pending.notify("b", "").expect("it is valid");
        pending.push_savepoint();
        pending.notify("c", "").expect("it is valid");
        pending.roll_back_to_savepoint(2);
        assert_eq!((pending.actions.len(), pending.savepoint_marks.len()), (2, 2));
        pending.release_savepoint(2);
        pending.roll_back_to_savepoint(1);
        assert_eq!((pending.actions.len(), pending.savepoint_marks.len()), (1, 1));
        let error = pending.notify("", "x").expect_err("empty");
        assert_eq!(error.message(), "channel name cannot be empty");
    }
}
