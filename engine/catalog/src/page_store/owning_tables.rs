//! The tables that must be locked before an object is dropped.

use super::PageStore;
use crate::ddl::{ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{PgAttrdef, PgPolicy, PgRewrite, PgTrigger};
use crate::store::WriteStore;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

impl PageStore<'_> {
    /// Returns the table that an object belongs to. Statements on that table rely on the object, but lock only the
    /// table.
    pub(super) fn owning_table(&self, object: ObjectAddress) -> PgResult<Option<Oid>> {
        let (view, key) = (self.view(), [Datum::Oid(object.object)]);
        Ok(match object.class {
            class::RELATION => match view.index_by_oid(object.object)? {
                Some(index) => Some(index.table),
                None => {
                    let partition =
                        view.relation_by_oid(object.object)?.filter(|table| table.class.relispartition);
                    partition.and_then(|table| table.parents.first().copied())
                }
            },
            class::CONSTRAINT => view.constraint_by_oid(object.object)?.map(|row| row.conrelid),
            class::REWRITE => {
                view.probe::<PgRewrite>(index::REWRITE_OID, &key)?.pop().map(|row| row.ev_class)
            }
            class::TRIGGER => view.probe::<PgTrigger>(index::TRIGGER_OID, &key)?.pop().map(|row| row.tgrelid),
            class::POLICY => view.probe::<PgPolicy>(index::POLICY_OID, &key)?.pop().map(|row| row.polrelid),
            class::ATTRDEF => view.probe::<PgAttrdef>(index::ATTRDEF_OID, &key)?.pop().map(|row| row.adrelid),
            _ => None,
        }
        .filter(|table| *table != 0))
    }

    /// If `object` is a partition of `table`, returns the table's default partition, whose bound widens when `object`
    /// is dropped.
    pub(super) fn sibling_default_partition(
        &self,
        object: ObjectAddress,
        table: Oid,
    ) -> PgResult<Option<Oid>> {
        let view = self.view();
        if object != ObjectAddress::relation(object.object) || view.index_by_oid(object.object)?.is_some() {
            return Ok(None);
        }
        let default =
            view.relation_by_oid(table)?.and_then(|table| Some(table.partition_key_row.as_ref()?.partdefid));
        Ok(default.filter(|oid| *oid != 0))
    }
}
