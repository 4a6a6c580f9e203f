//! The threads that serve connections.
//!
//! A connection is a task, and its statements run inside a poll of that task: a *turn*. There are as many *seats* as
//! cores. A seated thread takes turns from one queue and, when that is empty, waits for the sockets itself, so that a
//! short statement is read, run and answered by one thread. A turn that lasts longer than [`SLICE`] keeps its thread
//! and loses its seat to another one. A watcher sees to that from outside: the running code need not cooperate.
//!
//! Tokio supplies sockets and timers only. Its scheduler cannot take a core from a task that does not offer it.

mod shortage;

use crate::admission::Admission;
use async_task::{ScheduleInfo, WithInfo};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::cell::{Cell, OnceCell};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};
use tokio::runtime::{EnterGuard, Runtime};

/// How long a turn may keep its seat.
const SLICE: Duration = Duration::from_millis(1);
/// How often the watcher looks while all turns are short. Each look interrupts a statement.
const CALM_LOOK: Duration = Duration::from_millis(4);
/// How long after a long turn it looks every [`SLICE`].
const ALERT: Duration = Duration::from_secs(1);
/// How often long turns are looked after, and how long the server counts as busy after a turn has begun.
const ROUND: Duration = Duration::from_millis(20);
/// So many threads are looked after in one round, so that thousands of waiting ones cost no more.
const THREADS_PER_ROUND: usize = 128;
/// A turn of this length is worth waking another thread for the sockets meanwhile.
const WORTH_A_THREAD: Duration = Duration::from_micros(100);
/// The sockets are asked after so many turns, even if the queue is never empty.
const TURNS_BETWEEN_POLLS: u32 = 256;
/// A thread that has had no seat for so long ends.
const IDLE_LIMIT: Duration = Duration::from_secs(10);
/// How long a server that stops waits for running statements.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// Statements nest as deeply as PostgreSQL's do.
pub const STACK_BYTES: usize = 16 << 20;

type Runnable = async_task::Runnable<Arc<Job>>;

/// What is known of a task from outside.
struct Job {
    id: u64,
    /// Its last turn took [`WORTH_A_THREAD`] or more.
    was_slow: AtomicBool,
    lookout: Box<dyn Lookout>,
}

/// The watcher's way to a task that is in a turn.
pub(crate) trait Lookout: Send + Sync + 'static {
    /// Called at most every [`ROUND`] during a long turn, with how long that has lasted.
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
    state: Mutex<State>,
    admission: Arc<Admission>,
    /// Sockets and timers. None only while the pool is dropped.
    reactor: Option<Runtime>,
    /// The watcher sleeps on this.
    pace_changed: Condvar,
    /// A thread has run out of work.
    calmed: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Runnable>,
    tasks: HashMap<u64, async_task::Task<(), Arc<Job>>>,
    next_id: u64,
    /// One for each thread, by its number.
    slots: Vec<Slot>,
    /// Numbers of threads that have ended.
    vacant: Vec<usize>,
    /// Threads that wait for a seat; the last is the warmest.
    idle: Vec<(usize, Thread)>,
    seats: usize,
    /// Numbers of the threads that have one.
    seated: Vec<usize>,
    /// Turns that began while others waited.
    queued_turns: u64,
    /// A thread has been given a seat and has not looked at the queue yet.
    arriving: bool,
    /// A thread waits for the sockets.
    polling: bool,
    /// Ends that wait; taken by who uses it.
    poller: Option<Waker>,
    turns_since_poll: u32,
    /// Whose turn began last, and when.
    last_turn: Option<(u64, Instant)>,
    /// When a turn last followed that of another task.
    last_change: Option<Instant>,
    /// When a turn of a [`SLICE`] or more last ended.
    last_long_turn: Option<Instant>,
    pace: Pace,
    shortage: shortage::Shortage,
    over: bool,
}

#[derive(Default)]
struct Slot {
    seated: bool,
    turn: Option<(Arc<Job>, Instant)>,
}

/// How often the watcher looks.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Pace {
    /// Nothing runs.
    #[default]
    Never,
    /// Nobody can be held up: there is one connection, or what runs has no seat.
    EveryRound,
    /// No turn has been long lately.
    Calm,
    EverySlice,
}

/// How to get a thread to look at the queue. Decided under the lock, done outside of it.
#[must_use]
enum Call {
    Poller(Waker),
    Idle(Thread),
    New(usize),
}

thread_local! {
    /// The pool that this thread works for, and its number there.
    static WORKER: OnceCell<(Arc<Pool>, usize)> = const { OnceCell::new() };
    /// False once the running turn is known to have no seat.
    static MAY_BE_SEATED: Cell<bool> = const { Cell::new(false) };
    /// See [`is_lone_turn`].
    static IS_LONE: Cell<bool> = const { Cell::new(false) };
}

impl Workers {
    /// Starts the watcher. Threads for `seats` turns at once come when there is work.
    pub(crate) fn start(seats: usize) -> io::Result<Workers> {
        redoubt_session::set_blocking_hook(|| leave_seat(false));
        let reactor = Some(tokio::runtime::Builder::new_current_thread().enable_all().build()?);
        let (pace_changed, calmed) = (Condvar::new(), Condvar::new());
        let pool = Arc::new(Pool {
            state: Mutex::new(State { seats, ..State::default() }),
            admission: Arc::default(),
            reactor,
            pace_changed,
            calmed,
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
        let is_busy = |state: &mut State| !state.queue.is_empty() || state.turns().next().is_some();
        let mut state = self.0.state.lock();
        self.0.calmed.wait_while_until(&mut state, is_busy, deadline);
        // A task that is dropped gets one more turn, in which its future is.
        let tasks = std::mem::take(&mut state.tasks);
        MutexGuard::unlocked(&mut state, || drop(tasks));
        self.0.calmed.wait_while_until(&mut state, is_busy, deadline);
        state.over = true;
        state.idle.iter().for_each(|(_, thread)| thread.unpark());
        if let Some(poller) = state.poller.take() {
            poller.wake();
        }
        self.0.pace_changed.notify_one();
    }
}

impl Spawner {
    pub(crate) fn set_seats(&self, seats: usize) {
        self.0.state.lock().seats = seats.max(1);
        self.0.admission.set_seats(seats);
    }

    pub(crate) fn take_queued_turns(&self) -> u64 {
        std::mem::take(&mut self.0.state.lock().queued_turns)
    }

    /// Sockets that are made while the guard lives are the workers' to wait for.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.0.reactor().enter()
    }

    /// Runs a task.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static, lookout: impl Lookout) {
        let mut state = self.0.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        let (pool, entry) = (self.0.clone(), Entry(self.0.clone(), id));
        let job = Arc::new(Job { id, was_slow: AtomicBool::new(false), lookout: Box::new(lookout) });
        let future = Box::pin(future);
        let (runnable, task) = async_task::Builder::new().metadata(job).spawn(
            |_| async move {
                let _entry = entry;
                future.await;
            },
            WithInfo(move |runnable, info| pool.schedule(runnable, info)),
        );
        state.tasks.insert(id, task);
        drop(state);
        runnable.schedule();
    }
}

/// A task's entry in [`State::tasks`], which goes however the task ends.
struct Entry(Arc<Pool>, u64);

impl Drop for Entry {
    fn drop(&mut self) {
        let task = self.0.state.lock().tasks.remove(&self.1);
        task.into_iter().for_each(async_task::Task::detach);
    }
}

impl State {
    fn turns(&self) -> impl Iterator<Item = &(Arc<Job>, Instant)> {
        self.slots.iter().filter_map(|slot| slot.turn.as_ref())
    }

    fn set_seated(&mut self, number: usize, seated: bool) {
        match (std::mem::replace(&mut self.slots[number].seated, seated), seated) {
            (false, true) => self.seated.push(number),
            (true, false) => self.seated.retain(|other| *other != number),
            _ => {}
        }
    }

    /// Whether several connections have had turns lately.
    fn is_crowded(&self, now: Instant) -> bool {
        self.tasks.len() > 1 && self.last_change.is_some_and(|at| now - at < ROUND)
    }

    fn pace_of_turns(&self, now: Instant) -> Pace {
        match self.last_long_turn {
            _ if self.tasks.len() <= 1 => Pace::EveryRound,
            Some(at) if now - at < ALERT => Pace::EverySlice,
            _ => Pace::Calm,
        }
    }
}

impl Pool {
    fn reactor(&self) -> &Runtime {
        self.reactor.as_ref().expect("the pool is not being dropped")
    }

    fn schedule(self: &Arc<Self>, runnable: Runnable, info: ScheduleInfo) {
        let mut state = self.state.lock();
        state.queue.push_back(runnable);
        // The thread that has just run it looks at the queue next.
        let call = if info.woken_while_running { None } else { self.find_help(&mut state, false) };
        drop(state);
        self.call(call);
    }

    /// Finds a thread for the queue if something is in it, or else for the sockets if `for_sockets`.
    fn find_help(&self, state: &mut State, for_sockets: bool) -> Option<Call> {
        let has_work = !state.queue.is_empty();
        if state.polling {
            return state.poller.take_if(|_| has_work).map(Call::Poller);
        }
        if !(has_work || for_sockets) || state.arriving || state.seated.len() >= state.seats {
            return None;
        }
        let (number, call) = match state.idle.pop() {
            Some((number, thread)) => (number, Call::Idle(thread)),
            None => {
                let number = state.vacant.pop().unwrap_or(state.slots.len());
                state.slots.resize_with(state.slots.len().max(number + 1), Slot::default);
                (number, Call::New(number))
            }
        };
        state.set_seated(number, true);
        state.arriving = true;
        Some(call)
    }

    fn call(self: &Arc<Self>, call: Option<Call>) {
        match call {
            None => {}
            Some(Call::Poller(waker)) => waker.wake(),
            Some(Call::Idle(thread)) => thread.unpark(),
            Some(Call::New(number)) => {
                let pool = self.clone();
                let thread = std::thread::Builder::new().name("redoubt-session".into());
                if let Err(error) = thread.stack_size(STACK_BYTES).spawn(move || pool.work(number)) {
                    let mut state = self.state.lock();
                    state.shortage.note_refusal(&error);
                    state.set_seated(number, false);
                    state.vacant.push(number);
                    state.arriving = false;
                    // The watcher tries again.
                    self.quicken(&mut state, Pace::EveryRound);
                }
            }
        }
    }

    fn quicken(&self, state: &mut State, pace: Pace) {
        if state.pace < pace {
            state.pace = pace;
            self.pace_changed.notify_one();
        }
    }

    /// The life of a thread, which begins with a seat.
    fn work(self: &Arc<Self>, number: usize) {
        WORKER.with(|worker| {
            worker.get_or_init(|| (self.clone(), number));
        });
        let _context = self.reactor().enter();
        let mut state = self.state.lock();
        state.arriving = false;
        while !state.over {
            if state.seated.len() != state.seats {
                let has_room = state.seated.len() < state.seats;
                state.set_seated(number, has_room);
            }
            let seated = state.slots[number].seated;
            let poll_is_due = state.queue.is_empty() || state.turns_since_poll >= TURNS_BETWEEN_POLLS;
            if seated && poll_is_due && !state.polling {
                self.poll_sockets(&mut state);
            } else if seated && let Some(runnable) = state.queue.pop_front() {
                self.take_turn(&mut state, number, runnable);
            } else if !self.wait_for_seat(&mut state, number) {
                break;
            }
        }
    }

    fn take_turn(self: &Arc<Self>, state: &mut MutexGuard<'_, State>, number: usize, runnable: Runnable) {
        let (job, now) = (runnable.metadata().clone(), Instant::now());
        if state.last_turn.replace((job.id, now)).is_some_and(|(id, _)| id != job.id) {
            state.last_change = Some(now);
        }
        let for_sockets = job.was_slow.load(Ordering::Relaxed) && state.is_crowded(now);
        IS_LONE.set(state.queue.is_empty() && !state.is_crowded(now));
        let call = self.find_help(state, for_sockets);
        state.slots[number].turn = Some((job, now));
        state.queued_turns += u64::from(!state.queue.is_empty());
        state.turns_since_poll = state.turns_since_poll.saturating_add(1);
        let pace = state.pace_of_turns(now);
        self.quicken(state, pace);
        let took = MutexGuard::unlocked(state, || {
            self.call(call);
            MAY_BE_SEATED.set(true);
            if catch_unwind(AssertUnwindSafe(|| runnable.run())).is_err() {
                tracing::error!("a connection has ended in a panic");
            }
            now.elapsed()
        });
        if let Some((job, _)) = state.slots[number].turn.take() {
            job.was_slow.store(took >= WORTH_A_THREAD, Ordering::Relaxed);
        }
        if took >= SLICE {
            state.last_long_turn = Some(now + took);
        }
    }

    /// Lets sockets and timers wake their tasks, until there is one in the queue.
    fn poll_sockets(&self, state: &mut MutexGuard<'_, State>) {
        let has_work = !state.queue.is_empty();
        let work_arrives = std::future::poll_fn(|context| {
            let mut state = self.state.lock();
            if state.over || !state.queue.is_empty() {
                return Poll::Ready(());
            }
            state.poller = Some(context.waker().clone());
            Poll::Pending
        });
        state.polling = true;
        self.calmed.notify_all();
        MutexGuard::unlocked(state, || match has_work {
            true => self.reactor().block_on(tokio::task::yield_now()),
            false => self.reactor().block_on(work_arrives),
        });
        (state.polling, state.poller, state.turns_since_poll) = (false, None, 0);
    }

    /// Sleeps until the thread is given a seat; false if it is to end instead.
    fn wait_for_seat(self: &Arc<Self>, state: &mut MutexGuard<'_, State>, number: usize) -> bool {
        state.set_seated(number, false);
        let mut call = self.find_help(state, false);
        state.idle.push((number, std::thread::current()));
        self.calmed.notify_all();
        let since = Instant::now();
        loop {
            MutexGuard::unlocked(state, || {
                self.call(call.take());
                std::thread::park_timeout(IDLE_LIMIT);
            });
            if state.slots[number].seated {
                state.arriving = false;
                return true;
            }
            if state.over || since.elapsed() >= IDLE_LIMIT {
                state.idle.retain(|(other, _)| *other != number);
                state.vacant.push(number);
                return false;
            }
        }
    }

    /// The watcher: takes the seats of long turns, and looks after those.
    fn watch(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let (mut long, mut last_round, mut first) = (Vec::new(), Instant::now(), 0);
        while !state.over {
            match state.pace {
                Pace::Never => self.pace_changed.wait(&mut state),
                Pace::EveryRound => _ = self.pace_changed.wait_for(&mut state, ROUND),
                Pace::Calm => _ = self.pace_changed.wait_for(&mut state, CALM_LOOK),
                Pace::EverySlice => _ = self.pace_changed.wait_for(&mut state, SLICE),
            }
            let (now, before) = (Instant::now(), state.seated.len());
            for place in (0..before).rev() {
                let number = state.seated[place];
                if state.slots[number].turn.as_ref().is_some_and(|(_, since)| now - *since >= SLICE) {
                    state.set_seated(number, false);
                }
            }
            if now - last_round >= ROUND {
                last_round = now;
                // The slots of threads that are idle or have ended do not count.
                let mut slots = state.slots[first..].iter();
                let turns = slots.by_ref().flat_map(|slot| &slot.turn).take(THREADS_PER_ROUND);
                long.extend(turns.filter(|(_, since)| now - *since >= SLICE).cloned());
                first = if slots.as_slice().is_empty() { 0 } else { state.slots.len() - slots.len() };
            }
            state.pace = match state.last_turn {
                Some((_, at)) if now - at < ROUND => state.pace_of_turns(now),
                _ if state.turns().next().is_some() => Pace::EveryRound,
                _ => Pace::Never,
            };
            let for_sockets = !state.over && (state.seated.len() < before || state.seated.is_empty());
            let call = self.find_help(&mut state, for_sockets);
            MutexGuard::unlocked(&mut state, || {
                self.call(call);
                long.drain(..).for_each(|(job, since)| job.lookout.look_after(now - since));
            });
            self.relieve_shortage(&mut state);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // The last owner may be a task of another runtime, where a plain drop is refused.
        self.reactor.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// The running turn is about to wait. It gives its seat up if somebody has a use for it; if not, nobody is woken, and
/// the watcher takes the seat should the wait be long.
fn leave_seat(waits_for_socket: bool) {
    if !MAY_BE_SEATED.get() {
        return;
    }
    WORKER.with(|worker| {
        let Some((pool, number)) = worker.get() else { return };
        let mut state = pool.state.lock();
        let is_seated = state.slots[*number].seated;
        let is_wanted = waits_for_socket || !state.queue.is_empty() || state.is_crowded(Instant::now());
        if is_wanted || state.polling || !is_seated {
            MAY_BE_SEATED.set(false);
            state.set_seated(*number, false);
            let call = pool.find_help(&mut state, is_seated);
            drop(state);
            pool.call(call);
        }
    });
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
    use std::sync::{Barrier, mpsc};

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
                tokio::time::sleep(SLICE).await;
                done.send(all.wait()).expect("the test waits");
            };
            workers.spawner().spawn(task, ());
        }
        for _ in 0..8 {
            ended.recv_timeout(PATIENCE).expect("all eight run at once");
        }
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
