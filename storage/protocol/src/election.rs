//! One router's part in electing the writer instance.
//!
//! Each machine has a router, which receives its own instances' heartbeats and the other routers' announcements. The
//! appointment is one record in the metadata store, changed by compare-and-set. Nothing is written while the writer is
//! healthy.
//!
//! - The writer's own router replaces a writer that has exited or stopped sending heartbeats.
//! - Another router that has no sign of the writer first *challenges* it in the record. The writer's router responds by
//!   clearing the challenge. If a challenge remains for a whole lease, the challenger may appoint one of its own
//!   instances.
//! - Terms only increase. A router overwrites a record that is older than one it has seen, and never obeys it.
//!
//! A wrong appointment causes a failover but never a wrong result: epochs fence records, and `lease.rs` fences reads.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::lease::{LeaseRenewal, heartbeat_interval_ms};

/// The result of an election: which instance is the writer. Of two appointments, the one that compares greater is in
/// effect. Two appointments can share a term number only after the metadata store was rolled back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriterAppointment {
    /// The appointment's sequence number.
    pub term: u64,
    /// The writer's run ID, a number that an instance chooses anew at each start.
    pub writer_run_id: Option<u64>,
    /// The ID of the router on the writer's machine.
    pub router_id: u16,
}

/// The election state in the metadata store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionRecord {
    /// The latest appointment.
    pub appointment: WriterAppointment,
    /// Whether some router suspects that the writer is dead.
    pub is_writer_suspected_dead: bool,
}

/// An instance that could become the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The instance's run ID, which is new at each start.
    pub run_id: u64,
    /// The number in the instance's name.
    pub instance_number: u16,
    /// The LSN up to which the instance has applied the writer's log, or zero before it has attached to the writer as a
    /// reader.
    pub applied_lsn: u64,
    /// The operator's order of the candidates. A lower tier is preferred.
    pub promotion_tier: u8,
}

/// The state that a router sends to the other routers, at every heartbeat interval and whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouterElectionState {
    /// The newest writer election result that this router knows to be in the metadata store.
    pub appointment: WriterAppointment,
    /// Whether the appointed writer runs on this router's machine and has a valid lease.
    pub has_writer: bool,
    /// All writers up to and including this volume epoch are known to have stopped serving clients. It is the highest
    /// such epoch.
    pub fenced_epoch: u64,
    /// The best candidate for writer among the instances on the router's machine.
    pub candidate: Option<Candidate>,
}

/// A request to the metadata store for the election record. Report its result with [`Election::on_stored_record`] or
/// [`Election::on_store_failed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionRequest {
    /// Read the election record.
    Read,
    /// Write the election record if it is still at this revision, or still absent for `None`.
    Write(Option<u64>, ElectionRecord),
}

/// A role change for one of the instances on the router's machine. The instance is identified by its run ID, a number
/// that it chooses anew at each start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChange {
    /// Become the writer and open the volume.
    BecomeWriter(u64),
    /// The instance must restart, because another instance is now the writer.
    StepDown(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstanceRole {
    Eligible,
    Withdrawn,
    Writer,
    Deposed,
}

#[derive(Debug)]
struct Instance {
    candidate: Candidate,
    role: InstanceRole,
    /// The time of the instance's last heartbeat. For a deposed writer, it is the time of the last heartbeat that
    /// renewed the writer's lease.
    last_heartbeat_ms: u64,
    /// The instance's volume epoch, once it has completed taking over as the writer.
    volume_epoch: u64,
}

/// The election record as it was last read or written.
#[derive(Clone, Copy, Debug, Default)]
struct CachedElectionRecord {
    revision: Option<u64>,
    record: ElectionRecord,
    first_seen_ms: u64,
}

/// One router's state machine for electing the writer.
#[derive(Debug, Default)]
pub struct Election {
    router_id: u16,
    lease_ms: u64,
    instances: BTreeMap<u64, Instance>,
    /// For each other router, its best candidate for writer and the time of its last announcement.
    peer_routers: BTreeMap<u16, (Option<Candidate>, u64)>,
    appointment: WriterAppointment,
    /// The time until which a writer on another machine is assumed to be alive, so that this router does not try to
    /// replace it.
    writer_presumed_alive_until_ms: u64,
    successor_run_id: Option<u64>,
    fenced_epoch: u64,
    stored_record: CachedElectionRecord,
    /// Whether the cached election record is recent enough that a write to the metadata store may be based on it.
    is_stored_record_current: bool,
    outstanding_request: Option<ElectionRequest>,
    next_read_ms: u64,
    bugs: BugInjection,
}

impl Election {
    /// Creates the state of a router that has just started.
    pub fn new(router_id: u16, lease_ms: u64) -> Self {
        Self { router_id, lease_ms, ..Self::default() }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// The current choice of a writer, as far as this router knows.
    pub fn appointment(&self) -> WriterAppointment {
        self.appointment
    }

    /// Registers an instance that has started on this machine.
    pub fn on_instance_started(&mut self, run_id: u64, instance_number: u16, now_ms: u64) {
        let candidate = Candidate { run_id, instance_number, applied_lsn: 0, promotion_tier: 0 };
        self.instances.insert(
            run_id,
            Instance { candidate, role: InstanceRole::Eligible, last_heartbeat_ms: now_ms, volume_epoch: 0 },
        );
    }

    /// Sets the [`Candidate::promotion_tier`] of an instance on this machine.
    pub fn set_promotion_tier(&mut self, run: u64, tier: u8) {
        if let Some(instance) = self.instances.get_mut(&run) {
            instance.candidate.promotion_tier = tier;
        }
    }

    /// Handles a heartbeat that an instance sent at `heartbeat_sent_ms` on its own clock. `epoch` is zero until the
    /// instance has completed taking over as the writer.
    pub fn on_heartbeat(
        &mut self,
        run: u64,
        heartbeat_sent_ms: u64,
        applied: u64,
        epoch: u64,
        now_ms: u64,
    ) -> Option<LeaseRenewal> {
        let instance = self.instances.get_mut(&run)?;
        let renewal = LeaseRenewal { heartbeat_sent_ms, fenced_epoch: self.fenced_epoch };
        if instance.role == InstanceRole::Deposed {
            return self.bugs.has(InjectedBug::DeposedWriterLeaseRenewed).then_some(renewal);
        }
        (instance.candidate.applied_lsn, instance.volume_epoch, instance.last_heartbeat_ms) =
            (applied, epoch, now_ms);
        (instance.role == InstanceRole::Writer && self.appointment.writer_run_id == Some(run))
            .then_some(renewal)
    }

    /// Removes an instance that is known to have stopped serving clients, so that its lease need not be waited for.
    pub fn on_instance_stopped(&mut self, run: u64) {
        if let Some(instance) = self.instances.remove(&run) {
            self.fenced_epoch = self.fenced_epoch.max(instance.volume_epoch);
        }
    }

    /// Marks an instance that is about to stop as ineligible for appointment.
    pub fn mark_instance_ineligible(&mut self, run: u64) {
        if let Some(instance) =
            self.instances.get_mut(&run).filter(|found| found.role == InstanceRole::Eligible)
        {
            instance.role = InstanceRole::Withdrawn;
        }
    }

    /// Makes this instance the preferred candidate on this machine to succeed the writer. The instance must still be
    /// eligible when the successor is chosen.
    pub fn set_preferred_successor(&mut self, run: u64) {
        self.successor_run_id = Some(run);
    }

    /// Whether the instance on this machine with run ID `run` has sent a heartbeat within half a lease period. After
    /// the whole machine was paused, this is false for all its instances.
    pub fn is_alive(&self, run: u64, now_ms: u64) -> bool {
        self.instances.get(&run).is_some_and(|instance| self.is_recent(instance.last_heartbeat_ms, now_ms))
    }

    /// The instance that this router would appoint now, and that instance's router.
    pub fn next_writer_candidate(&self, now_ms: u64) -> Option<(u16, Candidate)> {
        let heard = self.peer_routers.iter().filter(|(_, (_, heard_ms))| self.is_recent(*heard_ms, now_ms));
        let others = heard.filter_map(|(router, (candidate, _))| Some((*router, (*candidate)?)));
        let all = others.chain(self.best_local_candidate(now_ms).map(|own| (self.router_id, own)));
        all.filter(|(_, candidate)| Some(candidate.run_id) != self.appointment.writer_run_id)
            .max_by_key(|(_, candidate)| self.candidate_rank(candidate))
    }

    /// Returns this router's election state, to be announced to the other routers.
    pub fn announcement(&self, now_ms: u64) -> RouterElectionState {
        RouterElectionState {
            appointment: self.appointment,
            has_writer: self.has_live_local_writer(now_ms),
            fenced_epoch: self.fenced_epoch,
            candidate: self.best_local_candidate(now_ms),
        }
    }

    /// Handles an announcement from another router.
    pub fn on_announcement(&mut self, router: u16, announcement: &RouterElectionState, now_ms: u64) {
        self.peer_routers.insert(router, (announcement.candidate, now_ms));
        self.fenced_epoch = self.fenced_epoch.max(announcement.fenced_epoch);
        if announcement.appointment > self.appointment {
            self.adopt_appointment(announcement.appointment, now_ms);
            (self.is_stored_record_current, self.next_read_ms) = (false, now_ms);
        }
        if announcement.has_writer && announcement.appointment == self.appointment {
            self.writer_presumed_alive_until_ms = now_ms + self.lease_ms / 2;
        }
    }

    /// The next request to the metadata store, unless one is outstanding.
    pub fn poll_request(&mut self, now_ms: u64) -> Option<ElectionRequest> {
        if self.outstanding_request.is_some() {
            return None;
        }
        let wanted = self
            .desired_record(now_ms)
            .filter(|record| self.is_stored_record_current && *record != self.stored_record.record);
        let write = wanted.map(|record| ElectionRequest::Write(self.stored_record.revision, record));
        self.outstanding_request = write.or((now_ms >= self.next_read_ms).then_some(ElectionRequest::Read));
        self.outstanding_request
    }

    /// Handles the election record and its revision, as returned by a read or a successful write.
    pub fn on_stored_record(&mut self, stored: Option<(u64, ElectionRecord)>, now_ms: u64) {
        let (revision, record) = stored.unzip();
        let record = record.unwrap_or_default();
        if (revision, record) != (self.stored_record.revision, self.stored_record.record) {
            if self.stored_record.record.is_writer_suspected_dead
                && !record.is_writer_suspected_dead
                && record.appointment == self.appointment
            {
                // The writer is alive, but this router cannot reach it. Trust it for longer, because each challenge
                // costs two writes.
                self.writer_presumed_alive_until_ms = now_ms + 2 * self.lease_ms;
            }
            self.stored_record = CachedElectionRecord { revision, record, first_seen_ms: now_ms };
        }
        (self.outstanding_request, self.is_stored_record_current) = (None, true);
        self.next_read_ms = now_ms + heartbeat_interval_ms(self.lease_ms);
        let is_believed =
            self.bugs.has(InjectedBug::StaleElectionResultObeyed) && record.appointment < self.appointment;
        if record.appointment > self.appointment || is_believed {
            self.adopt_appointment(record.appointment, now_ms);
        }
    }

    /// Handles a conflict or a timeout of a metadata store request. The next read shows whether a write took effect.
    pub fn on_store_failed(&mut self, now_ms: u64) {
        if let Some(ElectionRequest::Write(_, record)) = self.outstanding_request.take()
            && self.bugs.has(InjectedBug::FailedElectionWriteAccepted)
        {
            self.adopt_appointment(record.appointment, now_ms);
        }
        self.is_stored_record_current = false;
        self.next_read_ms = now_ms + heartbeat_interval_ms(self.lease_ms) / 2;
    }

    /// Returns the role changes that this machine's instances must make to match the current choice of a writer.
    pub fn poll_role_changes(&mut self, now_ms: u64) -> Vec<RoleChange> {
        let (mut changes, mut may_lead, lease_ms) = (Vec::new(), true, self.granted_lease_ms());
        for (run, instance) in &mut self.instances {
            if instance.role == InstanceRole::Writer && self.appointment.writer_run_id != Some(*run) {
                instance.role = InstanceRole::Deposed;
                changes.push(RoleChange::StepDown(*run));
            }
            match instance.role {
                // The deposed writer may have woken up and renewed its lease while the record was being written.
                InstanceRole::Deposed if now_ms <= instance.last_heartbeat_ms + lease_ms => may_lead = false,
                InstanceRole::Deposed => self.fenced_epoch = self.fenced_epoch.max(instance.volume_epoch),
                _ => {}
            }
        }
        let appointed = self.appointment.writer_run_id.and_then(|run| self.instances.get_mut(&run));
        if let Some(instance) =
            appointed.filter(|instance| may_lead && instance.role == InstanceRole::Eligible)
        {
            instance.role = InstanceRole::Writer;
            changes.push(RoleChange::BecomeWriter(instance.candidate.run_id));
        }
        changes
    }

    fn desired_record(&self, now_ms: u64) -> Option<ElectionRecord> {
        let appointment = self.appointment;
        let next = |router_id, writer_run_id| ElectionRecord {
            appointment: WriterAppointment {
                term: appointment.term.saturating_add(1),
                writer_run_id,
                router_id,
            },
            is_writer_suspected_dead: false,
        };
        if self.has_live_local_writer(now_ms) {
            return Some(ElectionRecord { appointment, is_writer_suspected_dead: false });
        }
        if appointment.writer_run_id.is_some() && appointment.router_id == self.router_id {
            return match self.next_writer_candidate(now_ms) {
                Some((router, candidate)) => Some(next(router, Some(candidate.run_id))),
                // Without a candidate, keep an unresponsive writer rather than having none.
                None => self.local_writer().is_none().then(|| next(self.router_id, None)),
            };
        }
        let own = self.best_local_candidate(now_ms)?;
        let takeover = next(self.router_id, Some(own.run_id));
        // A router with a preferred candidate gets a lease's head start. It is not waited for any longer, because it may
        // be unable to reach the metadata store.
        let must_yield = self.has_peer_with_lower_tier(&own, now_ms);
        let earliest_ms = self.stored_record.first_seen_ms + if must_yield { self.lease_ms } else { 0 };
        if appointment.writer_run_id.is_none() {
            return (!must_yield || now_ms > earliest_ms).then_some(takeover);
        }
        let challenge = ElectionRecord { appointment, is_writer_suspected_dead: true };
        let has_stood = self.stored_record.record == challenge && now_ms > earliest_ms + self.lease_ms;
        let may_take_over = has_stood || self.bugs.has(InjectedBug::DeposedWithoutChallenge);
        (now_ms > self.writer_presumed_alive_until_ms).then_some(if may_take_over {
            takeover
        } else {
            challenge
        })
    }

    fn adopt_appointment(&mut self, appointment: WriterAppointment, now_ms: u64) {
        (self.appointment, self.successor_run_id) = (appointment, None);
        self.writer_presumed_alive_until_ms = now_ms + self.lease_ms / 2;
    }

    fn local_writer(&self) -> Option<&Instance> {
        let appointed = self.instances.get(&self.appointment.writer_run_id?);
        appointed.filter(|instance| matches!(instance.role, InstanceRole::Eligible | InstanceRole::Writer))
    }

    fn has_live_local_writer(&self, now_ms: u64) -> bool {
        self.local_writer().is_some_and(|writer| now_ms <= writer.last_heartbeat_ms + self.granted_lease_ms())
    }

    fn best_local_candidate(&self, now_ms: u64) -> Option<Candidate> {
        let eligible = self.instances.values().filter(|instance| instance.role == InstanceRole::Eligible);
        let alive = eligible.filter(|instance| self.is_recent(instance.last_heartbeat_ms, now_ms));
        alive.map(|instance| instance.candidate).max_by_key(|candidate| self.candidate_rank(candidate))
    }

    fn has_peer_with_lower_tier(&self, own: &Candidate, now_ms: u64) -> bool {
        let heard = self.peer_routers.values().filter(|(_, heard_ms)| self.is_recent(*heard_ms, now_ms));
        heard.filter_map(|(candidate, _)| *candidate).any(|other| {
            other.promotion_tier < own.promotion_tier
                && self.candidate_rank(&other) > self.candidate_rank(own)
        })
    }

    /// A reader comes before any instance that is still starting, whatever their tiers.
    fn candidate_rank(&self, candidate: &Candidate) -> (bool, bool, Reverse<u8>, u64, Reverse<u16>) {
        (
            Some(candidate.run_id) == self.successor_run_id,
            candidate.applied_lsn > 0,
            Reverse(candidate.promotion_tier),
            candidate.applied_lsn,
            Reverse(candidate.instance_number),
        )
    }

    fn is_recent(&self, heard_ms: u64, now_ms: u64) -> bool {
        now_ms <= heard_ms + self.lease_ms / 2
    }

    fn granted_lease_ms(&self) -> u64 {
        self.lease_ms / if self.bugs.has(InjectedBug::WriterAppointedBeforeLeaseEnds) { 2 } else { 1 }
    }
}
