//! Stores the results of ANALYZE and VACUUM: column statistics and relation sizes.

use super::Ddl;
use crate::index_oids as index;
use crate::page_store::PageStore;
use crate::rows::PgStatisticExtData;
use crate::rows::{CatalogRow, PgClass, PgStatistic};
use crate::store::{WriteStore, catalog_for_row_type, probe_rows};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

impl Ddl<'_> {
    /// Removes a column's statistics, and the data of the extended statistics objects that use the column.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be updated.
    pub fn remove_statistics(&self, column: super::ObjectAddress) -> PgResult<()> {
        self.remove_all::<PgStatistic>(
            index::STATISTIC_RELID,
            &[Datum::Oid(column.object), Datum::Int2(column.sub_id as i16)],
        )?;
        for row in
            self.find_dependents(column)?.iter().filter(|row| row.classid == super::class::STATISTIC_EXT)
        {
            self.remove_all::<PgStatisticExtData>(index::STATISTIC_EXT_DATA, &[Datum::Oid(row.objid)])?;
        }
        Ok(())
    }

    /// Stores a column's statistics, replacing any previous ones.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn replace_statistics(&self, row: &PgStatistic) -> PgResult<()> {
        let key = [Datum::Oid(row.starelid), Datum::Int2(row.staattnum), Datum::Bool(row.stainherit)];
        match self.find::<PgStatistic>(index::STATISTIC_RELID, &key)?.pop() {
            Some((id, old)) => self.update(id, &old, row),
            None => self.insert(row).map(|_| ()),
        }
    }
}

impl PageStore<'_> {
    /// Records a relation's size: pages, rows (-1 if never counted) and all-visible pages. As in PostgreSQL, the update
    /// is in place and is not rolled back, unless the row has to move. Does nothing if the values are unchanged.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read or written.
    pub fn set_relation_size(
        &self,
        relation: Oid,
        pages: i32,
        rows: f32,
        all_visible_pages: i32,
    ) -> PgResult<()> {
        let found = probe_rows::<PgClass>(self, index::CLASS_OID, &[Datum::Oid(relation)])?;
        for (id, old) in found {
            let known = (old.relpages, old.reltuples, old.relallvisible);
            if known == (pages, rows, all_visible_pages) {
                continue;
            }
            let new =
                PgClass { relpages: pages, reltuples: rows, relallvisible: all_visible_pages, ..old.clone() };
            WriteStore::overwrite(
                self,
                catalog_for_row_type::<PgClass>(),
                id,
                &old.to_datums(),
                &new.to_datums(),
            )?;
        }
        Ok(())
    }
}
