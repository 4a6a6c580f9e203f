//! Autoscaling: decides which instances should run. None run while no client is connected, and the number of readers
//! follows their connection count.
//!
//! The router decides, and `redoubt start` starts and stops the processes. An instance stops getting clients before it
//! is told to stop, so clients that arrive in the meantime wait in the router, as in a failover.

use crate::backup::archiving;
use crate::error::Result;
use parking_lot::Mutex;
use redoubt_session::cluster::{Member, Role, now_us};
use redoubt_session::settings::{Parameter, Settings};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::Thread;

/// The minimum time between assigning a reader its last client and stopping the reader. After this time, that client is
/// sure to be counted in the reader's heartbeats.
const MIN_DRAIN_MS: u64 = 2000;

/// How long before a scheduled job is due the cluster starts a writer, or keeps its writer running.
const CRON_WAKEUP_LEAD_US: i64 = 2_000_000;

/// The IDs of the instances that should be running.
pub(crate) type DesiredInstances = Arc<Mutex<BTreeSet<u16>>>;

pub(super) struct Scaler {
    pub(super) desired_instances: DesiredInstances,
    /// The supervisor thread, which starts and stops the instances.
    supervisor: Thread,
    directory: PathBuf,
    min_readers: u16,
    pub(super) max_readers: u16,
    connections_per_reader: usize,
    idle_ms_before_pause: u64,
    scale_down_after_ms: u64,
    /// When the cluster last had a client, by the router's clock.
    last_client_seen_ms: u64,
    /// When the cluster last had a client, by the wall clock that heartbeats use, in microseconds.
    last_client_wall_time_us: i64,
    /// When the next scheduled job is due, as last reported by a writer.
    pub(super) next_job_us: Option<i64>,
    /// The wall-clock time at which the scaler last ran.
    last_run_at_us: i64,
    /// The last time at which there were enough client connections to need every running reader.
    all_readers_last_needed_at_ms: u64,
    /// The ID of the reader that will stop once its clients have left, and the time at which it stopped getting new
    /// clients.
    draining_reader: Option<(u16, u64)>,
}

impl Scaler {
    /// Creates a scaler. It wakes the calling thread whenever the desired instances change.
    pub(super) fn new(directory: &Path, min_readers: u16, settings: &Settings) -> Result<Self> {
        let max_readers = settings.int(Parameter::MaxReaders) as u16;
        if max_readers > 0 && !(1..=max_readers).contains(&min_readers) {
            return Err(format!("redoubt.max_readers needs --readers between 1 and {max_readers}").into());
        }
        Ok(Scaler {
            desired_instances: Arc::new(Mutex::new([1].into())),
            supervisor: std::thread::current(),
            directory: directory.into(),
            min_readers,
            max_readers: max_readers.max(min_readers),
            connections_per_reader: settings.int(Parameter::ReaderConnections) as usize,
            idle_ms_before_pause: settings.int(Parameter::PauseAfter) as u64 * 1000,
            scale_down_after_ms: settings.int(Parameter::ScaleDownAfter) as u64 * 1000,
            last_client_seen_ms: 0,
            last_client_wall_time_us: 0,
            next_job_us: None,
            last_run_at_us: 0,
            all_readers_last_needed_at_ms: 0,
            draining_reader: None,
        })
    }

    pub(super) fn accepts_clients(&self, member: &Member) -> bool {
        let is_draining =
            member.role == Role::Reader && self.draining_reader.is_some_and(|(id, _)| id == member.id);
        !self.is_managed_instance(member)
            || self.desired_instances.lock().contains(&member.id) && !is_draining
    }

    /// Returns the writer, unless it is about to stop.
    pub(super) fn active_writer<'a>(&self, members: &'a [Member]) -> Option<&'a Member> {
        members.iter().find(|member| member.role == Role::Writer && self.accepts_clients(member))
    }

    /// Checks whether the wall clock was set back. If so, treats the next scheduled job as due, which starts a writer:
    /// only a writer can recompute the job's time.
    fn handle_clock_set_back(&mut self) {
        let now_us = now_us();
        if now_us < std::mem::replace(&mut self.last_run_at_us, now_us) {
            (self.last_client_wall_time_us, self.next_job_us) = (now_us, self.next_job_us.map(|_| 0));
        }
    }

    /// Returns whether the scaler manages this instance. The others were started by hand.
    fn is_managed_instance(&self, member: &Member) -> bool {
        member.id <= self.max_readers + 1
    }

    pub(super) fn update_desired_instances(&mut self, now_ms: u64, members: &[Member], clients_wait: bool) {
        let mut wanted = self.desired_instances.lock().clone();
        let find = |id: &u16| members.iter().find(|member| member.id == *id && member.role != Role::Starting);
        let settled: Option<Vec<&Member>> = wanted.iter().map(find).collect();
        let writer = self.active_writer(members);
        self.handle_clock_set_back();
        if let Some(writer) = members.iter().find(|member| member.role == Role::Writer) {
            self.next_job_us = writer.next_job_us;
        }
        let is_used = clients_wait
            || self.next_job_us.is_some_and(|at_us| at_us <= now_us() + CRON_WAKEUP_LEAD_US)
            || members.iter().any(|member| member.connections > 0 || !self.is_managed_instance(member));
        if is_used || settled.is_none() {
            (self.last_client_seen_ms, self.last_client_wall_time_us) = (now_ms, now_us());
        }
        match settled.zip(writer) {
            _ if wanted.is_empty() => {
                let is_needed = is_used || archiving::needs_writer_for_archiving(&self.directory);
                wanted.extend(
                    (is_needed && !members.iter().any(|member| self.is_managed_instance(member)))
                        .then_some(1),
                )
            }
            None => {}
            // The writer stops last, or else a reader would be promoted. It must first have reported any jobs that the
            // last client scheduled.
            Some((_, writer))
                if (1..=now_ms - self.last_client_seen_ms).contains(&self.idle_ms_before_pause)
                    && writer.at_us > self.last_client_wall_time_us =>
            {
                wanted.retain(|id| *id == writer.id && members.len() > 1)
            }
            Some(_) => self.scale_readers(now_ms, members, &mut wanted),
        }
        if *self.desired_instances.lock() != wanted {
            tracing::info!(instances = ?wanted, "{}", if wanted.is_empty() { "pausing" } else { "scaling" });
            *self.desired_instances.lock() = wanted;
            self.supervisor.unpark();
        }
    }

    fn scale_readers(&mut self, now_ms: u64, members: &[Member], wanted: &mut BTreeSet<u16>) {
        let readers = Vec::from_iter(
            members.iter().filter(|member| member.role == Role::Reader && wanted.contains(&member.id)),
        );
        let connections: usize = readers.iter().map(|reader| reader.connections).sum();
        let needed = connections
            .div_ceil(self.connections_per_reader)
            .clamp(self.min_readers.into(), self.max_readers.into());
        let Some(last) = readers.last().filter(|_| needed < readers.len()) else {
            (self.all_readers_last_needed_at_ms, self.draining_reader) = (now_ms, None);
            let unused =
                (1..=self.max_readers + 1).filter(|id| members.iter().all(|member| member.id != *id));
            return wanted.extend(unused.take(needed - readers.len()));
        };
        if now_ms >= self.all_readers_last_needed_at_ms + self.scale_down_after_ms {
            self.draining_reader.take_if(|(id, _)| *id != last.id);
            let (_, since_ms) = *self.draining_reader.get_or_insert((last.id, now_ms));
            if last.connections == 0 && now_ms >= since_ms + MIN_DRAIN_MS {
                wanted.remove(&last.id);
            }
        }
    }
}
