//! The Memoize node, which caches its input's rows by the outer values that they depend on. A full cache is emptied.

use crate::exec::Exec;
use crate::keys::hash_keys;
use crate::node::{Node, PlanState};
use crate::spill::{Reservation, row_bytes};
use redoubt_analyze::equal::datums_identical;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::explain::{CacheCounts, NodeDetail};
use redoubt_plan::node::GroupKey;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};
use rustc_hash::FxHashMap;

pub(crate) struct MemoizeState {
    id: NodeId,
    child: PlanState,
    /// The complete results, keyed by the hash of their cache key.
    cache: FxHashMap<u64, MemoizeEntry>,
    reservation: Option<Reservation>,
    phase: MemoizePhase,
    /// Whether the child has run, and so must be rescanned before it is called again.
    child_has_run: bool,
    cache_counts: CacheCounts,
}

struct MemoizeEntry {
    key: Vec<Datum>,
    rows: Vec<Box<[Datum]>>,
}

enum MemoizePhase {
    NotStarted,
    Cached {
        hash: u64,
        next_row: usize,
    },
    Filling {
        hash: u64,
        entry: MemoizeEntry,
    },
    /// The rows do not fit in the cache, and are passed through.
    Bypass,
}

impl MemoizeState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        MemoizeState {
            id,
            child,
            cache: FxHashMap::default(),
            reservation: None,
            phase: MemoizePhase::NotStarted,
            child_has_run: false,
            cache_counts: CacheCounts::default(),
        }
    }

    fn keys<'a>(&self, x: &Exec<'a>) -> &'a [GroupKey] {
        let NodeKind::Memoize { keys, .. } = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        keys
    }

    fn start(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        let values = self.keys(x).iter().map(|key| (key.equality.type_oid, x.get(key.slot)));
        let hash = hash_keys(values.clone());
        // The keys must be identical, not just equal: the subquery may distinguish 1.0 from 1.00.
        let is_same = |entry: &MemoizeEntry| {
            values.clone().zip(&entry.key).all(|((type_oid, a), b)| datums_identical(type_oid, a, b))
        };
        if self.cache.get(&hash).is_some_and(is_same) {
            self.phase = MemoizePhase::Cached { hash, next_row: 0 };
            self.cache_counts.hits += 1;
            return Ok(());
        }
        self.cache_counts.misses += 1;
        let key: Vec<Datum> = values.map(|(_, value)| value.clone()).collect();
        let bytes = size_of::<MemoizeEntry>() + row_bytes(&key);
        self.phase = MemoizePhase::Filling { hash, entry: MemoizeEntry { key, rows: Vec::new() } };
        if std::mem::replace(&mut self.child_has_run, true) {
            self.child.rescan(x, &x.plan.nodes[self.child.id().index()].slots_read_from_outside)?;
        }
        self.reserve_or_overflow(x, bytes)
    }

    fn reserve_or_overflow(&mut self, x: &Exec<'_>, bytes: usize) -> PgResult<()> {
        let work = &x.ctx.storage.work_limits;
        let held = self.reservation.get_or_insert_with(|| work.new_reservation());
        if held.bytes() + bytes <= held.spill_threshold_bytes(work.sort_bytes) {
            self.cache_counts.peak_kib =
                self.cache_counts.peak_kib.max((held.bytes() + bytes).div_ceil(1024) as u64);
            return held.add(bytes);
        }
        self.cache_counts.overflows += 1;
        self.phase = MemoizePhase::Bypass;
        self.clear();
        Ok(())
    }

    fn clear(&mut self) {
        self.cache_counts.evictions += self.cache.len() as u64;
        self.cache.clear();
        self.reservation = None;
    }

    /// Adds the current result to the cache, once it is complete.
    fn cache_current_result(&mut self, x: &mut Exec<'_>) {
        if let MemoizePhase::Filling { hash, entry } =
            std::mem::replace(&mut self.phase, MemoizePhase::Bypass)
        {
            self.cache.insert(hash, entry);
        }
        self.record_stats(x);
    }

    fn record_stats(&self, x: &mut Exec<'_>) {
        x.update_stats(self.id, |stats| stats.detail = Some(NodeDetail::Memoize(self.cache_counts)));
    }
}

impl Node for MemoizeState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if let MemoizePhase::NotStarted = self.phase {
            self.start(x)?;
            self.record_stats(x);
        }
        let slots = &x.plan.nodes[self.child.id().index()].live_slots;
        if let MemoizePhase::Cached { hash, next_row } = &mut self.phase {
            let Some(row) = self.cache[hash].rows.get(*next_row) else { return Ok(false) };
            slots.iter().zip(row).for_each(|(slot, value)| x.set(*slot, value.clone()));
            *next_row += 1;
            return Ok(true);
        }
        if !self.child.next(x)? {
            self.cache_current_result(x);
            return Ok(false);
        }
        if let MemoizePhase::Filling { entry, .. } = &mut self.phase {
            let row: Box<[Datum]> = slots.iter().map(|slot| x.get(*slot).clone()).collect();
            let bytes = size_of::<Box<[Datum]>>() + row_bytes(&row);
            entry.rows.push(row);
            self.reserve_or_overflow(x, bytes)?;
            if matches!(x.plan.nodes[self.id.index()].kind, NodeKind::Memoize { first_row_only: true, .. }) {
                self.cache_current_result(x);
            }
        }
        Ok(true)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.cache, self.reservation, self.child_has_run, self.cache_counts) = Default::default();
        self.phase = MemoizePhase::NotStarted;
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        let (keys, external) = (self.keys(x), &x.plan.nodes[self.child.id().index()].slots_read_from_outside);
        if external.iter().any(|slot| changed.contains(slot) && keys.iter().all(|key| key.slot != slot)) {
            self.clear();
        }
        self.phase = MemoizePhase::NotStarted;
        Ok(())
    }
}
