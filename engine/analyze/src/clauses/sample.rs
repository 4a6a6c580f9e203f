//! TABLESAMPLE (PostgreSQL's `transformRangeTableSample` in src/backend/parser/parse_clause.c).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::query::{Expr, RteKind, SampleMethod, TableSample};
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::tree as ast;

impl Analyzer<'_> {
    /// Analyzes the TABLESAMPLE clause of the most recently added FROM item, located at `position`.
    ///
    /// # Errors
    /// Returns the same errors as PostgreSQL.
    pub(crate) fn transform_table_sample(
        &mut self,
        raw: &ast::TableSample,
        position: usize,
    ) -> PgResult<TableSample> {
        let entry = self.current_level().rtable.last();
        if !entry.is_some_and(|entry| {
            matches!(
                entry.kind,
                RteKind::Relation {
                    relkind: RelKind::Table | RelKind::MatView | RelKind::PartitionedTable,
                    ..
                }
            )
        }) {
            let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position)));
        }
        let name = &raw.method.last_part().name;
        let in_catalog =
            self.schema_qualifier(&raw.method)?.is_none_or(|schema| &*schema.name == "pg_catalog");
        let method = match &**name {
            "bernoulli" if in_catalog => SampleMethod::Bernoulli,
            "system" if in_catalog => SampleMethod::System,
            _ => self.lookup_extension_sample_method(&raw.method)?,
        };
        let [size] = raw.args.as_slice() else {
            let message =
                format!("tablesample method {} requires 1 argument, not {}", method.name(), raw.args.len());
            return Err(PgError::new(code::INVALID_TABLESAMPLE_ARGUMENT, message).at(Some(raw.pos)));
        };
        let size_type = match method {
            SampleMethod::Bernoulli | SampleMethod::System => types::FLOAT4,
            SampleMethod::SystemRows(_) => types::INT8,
            SampleMethod::SystemTime(_) => types::FLOAT8,
        };
        let mut args = vec![self.transform_sample_argument(size, size_type, "TABLESAMPLE")?];
        if let Some(seed) = &raw.repeatable {
            if method.handler().is_some() {
                let message = format!("tablesample method {name} does not support REPEATABLE");
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(raw.method.pos())));
            }
            args.push(self.transform_sample_argument(seed, types::FLOAT8, "REPEATABLE")?);
        }
        Ok(TableSample { method, args })
    }

    /// Looks up an extension's sampling method, which is named after its handler function.
    fn lookup_extension_sample_method(&self, name: &ast::ObjectName) -> PgResult<SampleMethod> {
        let path = match self.schema_qualifier(name)? {
            Some(schema) => vec![self.lookup_explicit_namespace(&schema.name, schema.pos)?],
            None => self.search_path.to_vec(),
        };
        let named = self.catalog.procs_by_name(&name.last_part().name)?;
        let mut visible = named.iter().filter(|row| path.contains(&row.pronamespace));
        let method = visible.find_map(|row| match &*row.prosrc {
            "tsm_system_rows:system_rows(internal)" => Some(SampleMethod::SystemRows(row.oid)),
            "tsm_system_time:system_time(internal)" => Some(SampleMethod::SystemTime(row.oid)),
            _ => None,
        });
        method.ok_or_else(|| {
            let message = format!("tablesample method {} does not exist", name.last_part().name);
            PgError::new(code::UNDEFINED_OBJECT, message).at(Some(name.pos()))
        })
    }

    fn transform_sample_argument(
        &mut self,
        raw: &ast::Expr,
        type_oid: u32,
        construct: &str,
    ) -> PgResult<Expr> {
        let expr = self.transform_expr(raw, ParseExprKind::FromFunction)?;
        self.coerce_to_specific_type(expr, type_oid, construct, raw.location())
    }
}
