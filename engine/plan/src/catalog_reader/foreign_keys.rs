//! Reads foreign key definitions from the catalogs.

use super::CatalogReader;
use crate::metadata::{ForeignAction, ForeignKey, IndexInfo};
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::collation::equality_collator;
use redoubt_functions::{Attribute, Oid, quote_identifier, types};
use std::sync::Arc;

impl CatalogReader<'_> {
    /// Returns all foreign keys that reference this table, in OID order.
    pub(super) fn referencing_keys(&self, relation: &Relation) -> PgResult<Vec<Arc<ForeignKey>>> {
        // Each foreign key has triggers on the referenced table, as in PostgreSQL.
        let mut constraints: Vec<_> = relation
            .triggers
            .iter()
            .filter(|trigger| trigger.tgisinternal)
            .map(|trigger| trigger.tgconstraint)
            .collect();
        constraints.sort_unstable();
        constraints.dedup();
        let mut keys = Vec::new();
        for oid in constraints.into_iter().filter(|oid| *oid != 0) {
            let Some(constraint) = self.view.constraint_by_oid(oid)? else { continue };
            if constraint.contype == 'f' && constraint.confrelid == relation.oid {
                keys.push(Arc::new(self.read_foreign_key(&constraint)?));
            }
        }
        Ok(keys)
    }

    pub(super) fn read_foreign_key(&self, row: &PgConstraint) -> PgResult<ForeignKey> {
        let table = self.relation(row.conrelid)?;
        let referenced = self.relation(row.confrelid)?;
        let index = self.view.index_by_oid(row.conindid)?.ok_or_else(|| {
            PgError::internal(format!("foreign key {} has no index on the table it refers to", row.conname))
        })?;
        let index = Arc::new(self.index_info(&referenced, &index)?);
        let (own, other) =
            (attributes_by_number(&table, &row.conkey), attributes_by_number(&referenced, &row.confkey));
        let lookup = |operators: &Option<Vec<Oid>>, given: &[&Attribute]| -> PgResult<Option<String>> {
            let is_searchable = index.valid && referenced.kind != RelKind::PartitionedTable && !row.conperiod;
            if is_searchable && self.can_use_as_index_keys(&index, row, &other, given)? {
                return Ok(None);
            }
            self.key_lookup_condition_sql(operators, &other, given, SearchedTable::Referenced).map(Some)
        };
        Ok(ForeignKey {
            referencing_condition: self.key_lookup_condition_sql(
                &row.conpfeqop,
                &other,
                &own,
                SearchedTable::Referencing,
            )?,
            condition_by_referencing_key: lookup(&row.conpfeqop, &own)?,
            lookup_sql_by_referenced_key: lookup(&row.conppeqop, &other)?,
            oid: row.oid,
            name: row.conname.clone(),
            table: row.conrelid,
            table_name: table.name.clone(),
            table_schema: self.schema_name(table.namespace)?,
            is_partitioned: table.kind == RelKind::PartitionedTable,
            columns: row.conkey.clone().unwrap_or_default(),
            referenced_table: row.confrelid,
            referenced_name: referenced.name.clone(),
            referenced_schema: self.schema_name(referenced.namespace)?,
            referenced_is_partitioned: referenced.kind == RelKind::PartitionedTable,
            referenced_columns: row.confkey.clone().unwrap_or_default(),
            referenced_definition: referenced.clone(),
            referencing_relation: table.clone(),
            index,
            on_delete: foreign_action_from_code(row.confdeltype),
            on_update: foreign_action_from_code(row.confupdtype),
            delete_set_columns: row.confdelsetcols.clone().unwrap_or_default(),
            has_period: row.conperiod,
            match_full: row.confmatchtype == 'f',
        })
    }

    /// Builds the SQL condition that searches one of a foreign key's two tables. It compares that table's key columns
    /// with parameters, which have the types of the other table's key columns.
    fn key_lookup_condition_sql(
        &self,
        operators: &Option<Vec<Oid>>,
        referenced: &[&Attribute],
        referencing: &[&Attribute],
        searched: SearchedTable,
    ) -> PgResult<String> {
        let mut parts = Vec::new();
        for (at, operator) in operators.iter().flatten().enumerate() {
            let (left, right, parameter) = (referenced[at], referencing[at], format!("${}", at + 1));
            let (left_text, right_text) = match searched {
                SearchedTable::Referenced => (quote_identifier(&left.name).to_string(), parameter),
                SearchedTable::Referencing => (parameter, quote_identifier(&right.name).to_string()),
            };
            parts.push(self.view.key_comparison_sql(*operator, (&left_text, left), (&right_text, right))?);
        }
        Ok(parts.join(" AND "))
    }

    /// Whether values of the `given` columns can be used directly as search keys of the index, ignoring differences in
    /// integer width.
    fn can_use_as_index_keys(
        &self,
        index: &IndexInfo,
        row: &PgConstraint,
        referenced: &[&Attribute],
        given: &[&Attribute],
    ) -> PgResult<bool> {
        let representation = |column: &Attribute| -> PgResult<Oid> {
            Ok(match self.view.base_type(column.type_oid, -1)?.0 {
                types::INT2 | types::INT4 => types::INT8,
                types::VARCHAR => types::TEXT,
                other => other,
            })
        };
        for ((attno, referenced), given) in row.confkey.iter().flatten().zip(referenced).zip(given) {
            let Some(column) = index.columns.iter().find(|column| column.attno == *attno) else {
                return Ok(false);
            };
            let compares_alike = column.collation == referenced.collation
                || equality_collator(self.env, column.collation)?
                    == equality_collator(self.env, referenced.collation)?;
            if !compares_alike || representation(referenced)? != representation(given)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Which of a foreign key's two tables a condition searches.
#[derive(Clone, Copy)]
enum SearchedTable {
    Referenced,
    Referencing,
}

fn attributes_by_number<'r>(table: &'r Relation, columns: &Option<Vec<i16>>) -> Vec<&'r Attribute> {
    columns.iter().flatten().map(|attno| &table.desc.attrs[*attno as usize - 1]).collect()
}

fn foreign_action_from_code(code: char) -> ForeignAction {
    match code {
        'r' => ForeignAction::Restrict,
        'c' => ForeignAction::Cascade,
        'n' => ForeignAction::SetNull,
        'd' => ForeignAction::SetDefault,
        _ => ForeignAction::NoAction,
    }
}
