//! Subqueries in expressions (PostgreSQL's transformSubLink).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::agg::{CallKind, forbidding_clause_name};
use crate::query::{ColumnType, Expr, Query, SubLink, SubLinkKind, SubLinkTest, TargetEntry};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::tree as ast;

impl Analyzer<'_> {
    pub(crate) fn transform_sublink(&mut self, link: &ast::SubLink) -> PgResult<Expr> {
        self.check_sublink_allowed(link.pos)?;
        match &link.kind {
            ast::SubLinkKind::Exists => {
                let query = self.transform_sublink_query(&link.query)?;
                self.make_sublink(
                    SubLinkKind::Exists,
                    query,
                    Vec::new(),
                    self.default_column_type(types::BOOL)?,
                )
            }
            ast::SubLinkKind::Scalar => {
                let query = self.transform_sublink_query(&link.query)?;
                let ty = self.single_column_type(&query, link.pos)?;
                self.make_sublink(SubLinkKind::Expr, query, Vec::new(), ty)
            }
            ast::SubLinkKind::Array => {
                let query = self.transform_sublink_query(&link.query)?;
                let element = self.single_column_type(&query, link.pos)?;
                // If the column is itself an array with no array type of its own, the result has one more dimension.
                let array = match self.catalog.array_type(element.type_oid)? {
                    None if self.type_info(element.type_oid)?.is_array() => Some(element.type_oid),
                    array => array,
                };
                let Some(array) = array else {
                    return Err(PgError::new(
                        code::UNDEFINED_OBJECT,
                        format!(
                            "could not find array type for data type {}",
                            self.type_name(element.type_oid)?
                        ),
                    )
                    .at(Some(link.pos)));
                };
                let ty = ColumnType { typmod: element.typmod, ..self.default_column_type(array)? }
                    .with_collation(element.collation);
                self.make_sublink(SubLinkKind::Array, query, Vec::new(), ty)
            }
            ast::SubLinkKind::Any { test, op, .. } => {
                self.transform_comparison_sublink(SubLinkKind::Any, test, op, link)
            }
            ast::SubLinkKind::All { test, op } => {
                self.transform_comparison_sublink(SubLinkKind::All, test, op, link)
            }
        }
    }

    /// Analyzes `(a, b) op (SELECT c, d ...)`, where the subquery returns one row.
    pub(crate) fn transform_row_compare_sublink(
        &mut self,
        op: &ast::OpName,
        test: &ast::Expr,
        link: &ast::SubLink,
    ) -> PgResult<Expr> {
        self.check_sublink_allowed(link.pos)?;
        self.transform_comparison_sublink(SubLinkKind::RowCompare, test, op, link)
    }

    fn transform_comparison_sublink(
        &mut self,
        kind: SubLinkKind,
        test: &ast::Expr,
        op: &ast::OpName,
        link: &ast::SubLink,
    ) -> PgResult<Expr> {
        let expr_kind = self.expr_kind();
        let raw: Vec<&ast::Expr> = match test {
            ast::Expr::Row { fields, .. } => fields.iter().collect(),
            other => vec![other],
        };
        let mut left = Vec::with_capacity(raw.len());
        for field in &raw {
            left.push((self.transform_expr(field, expr_kind)?, field.location()));
        }
        let query = self.transform_sublink_query(&link.query)?;
        let columns: Vec<&TargetEntry> = query.target_list.iter().filter(|entry| !entry.junk).collect();
        let refuse = |message: &str| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(link.pos)));
        if left.len() < columns.len() {
            return refuse("subquery has too many columns");
        }
        if left.len() > columns.len() {
            return refuse("subquery has too few columns");
        }
        if left.len() > 1 && !matches!(&*op.symbol, "=" | "<>" | "<" | "<=" | ">" | ">=") {
            return Err(crate::row_comparison_error(&op.symbol).at(Some(link.pos)));
        }
        let types: Vec<ColumnType> = columns.iter().map(|column| column.expr.ty()).collect();
        let mut tests = Vec::with_capacity(left.len());
        for ((left, position), ty) in left.into_iter().zip(types) {
            let column = Expr::CaseTest(ty);
            let call = self.make_boolean_op_call(op, left, column, link.pos, (position, link.pos))?;
            tests.push(SubLinkTest { left: call.args[0].clone(), call });
        }
        self.make_sublink(kind, query, tests, self.default_column_type(types::BOOL)?)
    }

    fn make_sublink(
        &self,
        kind: SubLinkKind,
        query: Query,
        tests: Vec<SubLinkTest>,
        ty: ColumnType,
    ) -> PgResult<Expr> {
        Ok(Expr::SubLink(Box::new(SubLink {
            identity: Default::default(),
            kind,
            query,
            tests,
            ty,
            assignment: None,
        })))
    }

    fn single_column_type(&self, query: &Query, position: usize) -> PgResult<ColumnType> {
        let mut columns = query.target_list.iter().filter(|entry| !entry.junk);
        match (columns.next(), columns.next()) {
            (Some(column), None) => Ok(column.expr.ty()),
            _ => {
                Err(PgError::new(code::SYNTAX_ERROR, "subquery must return only one column")
                    .at(Some(position)))
            }
        }
    }

    fn check_sublink_allowed(&self, position: usize) -> PgResult<()> {
        let clause = match self.expr_kind() {
            ParseExprKind::CheckConstraint => "check constraint",
            ParseExprKind::ColumnDefault => "DEFAULT expression",
            ParseExprKind::GeneratedColumn => "column generation expression",
            ParseExprKind::IndexExpression => "index expression",
            ParseExprKind::IndexPredicate => "index predicate",
            ParseExprKind::AlterTransform => "transform expression",
            ParseExprKind::PartitionKey => "partition key expression",
            ParseExprKind::PartitionBound => "partition bound",
            ParseExprKind::ExecuteParameter => "EXECUTE parameter",
            ParseExprKind::CopyWhere => "COPY FROM WHERE condition",
            ParseExprKind::CallArgument => "CALL argument",
            ParseExprKind::TriggerWhen => "trigger WHEN condition",
            ParseExprKind::PastMoment => "FOR SYSTEM_TIME AS OF",
            _ => return Ok(()),
        };
        let message = match self.expr_kind() {
            ParseExprKind::CopyWhere => "cannot use subquery in COPY FROM WHERE condition".to_string(),
            _ => format!("cannot use subquery in {clause}"),
        };
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position)))
    }

    /// Checks that a set-returning function is allowed in the current clause, and records its use
    /// (`check_srf_call_placement`).
    pub(crate) fn check_srf_call_placement(&mut self, position: usize) -> PgResult<()> {
        let clause = match self.expr_kind() {
            ParseExprKind::SelectTarget
            | ParseExprKind::OrderBy
            | ParseExprKind::GroupBy
            | ParseExprKind::DistinctOn
            | ParseExprKind::WindowPartition
            | ParseExprKind::WindowOrder
            | ParseExprKind::ValuesSingleRow
            | ParseExprKind::InsertTarget => {
                self.levels.last_mut().expect("inside a level").has_target_srfs = true;
                return Ok(());
            }
            ParseExprKind::FromFunction | ParseExprKind::Other => return Ok(()),
            ParseExprKind::FromSubselect => "JOIN conditions",
            other => forbidding_clause_name(other, CallKind::Window).expect("it allows the kinds above only"),
        };
        Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("set-returning functions are not allowed in {clause}"),
        )
        .at(Some(position)))
    }
}
