//! Collects the constraints, indexes, generated columns and triggers that apply when a table's rows are modified.

use super::CatalogReader;
use crate::metadata::TableWriteInfo;
use redoubt_analyze::{VirtualColumns, analyze_check, analyze_generated, find_field_type_change};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult};
use std::sync::Arc;

impl CatalogReader<'_> {
    pub(super) fn build_write_info(&self, relation: &Relation) -> PgResult<TableWriteInfo> {
        let shape = self.table_shape(relation);
        let mut rules = TableWriteInfo {
            relid: relation.oid,
            relation: self.relation(relation.oid)?,
            desc: relation.desc.clone(),
            indexes: Vec::new(),
            check_constraints: Vec::new(),
            old_and_new_field_type: None,
            partition_constraint: self.partition_conditions(relation)?,
            generated_columns: Vec::new(),
            foreign_keys: Vec::new(),
            referenced_by: Vec::new(),
            triggers: relation
                .triggers
                .iter()
                .filter(|trigger| trigger.is_enabled_user_trigger())
                .cloned()
                .collect(),
        };
        // The indexes of a partitioned table have no entries.
        for index in self
            .view
            .relation_indexes(relation)?
            .into_iter()
            .filter(|_| relation.kind != RelKind::PartitionedTable)
        {
            rules.indexes.push(Arc::new(self.index_info(relation, &index)?));
        }
        for check in relation.check_constraints().filter(|row| row.conenforced) {
            let text = check.conbin.as_deref().unwrap_or_default();
            let raw = redoubt_sql::parse_expression(text)?;
            rules
                .check_constraints
                .push((check.conname.clone(), analyze_check(&raw, &shape, self.analyze_context())?));
            if rules.old_and_new_field_type.is_none() {
                rules.old_and_new_field_type = find_field_type_change(&raw, &shape, self.analyze_context())?;
            }
        }
        let virtuals = VirtualColumns::load(relation, self.analyze_context())?;
        rules.check_constraints =
            rules.check_constraints.into_iter().map(|(name, check)| (name, virtuals.expand(check))).collect();
        for (at, attribute) in relation.desc.attrs.iter().enumerate() {
            if attribute.generated == 0 || attribute.dropped {
                continue;
            }
            let attno = at as i16 + 1;
            let default = relation.column_default(attno).ok_or_else(|| {
                PgError::internal(format!("generated column {} has no expression", attribute.name))
            })?;
            let raw = redoubt_sql::parse_expression(&default.expression)?;
            let expr = analyze_generated(&raw, attribute, &shape, self.analyze_context())?;
            rules.generated_columns.push((attno, expr));
        }
        for constraint in relation.foreign_keys().filter(|row| row.conenforced) {
            rules.foreign_keys.push(Arc::new(self.read_foreign_key(constraint)?));
        }
        rules.referenced_by = self.referencing_keys(relation)?;
        Ok(rules)
    }

    pub(super) fn schema_name(&self, oid: redoubt_functions::Oid) -> PgResult<Arc<str>> {
        Ok(self.view.namespace_by_oid(oid)?.map_or_else(|| "".into(), |row| row.nspname.clone()))
    }
}
