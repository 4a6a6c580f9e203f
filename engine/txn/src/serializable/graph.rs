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

use super::reads::{Extent, Reads, TableId, Write};
use super::{PredicateLock, Serial, failure};
use crate::xid::Xid;

/// The maximum number of committed transactions that retain their own predicate locks. Older ones share one lock per
/// table.
const KEPT_READERS: usize = 512;
/// The maximum number of committed writers that are tracked individually. Older ones are all treated like the worst
/// case among them.
const KEPT_WRITERS: usize = 100_000;
/// The LSN that represents an event that has not happened.
const NEVER: Lsn = Lsn::MAX;

#[derive(Default)]
pub(crate) struct Graph {
    open: BTreeMap<u64, Member>,
    by_xid: FxHashMap<Xid, u64>,
    /// The committed transactions that still hold predicate locks, ordered by [`OpenTxn::position`].
    readers: BTreeMap<(Lsn, u64), Arc<Serial>>,
    /// For each table, the last position at which it was read by a transaction evicted from `readers`.
    old_readers: FxHashMap<TableId, Lsn>,
    /// Maps the commit LSN of each committed writer to its earliest conflict out.
    writers: BTreeMap<Lsn, Lsn>,
    /// The last commit and the earliest conflict out among the transactions evicted from `writers`.
    old_writers: Option<(Lsn, Lsn)>,
    last_commit: Lsn,
    last_id: u64,
}

struct Member {
    serial: Arc<Serial>,
    xids: Vec<Xid>,
    /// The earliest LSN that its commit can have, set once it can no longer be forced to abort.
    decided: Lsn,
    /// Conflicts in: the open transactions that have read data that this one has overwritten.
    ins: BTreeSet<u64>,
    /// Conflicts out: the open transactions that have overwritten data that this one has read.
    outs: BTreeSet<u64>,
    /// The latest position among the committed transactions with a conflict in.
    last_in: Lsn,
    /// The earliest commit among the committed transactions with a conflict out.
    first_out: Lsn,
}

impl Member {
    /// Returns the transaction's position in the serial order. Only a commit at or before this LSN can complete a cycle
    /// back to it.
    fn position(&self) -> Lsn {
        if self.serial.options.read_only { self.serial.snapshot } else { NEVER }
    }

    /// Whether this transaction can be the pivot for a read-only transaction with this snapshot.
    fn endangers(&self, snapshot: Lsn) -> bool {
        !self.serial.options.read_only && self.serial.snapshot < snapshot
    }
}

impl Graph {
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn join(&mut self, serial: &Arc<Serial>) {
        if serial.options.read_only {
            // Commits that are not durable yet are concurrent with the snapshot.
            let unseen = self.writers.range(serial.snapshot.next()..).map(|(commit, out)| (*commit, *out));
            if unseen.chain(self.old_writers).any(|(commit, out)| (out..commit).contains(&serial.snapshot)) {
                serial.is_unsafe.store(true, Ordering::SeqCst);
            } else if self.endangering(serial.snapshot).next().is_none() {
                return serial.is_released.store(true, Ordering::SeqCst);
            }
        }
        let (xids, ins, outs) = Default::default();
        let member = Member {
            serial: serial.clone(),
            xids,
            decided: NEVER,
            ins,
            outs,
            last_in: Lsn::ZERO,
            first_out: NEVER,
        };
        self.open.insert(serial.id, member);
    }

    /// Assumes the worst conflicts for a prepared transaction, whose actual conflicts were lost with the previous
    /// writer.
    pub(super) fn assume_worst(&mut self, id: u64) {
        self.change(id, |member| (member.decided, member.first_out) = (Lsn::ZERO.next(), Lsn::ZERO));
    }

    pub(crate) fn add_xid(&mut self, serial: &Serial, xid: Xid) {
        if let Some(member) = self.open.get_mut(&serial.id) {
            member.xids.push(xid);
            self.by_xid.insert(xid, serial.id);
        }
    }

    /// Records that `reader` does not see a change by `xid`. If `xid` is not open, `commit` returns its commit LSN, or
    /// zero if that is too old to be known.
    pub(super) fn read_past(
        &mut self,
        reader: &Serial,
        xid: Xid,
        commit: impl FnOnce() -> Option<Lsn>,
    ) -> PgResult<()> {
        let Some(own) = self.open.get(&reader.id) else { return Ok(()) };
        let pivot = || Err(failure(&format!("conflict out to pivot {}, during read", xid.low_bits())));
        if let Some(&id) = self.by_xid.get(&xid) {
            let writer = &self.open[&id];
            if id == reader.id || writer.serial.is_doomed() || own.outs.contains(&id) {
                return Ok(());
            }
            if precedes(self.first_out(writer), own.position()) || precedes(writer.decided, self.last_in(own))
            {
                if writer.decided != NEVER {
                    return pivot();
                }
                writer.serial.doom();
            }
            self.link(reader.id, id);
        } else if let Some((commit, out)) = commit().and_then(|commit| self.committed_writer(commit, reader))
        {
            if precedes(out, own.position()) || precedes(commit, self.last_in(own)) {
                return pivot();
            }
            self.change(reader.id, |own| own.first_out = own.first_out.min(commit));
        }
        Ok(())
    }

    /// Returns the commit LSN and the earliest conflict out of a committed writer, if it may have been serializable.
    fn committed_writer(&self, commit: Lsn, reader: &Serial) -> Option<(Lsn, Lsn)> {
        if commit == Lsn::ZERO {
            return Some((reader.snapshot.next(), Lsn::ZERO));
        }
        let old = self.old_writers.filter(|(last, _)| commit <= *last).map(|(_, out)| out);
        Some((commit, self.writers.get(&commit).copied().or(old)?))
    }

    pub(super) fn written(&mut self, writer: &Serial, table: TableId, write: Write<'_>) -> PgResult<()> {
        let Some(own) = self.open.get(&writer.id) else { return Ok(()) };
        let has_read = |serial: &Serial| serial.reads.lock().covers(table, write);
        let is_new =
            |serial: &Serial| serial.id != writer.id && !own.ins.contains(&serial.id) && !serial.is_doomed();
        let open = self.open.values().filter(|other| is_new(&other.serial) && has_read(&other.serial));
        let open: Vec<_> = open.map(|other| (other.serial.id, other.position())).collect();
        let known = own.last_in.max(writer.snapshot);
        let committed = self.readers.range((known.next(), 0)..).rev().find(|(_, serial)| has_read(serial));
        let committed =
            committed.map(|((position, _), _)| *position).max(self.old_readers.get(&table).copied());
        let last = open.iter().map(|(_, position)| *position).chain(committed).max();
        if last.is_some_and(|last| precedes(self.first_out(own), last)) {
            return Err(failure("identification as a pivot, during write"));
        }
        open.iter().for_each(|(reader, _)| self.link(*reader, writer.id));
        self.change(writer.id, |own| own.last_in = own.last_in.max(committed.unwrap_or_default()));
        Ok(())
    }

    pub(super) fn promote_outdated(&self, writer: &Serial, table: TableId, current: &[RelNode]) {
        let committed = self.readers.range((writer.snapshot.next(), 0)..).map(|(_, serial)| serial);
        for serial in self.open.values().map(|member| &member.serial).chain(committed) {
            serial.reads.lock().promote_outdated(table, current);
        }
    }

    /// Runs before a commit or PREPARE. Dooms each pivot for which this would be the first of the three transactions to
    /// commit.
    pub(super) fn decide(&mut self, serial: &Serial, vdl: Lsn) -> PgResult<()> {
        serial.check_not_doomed("commit attempt")?;
        let Some(own) = self.open.get(&serial.id) else { return Ok(()) };
        let decided = self.last_commit.max(vdl).next();
        for pivot in own.ins.iter().map(|id| &self.open[id]).filter(|near| decided <= self.last_in(near)) {
            if pivot.decided != NEVER {
                return Err(failure("commit attempt with conflict in from prepared pivot"));
            }
            pivot.serial.doom();
        }
        self.change(serial.id, |own| own.decided = decided);
        Ok(())
    }

    pub(super) fn commit(&mut self, serial: &Arc<Serial>, lsn: Lsn) {
        let Some(own) = self.remove(serial.id) else { return };
        let has_written = serial.has_written.load(Ordering::Relaxed) && lsn > Lsn::ZERO;
        let position = if has_written { lsn } else { serial.snapshot };
        own.outs
            .iter()
            .for_each(|id| self.change(*id, |writer| writer.last_in = writer.last_in.max(position)));
        self.readers.insert((position, serial.id), serial.clone());
        if !has_written {
            return;
        }
        own.ins.iter().for_each(|id| self.change(*id, |reader| reader.first_out = reader.first_out.min(lsn)));
        let out = Some(self.first_out(&own)).filter(|out| *out < lsn).unwrap_or(NEVER);
        self.writers.insert(lsn, out);
        self.last_commit = self.last_commit.max(lsn);
        for reader in self.open.values().filter(|other| (out..lsn).contains(&other.position())) {
            reader.serial.is_unsafe.store(true, Ordering::SeqCst);
            reader.serial.interrupts.wake();
        }
    }

    pub(super) fn release(&mut self, serial: &Serial) {
        self.remove(serial.id);
        serial.is_released.store(true, Ordering::SeqCst);
        *serial.reads.lock() = Reads::default();
    }

    /// Runs after a transaction ends. Releases the read-only transactions that are now safe, and removes or summarizes
    /// old commits.
    pub(super) fn clean_up(&mut self, vdl: Lsn) {
        let open = || self.open.values().map(|member| &member.serial);
        let writers = open().filter(|serial| !serial.options.read_only);
        let oldest_writer = writers.map(|serial| serial.snapshot).fold(vdl, Lsn::min);
        let may_be_safe =
            |serial: &&Arc<Serial>| serial.options.read_only && !serial.is_unsafe.load(Ordering::SeqCst);
        let safe: Vec<_> =
            open().filter(may_be_safe).filter(|serial| serial.snapshot <= oldest_writer).cloned().collect();
        let oldest = open().map(|serial| serial.snapshot).fold(vdl, Lsn::min);
        for serial in safe {
            self.release(&serial);
            serial.interrupts.wake();
        }
        while let Some((&(position, _), serial)) = self.readers.first_key_value()
            && (position <= oldest_writer || self.readers.len() > KEPT_READERS)
        {
            for table in serial.reads.lock().tables().filter(|_| position > oldest_writer) {
                let last = self.old_readers.entry(table).or_default();
                *last = position.max(*last);
            }
            self.readers.pop_first();
        }
        self.old_readers.retain(|_, last| *last > oldest_writer);
        while let Some((&commit, &out)) = self.writers.first_key_value()
            && (commit <= oldest || self.writers.len() > KEPT_WRITERS)
        {
            let (last, first_out) = self.old_writers.unwrap_or((commit, out));
            self.old_writers = Some((last.max(commit), first_out.min(out)));
            self.writers.pop_first();
        }
        self.old_writers.take_if(|(last, _)| *last <= oldest);
    }

    pub(super) fn safe_snapshot_blockers(&self, pid: i32) -> Vec<i32> {
        let open = self.open.values().map(|member| &member.serial);
        let waiting =
            open.filter(|serial| serial.pid() == pid && serial.options.defers() && !serial.is_judged());
        waiting.flat_map(|serial| self.endangering(serial.snapshot)).collect()
    }

    pub(super) fn list(&self) -> Vec<PredicateLock> {
        let old =
            |&relation| PredicateLock { relation, extent: Extent::Relation, pid: 0, virtual_xid: (0, 0) };
        let mut list: Vec<_> = self.old_readers.keys().map(old).collect();
        for serial in self.open.values().map(|member| &member.serial).chain(self.readers.values()) {
            let (pid, virtual_xid) = (serial.pid(), serial.virtual_xid);
            let locks = serial.reads.lock().list().into_iter();
            list.extend(locks.map(|(relation, extent)| PredicateLock { relation, extent, pid, virtual_xid }));
        }
        list
    }

    fn endangering(&self, snapshot: Lsn) -> impl Iterator<Item = i32> {
        self.open.values().filter(move |other| other.endangers(snapshot)).map(|other| other.serial.pid())
    }

    fn first_out(&self, member: &Member) -> Lsn {
        member.outs.iter().map(|id| self.open[id].decided).fold(member.first_out, Lsn::min)
    }

    fn last_in(&self, member: &Member) -> Lsn {
        let living = member.ins.iter().map(|id| &self.open[id]).filter(|other| !other.serial.is_doomed());
        living.map(Member::position).fold(member.last_in, Lsn::max)
    }

    fn link(&mut self, reader: u64, writer: u64) {
        self.change(reader, |member| member.outs.insert(writer));
        self.change(writer, |member| member.ins.insert(reader));
    }

    fn remove(&mut self, id: u64) -> Option<Member> {
        let member = self.open.remove(&id)?;
        for xid in &member.xids {
            self.by_xid.remove(xid);
        }
        member.ins.iter().for_each(|reader| self.change(*reader, |reader| reader.outs.remove(&id)));
        member.outs.iter().for_each(|writer| self.change(*writer, |writer| writer.ins.remove(&id)));
        Some(member)
    }

    fn change<T>(&mut self, id: u64, change: impl FnOnce(&mut Member) -> T) {
        change(self.open.get_mut(&id).expect("edges join open transactions"));
    }
}

/// Whether `commit` exists and is early enough to complete a cycle, that is, at or before `position`.
fn precedes(commit: Lsn, position: Lsn) -> bool {
    commit != NEVER && commit <= position
}
