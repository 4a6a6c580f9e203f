//! Large objects. Each has a row in `pg_largeobject_metadata`, and its data is stored in chunks, as rows of
//! `pg_largeobject`. A chunk may be short or missing; holes before the end read as zeros.

use super::{Ddl, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{CatalogRow, PgLargeobject, PgLargeobjectMetadata};
use crate::store::catalog_for_row_type;
use crate::view::CatalogView;
use redoubt_access::Direction;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use std::ops::{ControlFlow, RangeInclusive};

const CHUNK_BYTES: u64 = 2048;
/// The number of new chunks that are stored together.
const CHUNKS_PER_INSERTION: usize = 128;
const MAX_CHUNK_NUMBER: u64 = i32::MAX as u64;
/// The maximum size of a large object in bytes. The limit exists because chunk numbers are of type `integer`.
pub const MAX_LARGE_OBJECT_BYTES: u64 = MAX_CHUNK_NUMBER * CHUNK_BYTES;

/// Returns the numbers of the chunks that hold the bytes from `start` to before `end`, which must be greater.
fn chunk_numbers(start: u64, end: u64) -> RangeInclusive<u64> {
    start / CHUNK_BYTES..=(end - 1) / CHUNK_BYTES
}

fn chunk_key(oid: Oid, piece: u64) -> [Datum; 2] {
    [Datum::Oid(oid), Datum::Int4(piece as i32)]
}

impl CatalogView<'_> {
    /// Returns a large object's owner and privileges.
    ///
    /// # Errors
    /// `42704` if the large object does not exist.
    pub fn large_object(&self, oid: Oid) -> PgResult<PgLargeobjectMetadata> {
        let found = self.probe(index::LARGEOBJECT_METADATA_OID, &[Datum::Oid(oid)])?.pop();
        found
            .ok_or_else(|| PgError::new(code::UNDEFINED_OBJECT, format!("large object {oid} does not exist")))
    }

    /// Returns the size of a large object.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn large_object_size(&self, oid: Oid) -> PgResult<u64> {
        let mut size = 0;
        self.visit_chunks(oid, 0..=MAX_CHUNK_NUMBER, Direction::Backward, |number, data| {
            size = number * CHUNK_BYTES + data.len() as u64;
            ControlFlow::Break(())
        })?;
        Ok(size)
    }

    /// Appends up to `length` bytes of a large object, from offset `start` on.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn read_large_object(&self, oid: Oid, start: u64, length: u64, out: &mut Vec<u8>) -> PgResult<()> {
        let (end, first) = ((start + length).min(MAX_LARGE_OBJECT_BYTES), out.len());
        if end <= start {
            return Ok(());
        }
        let position = |offset: u64| first + (offset.clamp(start, end) - start) as usize;
        self.visit_chunks(oid, chunk_numbers(start, end), Direction::Forward, |number, data| {
            let offset = number * CHUNK_BYTES;
            let data = &data[..data.len().min((end - offset).min(CHUNK_BYTES) as usize)];
            out.resize(position(offset), 0);
            out.extend_from_slice(data.get(start.saturating_sub(offset) as usize..).unwrap_or_default());
            ControlFlow::Continue(())
        })?;
        if out.len() < position(end) {
            out.resize(position(self.large_object_size(oid)?), 0);
        }
        Ok(())
    }

    /// Passes the number and the data of each existing chunk to `visit`, until it breaks.
    fn visit_chunks(
        &self,
        oid: Oid,
        numbers: RangeInclusive<u64>,
        direction: Direction,
        mut visit: impl FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> PgResult<()> {
        self.store().probe_range(
            catalog_for_row_type::<PgLargeobject>().index_by_oid(index::LARGEOBJECT_LOID),
            [&chunk_key(oid, *numbers.start()), &chunk_key(oid, *numbers.end())],
            direction,
            &mut |_, row| Ok(visit(row[1].as_int4()?.unsigned_abs().into(), row[2].as_bytes()?)),
        )
    }

    /// Returns those of the numbers for which a large object has a chunk, in ascending order.
    fn existing_chunks(&self, oid: Oid, numbers: RangeInclusive<u64>) -> PgResult<Vec<u64>> {
        let mut existing = Vec::new();
        if !numbers.is_empty() {
            self.visit_chunks(oid, numbers, Direction::Forward, |number, _| {
                existing.push(number);
                ControlFlow::Continue(())
            })?;
        }
        Ok(existing)
    }
}

impl Ddl<'_> {
    /// Creates an empty large object. If `oid` is 0, a free OID is chosen.
    ///
    /// # Errors
    /// `23505` if the OID is in use.
    pub fn create_large_object(&self, mut oid: Oid, owner: Oid) -> PgResult<Oid> {
        while oid == 0 {
            // Skip OIDs that are in use: large objects restored from a dump keep their original OIDs.
            let next = self.allocate_oid()?;
            if self
                .find::<PgLargeobjectMetadata>(index::LARGEOBJECT_METADATA_OID, &[Datum::Oid(next)])?
                .is_empty()
            {
                oid = next;
            }
        }
        self.insert(&PgLargeobjectMetadata { oid, lomowner: owner, lomacl: None })?;
        let object = ObjectAddress::new(class::LARGE_OBJECT, oid);
        self.record_owner(object, owner)?;
        match self.initial_acl('L', crate::acl::AclObjectKind::LargeObject, owner, 0)? {
            None => Ok(oid),
            acl => self.set_object_acl(object, acl).map(|()| oid),
        }
    }

    /// Overwrites or extends a large object.
    ///
    /// # Errors
    /// `22023` if the write would go beyond [`MAX_LARGE_OBJECT_BYTES`].
    pub fn write_large_object(&self, oid: Oid, mut at: u64, mut bytes: &[u8]) -> PgResult<()> {
        if at + bytes.len() as u64 > MAX_LARGE_OBJECT_BYTES {
            let message = format!("invalid large object write request size: {}", bytes.len());
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        if bytes.is_empty() {
            return Ok(());
        }
        let existing =
            self.catalog_view().existing_chunks(oid, chunk_numbers(at, at + bytes.len() as u64))?;
        let mut new_chunks = Vec::new();
        while !bytes.is_empty() {
            let (number, within) = (at / CHUNK_BYTES, (at % CHUNK_BYTES) as usize);
            let (part, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES as usize - within));
            let write = |data: &mut Vec<u8>| {
                data.resize(data.len().max(within + part.len()), 0);
                data[within..][..part.len()].copy_from_slice(part);
            };
            if existing.binary_search(&number).is_ok() {
                self.update_large_object_chunk(oid, number, write)?;
            } else {
                let mut chunk = PgLargeobject { loid: oid, pageno: number as i32, data: Vec::new() };
                write(&mut chunk.data);
                new_chunks.push(chunk.to_datums());
            }
            if new_chunks.len() == CHUNKS_PER_INSERTION || rest.is_empty() && !new_chunks.is_empty() {
                self.store.insert_all(catalog_for_row_type::<PgLargeobject>(), &new_chunks)?;
                new_chunks.clear();
            }
            (at, bytes) = (at + part.len() as u64, rest);
        }
        Ok(())
    }

    /// Sets a large object's size to `length`, which may be greater than its current size.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn truncate_large_object(&self, oid: Oid, length: u64) -> PgResult<()> {
        self.remove_chunks(oid, length / CHUNK_BYTES + 1)?;
        self.update_large_object_chunk(oid, length / CHUNK_BYTES, |data| {
            data.resize((length % CHUNK_BYTES) as usize, 0)
        })
    }

    pub(super) fn remove_chunks(&self, oid: Oid, first: u64) -> PgResult<()> {
        self.catalog_view().existing_chunks(oid, first..=MAX_CHUNK_NUMBER)?.into_iter().try_for_each(
            |number| self.remove_all::<PgLargeobject>(index::LARGEOBJECT_LOID, &chunk_key(oid, number)),
        )
    }

    fn update_large_object_chunk(
        &self,
        loid: Oid,
        number: u64,
        edit: impl FnOnce(&mut Vec<u8>),
    ) -> PgResult<()> {
        let found = self.find::<PgLargeobject>(index::LARGEOBJECT_LOID, &chunk_key(loid, number))?.pop();
        let data = found.as_ref().map(|(_, old)| old.data.clone()).unwrap_or_default();
        let mut new = PgLargeobject { loid, pageno: number as i32, data };
        edit(&mut new.data);
        match found {
            Some((id, old)) => self.update(id, &old, &new),
            None => self.insert(&new).map(drop),
        }
    }
}
