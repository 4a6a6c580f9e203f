//! Collects the constraints, indexes, generated columns and triggers that apply when a table's rows are modified.

use super::CatalogFacts;
use crate::facts::TableRules;
use redoubt_analyze::{
    VirtualColumns, analyze_check, analyze_generated, ends_in_mutable_cast, references_of, retyped_field_in,
};
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult};
use redoubt_version::Leniency;
use std::sync::Arc;

impl CatalogFacts<'_> {
    pub(super) fn rules_of(&self, relation: &Relation) -> PgResult<TableRules> {
        let shape = self.shape(relation);
        let mut rules = TableRules {
            relid: relation.oid,
            relation: self.relation(relation.oid)?,
            desc: relation.desc.clone(),
            indexes: Vec::new(),
            checks: Vec::new(),
            retyped_field: None,
            partition: self.partition_conditions(relation)?,
            generated: Vec::new(),
            mutable_generated: Vec::new(),
            foreign_keys: Vec::new(),
            referenced_by: Vec::new(),
            triggers: relation.triggers.iter().filter(|trigger| trigger.fires()).cloned().collect(),
        };
        // The indexes of a partitioned table have no entries.
        for index in self.view.indexes_of(relation)?.into_iter().filter(|_| relation.kind != 'p') {
            rules.indexes.push(Arc::new(self.index_facts(relation, &index)?));
        }
        for check in relation.checks().filter(|row| row.conenforced) {
            let text = check.conbin.as_deref().unwrap_or_default();
            let raw = redoubt_sql::parse_expression(text)?;
            rules.checks.push((check.conname.clone(), analyze_check(&raw, &shape, self.analysis())?));
            if rules.retyped_field.is_none() && self.env.refuses(Leniency::RetypedRowInCheck) {
                rules.retyped_field = retyped_field_in(&raw, &shape, self.analysis())?;
            }
        }
        let virtuals = VirtualColumns::of(relation, self.analysis())?;
        rules.checks = rules.checks.into_iter().map(|(name, check)| (name, virtuals.expand(check))).collect();
        for (at, attribute) in relation.desc.attrs.iter().enumerate() {
            if attribute.generated == 0 || attribute.dropped {
                continue;
            }
            let attno = at as i16 + 1;
            let default = relation.default_of(attno).ok_or_else(|| {
                PgError::internal(format!("generated column {} has no expression", attribute.name))
            })?;
            let raw = redoubt_sql::parse_expression(&default.expression)?;
            let expr = analyze_generated(&raw, attribute, &shape, self.analysis())?;
            if !attribute.is_virtual() && ends_in_mutable_cast(&expr) {
                rules.mutable_generated.push((attno, references_of(&expr).columns));
            }
            rules.generated.push((attno, expr));
        }
        for constraint in relation.foreign_keys().filter(|row| row.conenforced) {
            rules.foreign_keys.push(Arc::new(self.foreign_key(constraint)?));
        }
        rules.referenced_by = self.referencing(relation)?;
        Ok(rules)
    }

    pub(super) fn schema_name(&self, oid: redoubt_functions::Oid) -> PgResult<Arc<str>> {
        Ok(self.view.namespace_by_oid(oid)?.map_or_else(|| "".into(), |row| row.nspname.clone()))
    }
}
