//! A host: one disk that forgets, and the storage nodes of one shard on it, the real ones.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use redoubt_io::Storage;
use redoubt_io::forgetting::ForgettingStorage;
use redoubt_node::{Outbound, PageWork, Shard, ShardError, ShardHandle, ShardIdentity, ShardOptions};
use redoubt_protocol::{CATCH_UP_TICK_MS, Message, NodeId, Origin};

#[cfg(feature = "planted-bugs")]
use redoubt_protocol::Planted;

use crate::disk::SimDisk;
use crate::party::Party;

/// Messages that a host's nodes have to send, in order.
type Outbox = Rc<RefCell<Vec<(Origin, Message)>>>;

type Opening = Pin<Box<dyn Future<Output = Result<Shard<SimDisk>, ShardError>>>>;
type Running = Pin<Box<dyn Future<Output = Result<(), ShardError>>>>;

/// Puts aside what the nodes send, and knows where the others are.
struct IntoOutbox {
    outbox: Outbox,
    hosts: Rc<Vec<Vec<NodeId>>>,
}

impl Outbound for IntoOutbox {
    fn deliver(&self, to: Origin, messages: &mut Vec<Message>) {
        self.outbox.borrow_mut().extend(messages.drain(..).map(|message| (to, message)));
    }

    fn has_remote_peers(&self) -> bool {
        self.hosts.len() > 1
    }

    fn peer(&self, node: NodeId, _: redoubt_page::PgId) -> Option<Origin> {
        // Whether anything arrives there is the network's matter.
        self.hosts.iter().position(|nodes| nodes.contains(&node)).map(|host| Party::Host(host).origin())
    }
}

/// Remembers that something was woken.
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

enum Process {
    /// There is none.
    Down,
    /// It reads its disk.
    Opening(Opening),
    /// It serves. The shard is kept for its counters.
    Running(Running),
}

/// Why a host's process ended by itself.
#[derive(Debug)]
pub enum Ended {
    /// The process met a failure that it must not outlive, or could not start.
    Failed(ShardError),
    /// It stopped, as nobody asked it to.
    Stopped,
}

/// See the module.
pub struct Host {
    /// The disk.
    pub storage: ForgettingStorage,
    disk: Rc<SimDisk>,
    /// The nodes of the shard.
    pub nodes: Vec<NodeId>,
    /// The nodes of every host, this one's too.
    hosts: Rc<Vec<Vec<NodeId>>>,
    options: ShardOptions,
    process: Process,
    handle: ShardHandle,
    /// The time since its process started, by its own clock.
    clock: Duration,
    /// When its shard wants the next tick.
    tick_at: Duration,
    work: PageWork,
    outbox: Outbox,
    woken: Arc<Woken>,
    #[cfg(feature = "planted-bugs")]
    planted: Planted,
}

impl Host {
    /// A host with an empty disk.
    pub fn new(disk: SimDisk, at: usize, hosts: Rc<Vec<Vec<NodeId>>>, options: ShardOptions) -> Host {
        let nodes = hosts[at].clone();
        Host {
            hosts,
            storage: disk.below().clone(),
            disk: Rc::new(disk),
            nodes,
            options,
            process: Process::Down,
            handle: ShardHandle::new(),
            clock: Duration::ZERO,
            tick_at: Duration::ZERO,
            work: PageWork::default(),
            outbox: Outbox::default(),
            woken: Arc::new(Woken(AtomicBool::new(false))),
            #[cfg(feature = "planted-bugs")]
            planted: Planted::None,
        }
    }

    /// How its shard works.
    pub fn options(&self) -> ShardOptions {
        self.options
    }

    /// The disk as the simulation sees it.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Plants a wrong variant into every segment from the next start on.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, planted: Planted) {
        self.planted = planted;
    }

    /// Whether there is a process: opening or serving.
    pub fn is_up(&self) -> bool {
        !matches!(self.process, Process::Down)
    }

    /// Whether it serves.
    pub fn is_running(&self) -> bool {
        matches!(self.process, Process::Running(_))
    }

    /// Starts a process. It makes the shard when the disk is empty, under numbers drawn by the caller.
    pub fn start(&mut self, log_id: u64, shares_work: bool) {
        assert!(!self.is_up(), "a host has one process");
        self.work = PageWork::for_threads(1 + usize::from(shares_work)).swap_remove(0);
        self.handle = ShardHandle::sharing(self.work.clone());
        (self.clock, self.tick_at) = (Duration::ZERO, Duration::ZERO);
        self.outbox = Outbox::default();
        self.woken = Arc::new(Woken(AtomicBool::new(true)));
        let (disk, options, handle) = (Rc::clone(&self.disk), self.options, self.handle.clone());
        let outbound =
            Box::new(IntoOutbox { outbox: Rc::clone(&self.outbox), hosts: Rc::clone(&self.hosts) });
        let nodes = self.nodes.iter().zip(1..).map(|(node, n)| (*node, log_id ^ n)).collect();
        // Nodes that share a log mostly share page stores too, two each.
        let stores = if log_id.is_multiple_of(4) { self.nodes.len() } else { self.nodes.len().min(3) };
        let identity = ShardIdentity { log_id, chunk_bytes: options.chunk_bytes, nodes, stores };
        self.process = Process::Opening(Box::pin(async move {
            match ShardIdentity::read(&*disk).await? {
                Some(_) => Shard::open(disk, options, handle, outbound).await,
                None => {
                    // An attempt that did not get as far as the identity has left files.
                    for name in disk.names().await? {
                        disk.remove(&name).await?;
                    }
                    Shard::create(disk, identity, options, handle, outbound).await
                }
            }
        }));
    }

    /// Ends the process at this instant; of what was not flushed, `seed` decides what is left.
    pub fn kill(&mut self, seed: u64) {
        self.process = Process::Down;
        self.storage.kill(seed);
        self.storage.hold_flushes();
    }

    /// Hands a message to the process.
    pub fn deliver(&self, from: Origin, message: Message) {
        self.handle.send(from, message);
    }

    /// The nodes of every host.
    pub fn hosts(&self) -> Rc<Vec<Vec<NodeId>>> {
        Rc::clone(&self.hosts)
    }

    /// The time since its process started, by its own clock.
    pub fn clock(&self) -> Duration {
        self.clock
    }

    /// Moves its clock on by one step. That also happens while the process is paused.
    pub fn advance_clock(&mut self) {
        self.clock += Duration::from_millis(CATCH_UP_TICK_MS);
    }

    /// Ticks its shard if that has asked for it, as the product's clock thread does.
    pub fn tick(&mut self) {
        if self.clock >= self.tick_at {
            self.tick_at = self.handle.tick(self.clock, Duration::default);
        }
    }

    /// Flushes and control files that have begun and wait.
    pub fn held_flushes(&self) -> usize {
        self.storage.held_flushes()
    }

    /// Whether flushes or jobs on pages wait.
    pub fn is_waiting(&self) -> bool {
        self.held_flushes() + self.work.waiting_jobs() > 0
    }

    /// Finishes what waits. What the process begins afterwards waits again.
    pub fn release_flushes(&self) {
        while self.work.run_next().is_some() {}
        self.storage.release_flushes();
        self.storage.hold_flushes();
    }

    /// Chunks given back, damage found: what the nodes count.
    pub fn counters(&self) -> redoubt_node::Counters {
        self.handle.counters()
    }

    /// Runs the process until it waits, and returns what it sent.
    ///
    /// # Errors
    /// When it ended.
    pub fn run(&mut self) -> (Vec<(Origin, Message)>, Result<(), Ended>) {
        let waker = Waker::from(Arc::clone(&self.woken));
        let mut context = Context::from_waker(&waker);
        let mut result = Ok(());
        self.woken.0.store(true, Ordering::Relaxed);
        while self.woken.0.swap(false, Ordering::Relaxed) {
            match &mut self.process {
                Process::Down => break,
                Process::Opening(opening) => match opening.as_mut().poll(&mut context) {
                    Poll::Pending => {}
                    Poll::Ready(Ok(shard)) => {
                        #[cfg(feature = "planted-bugs")]
                        shard.plant(self.planted);
                        self.process = Process::Running(Box::pin(shard.run()));
                        self.woken.0.store(true, Ordering::Relaxed);
                    }
                    Poll::Ready(Err(error)) => {
                        self.process = Process::Down;
                        result = Err(Ended::Failed(error));
                    }
                },
                Process::Running(running) => {
                    if let Poll::Ready(ended) = running.as_mut().poll(&mut context) {
                        self.process = Process::Down;
                        result = Err(ended.map_or_else(Ended::Failed, |()| Ended::Stopped));
                    }
                }
            }
        }
        (std::mem::take(&mut *self.outbox.borrow_mut()), result)
    }
}
