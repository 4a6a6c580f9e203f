//! Large objects. Each has a row in `pg_largeobject_metadata`, and its data is stored in chunks, as rows of
//! `pg_largeobject`. A chunk may be short or missing; holes before the end read as zeros.

use super::{Ddl, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{PgLargeobject, PgLargeobjectMetadata};
use crate::store::catalog_for_row_type;
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};

const CHUNK_BYTES: u64 = 2048;
/// The maximum size of a large object in bytes. The limit exists because chunk numbers are of type `integer`.
pub const MAX_LARGE_OBJECT_BYTES: u64 = i32::MAX as u64 * CHUNK_BYTES;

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

    /// Returns the size of a large object. This scans all of its chunks.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn large_object_size(&self, oid: Oid) -> PgResult<u64> {
        let Some(last) = self.chunk_numbers(oid)?.into_iter().max() else { return Ok(0) };
        Ok(last * CHUNK_BYTES + self.read_chunk(oid, last)?.len() as u64)
    }

    /// Reads up to `length` bytes of a large object at offset `start`. `known_size` is a lower bound on the object's
    /// size. This function updates it, so that the size need not be computed again at every missing or short chunk.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn read_large_object(
        &self,
        oid: Oid,
        start: u64,
        length: u64,
        known_size: &mut u64,
    ) -> PgResult<Vec<u8>> {
        let (mut bytes, mut at, mut end) = (Vec::new(), start, (start + length).min(MAX_LARGE_OBJECT_BYTES));
        while at < end {
            let first = at - at % CHUNK_BYTES;
            let mut piece = self.read_chunk(oid, at / CHUNK_BYTES)?;
            if first + (piece.len() as u64) < end.min(first + CHUNK_BYTES) && *known_size < end {
                *known_size = self.large_object_size(oid)?;
                end = end.min(*known_size).max(at);
            }
            let stop = end.min(first + CHUNK_BYTES);
            piece.resize((stop - first) as usize, 0);
            bytes.extend_from_slice(&piece[(at - first) as usize..]);
            at = stop;
        }
        Ok(bytes)
    }

    fn read_chunk(&self, oid: Oid, number: u64) -> PgResult<Vec<u8>> {
        let found = self.probe::<PgLargeobject>(index::LARGEOBJECT_LOID, &chunk_key(oid, number))?.pop();
        Ok(found.map(|row| row.data).unwrap_or_default())
    }

    fn chunk_numbers(&self, oid: Oid) -> PgResult<Vec<u64>> {
        let mut numbers = Vec::new();
        self.store().probe(
            &catalog_for_row_type::<PgLargeobject>().indexes[0],
            &[Datum::Oid(oid)],
            &mut |_, row| {
                numbers.push(u64::from(row[1].as_int4()?.unsigned_abs()));
                Ok(())
            },
        )?;
        Ok(numbers)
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
        while !bytes.is_empty() {
            let within = (at % CHUNK_BYTES) as usize;
            let (part, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES as usize - within));
            self.update_large_object_chunk(oid, at / CHUNK_BYTES, |data| {
                data.resize(data.len().max(within + part.len()), 0);
                data[within..][..part.len()].copy_from_slice(part);
            })?;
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
        let mut numbers =
            self.catalog_view().chunk_numbers(oid)?.into_iter().filter(|number| *number >= first);
        numbers.try_for_each(|number| {
            self.remove_all::<PgLargeobject>(index::LARGEOBJECT_LOID, &chunk_key(oid, number))
        })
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
