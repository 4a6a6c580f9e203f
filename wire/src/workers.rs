//! The threads that serve connections.
//!
//! A connection is a task, and its statements run inside a poll of that task: a *turn*. There are as many *seats* as
//! cores, each with a queue. A seated thread takes turns from its queue, then from the others, and then waits for the sockets
//! itself, so that a short statement is read, run and answered by one thread. A long turn keeps its thread and loses its
//! seat to another one. A watcher sees to that from outside: the running code need not cooperate.
//!
//! No wake-up is lost, because both sides write before they read, in one total order (`SeqCst`). Whoever queues a task then
//! looks for a sleeper or a vacant seat. Whoever becomes the sleeper, arrives, vacates a seat or begins a turn then looks at
//! the queues. Locks are taken in the order: the pool's state, then a thread's turn or a queue.
//!
//! Tokio supplies timers only. Its scheduler cannot take a core from a task that does not offer it.

mod queues;
mod seats;
mod shortage;
mod watcher;

use crate::admission::Admission;
use crate::reactor::{Events, Reactor};
use async_task::{ScheduleInfo, WithInfo};
use parking_lot::{Condvar, Mutex, MutexGuard};
use queues::Queues;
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
use watcher::{Activity, Pace};

/// A turn of this length is worth waking another thread for the sockets meanwhile.
const WORTH_A_THREAD_US: u64 = 100;
/// The sockets and the queues of vacant seats are asked after so many turns in a seat, even if its queue is never empty.
const TURNS_BETWEEN_POLLS: u64 = 256;
/// How long a server that stops waits for running statements.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// Statements nest as deeply as PostgreSQL's do.
pub const STACK_BYTES: usize = 16 << 20;

type Runnable = async_task::Runnable<Arc<Job>>;

/// What is known of a task from outside.
struct Job {
    id: u64,
    /// Its last turn took [`WORTH_A_THREAD_US`] or more.
    was_slow: AtomicBool,
    /// Where it had that turn.
    seat: AtomicUsize,
    lookout: Box<dyn Lookout>,
}

/// The watcher's way to a task that is in a turn.
pub(crate) trait Lookout: Send + Sync + 'static {
    /// Called at most once in a round of the watcher during a long turn, with how long that has lasted.
    fn look_after(&self, _running_for: Duration) {}

    fn session(&self) -> Option<redoubt_session::Lifeline> {
        None
    }
}

/// The threads of one server. Dropping this waits for the turns that run, then drops the connections that are left.
pub struct Workers(Arc<Pool>);

/// Starts tasks on [`Workers`].
#[derive(Clone)]
pub(crate) struct Spawner(Arc<Pool>);

struct Pool {
    queues: Queues,
    reactor: Arc<Reactor>,
    activity: Activity,
    state: Mutex<State>,
    /// How many more threads may have a seat; negative after the limit was lowered. Changed under the mutex.
    room: AtomicIsize,
    /// A thread has been given a seat and has not looked at the queues yet.
    is_arriving: AtomicBool,
    /// Somebody waits for [`Pool::calmed`].
    is_stopping: AtomicBool,
    is_over: AtomicBool,
    admission: Arc<Admission>,
    /// One thread for timers, and for sockets to LDAP servers. None only while the pool is dropped.
    timers: Option<Runtime>,
    /// The watcher sleeps on this.
    pace_changed: Condvar,
    /// A thread has run out of work.
    calmed: Condvar,
}

#[derive(Default)]
#[repr(align(64))]
struct State {
    tasks: HashMap<u64, async_task::Task<(), Arc<Job>>>,
    next_id: u64,
    workers: Vec<Arc<Worker>>,
    /// Threads that wait for a seat; the last is the warmest.
    idle: Vec<(Arc<Worker>, Thread)>,
    /// By seat.
    holders: Vec<Option<Arc<Worker>>>,
    /// The seats without a holder.
    vacant: Vec<usize>,
    /// How many seats may have one.
    seat_limit: usize,
    pace: Pace,
    shortage: shortage::Shortage,
}

/// What is known of a thread from outside.
#[repr(align(64))]
struct Worker {
    /// Changed under the pool's mutex.
    seat: AtomicUsize,
    turn: Mutex<Option<Turn>>,
}

#[derive(Clone)]
struct Turn {
    job: Arc<Job>,
    since_us: u64,
}

thread_local! {
    /// The pool that this thread works for.
    static WORKER: OnceCell<(Arc<Pool>, Arc<Worker>)> = const { OnceCell::new() };
    /// The seat that gets the tasks which this thread wakes, while it dispatches the sockets' events.
    static DISPATCHING_TO: Cell<Option<usize>> = const { Cell::new(None) };
    /// False once the running turn is known to have no seat.
    static MAY_BE_SEATED: Cell<bool> = const { Cell::new(false) };
    /// See [`is_lone_turn`].
    static IS_LONE: Cell<bool> = const { Cell::new(false) };
}

impl Workers {
    /// Starts the watcher. Threads for `seats` turns at once come when there is work.
    pub(crate) fn start(seats: usize) -> io::Result<Workers> {
        redoubt_session::set_blocking_hook(|| leave_seat(false));
        let reactor = Arc::new(Reactor::new()?);
        let mut timers = tokio::runtime::Builder::new_multi_thread();
        let (holders, vacant) = (vec![None; seats], (0..seats).rev().collect());
        let pool = Arc::new(Pool {
            queues: Queues::new(seats),
            reactor,
            activity: Activity::default(),
            state: Mutex::new(State { holders, vacant, seat_limit: seats, ..State::default() }),
            room: seats.cast_signed().into(),
            is_arriving: false.into(),
            is_stopping: false.into(),
            is_over: false.into(),
            admission: Arc::default(),
            timers: Some(timers.worker_threads(1).thread_name("redoubt-timers").enable_all().build()?),
            pace_changed: Condvar::new(),
            calmed: Condvar::new(),
        });
        pool.admission.set_seats(seats);
        let watched = pool.clone();
        std::thread::Builder::new().name("redoubt-watcher".into()).spawn(move || watched.watch())?;
        Ok(Workers(pool))
    }

    pub(crate) fn spawner(&self) -> Spawner {
        Spawner(self.0.clone())
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let deadline = Instant::now() + STOP_LIMIT;
        let is_busy = |state: &mut State| {
            self.0.queues.has_work()
                || state.workers.len() > state.idle.len() + usize::from(self.0.reactor.has_sleeper())
        };
        self.0.is_stopping.store(true, SeqCst);
        let mut state = self.0.state.lock();
        self.0.calmed.wait_while_until(&mut state, is_busy, deadline);
        // A task that is dropped gets one more turn, in which its future is.
        let tasks = std::mem::take(&mut state.tasks);
        MutexGuard::unlocked(&mut state, || drop(tasks));
        self.0.calmed.wait_while_until(&mut state, is_busy, deadline);
        self.0.is_over.store(true, SeqCst);
        state.idle.iter().for_each(|(_, thread)| thread.unpark());
        self.0.reactor.interrupt();
        self.0.pace_changed.notify_one();
    }
}

impl Spawner {
    /// At most as many as at the start.
    pub(crate) fn set_seats(&self, seats: usize) {
        let mut state = self.0.state.lock();
        state.seat_limit = seats.clamp(1, state.holders.len());
        self.0.publish_room(&state);
        self.0.admission.set_seats(seats);
    }

    pub(crate) fn take_queued_turns(&self) -> u64 {
        self.0.queues.take_queued_turns()
    }

    /// Lets any thread use tokio's sockets while the guard lives.
    pub(crate) fn enter(&self) -> Option<EnterGuard<'_>> {
        self.0.timers.as_ref().map(Runtime::enter)
    }

    /// Where the workers wait for sockets.
    pub(crate) fn reactor(&self) -> &Arc<Reactor> {
        &self.0.reactor
    }

    /// Runs a task.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static, lookout: impl Lookout) {
        let mut state = self.0.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        let (pool, entry) = (self.0.clone(), Entry(self.0.clone(), id));
        let job = Arc::new(Job { id, was_slow: false.into(), seat: 0.into(), lookout: Box::new(lookout) });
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

/// A task's entry in [`State::tasks`], which goes however the task ends.
struct Entry(Arc<Pool>, u64);

impl Drop for Entry {
    fn drop(&mut self) {
        let task = self.0.state.lock().tasks.remove(&self.1);
        self.0.activity.task_count.fetch_sub(1, Relaxed);
        task.into_iter().for_each(async_task::Task::detach);
    }
}

impl State {
    fn turns(&self) -> impl Iterator<Item = Turn> {
        self.workers.iter().filter_map(|worker| worker.turn.lock().clone())
    }
}

impl Pool {
    fn schedule(self: &Arc<Self>, runnable: Runnable, info: ScheduleInfo) {
        let dispatching_to = DISPATCHING_TO.get();
        self.queues.push(dispatching_to.unwrap_or_else(|| runnable.metadata().seat.load(Relaxed)), runnable);
        // A thread that dispatches, or has just run the task, looks at the queues next.
        if dispatching_to.is_none() && !info.woken_while_running {
            self.find_help(false);
        }
    }

    /// The life of a thread, which begins with a seat.
    fn work(self: &Arc<Self>, worker: &Arc<Worker>) {
        WORKER.with(|own| {
            own.get_or_init(|| (self.clone(), worker.clone()));
        });
        let _context = self.timers.as_ref().map(Runtime::enter);
        let mut events = Events::default();
        self.is_arriving.store(false, SeqCst);
        let mut goes_on = true;
        while goes_on && !self.is_over.load(SeqCst) {
            goes_on = match self.seat_to_keep(worker) {
                Some(seat) if self.queues.has_work() => {
                    self.take_turns(worker, seat, &mut events);
                    true
                }
                Some(seat) => {
                    self.wait_for_sockets(seat, &mut events) || self.wait_for_seat(self.state.lock(), worker)
                }
                None => self.find_seat(worker),
            };
        }
    }

    fn seat_to_keep(&self, worker: &Worker) -> Option<usize> {
        worker.seat().filter(|_| self.room.load(Relaxed) >= 0)
    }

    /// Until the queues are empty, the seat is lost, or a poll was due.
    fn take_turns(self: &Arc<Self>, worker: &Worker, seat: usize, events: &mut Events) {
        let mut time_us = now_us();
        while self.queues.turns_since_poll(seat) < TURNS_BETWEEN_POLLS {
            let Some(runnable) = self.queues.pop(seat) else { return };
            time_us = self.take_turn(worker, seat, runnable, time_us);
            if self.seat_to_keep(worker).is_none() {
                return;
            }
        }
        // A seat stays vacant if the limit is low, or the system has no thread for it.
        self.state.lock().vacant.iter().for_each(|vacant| self.queues.move_all(*vacant, seat));
        self.poll_sockets(seat, events);
    }

    /// Returns the time of its end.
    fn take_turn(self: &Arc<Self>, worker: &Worker, seat: usize, runnable: Runnable, since_us: u64) -> u64 {
        let job = runnable.metadata();
        job.seat.store(seat, Relaxed);
        *worker.turn.lock() = Some(Turn { job: job.clone(), since_us });
        self.activity.note_begin(job.id, since_us);
        self.quicken(self.activity.pace_of_turns(since_us));
        let (others_wait, is_crowded) = (self.queues.has_work(), self.activity.is_crowded(since_us));
        let for_sockets = is_crowded && job.was_slow.load(Relaxed);
        self.queues.count_turn(seat, others_wait);
        if others_wait || for_sockets {
            self.find_help(for_sockets);
        }
        IS_LONE.set(!others_wait && !is_crowded);
        MAY_BE_SEATED.set(true);
        if catch_unwind(AssertUnwindSafe(|| runnable.run())).is_err() {
            tracing::error!("a connection has ended in a panic");
        }
        let (turn, end_us) = (worker.turn.lock().take(), now_us());
        let took_us = end_us.saturating_sub(since_us);
        if let Some(turn) = turn {
            turn.job.was_slow.store(took_us >= WORTH_A_THREAD_US, Relaxed);
        }
        self.activity.note_end(took_us, end_us);
        end_us
    }

    /// Waits until there may be work. False if another thread waits already, and this one is not needed.
    fn wait_for_sockets(&self, seat: usize, events: &mut Events) -> bool {
        let may_sleep = || {
            if self.is_stopping.load(SeqCst) {
                let _state = self.state.lock();
                self.calmed.notify_all();
            }
            !self.queues.has_work() && !self.is_over.load(SeqCst)
        };
        if self.reactor.sleep(events, may_sleep) {
            self.dispatch(seat, events);
            return true;
        }
        // Under load the sleeper is on its way back, and this thread would be called again at once.
        if self.activity.is_crowded(now_us()) {
            self.poll_sockets(seat, events);
        }
        self.queues.has_work()
    }

    fn poll_sockets(&self, seat: usize, events: &mut Events) {
        self.reactor.poll(events);
        self.dispatch(seat, events);
    }

    fn dispatch(&self, seat: usize, events: &mut Events) {
        self.queues.note_poll(seat);
        DISPATCHING_TO.set(Some(seat));
        self.reactor.dispatch(events);
        DISPATCHING_TO.set(None);
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // The last owner may be a task of another runtime, where a plain drop is refused.
        self.timers.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// The running turn is about to wait. It gives its seat up if somebody has a use for it; if not, nobody is woken, and
/// the watcher takes the seat should the wait be long.
fn leave_seat(waits_for_socket: bool) {
    if !MAY_BE_SEATED.get() {
        return;
    }
    WORKER.with(|worker| {
        let Some((pool, worker)) = worker.get() else { return };
        let is_wanted = waits_for_socket || pool.queues.has_work() || pool.activity.is_crowded(now_us());
        if worker.seat().is_none() {
            MAY_BE_SEATED.set(false);
        } else if is_wanted || pool.reactor.has_sleeper() {
            MAY_BE_SEATED.set(false);
            pool.unseat(&mut pool.state.lock(), worker);
            pool.find_help(true);
        }
    });
}

/// The monotonic clock as a number, which fits an atomic and is cheap to compare.
fn now_us() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}

/// Whether this thread runs the turn of the only connection that has had any lately, so that it has nothing else to do.
pub fn is_lone_turn() -> bool {
    IS_LONE.get()
}

/// The queue for transactions of the pool that this thread works for.
pub(crate) fn admission() -> Option<Arc<Admission>> {
    WORKER.with(|worker| Some(worker.get()?.0.admission.clone()))
}

/// Completes a future in the middle of a turn. The seat is given up only if the future has to wait.
pub(crate) fn wait_for<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    // In the depth of a statement there may be no stack for other work.
    IS_LONE.set(false);
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        leave_seat(true);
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

    impl Lookout for () {}

    const PATIENCE: Duration = Duration::from_secs(120);

    #[test]
    fn turns_that_never_yield_stop_nobody() {
        let workers = Workers::start(1).expect("threads");
        let (all, (done, ended)) = (Arc::new(Barrier::new(8)), mpsc::channel());
        for _ in 0..8 {
            let (all, done) = (all.clone(), done.clone());
            let task = async move {
                // Timers are served too while the others hold their threads.
                tokio::time::sleep(Duration::from_millis(1)).await;
                done.send(all.wait()).expect("the test waits");
            };
            workers.spawner().spawn(task, ());
        }
        for _ in 0..8 {
            ended.recv_timeout(PATIENCE).expect("all eight run at once");
        }
    }

    #[test]
    fn no_wake_up_is_lost_while_seats_come_and_go() {
        let (workers, (done, ended)) = (Workers::start(4).expect("threads"), mpsc::channel());
        let start = |_| {
            let ((ask, mut asked), done) = (tokio::sync::mpsc::unbounded_channel(), done.clone());
            let task = async move {
                while let Some(waits) = asked.recv().await {
                    if waits {
                        leave_seat(true);
                    }
                    done.send(()).expect("the test waits");
                }
            };
            workers.spawner().spawn(task, ());
            ask
        };
        let tasks = Vec::from_iter((0..7).map(start));
        for round in 0..2000 {
            workers.spawner().set_seats(1 + round / 3 % 4);
            let asked = &tasks[round % 7..];
            asked.iter().for_each(|ask| ask.send(round % 5 == 1).expect("the task waits"));
            asked.iter().for_each(|_| ended.recv_timeout(PATIENCE).expect("each has its turn"));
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
            .set_read_timeout(Some(PATIENCE))
            .and(client.set_write_timeout(Some(PATIENCE)))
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
        assert_eq!(told.recv_timeout(PATIENCE), Ok(()));
        drop(workers);
        assert_eq!(told.recv_timeout(PATIENCE), Err(mpsc::RecvTimeoutError::Disconnected));
    }
}
