//! Lookups of the publications that include a table.

use super::CatalogView;
use crate::cache::{KeyRef, LookupKind};
use crate::index_oids as index;
use crate::rows::{PgClass, PgPublication, PgPublicationNamespace, PgPublicationRel};
use crate::store::scan_rows;
use crate::{RelKind, RelPersistence, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_version::is_built_in;
use std::sync::Arc;

impl PgClass {
    /// Whether this relation can be part of a publication.
    pub fn is_publishable(&self) -> bool {
        matches!(self.relkind, RelKind::Table | RelKind::PartitionedTable)
            && self.relpersistence == RelPersistence::Permanent
            && !is_built_in(self.oid)
    }
}

impl PgPublication {
    /// Returns the attribute numbers of the columns that this publication sends for a table without a column list.
    pub fn default_published_columns(&self, table: &Relation) -> Vec<i16> {
        let is_sent = |generated| generated == 0 || char::from(generated) == self.pubgencols;
        let columns = (1..)
            .zip(table.desc.attrs.iter())
            .filter(|(_, column)| !column.dropped && is_sent(column.generated));
        columns.map(|(attnum, _)| attnum).collect()
    }
}

impl CatalogView<'_> {
    /// Returns all publications of the database.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn publications(&self) -> PgResult<Arc<Vec<PgPublication>>> {
        let found = self.cached_object(KeyRef::by_oid(LookupKind::Publications, 0), |store| {
            Ok(Some(scan_rows::<PgPublication>(store)?.into_iter().map(|(_, row)| row).collect::<Vec<_>>()))
        })?;
        Ok(found.unwrap_or_default())
    }

    /// Returns the table under whose name a publication sends the changes of `table`: the table itself or, with
    /// `publish_via_partition_root`, its topmost published ancestor. Returns `None` if the publication does not include
    /// the table.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn published_target_table(
        &self,
        publication: &PgPublication,
        table: &Arc<Relation>,
    ) -> PgResult<Option<Arc<Relation>>> {
        let (mut topmost, mut next) = (None, table.class.is_publishable().then(|| table.clone()));
        while let Some(level) = next {
            let parent = level.parents.first().filter(|_| level.class.relispartition);
            next = parent.map_or(Ok(None), |oid| self.relation_by_oid(*oid))?;
            if publication.puballtables
                || self.publication_rel_row(publication.oid, level.oid)?.is_some()
                || self.publication_namespace_row(publication.oid, level.namespace)?.is_some()
            {
                topmost = Some(level);
            }
        }
        Ok(topmost.map(|topmost| if publication.pubviaroot { topmost } else { table.clone() }))
    }

    /// Returns the `pg_publication_rel` row that adds a table to a publication explicitly, if any.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn publication_rel_row(&self, publication: Oid, table: Oid) -> PgResult<Option<PgPublicationRel>> {
        Ok(self.probe(index::PUBLICATION_REL_PRRELID, &[table, publication].map(Datum::Oid))?.pop())
    }

    /// Returns the `pg_publication_namespace` row that adds a schema's tables to a publication, if any.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn publication_namespace_row(
        &self,
        publication: Oid,
        schema: Oid,
    ) -> PgResult<Option<PgPublicationNamespace>> {
        Ok(self.probe(index::PUBLICATION_NAMESPACE_PNNSPID, &[schema, publication].map(Datum::Oid))?.pop())
    }
}
