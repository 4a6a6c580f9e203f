//! Stores in the volume the per-table counters that autovacuum uses, so that the next writer starts with them.
//!
//! A page's special area is an array of records, each a key and [`COUNTERS_PER_RECORD`] counters, all little-endian
//! `u64`s. Key 0 marks a free record. A record never moves, so a save examines and logs only the records that have
//! changed.

use std::collections::BTreeSet;

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{AccessHint, RelKey, Relation, Space, TABLE_COUNTERS_NODE, kinds};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Lsn, Op, PatchTarget};
use rustc_hash::FxHashMap;

const COUNTERS_PER_RECORD: usize = 16;
const RECORD_BYTES: usize = 8 * (1 + COUNTERS_PER_RECORD);
const RECORDS_PER_PAGE: usize = 59;
const SPECIAL_BYTES: usize = RECORDS_PER_PAGE * RECORD_BYTES;
const RELATION_KEY: RelKey = RelKey::main(TABLE_COUNTERS_NODE);
const FREE_RECORD: CounterRecord = (0, [0; COUNTERS_PER_RECORD]);

/// A nonzero key and its counters.
pub type CounterRecord = (u64, [u64; COUNTERS_PER_RECORD]);

/// An in-memory copy of the per-table statistics counters that are stored in the volume, including changes not yet
/// saved. The writer has exactly one.
#[derive(Default)]
pub struct SavedCounters {
    records: Vec<CounterRecord>,
    /// The index in `records` of the record for each key.
    position_by_key: FxHashMap<u64, usize>,
    free_positions: BTreeSet<usize>,
    unsaved_positions: BTreeSet<usize>,
}

impl SavedCounters {
    /// Loads the counters from the volume.
    ///
    /// # Errors
    /// `XX001` for a page of the wrong kind, or an error from the volume.
    pub fn load(space: &Space) -> PgResult<Self> {
        let mut records = Vec::new();
        let Some(relation) = space.relation(RELATION_KEY)? else { return Ok(Self::default()) };
        let ahead = redoubt_buffer::ReadAhead::max_window(space.pool());
        for block in 0..relation.nblocks() {
            if (block as usize).is_multiple_of(ahead) {
                space.read_ahead(&relation, (block..relation.nblocks()).take(ahead), AccessHint::Normal);
            }
            let pin = space.pin(&relation, block)?;
            let page = pin.read();
            if page.kind() != kinds::TABLE_COUNTERS || page.special().len() != SPECIAL_BYTES {
                return Err(PgError::data_corrupted("a page of table counters is damaged"));
            }
            let read = |bytes| (u64_at(bytes, 0), std::array::from_fn(|at| u64_at(bytes, 8 + 8 * at)));
            records.extend(page.special().chunks(RECORD_BYTES).map(read));
        }
        let mut saved = Self { records, ..Self::default() };
        for (at, record) in saved.records.iter_mut().enumerate() {
            // A crash between two pages of a save may leave a key in both its old and its new position.
            if record.0 != FREE_RECORD.0 && *saved.position_by_key.entry(record.0).or_insert(at) != at {
                *record = FREE_RECORD;
                saved.unsaved_positions.insert(at);
            }
            saved.free_positions.extend((record.0 == FREE_RECORD.0).then_some(at));
        }
        Ok(saved)
    }

    /// Iterates over the records that are in use.
    pub fn records(&self) -> impl Iterator<Item = &CounterRecord> {
        self.records.iter().filter(|record| record.0 != FREE_RECORD.0)
    }

    /// Adds or replaces a record.
    pub fn set(&mut self, record: CounterRecord) {
        let at = *self.position_by_key.entry(record.0).or_insert_with(|| {
            self.free_positions.pop_first().unwrap_or_else(|| {
                self.records.push(FREE_RECORD);
                self.records.len() - 1
            })
        });
        if std::mem::replace(&mut self.records[at], record) != record {
            self.unsaved_positions.insert(at);
        }
    }

    /// Removes a record, if there is one.
    pub fn remove(&mut self, key: u64) {
        if let Some(at) = self.position_by_key.remove(&key) {
            self.records[at] = FREE_RECORD;
            self.free_positions.insert(at);
            self.unsaved_positions.insert(at);
        }
    }

    /// Writes the changed records. Returns the LSN up to which the log must be durable for those records to be durable.
    ///
    /// # Errors
    /// Returns any error from the volume. The next save then writes the remaining records.
    pub fn save(&mut self, space: &Space) -> PgResult<Lsn> {
        let mut end = Lsn::ZERO;
        while let Some(block) = self.unsaved_positions.first().map(|at| at / RECORDS_PER_PAGE) {
            let places =
                Vec::from_iter(self.unsaved_positions.range(..(block + 1) * RECORDS_PER_PAGE).copied());
            let relation =
                space.relation(RELATION_KEY)?.map_or_else(|| space.create_relation(RELATION_KEY, 0), Ok)?;
            let records = places.iter().map(|at| (at % RECORDS_PER_PAGE, &self.records[*at]));
            end = write_page(space, &relation, block as u32, records)?;
            for at in &places {
                self.unsaved_positions.remove(at);
            }
        }
        Ok(end)
    }
}

fn write_page<'a>(
    space: &Space,
    relation: &Relation,
    block: u32,
    records: impl Iterator<Item = (usize, &'a CounterRecord)>,
) -> PgResult<Lsn> {
    while relation.nblocks() <= block {
        space.extend(relation, kinds::TABLE_COUNTERS, &[0; SPECIAL_BYTES])?;
    }
    let pin = space.pin(relation, block)?;
    let mut mtr = space.pool().begin_mtr(1, SPECIAL_BYTES + 8 * RECORDS_PER_PAGE)?;
    let page = mtr.latch(&pin);
    for (at, (key, fields)) in records {
        let bytes: Vec<u8> =
            std::iter::once(key).chain(fields).flat_map(|number| number.to_le_bytes()).collect();
        let offset = (at * RECORD_BYTES) as u16;
        mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes: &bytes });
    }
    Ok(mtr.commit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_records_are_loaded_and_free_positions_are_reused() {
        let (engine, _volume) = crate::Engine::in_memory().unwrap();
        let space = engine.space();
        let mut saved = SavedCounters::load(space).unwrap();
        for keys in [1..30, 10..150, 100..240, 0..0, 7..9] {
            let records = || keys.clone().map(|key| (key, [key + keys.end; COUNTERS_PER_RECORD]));
            let gone =
                Vec::from_iter(saved.records().map(|record| record.0).filter(|key| !keys.contains(key)));
            gone.into_iter().for_each(|key| saved.remove(key));
            records().for_each(|record| saved.set(record));
            saved.save(space).unwrap();
            saved = SavedCounters::load(space).unwrap();
            records().for_each(|record| saved.set(record));
            assert_eq!(saved.save(space).unwrap(), Lsn::ZERO);
            let mut loaded = Vec::from_iter(saved.records().copied());
            loaded.sort_unstable();
            assert_eq!(loaded, Vec::from_iter(records()));
        }
        assert_eq!(space.existing_relation(RELATION_KEY).unwrap().nblocks(), 3);
    }
}
