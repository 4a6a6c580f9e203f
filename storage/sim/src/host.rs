//! A simulated host: one disk that loses unflushed writes in a crash, and one shard of real storage nodes on it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_io::Storage;
use redoubt_node::log::error::LogError;
use redoubt_node::{
    OutboundTransport, PageJobPool, Shard, ShardError, ShardHandle, ShardIdentity, ShardOptions,
};
use redoubt_protocol::{CATCH_UP_TICK_MS, Message, NodeId, SegmentId, SenderId};

#[cfg(feature = "injected-bugs")]
use redoubt_protocol::InjectedBug;

use crate::disk::SimDisk;
use crate::party::Endpoint;

/// Virtual time stands still while a host runs, so a host that exceeds this many polls is in an endless loop.
const MAX_POLLS_WITHOUT_BLOCKING: u32 = 100_000;

/// The messages that a host's nodes have queued for sending, in order.
type Outbox = Rc<RefCell<Vec<(SenderId, Message)>>>;

type StartupFuture = Pin<Box<dyn Future<Output = Result<Shard<SimDisk>, ExitReason>>>>;
type ShardFuture = Pin<Box<dyn Future<Output = Result<(), ShardError>>>>;

/// An `OutboundTransport` that queues the nodes' messages in the outbox and maps peer nodes to their hosts.
struct OutboxSender {
    outbox: Outbox,
    nodes_by_host: Rc<Vec<Vec<NodeId>>>,
    disconnected_hosts: Rc<RefCell<BTreeSet<usize>>>,
}

impl OutboundTransport for OutboxSender {
    fn deliver(&self, to: SenderId, messages: &mut Vec<Message>) {
        self.outbox.borrow_mut().extend(messages.drain(..).map(|message| (to, message)));
    }

    fn has_remote_peers(&self) -> bool {
        self.nodes_by_host.len() > 1
    }

    fn peer_connection(&self, node: NodeId, _: redoubt_page::PgId) -> Option<SenderId> {
        // The simulated network decides whether messages actually arrive.
        self.nodes_by_host
            .iter()
            .position(|nodes| nodes.contains(&node))
            .filter(|host| !self.disconnected_hosts.borrow().contains(host))
            .map(|host| Endpoint::Host(host).to_sender_id())
    }
}

/// A waker that only sets a flag.
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

enum ProcessState {
    /// No process is running.
    Down,
    /// The process is starting up and reading its disk.
    Starting(StartupFuture),
    /// The process is serving requests.
    Running(ShardFuture),
}

/// The reason why a host's process exited on its own.
#[derive(Debug)]
pub enum ExitReason {
    /// The process hit a fatal error or could not start.
    Failed(ShardError),
    /// The disk is empty, and has no space for the files of a new shard.
    NoSpaceForNewShard,
    /// The process stopped without being asked to.
    Stopped,
}

impl From<ShardError> for ExitReason {
    fn from(error: ShardError) -> Self {
        Self::Failed(error)
    }
}

/// A simulated host with one disk and at most one process, which runs a shard of storage nodes.
pub struct Host {
    /// The storage underlying the host's disk.
    pub storage: CrashSimStorage,
    disk: Rc<SimDisk>,
    /// The nodes of the shard.
    pub nodes: Vec<NodeId>,
    /// The nodes of every host, including this one.
    nodes_by_host: Rc<Vec<Vec<NodeId>>>,
    /// The hosts to which this one knows that it has no connection.
    disconnected_hosts: Rc<RefCell<BTreeSet<usize>>>,
    /// The segments that this host has been asked to create.
    requested_segments: RefCell<BTreeSet<SegmentId>>,
    options: ShardOptions,
    process: ProcessState,
    handle: ShardHandle,
    /// The time since the process started, by the host's own clock.
    process_uptime: Duration,
    /// The time of the shard's next requested tick.
    next_tick_at: Duration,
    page_job_pool: PageJobPool,
    outbox: Outbox,
    wake_flag: Arc<WakeFlag>,
    #[cfg(feature = "injected-bugs")]
    injected_bug: InjectedBug,
}

impl Host {
    /// Creates a host with an empty disk.
    pub fn new(disk: SimDisk, at: usize, nodes_by_host: Rc<Vec<Vec<NodeId>>>, options: ShardOptions) -> Host {
        let nodes = nodes_by_host[at].clone();
        Host {
            nodes_by_host,
            storage: disk.inner().clone(),
            disk: Rc::new(disk),
            nodes,
            disconnected_hosts: Rc::default(),
            requested_segments: RefCell::default(),
            options,
            process: ProcessState::Down,
            handle: ShardHandle::new(),
            process_uptime: Duration::ZERO,
            next_tick_at: Duration::ZERO,
            page_job_pool: PageJobPool::default(),
            outbox: Outbox::default(),
            wake_flag: Arc::new(WakeFlag(AtomicBool::new(false))),
            #[cfg(feature = "injected-bugs")]
            injected_bug: InjectedBug::None,
        }
    }

    /// Returns the shard's options.
    pub fn options(&self) -> ShardOptions {
        self.options
    }

    /// Returns the host's simulated disk.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Injects a bug into every segment, starting with the next start of the process.
    #[cfg(feature = "injected-bugs")]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.injected_bug = bug;
    }

    /// Whether the process is starting or serving.
    pub fn is_up(&self) -> bool {
        !matches!(self.process, ProcessState::Down)
    }

    /// Whether the process is serving.
    pub fn is_running(&self) -> bool {
        matches!(self.process, ProcessState::Running(_))
    }

    /// Starts the process. If the disk is empty, it creates the shard with IDs derived from `log_id`.
    pub fn start(&mut self, log_id: u64, offloads_page_work: bool) {
        assert!(!self.is_up(), "a host has one process");
        self.page_job_pool = PageJobPool::for_threads(1 + usize::from(offloads_page_work)).swap_remove(0);
        self.handle = ShardHandle::with_shared_page_work(self.page_job_pool.clone());
        (self.process_uptime, self.next_tick_at) = (Duration::ZERO, Duration::ZERO);
        self.outbox = Outbox::default();
        self.wake_flag = Arc::new(WakeFlag(AtomicBool::new(true)));
        let (disk, options, handle) = (Rc::clone(&self.disk), self.options, self.handle.clone());
        let outbound = Box::new(OutboxSender {
            outbox: Rc::clone(&self.outbox),
            nodes_by_host: Rc::clone(&self.nodes_by_host),
            disconnected_hosts: Rc::clone(&self.disconnected_hosts),
        });
        let nodes = self.nodes.iter().zip(1..).map(|(node, n)| (*node, log_id ^ n)).collect();
        // In most runs, nodes that share a log also share page stores, two nodes per store.
        let store_count = if log_id.is_multiple_of(4) { self.nodes.len() } else { self.nodes.len().min(3) };
        let identity = ShardIdentity { log_id, log_chunk_bytes: options.chunk_bytes, nodes, store_count };
        self.process = ProcessState::Starting(Box::pin(async move {
            match ShardIdentity::read(&*disk).await? {
                Some(_) => Ok(Shard::open(disk, options, handle, outbound).await?),
                None => {
                    // Remove the files of an earlier attempt that crashed before writing the shard's identity.
                    for name in disk.list_names().await.map_err(ShardError::from)? {
                        disk.remove(&name).await.map_err(ShardError::from)?;
                    }
                    Shard::create(disk, identity, options, handle, outbound).await.map_err(
                        |error| match error {
                            ShardError::Log(LogError::Full) => ExitReason::NoSpaceForNewShard,
                            error => error.into(),
                        },
                    )
                }
            }
        }));
    }

    /// Kills the process immediately. `seed` determines which unflushed writes survive.
    pub fn kill(&mut self, seed: u64) {
        self.process = ProcessState::Down;
        self.storage.kill(seed);
        self.storage.pause_flushes();
    }

    /// Sets whether the process believes that it has a connection to another host.
    pub fn set_connected(&self, host: usize, is_connected: bool) {
        let mut disconnected = self.disconnected_hosts.borrow_mut();
        disconnected.remove(&host);
        disconnected.extend((!is_connected).then_some(host));
    }

    /// Delivers a message to the process.
    pub fn deliver(&self, from: SenderId, message: Message) {
        if let Message::CreateSegment(create) = &message {
            self.requested_segments.borrow_mut().insert(create.to.segment);
        }
        self.handle.send(from, message);
    }

    /// Returns the segments that this host has been asked to create. A replacement segment is among them before the
    /// metadata lists it.
    pub fn requested_segments(&self) -> BTreeSet<SegmentId> {
        self.requested_segments.borrow().clone()
    }

    /// Returns the nodes of every host.
    pub fn nodes_by_host(&self) -> Rc<Vec<Vec<NodeId>>> {
        Rc::clone(&self.nodes_by_host)
    }

    /// Returns the time since the process started, by the host's own clock.
    pub fn clock(&self) -> Duration {
        self.process_uptime
    }

    /// Advances the host's clock by one step. The clock also advances while the process is paused.
    pub fn advance_clock(&mut self) {
        self.process_uptime += Duration::from_millis(CATCH_UP_TICK_MS);
    }

    /// Ticks the shard if its next tick is due, as the real server's clock thread does.
    pub fn tick(&mut self) {
        if self.process_uptime >= self.next_tick_at {
            self.next_tick_at = self.handle.tick(self.process_uptime, Duration::default);
        }
    }

    /// Returns the number of flushes and control file writes that have started but not completed.
    pub fn pending_flushes(&self) -> usize {
        self.storage.paused_flush_count()
    }

    /// Whether any flushes or page jobs are pending.
    pub fn has_pending_work(&self) -> bool {
        self.pending_flushes() + self.page_job_pool.waiting_job_count() > 0
    }

    /// Completes the simulated host's pending flushes and background page jobs. Any that its process starts afterwards
    /// stay pending until the next call.
    pub fn complete_pending_work(&self) {
        while self.page_job_pool.run_next_job().is_some() {}
        self.storage.resume_flushes();
        self.storage.pause_flushes();
    }

    /// Returns the nodes' counters, such as recycled chunks and detected damage.
    pub fn counters(&self) -> redoubt_node::ShardCounters {
        self.handle.counters()
    }

    /// Runs the process until it blocks, and returns the messages that it sent.
    ///
    /// # Errors
    /// The second result is an error if the process has exited.
    pub fn run_until_blocked(&mut self) -> (Vec<(SenderId, Message)>, Result<(), ExitReason>) {
        let waker = Waker::from(Arc::clone(&self.wake_flag));
        let mut context = Context::from_waker(&waker);
        let mut result = Ok(());
        self.wake_flag.0.store(true, Ordering::Relaxed);
        let mut poll_count = 0;
        while self.wake_flag.0.swap(false, Ordering::Relaxed) {
            poll_count += 1;
            assert!(poll_count < MAX_POLLS_WITHOUT_BLOCKING, "the host spins without waiting for anything");
            match &mut self.process {
                ProcessState::Down => break,
                ProcessState::Starting(opening) => match opening.as_mut().poll(&mut context) {
                    Poll::Pending => {}
                    Poll::Ready(Ok(shard)) => {
                        #[cfg(feature = "injected-bugs")]
                        shard.inject_bug(self.injected_bug);
                        self.process = ProcessState::Running(Box::pin(shard.run()));
                        self.wake_flag.0.store(true, Ordering::Relaxed);
                    }
                    Poll::Ready(Err(reason)) => {
                        self.process = ProcessState::Down;
                        result = Err(reason);
                    }
                },
                ProcessState::Running(running) => {
                    if let Poll::Ready(ended) = running.as_mut().poll(&mut context) {
                        self.process = ProcessState::Down;
                        result = Err(ended.map_or_else(ExitReason::Failed, |()| ExitReason::Stopped));
                    }
                }
            }
        }
        (std::mem::take(&mut *self.outbox.borrow_mut()), result)
    }
}
