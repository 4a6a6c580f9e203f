//! The graph of read-write conflicts among serializable transactions, which decides which of them must abort.
//!
//! Only open transactions have edges. When a transaction commits, its edges are summarized as LSNs in the transactions
//! at their other ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::{Lsn, RelNode};
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;

use super::predicate_locks::{PredicateCheckTarget, PredicateLockExtent, PredicateLockSet, TableId};
use super::{PredicateLock, SerializableTxn, serialization_failure};
use crate::xid::Xid;

/// The maximum number of committed transactions that retain their own predicate locks. Older ones share one lock per
/// table.
const MAX_COMMITTED_READERS: usize = 512;
/// The maximum number of committed writing transactions that are tracked individually. Older ones share one summary:
/// the earliest commit that overwrote data read by any of them. Each of them is conservatively assumed to have that
/// conflict.
const MAX_COMMITTED_WRITERS: usize = 100_000;
/// The LSN that stands for an event that has not happened yet, such as the commit of an open transaction.
const NEVER_LSN: Lsn = Lsn::MAX;

#[derive(Default)]
pub(crate) struct ConflictGraph {
    open_txns: BTreeMap<u64, OpenTxn>,
    by_xid: FxHashMap<Xid, u64>,
    /// The committed transactions that still hold predicate locks, ordered by commit LSN, or by snapshot LSN if they
    /// wrote nothing.
    committed_readers: BTreeMap<(Lsn, u64), Arc<SerializableTxn>>,
    /// A summary of the transactions evicted from `committed_readers`. For each table, it holds the highest commit LSN
    /// among those that read the table. A transaction that wrote nothing counts with its snapshot LSN.
    summarized_readers: FxHashMap<TableId, Lsn>,
    /// The committed writing transactions, keyed by commit LSN. Each value is the transaction's earliest conflict out:
    /// the LSN of the first commit that overwrote data that the transaction had read.
    out_conflict_by_commit_lsn: BTreeMap<Lsn, Lsn>,
    /// A summary of the transactions evicted from `out_conflict_by_commit_lsn`. The first LSN is their last commit. The
    /// second is the earliest commit that overwrote data which one of them had read.
    evicted_writers_summary: Option<(Lsn, Lsn)>,
    last_commit_lsn: Lsn,
    last_id: u64,
}

struct OpenTxn {
    txn: Arc<SerializableTxn>,
    xids: Vec<Xid>,
    /// The lowest LSN that the transaction's commit can have. It is set once the transaction has passed its pre-commit
    /// check, and can no longer be forced to abort.
    min_commit_lsn: Lsn,
    /// Conflicts in: the open transactions that have read data that this one has overwritten.
    conflicts_in: BTreeSet<u64>,
    /// Conflicts out: the open transactions that have overwritten data that this one has read.
    conflicts_out: BTreeSet<u64>,
    /// Of the committed transactions that read data which this one has overwritten, the latest one's position in the
    /// serial order. That position is its commit LSN, or its snapshot LSN if it wrote nothing.
    latest_rw_conflict_in_lsn: Lsn,
    /// The lowest commit LSN of any committed transaction that overwrote data that this one has read.
    earliest_rw_conflict_out_lsn: Lsn,
}

impl OpenTxn {
    /// Returns the transaction's position in the serial order: its snapshot LSN if it is read-only, and otherwise
    /// [`NEVER_LSN`], since it has not committed yet. Only a commit at or before this LSN can complete a cycle of
    /// conflicts back to the transaction.
    fn serial_order_lsn(&self) -> Lsn {
        if self.txn.options.read_only { self.txn.snapshot_lsn } else { NEVER_LSN }
    }

    /// Whether this transaction can be the pivot (the middle transaction of two consecutive read-write conflicts) for a
    /// read-only transaction with this snapshot.
    fn may_be_pivot_for_snapshot(&self, snapshot: Lsn) -> bool {
        !self.txn.options.read_only && self.txn.snapshot_lsn < snapshot
    }
}

impl ConflictGraph {
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn add_txn(&mut self, serial: &Arc<SerializableTxn>) {
        if serial.options.read_only {
            // Commits that are not durable yet are concurrent with the snapshot.
            let unseen = self
                .out_conflict_by_commit_lsn
                .range(serial.snapshot_lsn.next()..)
                .map(|(commit, out)| (*commit, *out));
            if unseen
                .chain(self.evicted_writers_summary)
                .any(|(commit, out)| (out..commit).contains(&serial.snapshot_lsn))
            {
                serial.has_unsafe_snapshot.store(true, Ordering::SeqCst);
            } else if self.possible_pivot_pids(serial.snapshot_lsn).next().is_none() {
                return serial.is_removed_from_graph.store(true, Ordering::SeqCst);
            }
        }
        let (xids, conflicts_in, conflicts_out) = Default::default();
        let member = OpenTxn {
            txn: serial.clone(),
            xids,
            min_commit_lsn: NEVER_LSN,
            conflicts_in,
            conflicts_out,
            latest_rw_conflict_in_lsn: Lsn::ZERO,
            earliest_rw_conflict_out_lsn: NEVER_LSN,
        };
        self.open_txns.insert(serial.id, member);
    }

    /// Assumes the worst possible read-write conflicts for a prepared transaction, because its actual conflicts were
    /// only in the previous writer instance's memory.
    pub(super) fn assume_worst_case_conflicts(&mut self, id: u64) {
        self.update_txn(id, |member| {
            (member.min_commit_lsn, member.earliest_rw_conflict_out_lsn) = (Lsn::ZERO.next(), Lsn::ZERO)
        });
    }

    pub(crate) fn add_xid(&mut self, serial: &SerializableTxn, xid: Xid) {
        if let Some(member) = self.open_txns.get_mut(&serial.id) {
            member.xids.push(xid);
            self.by_xid.insert(xid, serial.id);
        }
    }

    /// Records a read-write conflict: `reader` has encountered a change by `xid` that its snapshot does not see. If
    /// `xid` is not an open transaction, `commit` is called to get its commit LSN, which is zero if it is too old to be
    /// known.
    pub(super) fn record_conflict_out(
        &mut self,
        reader: &SerializableTxn,
        xid: Xid,
        commit: impl FnOnce() -> Option<Lsn>,
    ) -> PgResult<()> {
        let Some(own) = self.open_txns.get(&reader.id) else { return Ok(()) };
        let pivot = || {
            Err(serialization_failure(&format!("conflict out to pivot {}, during read", xid.low_32_bits())))
        };
        if let Some(&id) = self.by_xid.get(&xid) {
            let writer = &self.open_txns[&id];
            if id == reader.id || writer.txn.is_doomed() || own.conflicts_out.contains(&id) {
                return Ok(());
            }
            if commits_at_or_before(self.earliest_rw_conflict_out_lsn(writer), own.serial_order_lsn())
                || commits_at_or_before(writer.min_commit_lsn, self.latest_rw_conflict_in_lsn(own))
            {
                if writer.min_commit_lsn != NEVER_LSN {
                    return pivot();
                }
                writer.txn.doom();
            }
            self.add_edge(reader.id, id);
        } else if let Some((commit, out)) =
            commit().and_then(|commit| self.find_committed_writer(commit, reader))
        {
            if commits_at_or_before(out, own.serial_order_lsn())
                || commits_at_or_before(commit, self.latest_rw_conflict_in_lsn(own))
            {
                return pivot();
            }
            self.update_txn(reader.id, |own| {
                own.earliest_rw_conflict_out_lsn = own.earliest_rw_conflict_out_lsn.min(commit)
            });
        }
        Ok(())
    }

    /// Looks up a committed writing transaction by its commit LSN. Returns that LSN and its earliest conflict out: the
    /// LSN of the first commit that overwrote data it had read. Returns `None` if the transaction was certainly not
    /// SERIALIZABLE.
    fn find_committed_writer(&self, commit: Lsn, reader: &SerializableTxn) -> Option<(Lsn, Lsn)> {
        if commit == Lsn::ZERO {
            return Some((reader.snapshot_lsn.next(), Lsn::ZERO));
        }
        let old = self.evicted_writers_summary.filter(|(last, _)| commit <= *last).map(|(_, out)| out);
        Some((commit, self.out_conflict_by_commit_lsn.get(&commit).copied().or(old)?))
    }

    pub(super) fn record_conflicts_in(
        &mut self,
        writer: &SerializableTxn,
        table: TableId,
        write: PredicateCheckTarget<'_>,
    ) -> PgResult<()> {
        let Some(own) = self.open_txns.get(&writer.id) else { return Ok(()) };
        let has_read = |serial: &SerializableTxn| serial.predicate_locks.lock().covers(table, write);
        let is_new = |serial: &SerializableTxn| {
            serial.id != writer.id && !own.conflicts_in.contains(&serial.id) && !serial.is_doomed()
        };
        let open = self.open_txns.values().filter(|other| is_new(&other.txn) && has_read(&other.txn));
        let open: Vec<_> = open.map(|other| (other.txn.id, other.serial_order_lsn())).collect();
        let known = own.latest_rw_conflict_in_lsn.max(writer.snapshot_lsn);
        let committed =
            self.committed_readers.range((known.next(), 0)..).rev().find(|(_, serial)| has_read(serial));
        let committed =
            committed.map(|((position, _), _)| *position).max(self.summarized_readers.get(&table).copied());
        let last = open.iter().map(|(_, position)| *position).chain(committed).max();
        if last.is_some_and(|last| commits_at_or_before(self.earliest_rw_conflict_out_lsn(own), last)) {
            return Err(serialization_failure("identification as a pivot, during write"));
        }
        open.iter().for_each(|(reader, _)| self.add_edge(*reader, writer.id));
        self.update_txn(writer.id, |own| {
            own.latest_rw_conflict_in_lsn = own.latest_rw_conflict_in_lsn.max(committed.unwrap_or_default())
        });
        Ok(())
    }

    pub(super) fn promote_locks_on_old_files(
        &self,
        writer: &SerializableTxn,
        table: TableId,
        current: &[RelNode],
    ) {
        let committed =
            self.committed_readers.range((writer.snapshot_lsn.next(), 0)..).map(|(_, serial)| serial);
        for serial in self.open_txns.values().map(|member| &member.txn).chain(committed) {
            serial.predicate_locks.lock().promote_locks_on_old_files(table, current);
        }
    }

    /// Checks for serialization failures before a commit or PREPARE. If this transaction would be the first to commit
    /// among three that are linked by two read-write conflicts, the middle one (the pivot) is marked to abort.
    pub(super) fn pre_commit_check(&mut self, serial: &SerializableTxn, vdl: Lsn) -> PgResult<()> {
        serial.check_not_doomed("commit attempt")?;
        let Some(own) = self.open_txns.get(&serial.id) else { return Ok(()) };
        let decided = self.last_commit_lsn.max(vdl).next();
        for pivot in own
            .conflicts_in
            .iter()
            .map(|id| &self.open_txns[id])
            .filter(|near| decided <= self.latest_rw_conflict_in_lsn(near))
        {
            if pivot.min_commit_lsn != NEVER_LSN {
                return Err(serialization_failure("commit attempt with conflict in from prepared pivot"));
            }
            pivot.txn.doom();
        }
        self.update_txn(serial.id, |own| own.min_commit_lsn = decided);
        Ok(())
    }

    pub(super) fn commit(&mut self, serial: &Arc<SerializableTxn>, lsn: Lsn) {
        let Some(own) = self.remove(serial.id) else { return };
        let has_written = serial.has_written.load(Ordering::Relaxed) && lsn > Lsn::ZERO;
        let position = if has_written { lsn } else { serial.snapshot_lsn };
        own.conflicts_out.iter().for_each(|id| {
            self.update_txn(*id, |writer| {
                writer.latest_rw_conflict_in_lsn = writer.latest_rw_conflict_in_lsn.max(position)
            })
        });
        self.committed_readers.insert((position, serial.id), serial.clone());
        if !has_written {
            return;
        }
        own.conflicts_in.iter().for_each(|id| {
            self.update_txn(*id, |reader| {
                reader.earliest_rw_conflict_out_lsn = reader.earliest_rw_conflict_out_lsn.min(lsn)
            })
        });
        let out = Some(self.earliest_rw_conflict_out_lsn(&own)).filter(|out| *out < lsn).unwrap_or(NEVER_LSN);
        self.out_conflict_by_commit_lsn.insert(lsn, out);
        self.last_commit_lsn = self.last_commit_lsn.max(lsn);
        for reader in self.open_txns.values().filter(|other| (out..lsn).contains(&other.serial_order_lsn())) {
            reader.txn.has_unsafe_snapshot.store(true, Ordering::SeqCst);
            reader.txn.interrupts.wake();
        }
    }

    pub(super) fn stop_tracking(&mut self, serial: &SerializableTxn) {
        self.remove(serial.id);
        serial.is_removed_from_graph.store(true, Ordering::SeqCst);
        *serial.predicate_locks.lock() = PredicateLockSet::default();
    }

    /// Removes state that is no longer needed after a transaction has ended. Stops tracking the read-only transactions
    /// whose snapshots are now safe, and removes or summarizes old commits.
    pub(super) fn prune_after_txn_end(&mut self, vdl: Lsn) {
        let open = || self.open_txns.values().map(|member| &member.txn);
        let writers = open().filter(|serial| !serial.options.read_only);
        let oldest_writer = writers.map(|serial| serial.snapshot_lsn).fold(vdl, Lsn::min);
        let may_be_safe = |serial: &&Arc<SerializableTxn>| {
            serial.options.read_only && !serial.has_unsafe_snapshot.load(Ordering::SeqCst)
        };
        let safe: Vec<_> = open()
            .filter(may_be_safe)
            .filter(|serial| serial.snapshot_lsn <= oldest_writer)
            .cloned()
            .collect();
        let oldest = open().map(|serial| serial.snapshot_lsn).fold(vdl, Lsn::min);
        for serial in safe {
            self.stop_tracking(&serial);
            serial.interrupts.wake();
        }
        while let Some((&(position, _), serial)) = self.committed_readers.first_key_value()
            && (position <= oldest_writer || self.committed_readers.len() > MAX_COMMITTED_READERS)
        {
            for table in serial.predicate_locks.lock().tables().filter(|_| position > oldest_writer) {
                let last = self.summarized_readers.entry(table).or_default();
                *last = position.max(*last);
            }
            self.committed_readers.pop_first();
        }
        self.summarized_readers.retain(|_, last| *last > oldest_writer);
        while let Some((&commit, &out)) = self.out_conflict_by_commit_lsn.first_key_value()
            && (commit <= oldest || self.out_conflict_by_commit_lsn.len() > MAX_COMMITTED_WRITERS)
        {
            let (last, first_out) = self.evicted_writers_summary.unwrap_or((commit, out));
            self.evicted_writers_summary = Some((last.max(commit), first_out.min(out)));
            self.out_conflict_by_commit_lsn.pop_first();
        }
        self.evicted_writers_summary.take_if(|(last, _)| *last <= oldest);
    }

    pub(super) fn safe_snapshot_blockers(&self, pid: i32) -> Vec<i32> {
        let open = self.open_txns.values().map(|member| &member.txn);
        let waiting = open.filter(|serial| {
            serial.pid() == pid
                && serial.options.waits_for_safe_snapshot()
                && !serial.is_snapshot_safety_known()
        });
        waiting.flat_map(|serial| self.possible_pivot_pids(serial.snapshot_lsn)).collect()
    }

    pub(super) fn list_predicate_locks(&self) -> Vec<PredicateLock> {
        let old = |&relation| PredicateLock {
            relation,
            extent: PredicateLockExtent::Relation,
            pid: 0,
            virtual_xid: (0, 0),
        };
        let mut list: Vec<_> = self.summarized_readers.keys().map(old).collect();
        for serial in self.open_txns.values().map(|member| &member.txn).chain(self.committed_readers.values())
        {
            let (pid, virtual_xid) = (serial.pid(), serial.virtual_xid);
            let locks = serial.predicate_locks.lock().list().into_iter();
            list.extend(locks.map(|(relation, extent)| PredicateLock { relation, extent, pid, virtual_xid }));
        }
        list
    }

    fn possible_pivot_pids(&self, snapshot: Lsn) -> impl Iterator<Item = i32> {
        self.open_txns
            .values()
            .filter(move |other| other.may_be_pivot_for_snapshot(snapshot))
            .map(|other| other.txn.pid())
    }

    fn earliest_rw_conflict_out_lsn(&self, member: &OpenTxn) -> Lsn {
        member
            .conflicts_out
            .iter()
            .map(|id| self.open_txns[id].min_commit_lsn)
            .fold(member.earliest_rw_conflict_out_lsn, Lsn::min)
    }

    fn latest_rw_conflict_in_lsn(&self, member: &OpenTxn) -> Lsn {
        let living =
            member.conflicts_in.iter().map(|id| &self.open_txns[id]).filter(|other| !other.txn.is_doomed());
        living.map(OpenTxn::serial_order_lsn).fold(member.latest_rw_conflict_in_lsn, Lsn::max)
    }

    fn add_edge(&mut self, reader: u64, writer: u64) {
        self.update_txn(reader, |member| member.conflicts_out.insert(writer));
        self.update_txn(writer, |member| member.conflicts_in.insert(reader));
    }

    fn remove(&mut self, id: u64) -> Option<OpenTxn> {
        let member = self.open_txns.remove(&id)?;
        for xid in &member.xids {
            self.by_xid.remove(xid);
        }
        member
            .conflicts_in
            .iter()
            .for_each(|reader| self.update_txn(*reader, |reader| reader.conflicts_out.remove(&id)));
        member
            .conflicts_out
            .iter()
            .for_each(|writer| self.update_txn(*writer, |writer| writer.conflicts_in.remove(&id)));
        Some(member)
    }

    fn update_txn<T>(&mut self, id: u64, change: impl FnOnce(&mut OpenTxn) -> T) {
        change(self.open_txns.get_mut(&id).expect("edges join open transactions"));
    }
}

/// Whether the commit LSN `commit` is at or before `position`, which is another transaction's place in the serial
/// order. Only such a commit can complete a cycle of conflicts back to that transaction.
fn commits_at_or_before(commit: Lsn, position: Lsn) -> bool {
    commit != NEVER_LSN && commit <= position
}
