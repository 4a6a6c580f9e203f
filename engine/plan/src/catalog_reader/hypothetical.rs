//! Describes hypothetical indexes to the planner.

use super::CatalogReader;
use crate::hypothetical::size::{self, IndexContents};
use crate::hypothetical::{HypotheticalIndex, HypotheticalIndexes};
use crate::metadata::{IndexColumn, IndexInfo, PlanCatalog, PlannerContext, PlannerSettings, column_type};
use crate::planner::estimate::cost::type_width;
use crate::planner::inspect::replace_vars;
use redoubt_analyze::query::{Expr, Var};
use redoubt_analyze::{AnalyzeContext, analyze_statement, expr_references};
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, builtin_type};
use std::sync::Arc;

impl CatalogReader<'_> {
    /// Returns the indexes of a table that are not hidden, with the hypothetical ones of the table and of the
    /// partitioned tables above it.
    pub(super) fn assumed_indexes(
        &self,
        relid: Oid,
        assumed: &HypotheticalIndexes,
    ) -> PgResult<Vec<Arc<IndexInfo>>> {
        let is_hidden = |oid: &Oid| assumed.hidden.contains(oid);
        let mut all = Vec::new();
        for index in self.indexes(relid)? {
            if !is_hidden(&index.oid) && !self.index_ancestors(index.oid)?.iter().any(is_hidden) {
                all.push(index);
            }
        }
        let table = self.relation(relid)?;
        let mut next = Some(table.clone()).filter(|table| table.has_storage());
        while let Some(owner) = next {
            let own = assumed.added.iter().filter(|index| index.table == owner.oid && index.is_valid);
            for index in own.filter(|index| !is_hidden(&index.oid)) {
                all.extend(self.hypothetical_index_info(index, &table)?.map(Arc::new));
            }
            let parent = owner.parents.first().filter(|_| owner.class.relispartition);
            next = parent.map(|parent| self.relation(*parent)).transpose()?;
        }
        Ok(all)
    }

    /// Describes a hypothetical index, with its estimated size, on its own table or on a partition of that. Returns
    /// `None` if the index is out of date.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read, or if a constant part of the predicate fails.
    pub fn hypothetical_index_info(
        &self,
        definition: &HypotheticalIndex,
        table: &Relation,
    ) -> PgResult<Option<IndexInfo>> {
        let Some(index) = definition.describe(self.view)? else { return Ok(None) };
        let owner = self.relation(definition.table)?;
        let mut info =
            IndexInfo { is_hypothetical: true, ..self.index_info_without_storage(&owner, &index)? };
        if owner.oid != table.oid && !renumber_columns(&mut info, &owner, table) {
            return Ok(None);
        }
        self.invalidate_unreliable_index(table, &mut info)?;
        let rows = self.estimate_rows(table, info.predicate.clone())?;
        let mut contents = IndexContents {
            table_pages: self.relation_size(table.oid)?.pages.into(),
            rows,
            distinct_rows: 1.0,
            widths: Vec::new(),
            fillfactor: index
                .options
                .iter()
                .find_map(|option| option.strip_prefix("fillfactor=")?.parse().ok()),
        };
        for column in &info.columns {
            let stats = if column.attno > 0 { self.column_stats(table.oid, column.attno)? } else { None };
            let distinct = stats.map(|stats| stats.n_distinct).filter(|count| *count != 0.0).unwrap_or(-1.0);
            contents.distinct_rows *= if distinct < 0.0 { -distinct * rows } else { distinct };
            contents.widths.push(self.estimate_width(table, column)?.into());
        }
        (info.pages, info.height) = size::estimate(&info, &contents);
        Ok(Some(info))
    }

    /// Returns the planner's estimate of a table's rows that satisfy a condition.
    fn estimate_rows(&self, table: &Relation, condition: Option<Expr>) -> PgResult<f64> {
        let name = self.view.quote_in_schema(Some(table.namespace), &table.name)?;
        let select = redoubt_sql::parse(&format!("SELECT FROM ONLY {name}"))?.pop();
        let select = select.and_then(|statement| statement.kind.as_dml());
        let select = select.ok_or_else(|| PgError::internal("SELECT is a query"))?;
        // With a copy of the search path, analysis checks no privilege on the schema, which a partition does not need.
        let search_path = &self.search_path.to_vec();
        let (mut query, _) =
            analyze_statement(&select, AnalyzeContext { search_path, ..self.analyze_context() })?;
        query.jointree.quals = condition;
        let settings = &PlannerSettings::default();
        let context =
            PlannerContext { catalog: self, env: self.env, settings, params: None, tuple_fraction: 0.0 };
        let plan = crate::plan(query, &context)?;
        Ok(plan.nodes[plan.root.index()].estimate.rows)
    }

    /// Returns the average width of an index column. An expression is taken to be as wide as the widest column of its own
    /// type that it reads.
    fn estimate_width(&self, table: &Relation, column: &IndexColumn) -> PgResult<i32> {
        let (ty, sources) = match &column.expr {
            Some(expr) => (expr.ty(), expr_references(expr).columns),
            None => (column_type(&table.desc, column.attno), vec![column.attno]),
        };
        if builtin_type(ty.type_oid).is_some_and(|info| info.len > 0) {
            return Ok(type_width(ty));
        }
        let mut widest = 0;
        for attno in sources.into_iter().filter(|attno| *attno > 0) {
            if column_type(&table.desc, attno).type_oid == ty.type_oid {
                widest = widest.max(self.column_stats(table.oid, attno)?.map_or(0, |stats| stats.width));
            }
        }
        Ok(if widest > 0 { widest } else { type_width(ty) })
    }
}

/// Makes an index of a partitioned table refer to the columns of a partition. Returns false if it reads the whole row,
/// which has another type there.
fn renumber_columns(index: &mut IndexInfo, parent: &Relation, partition: &Relation) -> bool {
    let mut is_complete = true;
    let mut renumber = |attno: i16| {
        let column = usize::try_from(attno - 1).ok().and_then(|at| parent.desc.attrs.get(at));
        let position = column.and_then(|column| partition.desc.position(&column.name));
        is_complete &= position.is_some();
        position.map_or(attno, |at| at as i16 + 1)
    };
    for column in index.columns.iter_mut().filter(|column| column.attno > 0) {
        column.attno = renumber(column.attno);
    }
    for expr in index.columns.iter_mut().flat_map(|column| &mut column.expr).chain(&mut index.predicate) {
        replace_vars(expr, &mut |var| Some(Expr::Var(Var { attno: renumber(var.attno), ..*var })));
    }
    is_complete
}
