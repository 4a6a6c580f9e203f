//! Allocates OIDs, which also serve as relfilenodes.
//!
//! The counter has 64 bits, and an OID is its lower half. After that half wraps around, OIDs in use are skipped, as in
//! PostgreSQL's `GetNewOidWithIndex`. OIDs are reserved in ranges, and each database's catalogs are probed once per
//! range, not once per OID.

use crate::index_key::index_prefix;
use crate::page_index::open_index;
use crate::page_store::PageStore;
use crate::rows::PgDatabase;
use crate::storage_numbers::STORAGE_NUMBERS_PER_DATABASE;
use crate::store::scan_rows;
use crate::system::system_catalogs;
use parking_lot::Mutex;
use redoubt_access::{BTreeScan, Direction, KeyRange, sequence_list};
use redoubt_buffer::{ReservedIdKind, Space};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, interrupts};
use redoubt_version::FIRST_NORMAL_OID;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

/// The number of OIDs reserved by one log record. Up to this many are skipped after a crash.
const OIDS_PER_RESERVATION: u32 = 8192;

/// Allocates OIDs from a reserved range, so that most allocations do not write to the volume.
#[derive(Debug, Default)]
pub(crate) struct OidAllocator {
    reserved: Mutex<ReservedOids>,
}

#[derive(Debug, Default)]
struct ReservedOids {
    oids: Range<Oid>,
    has_counter_wrapped: bool,
    /// For each database, the reserved OIDs that are already in use and must be skipped.
    used_oids_by_database: BTreeMap<Oid, BTreeSet<Oid>>,
}

impl OidAllocator {
    /// Allocates `count` consecutive OIDs and returns the first. None of them identifies a relation's storage, or an
    /// object that is visible in the store's database.
    ///
    /// # Errors
    /// Fails on an interrupt, or if a page cannot be read or written.
    pub(crate) fn allocate(&self, store: &PageStore<'_>, count: u32) -> PgResult<Oid> {
        let reserved = &mut *self.reserved.lock();
        loop {
            if reserved.oids.end - reserved.oids.start < count {
                *reserved = ReservedOids::reserve_next_range(store.engine().space())?;
            }
            let first = reserved.oids.start;
            let Some(taken) = reserved.last_used_oid_in_range(store, first..first + count)? else {
                reserved.oids.start += count;
                return Ok(first);
            };
            reserved.oids.start = taken + 1;
            interrupts::check()?;
        }
    }
}

impl ReservedOids {
    fn reserve_next_range(space: &Space) -> PgResult<Self> {
        let ceiling = space.reserved_id_limit(ReservedIdKind::Oid);
        let (mut wraps, mut first) = (ceiling >> Oid::BITS, FIRST_NORMAL_OID.max(ceiling as Oid));
        if first.checked_add(OIDS_PER_RESERVATION).is_none() {
            (wraps, first) = (wraps + 1, FIRST_NORMAL_OID);
        }
        space.raise_reserved_limit(
            ReservedIdKind::Oid,
            wraps << Oid::BITS | u64::from(first + OIDS_PER_RESERVATION),
        )?;
        Ok(Self {
            oids: first..first + OIDS_PER_RESERVATION,
            has_counter_wrapped: wraps > 0,
            used_oids_by_database: BTreeMap::new(),
        })
    }

    fn last_used_oid_in_range(&mut self, store: &PageStore<'_>, wanted: Range<Oid>) -> PgResult<Option<Oid>> {
        if !self.has_counter_wrapped {
            return Ok(None);
        }
        let in_use = match self.used_oids_by_database.entry(store.session().database()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(find_oids_in_use(store, &self.oids)?),
        };
        Ok(in_use.range(wanted).next_back().copied())
    }
}

/// Returns the OIDs in the range that are in use. An OID counts as used if any index entry has it, since the entry's
/// row may be uncommitted, or still visible to an old snapshot.
fn find_oids_in_use(store: &PageStore<'_>, oids: &Range<Oid>) -> PgResult<BTreeSet<Oid>> {
    let nodes = store.engine().space().relation_keys().into_iter().map(|key| key.node.0);
    // Numbers on the sequence list count as in use: the next writer modifies the first row of any relation with such a
    // number.
    let listed = sequence_list::read(store.engine().space())?.into_iter().map(|sequence| sequence.node.0);
    let databases = scan_rows::<PgDatabase>(store)?;
    let blocks =
        databases.iter().flat_map(|(_, row)| row.oid..row.oid.saturating_add(STORAGE_NUMBERS_PER_DATABASE));
    let mut in_use: BTreeSet<Oid> =
        nodes.chain(listed).chain(blocks).filter(|oid| oids.contains(oid)).collect();
    for catalog in system_catalogs() {
        let Some(index) = catalog.oid_index() else { continue };
        let key = |oid| index_prefix(catalog, index, &[Datum::Oid(oid)]);
        let tree = open_index(store.engine(), store.session().database(), catalog, index)?;
        let range = KeyRange::new(Bound::Included(&key(oids.start)?), Bound::Excluded(&key(oids.end)?));
        let (mut scan, mut oid) = (BTreeScan::new(tree, range), oids.start);
        while let Some(entry) = scan.next(Direction::Forward)? {
            while oid < oids.end && key(oid)?.as_slice() < entry.key {
                oid += 1;
            }
            in_use.insert(oid);
        }
    }
    Ok(in_use)
}
