//! The thread pool that serves connections.
//!
//! A connection is a task, and its statements execute inside one poll of that task, called a *run*. There is one
//! *worker slot* per core, each with a run queue. A thread that holds a slot runs tasks from its own queue, then from
//! the others, and then waits for the sockets itself, so a short statement is read, executed and answered by one
//! thread. A long run keeps its thread, but loses its slot to another thread. A watcher thread enforces that from
//! outside, so the running code need not cooperate.
//!
//! No wakeup is lost, because both sides write before they read, in one total order (`SeqCst`). A thread that queues a
//! task then checks for a sleeper or a free slot. A thread that becomes the sleeper, is given a slot, releases one or
//! begins a run then checks the queues. The lock order is: the pool's state, then a thread's current run or a queue.
//!
//! Tokio supplies only timers, because its scheduler cannot preempt a task that does not yield.

mod queues;
mod shortage;
mod slots;
mod watcher;

use crate::admission::TransactionAdmissionQueue;
use crate::reactor::{Events, Reactor};
use async_task::{ScheduleInfo, WithInfo};
use parking_lot::{Condvar, Mutex, MutexGuard};
use queues::WorkerRunQueues;
use rustix::time::{ClockId, clock_gettime};
use std::cell::{Cell, OnceCell};
use std::collections::HashMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};
use tokio::runtime::{EnterGuard, Runtime};
use watcher::{MonitorCheckRate, PoolActivity};

/// One poll of a connection's task counts as slow if it takes this long. When a slow task runs again, another thread is
/// woken to poll the sockets meanwhile.
const SLOW_TASK_POLL_US: u64 = 100;
/// The number of task executions after which a worker polls the sockets and checks the run queues that no worker is
/// serving, even if its own queue never empties.
const TASK_RUNS_BETWEEN_SOCKET_POLLS: u64 = 256;
/// How long a stopping server waits for running statements.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The stack size of worker threads, which lets statements nest as deeply as in PostgreSQL.
pub const STACK_BYTES: usize = 16 << 20;

type Runnable = async_task::Runnable<Arc<TaskMetadata>>;

/// A task's metadata, which other threads can read.
struct TaskMetadata {
    id: u64,
    /// Whether the task's last poll took [`SLOW_TASK_POLL_US`] or longer.
    was_last_run_slow: AtomicBool,
    /// The worker slot (one per core, each with a run queue) in which the task last ran.
    last_worker_slot: AtomicUsize,
    monitor: Box<dyn TaskMonitor>,
}

/// The interface through which the pool's monitoring thread checks on a task that is running.
pub(crate) trait TaskMonitor: Send + Sync + 'static {
    /// Called periodically while one poll of the task is taking a long time. The argument is the poll's duration so
    /// far.
    fn on_long_poll(&self, _running_for: Duration) {}

    fn session(&self) -> Option<redoubt_session::SessionHandle> {
        None
    }
}

/// The worker threads of one server. Dropping this waits for the running tasks, then drops the remaining connections.
pub struct Workers(Arc<WorkerPool>);

/// Starts tasks on [`Workers`].
#[derive(Clone)]
pub(crate) struct Spawner(Arc<WorkerPool>);

struct WorkerPool {
    queues: WorkerRunQueues,
    reactor: Arc<Reactor>,
    activity: PoolActivity,
    state: Mutex<PoolState>,
    /// How many more threads may take a worker slot and run tasks. It can be negative after the slot limit is lowered.
    /// Changed only under the pool's mutex.
    available_slots: AtomicIsize,
    /// Whether a thread has just been woken or started to run tasks, and has not checked the run queues yet.
    is_thread_starting: AtomicBool,
    /// Whether the pool is stopping, in which case the stopping thread is waiting on [`WorkerPool::worker_idle`].
    is_stopping: AtomicBool,
    is_stopped: AtomicBool,
    admission: Arc<TransactionAdmissionQueue>,
    /// A one-thread runtime for timers and for sockets to LDAP servers. It is `None` only while the pool is being
    /// dropped.
    timer_runtime: Option<Runtime>,
    /// The condition variable on which the monitoring thread sleeps between its checks.
    monitor_wakeup: Condvar,
    /// Notified when a thread runs out of work.
    worker_idle: Condvar,
}

#[derive(Default)]
#[repr(align(64))]
struct PoolState {
    tasks: HashMap<u64, async_task::Task<(), Arc<TaskMetadata>>>,
    next_id: u64,
    workers: Vec<Arc<Worker>>,
    /// The idle threads, which wait for a worker slot. The last one ran most recently, so its caches are the warmest.
    idle_workers: Vec<(Arc<Worker>, Thread)>,
    /// The thread that holds each worker slot (a permit to run tasks), if any.
    slot_holders: Vec<Option<Arc<Worker>>>,
    /// The worker slots (permits to run tasks) that no thread holds.
    free_slots: Vec<usize>,
    /// The maximum number of threads that may hold a worker slot (permission to run tasks) at once.
    slot_limit: usize,
    check_rate: MonitorCheckRate,
    thread_shortage: shortage::ThreadShortage,
}

/// A worker thread's state, which other threads can read.
#[repr(align(64))]
struct Worker {
    /// The worker slot (one of the per-core permits to run tasks) that the thread holds, or `NO_SLOT`. Changed only
    /// under the pool's mutex.
    slot: AtomicUsize,
    current_run: Mutex<Option<TaskRun>>,
}

#[derive(Clone)]
struct TaskRun {
    task: Arc<TaskMetadata>,
    started_us: u64,
}

thread_local! {
    /// The pool that this thread belongs to, and the thread's state in it.
    static CURRENT_WORKER: OnceCell<(Arc<WorkerPool>, Arc<Worker>)> = const { OnceCell::new() };
    /// The worker slot whose run queue receives the tasks that this thread wakes. It is only set while the thread
    /// dispatches socket events.
    static DISPATCH_TARGET_SLOT: Cell<Option<usize>> = const { Cell::new(None) };
    /// Whether this thread may still hold a worker slot, which is a permit to run tasks. It becomes false once the
    /// running task is known to have lost the permit.
    static MAY_HOLD_WORKER_SLOT: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread is running the only recently active connection. See [`is_only_active_connection`].
    static IS_ONLY_ACTIVE_CONNECTION: Cell<bool> = const { Cell::new(false) };
}

impl Workers {
    /// Starts the pool with `slots` worker slots, which limit how many threads run short tasks at once. Only the
    /// monitoring thread starts now; worker threads start when there is work.
    pub(crate) fn start(slots: usize) -> io::Result<Workers> {
        redoubt_session::set_blocking_hook(|| release_slot_before_blocking(false));
        let reactor = Arc::new(Reactor::new()?);
        let mut timers = tokio::runtime::Builder::new_multi_thread();
        let (slot_holders, free_slots) = (vec![None; slots], (0..slots).rev().collect());
        let pool = Arc::new(WorkerPool {
            queues: WorkerRunQueues::new(slots),
            reactor,
            activity: PoolActivity::default(),
            state: Mutex::new(PoolState {
                slot_holders,
                free_slots,
                slot_limit: slots,
                ..PoolState::default()
            }),
            available_slots: slots.cast_signed().into(),
            is_thread_starting: false.into(),
            is_stopping: false.into(),
            is_stopped: false.into(),
            admission: Arc::default(),
            timer_runtime: Some(timers.worker_threads(1).thread_name("redoubt-timers").enable_all().build()?),
            monitor_wakeup: Condvar::new(),
            worker_idle: Condvar::new(),
        });
        pool.admission.set_worker_slots(slots);
        let watched = pool.clone();
        std::thread::Builder::new()
            .name("redoubt-watcher".into())
            .spawn(move || watched.run_watcher_loop())?;
        Ok(Workers(pool))
    }

    pub(crate) fn spawner(&self) -> Spawner {
        Spawner(self.0.clone())
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let deadline = Instant::now() + STOP_TIMEOUT;
        let is_busy = |state: &mut PoolState| {
            self.0.queues.has_work()
                || state.workers.len()
                    > state.idle_workers.len() + usize::from(self.0.reactor.has_thread_blocked_in_epoll())
        };
        self.0.is_stopping.store(true, SeqCst);
        let mut state = self.0.state.lock();
        self.0.worker_idle.wait_while_until(&mut state, is_busy, deadline);
        // A dropped task is run once more, to drop its future.
        let tasks = std::mem::take(&mut state.tasks);
        MutexGuard::unlocked(&mut state, || drop(tasks));
        self.0.worker_idle.wait_while_until(&mut state, is_busy, deadline);
        self.0.is_stopped.store(true, SeqCst);
        state.idle_workers.iter().for_each(|(_, thread)| thread.unpark());
        self.0.reactor.interrupt();
        self.0.monitor_wakeup.notify_one();
    }
}

impl Spawner {
    /// Sets how many threads may run tasks at once, up to the number that the pool started with.
    pub(crate) fn set_slot_limit(&self, slots: usize) {
        let mut state = self.0.state.lock();
        state.slot_limit = slots.clamp(1, state.slot_holders.len());
        self.0.publish_available_slots(&state);
        self.0.admission.set_worker_slots(slots);
    }

    pub(crate) fn take_contended_run_count(&self) -> u64 {
        self.0.queues.take_contended_run_count()
    }

    /// Lets any thread use tokio's sockets while the guard lives.
    pub(crate) fn enter_tokio_runtime(&self) -> Option<EnterGuard<'_>> {
        self.0.timer_runtime.as_ref().map(Runtime::enter)
    }

    /// Returns the reactor in which the workers wait for sockets.
    pub(crate) fn reactor(&self) -> &Arc<Reactor> {
        &self.0.reactor
    }

    /// Spawns a task.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static, monitor: impl TaskMonitor) {
        let mut state = self.0.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        let (pool, entry) = (self.0.clone(), TaskEntryGuard(self.0.clone(), id));
        let job = Arc::new(TaskMetadata {
            id,
            was_last_run_slow: false.into(),
            last_worker_slot: 0.into(),
            monitor: Box::new(monitor),
        });
        let future = Box::pin(future);
        let (runnable, task) = async_task::Builder::new().metadata(job).spawn(
            |_| async move {
                let _entry = entry;
                future.await;
            },
            WithInfo(move |runnable, info| pool.schedule(runnable, info)),
        );
        state.tasks.insert(id, task);
        self.0.activity.task_count.fetch_add(1, Relaxed);
        drop(state);
        runnable.schedule();
    }
}

/// A guard that removes a task from [`PoolState::tasks`], however the task ends.
struct TaskEntryGuard(Arc<WorkerPool>, u64);

impl Drop for TaskEntryGuard {
    fn drop(&mut self) {
        let task = self.0.state.lock().tasks.remove(&self.1);
        self.0.activity.task_count.fetch_sub(1, Relaxed);
        task.into_iter().for_each(async_task::Task::detach);
    }
}

impl PoolState {
    fn running_tasks(&self) -> impl Iterator<Item = TaskRun> {
        self.workers.iter().filter_map(|worker| worker.current_run.lock().clone())
    }
}

impl WorkerPool {
    fn schedule(self: &Arc<Self>, runnable: Runnable, info: ScheduleInfo) {
        let dispatching_to = DISPATCH_TARGET_SLOT.get();
        self.queues.push(
            dispatching_to.unwrap_or_else(|| runnable.metadata().last_worker_slot.load(Relaxed)),
            runnable,
        );
        // A thread that is dispatching events, or has just run the task, checks the queues next, so no other thread
        // needs waking.
        if dispatching_to.is_none() && !info.woken_while_running {
            self.wake_worker_if_needed(false);
        }
    }

    /// The main loop of a worker thread. The thread starts out holding one of the worker slots, which limit how many
    /// threads run tasks at once.
    fn run_worker_loop(self: &Arc<Self>, worker: &Arc<Worker>) {
        CURRENT_WORKER.with(|own| {
            own.get_or_init(|| (self.clone(), worker.clone()));
        });
        let _context = self.timer_runtime.as_ref().map(Runtime::enter);
        let mut events = Events::default();
        self.is_thread_starting.store(false, SeqCst);
        let mut goes_on = true;
        while goes_on && !self.is_stopped.load(SeqCst) {
            goes_on = match self.slot_if_within_limit(worker) {
                Some(seat) if self.queues.has_work() => {
                    self.run_tasks(worker, seat, &mut events);
                    true
                }
                Some(slot) => {
                    self.wait_for_sockets(slot, &mut events) || self.wait_for_slot(self.state.lock(), worker)
                }
                None => self.acquire_slot(worker),
            };
        }
    }

    fn slot_if_within_limit(&self, worker: &Worker) -> Option<usize> {
        worker.slot().filter(|_| self.available_slots.load(Relaxed) >= 0)
    }

    /// Runs tasks until the queues are empty, the thread loses its worker slot, or it is time to poll the sockets.
    fn run_tasks(self: &Arc<Self>, worker: &Worker, slot: usize, events: &mut Events) {
        let mut time_us = now_us();
        while self.queues.runs_since_socket_poll(slot) < TASK_RUNS_BETWEEN_SOCKET_POLLS {
            let Some(runnable) = self.queues.pop(slot) else { return };
            time_us = self.run_task(worker, slot, runnable, time_us);
            if self.slot_if_within_limit(worker).is_none() {
                return;
            }
        }
        // Take over the queues of free slots. A slot stays free if the limit is low, or if the system cannot start a
        // thread for it.
        self.state.lock().free_slots.iter().for_each(|vacant| self.queues.move_all(*vacant, slot));
        self.poll_sockets(slot, events);
    }

    /// Runs one task, and returns the time at which the run ended.
    fn run_task(self: &Arc<Self>, worker: &Worker, slot: usize, runnable: Runnable, started_us: u64) -> u64 {
        let job = runnable.metadata();
        job.last_worker_slot.store(slot, Relaxed);
        *worker.current_run.lock() = Some(TaskRun { task: job.clone(), started_us });
        self.activity.record_run_start(job.id, started_us);
        self.raise_check_rate(self.activity.needed_check_rate(started_us));
        let (others_wait, is_crowded) =
            (self.queues.has_work(), self.activity.has_concurrent_connections(started_us));
        let for_sockets = is_crowded && job.was_last_run_slow.load(Relaxed);
        self.queues.count_task_run(slot, others_wait);
        if others_wait || for_sockets {
            self.wake_worker_if_needed(for_sockets);
        }
        IS_ONLY_ACTIVE_CONNECTION.set(!others_wait && !is_crowded);
        MAY_HOLD_WORKER_SLOT.set(true);
        if catch_unwind(AssertUnwindSafe(|| runnable.run())).is_err() {
            tracing::error!("a connection has ended in a panic");
        }
        let (turn, end_us) = (worker.current_run.lock().take(), now_us());
        let took_us = end_us.saturating_sub(started_us);
        if let Some(turn) = turn {
            turn.task.was_last_run_slow.store(took_us >= SLOW_TASK_POLL_US, Relaxed);
        }
        self.activity.record_run_end(took_us, end_us);
        end_us
    }

    /// Waits until socket events or queued tasks may need this worker thread. Returns false if another thread is
    /// already waiting, so that this one is not needed.
    fn wait_for_sockets(&self, slot: usize, events: &mut Events) -> bool {
        let may_sleep = || {
            if self.is_stopping.load(SeqCst) {
                let _state = self.state.lock();
                self.worker_idle.notify_all();
            }
            !self.queues.has_work() && !self.is_stopped.load(SeqCst)
        };
        if self.reactor.wait_for_events(events, may_sleep) {
            self.dispatch(slot, events);
            return true;
        }
        // Under load the sleeper is about to wake up, and this thread would be needed again immediately, so poll
        // instead of parking.
        if self.activity.has_concurrent_connections(now_us()) {
            self.poll_sockets(slot, events);
        }
        self.queues.has_work()
    }

    fn poll_sockets(&self, slot: usize, events: &mut Events) {
        self.reactor.poll(events);
        self.dispatch(slot, events);
    }

    fn dispatch(&self, slot: usize, events: &mut Events) {
        self.queues.record_socket_poll(slot);
        DISPATCH_TARGET_SLOT.set(Some(slot));
        self.reactor.dispatch(events);
        DISPATCH_TARGET_SLOT.set(None);
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        // The last owner may be a task of another runtime, where dropping a runtime normally would panic.
        self.timer_runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Called before the running task blocks. Releases this thread's worker slot (its permission to run tasks) if another
/// thread could use it. Otherwise no thread is woken, and the monitoring thread takes the slot away if the wait is
/// long.
fn release_slot_before_blocking(waits_for_socket: bool) {
    if !MAY_HOLD_WORKER_SLOT.get() {
        return;
    }
    CURRENT_WORKER.with(|worker| {
        let Some((pool, worker)) = worker.get() else { return };
        let is_wanted =
            waits_for_socket || pool.queues.has_work() || pool.activity.has_concurrent_connections(now_us());
        if worker.slot().is_none() {
            MAY_HOLD_WORKER_SLOT.set(false);
        } else if is_wanted || pool.reactor.has_thread_blocked_in_epoll() {
            MAY_HOLD_WORKER_SLOT.set(false);
            pool.release_slot(&mut pool.state.lock(), worker);
            pool.wake_worker_if_needed(true);
        }
    });
}

/// Returns the monotonic clock in microseconds, which fits in an atomic and is cheap to compare.
fn now_us() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}

/// Whether this thread is running the only recently active connection, and so has nothing else to do.
pub fn is_only_active_connection() -> bool {
    IS_ONLY_ACTIVE_CONNECTION.get()
}

/// Returns the queue in which sessions wait to begin a transaction under lock contention, for the worker pool that this
/// thread belongs to.
pub(crate) fn current_admission_queue() -> Option<Arc<TransactionAdmissionQueue>> {
    CURRENT_WORKER.with(|worker| Some(worker.get()?.0.admission.clone()))
}

/// Blocks on a future from within a running task. If the future has to wait, the thread gives up its worker slot (its
/// permit to run tasks).
pub(crate) fn block_on_future<T>(future: impl Future<Output = T>) -> T {
    struct UnparkWaker(Thread);
    impl Wake for UnparkWaker {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    // Deep inside a statement there may not be enough stack left for other work.
    IS_ONLY_ACTIVE_CONNECTION.set(false);
    let waker = Waker::from(Arc::new(UnparkWaker(std::thread::current())));
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        release_slot_before_blocking(true);
        std::thread::park();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::socket::Socket;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;
    use std::sync::{Barrier, mpsc};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    impl TaskMonitor for () {}

    const TIMEOUT: Duration = Duration::from_secs(120);

    #[test]
    fn tasks_that_never_yield_do_not_block_others() {
        let workers = Workers::start(1).expect("threads");
        let (all, (done, ended)) = (Arc::new(Barrier::new(8)), mpsc::channel());
        for _ in 0..8 {
            let (all, done) = (all.clone(), done.clone());
            let task = async move {
                // Timers also keep working while the other tasks block their threads.
                tokio::time::sleep(Duration::from_millis(1)).await;
                done.send(all.wait()).expect("the test waits");
            };
            workers.spawner().spawn(task, ());
        }
        for _ in 0..8 {
            ended.recv_timeout(TIMEOUT).expect("all eight run at once");
        }
    }

    #[test]
    fn no_wakeup_is_lost_while_the_slot_limit_changes() {
        let (workers, (done, ended)) = (Workers::start(4).expect("threads"), mpsc::channel());
        let start = |_| {
            let ((ask, mut asked), done) = (tokio::sync::mpsc::unbounded_channel(), done.clone());
            let task = async move {
                while let Some(waits) = asked.recv().await {
                    if waits {
                        release_slot_before_blocking(true);
                    }
                    done.send(()).expect("the test waits");
                }
            };
            workers.spawner().spawn(task, ());
            ask
        };
        let tasks = Vec::from_iter((0..7).map(start));
        for round in 0..2000 {
            workers.spawner().set_slot_limit(1 + round / 3 % 4);
            let asked = &tasks[round % 7..];
            asked.iter().for_each(|ask| ask.send(round % 5 == 1).expect("the task waits"));
            asked.iter().for_each(|_| ended.recv_timeout(TIMEOUT).expect("each has its turn"));
        }
    }

    #[test]
    fn a_task_that_is_always_ready_starves_no_socket() {
        const BYTES: usize = 1 << 20;
        let (workers, is_done) = (Workers::start(1).expect("threads"), Arc::new(AtomicBool::new(false)));
        let seen_done = is_done.clone();
        let busy = std::future::poll_fn(move |context| {
            context.waker().wake_by_ref();
            if seen_done.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        });
        workers.spawner().spawn(busy, ());
        let (mut client, served) = UnixStream::pair().expect("sockets");
        served.set_nonblocking(true).expect("a socket");
        let mut socket = Socket::new(workers.spawner().reactor(), served.into(), false).expect("registered");
        let echo = async move {
            let mut bytes = Vec::new();
            socket.read_to_end(&mut bytes).await.expect("read");
            socket.write_all(&bytes).await.expect("written");
        };
        workers.spawner().spawn(echo, ());
        client
            .set_read_timeout(Some(TIMEOUT))
            .and(client.set_write_timeout(Some(TIMEOUT)))
            .expect("a socket");
        client.write_all(&vec![7; BYTES]).and(client.shutdown(std::net::Shutdown::Write)).expect("sent");
        assert_eq!(client.read_to_end(&mut Vec::new()).expect("received"), BYTES);
        is_done.store(true, SeqCst);
    }

    #[test]
    fn a_panic_ends_one_task_and_a_stop_drops_the_rest() {
        let workers = Workers::start(1).expect("threads");
        let (tell, told) = mpsc::channel();
        workers.spawner().spawn(async { panic!("on purpose") }, ());
        let task = async move {
            tell.send(()).expect("the test waits");
            std::future::pending::<()>().await;
        };
        workers.spawner().spawn(task, ());
        assert_eq!(told.recv_timeout(TIMEOUT), Ok(()));
        drop(workers);
        assert_eq!(told.recv_timeout(TIMEOUT), Err(mpsc::RecvTimeoutError::Disconnected));
    }
}
