//! Which publications a table is in.

use super::CatalogView;
use crate::Relation;
use crate::cache::{KeyRef, Lookup};
use crate::index_oids as index;
use crate::rows::{PgClass, PgPublication, PgPublicationNamespace, PgPublicationRel};
use crate::store::scan_rows;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_version::is_built_in;
use std::sync::Arc;

impl PgClass {
    /// Whether a publication can have it.
    pub fn is_publishable(&self) -> bool {
        matches!(self.relkind, 'r' | 'p') && self.relpersistence == 'p' && !is_built_in(self.oid)
    }
}

impl PgPublication {
    /// The numbers of the columns that it has of a table without a column list.
    pub fn default_columns(&self, table: &Relation) -> Vec<i16> {
        let is_sent = |generated| generated == 0 || char::from(generated) == self.pubgencols;
        let columns = (1..)
            .zip(table.desc.attrs.iter())
            .filter(|(_, column)| !column.dropped && is_sent(column.generated));
        columns.map(|(attnum, _)| attnum).collect()
    }
}

impl CatalogView<'_> {
    /// All publications of the database.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn publications(&self) -> PgResult<Arc<Vec<PgPublication>>> {
        let found = self.object(KeyRef::oid(Lookup::Publications, 0), |store| {
            Ok(Some(scan_rows::<PgPublication>(store)?.into_iter().map(|(_, row)| row).collect::<Vec<_>>()))
        })?;
        Ok(found.unwrap_or_default())
    }

    /// The table under whose name a publication has a table's changes, if it has them: the table itself, or the
    /// topmost published table that it is a partition of.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn published_as(
        &self,
        publication: &PgPublication,
        table: &Arc<Relation>,
    ) -> PgResult<Option<Arc<Relation>>> {
        let (mut topmost, mut next) = (None, table.class.is_publishable().then(|| table.clone()));
        while let Some(level) = next {
            let parent = level.parents.first().filter(|_| level.class.relispartition);
            next = parent.map_or(Ok(None), |oid| self.relation_by_oid(*oid))?;
            if publication.puballtables
                || self.published_table(publication.oid, level.oid)?.is_some()
                || self.published_schema(publication.oid, level.namespace)?.is_some()
            {
                topmost = Some(level);
            }
        }
        Ok(topmost.map(|topmost| if publication.pubviaroot { topmost } else { table.clone() }))
    }

    /// The row that puts a table into a publication by name.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn published_table(&self, publication: Oid, table: Oid) -> PgResult<Option<PgPublicationRel>> {
        Ok(self.probe(index::PUBLICATION_REL_PRRELID, &[table, publication].map(Datum::Oid))?.pop())
    }

    /// The row that puts a schema's tables into a publication.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn published_schema(
        &self,
        publication: Oid,
        schema: Oid,
    ) -> PgResult<Option<PgPublicationNamespace>> {
        Ok(self.probe(index::PUBLICATION_NAMESPACE_PNNSPID, &[schema, publication].map(Datum::Oid))?.pop())
    }
}
