//! Runs the storage shards on executor threads. Each shard has its own log and page stores. The threads share only CPU
//! work on pages, such as compression.
//!
//! The first shard's files are in the storage's root, and the others' in `shard-1/` and so on. Starting with more
//! executors than shards adds shards. With fewer executors than shards, an executor runs several shards, and only the
//! first of those gets new protection groups.

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use futures_channel::oneshot;
use futures_util::future::{Either, select, try_join_all};
use redoubt_io::{DiskStorage, PrefixedStorage, Storage, block_on};
use redoubt_node::{
    MAX_SHARDS, OutboundTransport, PageJobPool, Shard, ShardCounters, ShardError, ShardHandle, ShardIdentity,
    ShardOptions, ShardPlacement,
};
use redoubt_protocol::NodeId;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::clock::{start_clock, thread_schedstat_path};
use crate::scheduler::SystemScheduler;
use crate::transport::WRITER_SENDER;

/// The maximum number of copies of a page image that the nodes of one shard keep: one per zone.
const MAX_PAGE_STORES: usize = 3;

/// The configuration of the shards to run.
#[derive(Clone, Debug)]
pub struct ShardsConfig {
    /// The storage nodes to run. Every shard holds a part of each node.
    pub nodes: Vec<NodeId>,
    /// The number of executor threads, from one to [`MAX_SHARDS`].
    pub executor_count: usize,
    /// Whether each executor thread is pinned to a core, if there are exactly as many as cores.
    pub pins_threads_to_cores: bool,
    /// Options for each shard's log and caches.
    pub options: ShardOptions,
}

/// A closure that opens a shard's outbound channel. It is called on the shard's thread.
pub type OpenOutboundFn = Box<dyn FnOnce() -> io::Result<Box<dyn OutboundTransport>> + Send>;

/// Keeps shards running. When this is dropped, they finish their pending requests and stop.
pub struct RunningShards {
    handles: Vec<ShardHandle>,
    threads: Vec<JoinHandle<Result<(), ShardError>>>,
    /// Dropping this sender stops the clock thread, which ticks the shards.
    clock_stop_sender: Option<mpsc::Sender<()>>,
    /// One sender for each helper thread, which works on pages but runs no shard. Dropping a sender ends its thread.
    helper_stop_senders: Vec<oneshot::Sender<()>>,
}

/// Returns a view of `storage` for each shard's files. It covers all existing shards, and new ones if there are fewer
/// than `at_least`.
///
/// # Errors
/// Fails if the storage cannot be listed.
pub fn shard_storages<S: Storage + Clone>(
    storage: &S,
    at_least: usize,
) -> io::Result<Vec<PrefixedStorage<S>>> {
    let number = |name: &String| name.strip_prefix("shard-")?.split_once('/')?.0.parse::<usize>().ok();
    let last =
        block_on(storage.list_names())?.iter().filter_map(number).filter(|number| *number < MAX_SHARDS).max();
    let prefix = |number| if number == 0 { String::new() } else { format!("shard-{number}/") };
    let count = at_least.max(last.unwrap_or(0) + 1);
    Ok((0..count).map(|number| PrefixedStorage::new(storage.clone(), prefix(number))).collect())
}

impl RunningShards {
    /// Opens the existing shards, creates the missing ones, and runs them. `connect` is called for each shard in order,
    /// and the closure that it returns is called on the shard's thread. When an executor ends, `on_end` is called with
    /// its result.
    ///
    /// # Errors
    /// Fails if a shard cannot be created, opened or connected.
    pub fn start<S, C>(
        storage: &S,
        plan: &ShardsConfig,
        mut connect: impl FnMut(ShardHandle) -> io::Result<C>,
        on_end: impl FnOnce(&Result<(), ShardError>) + Clone + Send + 'static,
    ) -> Result<Self, ShardError>
    where
        S: Storage + Clone + Send + 'static,
        C: FnOnce() -> io::Result<Box<dyn OutboundTransport>> + Send + 'static,
    {
        let mut shards = Self {
            handles: Vec::new(),
            threads: Vec::new(),
            clock_stop_sender: None,
            helper_stop_senders: Vec::new(),
        };
        let mut executors: Vec<Vec<_>> = (0..plan.executor_count).map(|_| Vec::new()).collect();
        let helpers = helper_thread_count(plan);
        let work = PageJobPool::for_threads(plan.executor_count + helpers);
        shards.helper_stop_senders = work[plan.executor_count..]
            .iter()
            .cloned()
            .map(start_page_worker_thread)
            .collect::<Result<_, _>>()?;
        // A log that holds the copies of several nodes fills too fast to defer coalescing.
        let scheduler = (plan.nodes.len() == 1).then(SystemScheduler::start).transpose()?.map(Arc::new);
        for (number, storage) in shard_storages(storage, plan.executor_count)?.into_iter().enumerate() {
            let mut handle = ShardHandle::with_shared_page_work(work[number % plan.executor_count].clone())
                .with_clock_based_time_slices();
            if let Some(scheduler) = &scheduler {
                handle = handle.with_scheduler(scheduler.clone());
            }
            shards.handles.push(handle.clone());
            executors[number % plan.executor_count].push(UnopenedShard {
                storage,
                connect_outbound: connect(handle.clone())?,
                handle,
            });
        }
        let mut starting = Vec::new();
        for (number, own) in executors.into_iter().enumerate() {
            let (storage, plan, on_end) = (storage.clone(), plan.clone(), on_end.clone());
            let (started, wait_started) = mpsc::channel();
            shards.threads.push(thread::Builder::new().name("redoubt-shard".into()).spawn(move || {
                let pinned = if plan.pins_threads_to_cores {
                    pin_to_core(number, plan.executor_count)
                } else {
                    Ok(())
                };
                let first = own[0].handle.clone();
                let life = async move {
                    let (shards, work) =
                        (pin!(run_executor_thread(own, plan, started)), pin!(first.run_page_job_worker()));
                    let Either::Left((ended, _)) = select(shards, work).await;
                    ended
                };
                // SAFETY: the future creates all its `Rc`s and cells itself, and keeps them to itself. The
                // thread-locals of the nodes and the transports are scratch space or flags that no poll leaves in use.
                #[expect(unsafe_code, reason = "a committing session may poll the shards")]
                let driven = pinned.and_then(|()| unsafe { storage.drive(life) });
                let result = driven.unwrap_or_else(|error| Err(error.into()));
                on_end(&result);
                result
            })?);
            starting.push(wait_started);
        }
        let ended = |_| io::Error::other("a shard's thread ended while it was starting");
        let statistics =
            starting.iter().map(|started| started.recv().map_err(ended)?).collect::<Result<_, _>>()?;
        shards.clock_stop_sender = Some(start_clock(shards.handles.clone(), statistics)?);
        Ok(shards)
    }

    /// Like [`Self::start`], but without type parameters, so that the storage node's code is not monomorphized again in
    /// the caller's crate.
    ///
    /// # Errors
    /// Same as `start`.
    pub fn start_on_disk(
        storage: &DiskStorage,
        plan: &ShardsConfig,
        connect: &mut dyn FnMut(ShardHandle) -> io::Result<OpenOutboundFn>,
        on_end: fn(&Result<(), ShardError>),
    ) -> Result<Self, ShardError> {
        Self::start(storage, plan, connect, on_end)
    }

    /// Returns the shards' handles.
    pub fn handles(&self) -> &[ShardHandle] {
        &self.handles
    }

    /// Returns the sum of all shards' counters.
    pub fn counters(&self) -> ShardCounters {
        self.handles.iter().map(ShardHandle::counters).sum()
    }

    /// Returns the assignment of protection groups, existing and future, to shards.
    pub fn placement(&self) -> ShardPlacement {
        let held = |(number, shard): (usize, &ShardHandle)| {
            shard.statuses().into_iter().map(move |status| (number, status.from))
        };
        ShardPlacement::new(self.threads.len(), self.handles.iter().enumerate().flat_map(held))
    }

    /// Stops the shards after they have finished their pending requests.
    ///
    /// # Errors
    /// If a shard had already stopped, returns the error that stopped it.
    pub fn stop(mut self) -> Result<(), ShardError> {
        self.stop_and_join()
    }

    fn stop_and_join(&mut self) -> Result<(), ShardError> {
        self.clock_stop_sender = None;
        self.handles.iter().for_each(ShardHandle::close);
        let ended: Vec<_> = self.threads.drain(..).map(JoinHandle::join).collect();
        // Break a reference cycle: an embedded writer holds the handles, and they hold the writer.
        self.handles.iter().for_each(|handle| handle.remove_sender(WRITER_SENDER));
        ended.into_iter().try_for_each(|ended| ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    }
}

impl Drop for RunningShards {
    fn drop(&mut self) {
        if thread::panicking() {
            return self.handles.iter().for_each(ShardHandle::close);
        }
        // The failure was reported when it happened.
        let _ = self.stop_and_join();
    }
}

/// The parts needed to open a shard on its executor thread.
struct UnopenedShard<S, C> {
    storage: S,
    handle: ShardHandle,
    connect_outbound: C,
}

/// The main function of an executor thread. It sends on `started` either the error from opening its shards, or the path
/// of its `schedstat` file.
async fn run_executor_thread<S: Storage, C: FnOnce() -> io::Result<Box<dyn OutboundTransport>>>(
    shards: Vec<UnopenedShard<S, C>>,
    plan: ShardsConfig,
    started: mpsc::Sender<Result<PathBuf, ShardError>>,
) -> Result<(), ShardError> {
    let open = async |UnopenedShard { storage, handle, connect_outbound }: UnopenedShard<S, C>| {
        match ShardIdentity::read(&storage).await? {
            Some(_) => Shard::open(Rc::new(storage), plan.options, handle, connect_outbound()?).await,
            None => {
                Shard::create(
                    Rc::new(storage),
                    new_shard_identity(&plan)?,
                    plan.options,
                    handle,
                    connect_outbound()?,
                )
                .await
            }
        }
    };
    match try_join_all(shards.into_iter().map(open)).await {
        Ok(shards) => {
            let _ = started.send(Ok(thread_schedstat_path()));
            try_join_all(shards.into_iter().map(Shard::run)).await.map(drop)
        }
        Err(error) => {
            let _ = started.send(Err(error));
            Ok(())
        }
    }
}

/// Returns the number of extra threads for page work. A single shard that serves several nodes gets one, so that a bulk
/// load can use an idle core.
fn helper_thread_count(plan: &ShardsConfig) -> usize {
    let has_spare_core = thread::available_parallelism().is_ok_and(|cores| cores.get() > 1);
    usize::from(plan.executor_count == 1 && plan.nodes.len() > 1 && has_spare_core)
}

fn start_page_worker_thread(work: PageJobPool) -> io::Result<oneshot::Sender<()>> {
    let ((keep, ended), handle) = (oneshot::channel(), ShardHandle::with_shared_page_work(work));
    let serve = move || drop(block_on(select(ended, pin!(handle.run_page_job_worker()))));
    thread::Builder::new().name("redoubt-pages".into()).spawn(serve)?;
    Ok(keep)
}

/// Binds the calling thread, which has this number among `count`, to a core of its own. Does nothing unless that takes all
/// cores that it may use. Otherwise, as under a CPU quota, every process on the machine would take the same first cores.
fn pin_to_core(number: usize, count: usize) -> io::Result<()> {
    let allowed = sched_getaffinity(None)?;
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
    if cores.len() != count {
        return Ok(());
    }
    let mut own = CpuSet::new();
    own.set(cores[number]);
    Ok(sched_setaffinity(None, &own)?)
}

fn new_shard_identity(plan: &ShardsConfig) -> io::Result<ShardIdentity> {
    let number = || random_bytes().map(u64::from_le_bytes);
    Ok(ShardIdentity {
        log_id: number()?,
        log_chunk_bytes: plan.options.chunk_bytes,
        nodes: plan.nodes.iter().map(|node| Ok((*node, number()?))).collect::<io::Result<_>>()?,
        store_count: plan.nodes.len().min(MAX_PAGE_STORES),
    })
}

/// Returns random bytes from the operating system.
///
/// # Errors
/// Fails if the system cannot supply them.
pub fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::VolumeOutbound;
    use redoubt_client::NodeMessageReceiver;
    use redoubt_crash_sim::CrashSimStorage;

    /// Returns the cores on which each of a node's shards may run.
    fn cores_of_shards(executor_count: usize) -> Vec<CpuSet> {
        let options = ShardOptions { chunk_bytes: 1 << 20, ..ShardOptions::default() };
        let plan = ShardsConfig {
            nodes: vec![NodeId::new(1)],
            executor_count,
            pins_threads_to_cores: true,
            options,
        };
        let (tell, told) = mpsc::channel();
        let connect = |_| {
            let tell = tell.clone();
            Ok(move || {
                tell.send(sched_getaffinity(None)?).expect("the test listens");
                Ok(Box::new(VolumeOutbound { receiver: NodeMessageReceiver::new() })
                    as Box<dyn OutboundTransport>)
            })
        };
        drop(RunningShards::start(&CrashSimStorage::new(), &plan, connect, |_| {}).expect("started"));
        told.try_iter().collect()
    }

    #[test]
    fn shards_are_pinned_only_if_they_have_a_core_each_and_leave_none() {
        let (allowed, mut two) = (sched_getaffinity(None).expect("Linux tells"), CpuSet::new());
        (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).take(2).for_each(|core| two.set(core));
        sched_setaffinity(None, &two).expect("they are allowed");
        let cores = cores_of_shards(2);
        assert_eq!(cores.iter().map(CpuSet::count).collect::<Vec<_>>(), [1, 1]);
        assert_eq!(cores[0] == cores[1], two.count() == 1);
        assert!(cores_of_shards(1) == [two]);
    }
}
