//! Analysis of DELETE (PostgreSQL's transformDeleteStmt).

use crate::analyzer::Analyzer;
use crate::clauses::target::TargetList;
use crate::query::{CommandType, FromExpr, Perms, Query};
use redoubt_error::PgResult;
use redoubt_sql::tree as ast;

impl Analyzer<'_> {
    pub(crate) fn transform_delete(&mut self, raw: &ast::Delete) -> PgResult<Query> {
        if let Some(with) = &raw.with {
            self.transform_with_clause(with)?;
        }
        let (relation, target) = self.open_target_table(&raw.relation, Perms::DELETE)?;
        let rt = target.rt_index;
        let items = self.transform_from_with_target(target, &raw.using)?;
        let quals = self.transform_where_or_current_of(raw.where_clause.as_ref(), &relation, rt)?;
        let returning = self.transform_returning(&raw.returning)?;
        let mut query = self.build_query_from_level(CommandType::Delete, TargetList::default());
        query.jointree = FromExpr { items, quals };
        query.result_relation = Some(rt);
        query.returning = returning;
        Ok(query)
    }
}
