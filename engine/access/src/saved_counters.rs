//! The counters that autovacuum goes by, kept in the volume so that the next writer starts with them.
//!
//! A page's special area is an array of records, each a key and [`FIELDS`] numbers, all little-endian `u64`s. Key 0
//! marks a free record. A record keeps its place, so a save logs only those that have changed.

use std::collections::BTreeMap;

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{Access, RelKey, Relation, Space, TABLE_COUNTERS_NODE, kinds};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, Op, PatchTarget};

const FIELDS: usize = 16;
const RECORD_BYTES: usize = 8 * (1 + FIELDS);
const PAGE_RECORDS: usize = 59;
const SPECIAL_BYTES: usize = PAGE_RECORDS * RECORD_BYTES;
const KEY: RelKey = RelKey::main(TABLE_COUNTERS_NODE);
const FREE: CounterRecord = (0, [0; FIELDS]);

/// A key other than 0, and its numbers.
pub type CounterRecord = (u64, [u64; FIELDS]);

/// What the volume holds. The writer has one of these.
pub struct SavedCounters {
    records: Vec<CounterRecord>,
}

impl SavedCounters {
    /// Reads them.
    ///
    /// # Errors
    /// `XX001` for a page of something else, or what the volume says.
    pub fn load(space: &Space) -> PgResult<Self> {
        let mut records = Vec::new();
        let Some(relation) = space.relation(KEY)? else { return Ok(Self { records }) };
        let ahead = redoubt_buffer::ReadAhead::max_window(space.pool());
        for block in 0..relation.nblocks() {
            if (block as usize).is_multiple_of(ahead) {
                space.read_ahead(&relation, (block..relation.nblocks()).take(ahead), Access::Normal);
            }
            let pin = space.pin(&relation, block)?;
            let page = pin.read();
            if page.kind() != kinds::TABLE_COUNTERS || page.special().len() != SPECIAL_BYTES {
                return Err(PgError::new(code::DATA_CORRUPTED, "a page of table counters is damaged"));
            }
            let read = |bytes| (u64_at(bytes, 0), std::array::from_fn(|at| u64_at(bytes, 8 + 8 * at)));
            records.extend(page.special().chunks(RECORD_BYTES).map(read));
        }
        Ok(Self { records })
    }

    /// The records.
    pub fn records(&self) -> impl Iterator<Item = &CounterRecord> {
        self.records.iter().filter(|record| record.0 != FREE.0)
    }

    /// Replaces all records, and returns the position from which that is durable.
    ///
    /// # Errors
    /// What the volume says.
    pub fn save(&mut self, space: &Space, records: impl Iterator<Item = CounterRecord>) -> PgResult<Lsn> {
        let mut new: BTreeMap<_, _> = records.collect();
        let kept: Vec<_> = self.records.iter().map(|(key, _)| new.remove_entry(key)).collect();
        let mut wanted: Vec<_> =
            kept.into_iter().map(|kept| kept.or_else(|| new.pop_first()).unwrap_or(FREE)).collect();
        wanted.extend(new);
        self.records.resize(wanted.len(), FREE);
        let mut end = Lsn::ZERO;
        for (block, (old, new)) in
            (0..).zip(self.records.chunks_mut(PAGE_RECORDS).zip(wanted.chunks(PAGE_RECORDS)))
        {
            if old != new {
                let relation = space.relation(KEY)?.map_or_else(|| space.create_relation(KEY, 0), Ok)?;
                end = write_page(space, &relation, block, old, new)?;
                old.copy_from_slice(new);
            }
        }
        Ok(end)
    }
}

fn write_page(
    space: &Space,
    relation: &Relation,
    block: u32,
    old: &[CounterRecord],
    new: &[CounterRecord],
) -> PgResult<Lsn> {
    while relation.nblocks() <= block {
        space.extend(relation, kinds::TABLE_COUNTERS, &[0; SPECIAL_BYTES])?;
    }
    let pin = space.pin(relation, block)?;
    let mut mtr = space.pool().begin_mtr(1, SPECIAL_BYTES + 8 * PAGE_RECORDS)?;
    let page = mtr.latch(&pin);
    for (at, (key, fields)) in new.iter().enumerate().filter(|(at, record)| old[*at] != **record) {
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
    fn what_is_saved_is_loaded_and_places_are_reused() {
        let (engine, _volume) = crate::Engine::in_memory().unwrap();
        let space = engine.space();
        let mut saved = SavedCounters::load(space).unwrap();
        for keys in [1..30, 10..150, 100..240, 0..0, 7..9] {
            let records = || keys.clone().map(|key| (key, [key + keys.end; FIELDS]));
            saved.save(space, records()).unwrap();
            assert_eq!(saved.save(space, records()).unwrap(), Lsn::ZERO);
            let mut loaded = Vec::from_iter(SavedCounters::load(space).unwrap().records().copied());
            loaded.sort_unstable();
            assert_eq!(loaded, Vec::from_iter(records()));
        }
        assert_eq!(space.existing_relation(KEY).unwrap().nblocks(), 3);
    }
}
