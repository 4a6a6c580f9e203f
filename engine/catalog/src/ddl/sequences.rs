//! Sequences. Each consists of a single-row relation and its parameters in `pg_sequence`.

use super::{Ddl, DependencyKind, NewColumn, NewRelation, ObjectAddress, class};
use crate::RelKind;
use crate::index_oids as index;
use crate::rows::PgSequence;
use redoubt_error::PgResult;
use redoubt_functions::{Oid, types as t};

/// The definition of a sequence to create. The caller must write its data row (`last_value`, `log_cnt`, `is_called`).
#[derive(Clone, Debug)]
pub struct NewSequence {
    /// The definition of the sequence's relation, which has `relkind` `S` and no columns.
    pub relation: NewRelation,
    /// The `pg_sequence` row. Its `seqrelid` is assigned on creation.
    pub parameters: PgSequence,
}

impl Ddl<'_> {
    /// Creates a sequence and returns its OID.
    ///
    /// # Errors
    /// Same as [`Ddl::create_relation`].
    pub fn create_sequence(&self, new: &NewSequence) -> PgResult<Oid> {
        let column = |name: &str, type_oid| NewColumn::new(name, type_oid, -1, 0).not_null();
        let columns =
            vec![column("last_value", t::INT8), column("log_cnt", t::INT8), column("is_called", t::BOOL)];
        let oid = self.create_relation(&NewRelation { columns, ..new.relation.clone() })?;
        self.insert(&PgSequence { seqrelid: oid, ..new.parameters.clone() })?;
        Ok(oid)
    }

    /// Changes a sequence's parameters.
    ///
    /// # Errors
    /// `XX000` if there is no such sequence. Also fails if a catalog page cannot be written.
    pub fn change_sequence(&self, oid: Oid, edit: impl FnOnce(&mut PgSequence)) -> PgResult<()> {
        self.update_by_oid(index::SEQUENCE_SEQRELID, oid, edit)
    }

    /// Sets or clears the column that owns a sequence (OWNED BY). For an identity column the dependency is internal.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_sequence_owner_column(
        &self,
        sequence: Oid,
        column: Option<(Oid, i16)>,
        is_identity: bool,
    ) -> PgResult<()> {
        let address = ObjectAddress::relation(sequence);
        for kind in [DependencyKind::Auto, DependencyKind::Internal] {
            self.delete_dependencies(address, Some(kind), Some(class::RELATION))?;
        }
        let Some((relation, attnum)) = column else { return Ok(()) };
        let kind = if is_identity { DependencyKind::Internal } else { DependencyKind::Auto };
        self.record_dependency(address, ObjectAddress::column(relation, attnum), kind)
    }

    /// Returns the sequences that a column owns, each with whether it is the column's identity sequence.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn sequences_of_column(&self, relation: Oid, attnum: i16) -> PgResult<Vec<(Oid, bool)>> {
        let mut sequences = Vec::new();
        for row in self.find_dependents(ObjectAddress::column(relation, attnum))? {
            let owned =
                row.classid == class::RELATION && row.objsubid == 0 && matches!(row.deptype, 'a' | 'i');
            let relation = if owned { self.catalog_view().relation_by_oid(row.objid)? } else { None };
            if relation.is_some_and(|relation| relation.kind == RelKind::Sequence) {
                sequences.push((row.objid, row.deptype == 'i'));
            }
        }
        Ok(sequences)
    }
}
