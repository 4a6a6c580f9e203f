//! Drives the writer election, and turns its outcome into messages that make instances become the writer, follow it or
//! step down.

use super::Router;
use super::delivery::{FailureNoticeRecipient, RouterCall};
use super::store::StoreJob;
use crate::cluster::addresses::{ClientEndpoint, open_file_limit};
use crate::cluster::link::RouterMessage;
use crate::cluster::{MAX_INSTANCES, SWITCHOVER_TIMEOUT_MESSAGE};
use crate::error::{Error, Result};
use redoubt_client::MetadataError;
use redoubt_protocol::{ElectionRecord, RoleChange};
use redoubt_session::cluster::Role;
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;

/// How many evicted readers the router remembers. It keeps this list so that routers that were cut off by a network
/// partition still learn of the evictions.
const MAX_RETAINED_EVICTIONS: usize = 256;
/// How long the metadata store must go without a failure to count as recovered. One success is not enough, because a
/// full store fails every write but no read.
const STORE_HEALTHY_AFTER_MS: u64 = 1000;

/// A role change that an operator can request.
#[derive(Clone, Copy)]
pub(super) enum RequestedRoleChange {
    Switchover { to: Option<u16> },
    Restart { id: u16 },
}

impl Router {
    /// Ensures that there is a writer, and that this machine's other instances follow it.
    pub(super) fn update_roles(&mut self) {
        if self.control_flags.is_shutting_down.load(Ordering::SeqCst) {
            for seen in self.local_instances().collect::<Vec<_>>() {
                match seen.member.role {
                    // The instance is waiting for a role, and would not otherwise notice the shutdown.
                    Role::Starting => self.expel_instance(seen.member.run),
                    _ => self.election.mark_instance_ineligible(seen.member.run),
                }
            }
        }
        if self.control_flags.should_reload.swap(false, Ordering::SeqCst) {
            self.broadcast(&RouterMessage::Reload);
        }
        for change in self.election.poll_role_changes(self.now_ms) {
            self.apply_role_change(change);
        }
        if let Some(request) = self.election.poll_request(self.now_ms) {
            let _panic_was_reported = self.store_jobs.send(StoreJob::Election(request));
        }
        self.report_departed_readers();
        self.respond_to_switchovers();
        self.connect_readers_to_writer();
    }

    pub(super) fn on_store_response(&mut self, answer: Result<Option<(u64, ElectionRecord)>>) {
        let failure =
            answer.as_ref().err().filter(|error| !matches!(error, Error::Metadata(MetadataError::Conflict)));
        self.is_store_down = failure.is_some();
        if let Some(error) = failure {
            if self.store_failed_at_ms.replace(self.now_ms).is_none() {
                tracing::warn!(%error, "writer and reader roles cannot be changed");
            }
        } else if self
            .store_failed_at_ms
            .take_if(|at_ms| self.now_ms > *at_ms + STORE_HEALTHY_AFTER_MS)
            .is_some()
        {
            tracing::info!("writer and reader roles can be changed again");
        }
        match answer {
            Ok(stored) => self.election.on_stored_record(stored, self.now_ms),
            Err(_) => self.election.on_store_failed(self.now_ms),
        }
    }

    fn apply_role_change(&mut self, change: RoleChange) {
        let (RoleChange::BecomeWriter(run) | RoleChange::StepDown(run)) = change;
        let Some(member) = self.connections.get(&run).and_then(|local| local.member_status.as_ref()) else {
            return;
        };
        if change == RoleChange::StepDown(run) {
            tracing::warn!("the lease of {} has expired", member.name());
            return self.expel_instance(run);
        }
        tracing::info!("{} is appointed writer", member.name());
        let readers = self.instances().filter(|seen| seen.has_followed && seen.member.run != run);
        self.inherited_reader_run_ids = readers.map(|seen| seen.member.run).collect();
        if !self.send_to(run, &RouterMessage::Lead { readers: self.inherited_reader_run_ids.clone() }, &[]) {
            self.expel_instance(run);
        }
    }

    /// Expels an instance from the cluster by shutting down the sending side of its connection, which makes it restart.
    /// The receiving side stays open, to detect when the instance has exited.
    pub(super) fn expel_instance(&mut self, run: u64) {
        if let Some(local) = self.connections.get_mut(&run) {
            (local.member_status, local.is_instance_expelled) = (None, true);
            local.link.close();
            self.election.mark_instance_ineligible(run);
        }
    }

    pub(super) fn evict_reader(&mut self, writer: u64, reader: u64) {
        if self.is_appointed_writer(writer) && reader != writer && !self.evicted_readers.contains(&reader) {
            self.evicted_readers.push_front(reader);
            self.evicted_readers.truncate(MAX_RETAINED_EVICTIONS);
            self.expel_instance(reader);
        }
    }

    /// Notifies a new writer of each expected reader that has left the cluster. A reader may exit before it gets a
    /// replication stream, and the writer would otherwise wait for it until a timeout.
    fn report_departed_readers(&mut self) {
        let Some(writer) =
            self.election.appointment().writer_run_id.filter(|run| self.connections.contains_key(run))
        else {
            self.inherited_reader_run_ids.clear();
            return self.evicted_readers.clear();
        };
        let (mut inherited, members) = (std::mem::take(&mut self.inherited_reader_run_ids), self.members());
        inherited.retain(|reader| {
            members.iter().any(|member| member.run == *reader)
                || !self.send_to(writer, &RouterMessage::Release { reader: *reader }, &[])
        });
        self.inherited_reader_run_ids = inherited;
    }

    fn connect_readers_to_writer(&mut self) {
        let Some(writer) = self.serving_writer().map(|writer| writer.run) else { return };
        let unfed = self.connections.iter().filter(|(key, local)| {
            **key != writer && local.member_status.is_some() && local.followed_writer_run_id != Some(writer)
        });
        for reader in unfed.map(|(key, _)| *key).collect::<Vec<_>>() {
            let fed = self
                .instances()
                .filter(|seen| seen.has_followed && ![reader, writer].contains(&seen.member.run));
            if fed.count() + 1 < MAX_INSTANCES.into()
                && let Ok((writers, readers)) = UnixStream::pair()
            {
                self.connections
                    .entry(reader)
                    .and_modify(|local| local.followed_writer_run_id = Some(writer));
                self.deliver(
                    writer,
                    RouterCall::Feed { writer, reader },
                    vec![writers.into()],
                    FailureNoticeRecipient::Reader(reader),
                );
                // If this send fails, the writer finds the stream closed and evicts the reader.
                self.send_to(reader, &RouterMessage::Follow, &[readers.into()]);
            }
        }
    }

    /// Returns the run ID (unique to each process start) of the reader that a switchover should promote: instance `to`,
    /// or else the election's next candidate.
    pub(super) fn choose_successor(&self, to: Option<u16>) -> Result<u64> {
        let next = || {
            self.election.next_writer_candidate(self.now_ms).map(|(_, candidate)| candidate.instance_number)
        };
        let to = to.or_else(next).ok_or(Error::NoReaderToPromote)?;
        let reader = self.serving_instances().find(|member| member.id == to && member.role == Role::Reader);
        Ok(reader.ok_or(Error::Unavailable(format!("instance-{to} is not a running reader")))?.run)
    }

    /// Queues a switchover or restart, to begin once the metadata store is confirmed to accept writes. Without a
    /// writable store, no instance could be appointed to replace the one that steps down.
    pub(super) fn request_role_change(&mut self, asker: u64, change: RequestedRoleChange) {
        self.pending_role_change_count += 1;
        let _panic_was_reported = self.store_jobs.send(StoreJob::CheckWritable(asker, change));
    }

    pub(super) fn begin_role_change(&mut self, asker: u64, change: RequestedRoleChange) -> Result<()> {
        let (run, successor) = match change {
            RequestedRoleChange::Switchover { to } => {
                let writer = self.serving_writer().ok_or(Error::FailoverUnderWay)?.run;
                let successor = self.choose_successor(to)?;
                self.check_open_files_suffice(writer, successor)?;
                self.connections
                    .entry(asker)
                    .and_modify(|local| local.pending_switchover = Some((self.now_ms, writer)));
                (writer, Some(successor))
            }
            RequestedRoleChange::Restart { id } => {
                let instance = self.serving_instances().find(|member| member.id == id);
                let run = instance.ok_or(Error::Unavailable(format!("instance-{id} is not running")))?.run;
                self.send_to(asker, &RouterMessage::Members(self.members()), &[]);
                (run, None)
            }
        };
        self.deliver(
            run,
            RouterCall::StepDown { run, successor },
            Vec::new(),
            FailureNoticeRecipient::Requester(asker),
        );
        Ok(())
    }

    /// Refuses a switchover after which the sessions would take the open files that are reserved for storage.
    fn check_open_files_suffice(&self, writer: u64, successor: u64) -> Result<()> {
        let members = self.members();
        let sessions_of =
            |run| members.iter().find(|member| member.run == run).map_or(0, |member| member.connections);
        let moving = sessions_of(writer);
        // A router needs two files for each session that it forwards to another machine.
        let forwarding = if self.peers.is_some() { 2 * moving } else { 0 };
        let needed = forwarding.max(moving + sessions_of(successor));
        if needed as u64 > redoubt_wire::unreserved_descriptor_count() {
            let limit = open_file_limit();
            return Err(format!(
                "the sessions would take {needed} open files in one process, too many for its limit of {limit}; \
                 close some, or raise the limit"
            )
            .into());
        }
        Ok(())
    }

    /// Makes the local instance with run ID `run` give up its role and restart. This executes [`RouterCall::StepDown`].
    pub(super) fn step_down_instance(&mut self, run: u64, successor: Option<u64>) -> bool {
        let member = self.serving_instances().find(|member| member.run == run && !self.is_store_down);
        let Some(member) = member.filter(|_| self.send_to(run, &RouterMessage::StepDown, &[])) else {
            return false;
        };
        let returns_at = match member.role {
            Role::Writer => 0,
            _ => ClientEndpoint::index_for_reader(&mut self.endpoints, member.id),
        };
        self.connections.entry(run).and_modify(|local| local.session_endpoint_index = Some(returns_at));
        self.election.mark_instance_ineligible(run);
        successor.into_iter().for_each(|successor| self.election.set_preferred_successor(successor));
        true
    }

    fn respond_to_switchovers(&mut self) {
        let writer = self.serving_writer();
        for local in self.connections.values_mut() {
            let Some((asked_ms, before)) = local.pending_switchover else { continue };
            let answer = match &writer {
                Some(writer) if writer.run != before => RouterMessage::Promoted(writer.clone()),
                _ if self.now_ms <= asked_ms + self.failover_wait_ms => continue,
                _ => RouterMessage::from_error(Error::Unavailable(SWITCHOVER_TIMEOUT_MESSAGE.into())),
            };
            local.pending_switchover = None;
            let _gone = local.link.send(&answer, &[]);
        }
    }
}
