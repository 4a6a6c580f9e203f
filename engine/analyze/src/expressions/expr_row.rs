//! Rows and lists: ROW(...), row comparisons, IN, IS DISTINCT FROM, NULLIF
//! (PostgreSQL's make_row_comparison_op, transformAExprIn, transformAExprDistinct).

use crate::analyzer::Analyzer;
use crate::query::{Call, CallForm, Expr, RowCompareOp};
use crate::types::coerce::CoercionContext;
use redoubt_catalog::BTREE;
use redoubt_catalog::rows::PgOperator;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// The strategy number of `=` in a B-tree family.
const EQUAL_STRATEGY: i16 = 3;
/// Maximum number of row fields for which IS DISTINCT FROM builds nested binary ORs instead of a flat list.
const MAX_FIELDS_FOR_NESTED_OR: usize = 64;

impl Analyzer<'_> {
    pub(crate) fn transform_row(&mut self, fields: &[ast::Expr]) -> PgResult<Expr> {
        const MAX_ROW_FIELDS: usize = 1664;
        if fields.len() > MAX_ROW_FIELDS {
            let message = format!("ROW expressions can have at most {MAX_ROW_FIELDS} entries");
            return Err(
                PgError::new(code::TOO_MANY_COLUMNS, message).at(fields.first().map(ast::Expr::location))
            );
        }
        let mut analyzed = Vec::with_capacity(fields.len());
        for field in fields {
            if let ast::Expr::Column(column) = field
                && column.star
            {
                analyzed.extend(self.expand_row_star(column)?);
                continue;
            }
            // Literals stay of unknown type: a cast to a composite type may follow.
            analyzed.push(self.transform_expr(field, self.expr_kind())?);
        }
        Ok(Expr::Row { fields: analyzed, ty: self.default_column_type(types::RECORD)?, names: Vec::new() })
    }

    /// Analyzes row fields for a comparison. Literals keep their unknown type, so that the other side determines it.
    fn transform_row_fields(&mut self, fields: &[ast::Expr]) -> PgResult<Vec<(Expr, usize)>> {
        self.transform_expression_list(fields, self.expr_kind(), false)
    }

    /// Whether an operator between two row constructors is applied field by field. A whole-row operator such as `*=` is
    /// not.
    pub(crate) fn is_fieldwise_operator(&self, name: &ast::OpName) -> PgResult<bool> {
        if matches!(&*name.symbol, "=" | "<>" | "<" | "<=" | ">" | ">=") {
            return Ok(true);
        }
        match self.find_operator(name, Some(types::RECORD), types::RECORD, None) {
            Err(error) if error.code() == code::UNDEFINED_FUNCTION => Ok(true),
            found => found.map(|_| false),
        }
    }

    /// Analyzes the row comparison `(a, b) op (c, d)`.
    pub(crate) fn transform_row_comparison(
        &mut self,
        name: &ast::OpName,
        left: &[ast::Expr],
        right: &[ast::Expr],
        position: usize,
    ) -> PgResult<Expr> {
        let (left, right) = (self.transform_row_fields(left)?, self.transform_row_fields(right)?);
        self.make_row_comparison(name, left, right, position)
    }

    fn make_row_comparison(
        &mut self,
        name: &ast::OpName,
        left: Vec<(Expr, usize)>,
        right: Vec<(Expr, usize)>,
        position: usize,
    ) -> PgResult<Expr> {
        if left.len() != right.len() {
            return Err(PgError::new(code::SYNTAX_ERROR, "unequal number of entries in row expressions")
                .at(Some(position)));
        }
        if left.is_empty() {
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "cannot compare rows of zero length")
                .at(Some(position)));
        }
        let mut calls = Vec::with_capacity(left.len());
        let mut pairs = Vec::with_capacity(left.len());
        for ((left, left_position), (right, right_position)) in left.into_iter().zip(right) {
            pairs.push((left.clone(), right.clone(), (left_position, right_position)));
            calls.push(self.make_boolean_op_call(
                name,
                left,
                right,
                position,
                (left_position, right_position),
            )?);
        }
        if calls.len() == 1 {
            return Ok(Expr::Call(Box::new(calls.pop().expect("there is one"))));
        }
        let op = match &*name.symbol {
            "=" => return Ok(Expr::And(calls.into_iter().map(|call| Expr::Call(Box::new(call))).collect())),
            "<>" => return Ok(Expr::Or(calls.into_iter().map(|call| Expr::Call(Box::new(call))).collect())),
            "<" => RowCompareOp::Less,
            "<=" => RowCompareOp::LessEqual,
            ">" => RowCompareOp::Greater,
            ">=" => RowCompareOp::GreaterEqual,
            other => {
                let found = self.make_row_compare_by_opfamily(calls, position)?;
                return found.ok_or_else(|| row_comparison_error(other).at(Some(position)));
            }
        };
        let mut equalities = Vec::with_capacity(pairs.len());
        let equality = ast::OpName { schema: name.schema.clone(), symbol: "=".into() };
        for (left, right, positions) in pairs {
            equalities.push(self.make_boolean_op_call(&equality, left, right, position, positions)?);
        }
        Ok(Expr::RowCompare { calls, equalities, op })
    }

    /// Builds a row comparison for an operator whose name is not one of the standard comparisons. The per-field
    /// operators must all belong to B-tree operator families, with the same strategy number.
    fn make_row_compare_by_opfamily(&mut self, calls: Vec<Call>, position: usize) -> PgResult<Option<Expr>> {
        use RowCompareOp::{Greater, GreaterEqual, Less, LessEqual};
        let (mut operators, mut negators) = (Vec::new(), Vec::new());
        for call in &calls {
            let CallForm::Operator { oid, .. } = call.form else { return Ok(None) };
            operators.push(oid);
            negators.push(self.catalog.operator_by_oid(oid)?.map_or(0, |row| row.oprnegate));
        }
        for (strategy, op) in [(1, Less), (2, LessEqual), (4, GreaterEqual), (5, Greater)] {
            let Some(found) = self.find_equality_operators(&operators, strategy)? else { continue };
            let mut equalities = Vec::with_capacity(calls.len());
            for (equality, call) in found.iter().zip(&calls) {
                equalities.push(self.make_operator_call(
                    equality,
                    call.args.clone(),
                    &[position; 2],
                    position,
                )?);
            }
            return Ok(Some(Expr::RowCompare { calls, equalities, op }));
        }
        let tests = calls.into_iter().map(|call| Expr::Call(Box::new(call))).collect();
        if self.find_equality_operators(&operators, EQUAL_STRATEGY)?.is_some() {
            return Ok(Some(Expr::And(tests)));
        }
        Ok(self.find_equality_operators(&negators, EQUAL_STRATEGY)?.map(|_| Expr::Or(tests)))
    }

    /// Finds the equality operator that corresponds to each of `operators`. It is taken from a B-tree operator family
    /// in which that operator has the strategy number `strategy`.
    fn find_equality_operators(
        &self,
        operators: &[Oid],
        strategy: i16,
    ) -> PgResult<Option<Vec<Arc<PgOperator>>>> {
        let equality = |operator: &Oid| {
            let members = self.catalog.families_of_operator(*operator)?;
            let found = members.iter().find(|row| row.amopmethod == BTREE && row.amopstrategy == strategy);
            let Some(row) = found else { return Ok(None) };
            let oid = self.catalog.family_operator(
                row.amopfamily,
                row.amoplefttype,
                row.amoprighttype,
                EQUAL_STRATEGY,
            )?;
            self.catalog.operator_by_oid(oid)
        };
        operators.iter().map(equality).collect()
    }

    /// Builds an operator call, and checks that it returns boolean.
    pub(crate) fn make_boolean_op_call(
        &mut self,
        name: &ast::OpName,
        left: Expr,
        right: Expr,
        position: usize,
        positions: (usize, usize),
    ) -> PgResult<Call> {
        let Expr::Call(call) = self.make_implicit_operator_call(name, left, right, position, positions)?
        else {
            unreachable!("operators become calls");
        };
        if call.ty.type_oid != types::BOOL {
            return Err(PgError::new(
                code::DATATYPE_MISMATCH,
                format!(
                    "row comparison operator must yield type boolean, not type {}",
                    self.type_name(call.ty.type_oid)?
                ),
            )
            .at(Some(position)));
        }
        if call.returns_set {
            return Err(PgError::new(
                code::DATATYPE_MISMATCH,
                "row comparison operator must not return a set",
            )
            .at(Some(position)));
        }
        Ok(*call)
    }

    /// Analyzes `IS [NOT] DISTINCT FROM`. Row constructors are compared field by field, and a plain NULL on one side
    /// becomes a null test.
    pub(crate) fn transform_distinct(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        negated: bool,
        position: usize,
    ) -> PgResult<Expr> {
        let null = |expr: &ast::Expr| matches!(expr, ast::Expr::Literal { value: ast::Literal::Null, .. });
        if null(right) || null(left) {
            let kind = self.expr_kind();
            let other = if null(right) { left } else { right };
            let arg = self.transform_expr(other, kind)?;
            // `x IS DISTINCT FROM NULL` holds when x is not null, whatever its fields.
            return Ok(Expr::IsNull { arg: Box::new(arg), negated: !negated, row: false });
        }
        if let (ast::Expr::Row { fields: left, .. }, ast::Expr::Row { fields: right, .. }) = (left, right) {
            return self.make_row_distinct(left, right, negated, position);
        }
        let expr_kind = self.expr_kind();
        let (l, r) = (self.transform_expr(left, expr_kind)?, self.transform_expr(right, expr_kind)?);
        self.make_distinct(l, r, negated, position, (left.location(), right.location()))
    }

    fn make_distinct(
        &mut self,
        left: Expr,
        right: Expr,
        negated: bool,
        position: usize,
        positions: (usize, usize),
    ) -> PgResult<Expr> {
        let Expr::Call(call) = self.make_implicit_operator_call(
            &ast::OpName::unqualified("="),
            left,
            right,
            position,
            positions,
        )?
        else {
            unreachable!("operators become calls");
        };
        if call.ty.type_oid != types::BOOL {
            return Err(PgError::new(
                code::DATATYPE_MISMATCH,
                "IS DISTINCT FROM requires = operator to yield boolean",
            )
            .at(Some(position)));
        }
        Ok(Expr::Distinct { equality: call, negated })
    }

    fn make_row_distinct(
        &mut self,
        left: &[ast::Expr],
        right: &[ast::Expr],
        negated: bool,
        position: usize,
    ) -> PgResult<Expr> {
        if left.len() != right.len() {
            return Err(PgError::new(code::SYNTAX_ERROR, "unequal number of entries in row expressions")
                .at(Some(position)));
        }
        let (left, right) = (self.transform_row_fields(left)?, self.transform_row_fields(right)?);
        let mut tests = Vec::with_capacity(left.len());
        for ((l, lp), (r, rp)) in left.into_iter().zip(right) {
            tests.push(self.make_distinct(l, r, negated, position, (lp, rp))?);
        }
        Ok(match (tests.len(), negated) {
            (0, _) => crate::types::coerce::make_const(redoubt_functions::Datum::Bool(negated), types::BOOL),
            (1, _) => tests.pop().expect("there is one"),
            // Nest the ORs in pairs, as deparsed definitions show them, unless the tree would be too deep.
            (..=MAX_FIELDS_FOR_NESTED_OR, false) => {
                tests.into_iter().reduce(|before, test| Expr::Or(vec![before, test])).expect("there are some")
            }
            (_, false) => Expr::Or(tests),
            (_, true) => Expr::And(tests),
        })
    }

    pub(crate) fn transform_null_if(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        position: usize,
    ) -> PgResult<Expr> {
        let expr_kind = self.expr_kind();
        let (l, r) = (self.transform_expr(left, expr_kind)?, self.transform_expr(right, expr_kind)?);
        let positions = (left.location(), right.location());
        let Expr::Call(call) =
            self.make_implicit_operator_call(&ast::OpName::unqualified("="), l, r, position, positions)?
        else {
            unreachable!("operators become calls");
        };
        if call.ty.type_oid != types::BOOL {
            return Err(PgError::new(code::DATATYPE_MISMATCH, "NULLIF requires = operator to yield boolean")
                .at(Some(position)));
        }
        let ty = call.args[0].ty().with_collation(call.input_collation);
        Ok(Expr::NullIf { equality: call, ty })
    }

    /// Analyzes IN. Constants and parameters of a common type become `= ANY (ARRAY[...])`. Rows, and items that contain
    /// columns, become a chain of comparisons.
    pub(crate) fn transform_in_list(
        &mut self,
        arg: &ast::Expr,
        list: &[ast::Expr],
        negated: bool,
        position: usize,
    ) -> PgResult<Expr> {
        let name = ast::OpName::unqualified(if negated { "<>" } else { "=" });
        let rows = matches!(arg, ast::Expr::Row { .. });
        let expr_kind = self.expr_kind();
        let mut constants: Vec<(Expr, usize)> = Vec::new();
        let mut others: Vec<&ast::Expr> = Vec::new();
        for item in list {
            if rows || matches!(item, ast::Expr::Row { .. }) {
                others.push(item);
                continue;
            }
            let expr = self.transform_expr(item, expr_kind)?;
            if has_local_var_or_sublink(&expr) {
                others.push(item)
            } else {
                constants.push((expr, item.location()))
            }
        }
        let mut tests = Vec::new();
        if constants.len() > 1 {
            match self.transform_in_list_as_array(arg, &name, &constants, negated, position)? {
                Some(test) => tests.push(test),
                None => others = list.iter().collect(),
            }
        } else {
            others = list.iter().collect();
        }
        for item in others {
            if let (ast::Expr::Row { fields: left, .. }, ast::Expr::Row { fields: right, .. }) = (arg, item) {
                tests.push(self.transform_row_comparison(&name, left, right, position)?);
                continue;
            }
            let (left, right) = (self.transform_expr(arg, expr_kind)?, self.transform_expr(item, expr_kind)?);
            let test = self.make_op(&name, Some(left), right, position, (arg.location(), item.location()))?;
            tests.push(self.coerce_to_boolean(test, "IN", position)?);
        }
        Ok(match tests.len() {
            1 => tests.pop().expect("there is one"),
            _ if negated => Expr::And(tests),
            _ => Expr::Or(tests),
        })
    }

    /// Builds the `ANY (ARRAY[...])` form of IN, if all constants have a common scalar type.
    fn transform_in_list_as_array(
        &mut self,
        arg: &ast::Expr,
        name: &ast::OpName,
        constants: &[(Expr, usize)],
        negated: bool,
        position: usize,
    ) -> PgResult<Option<Expr>> {
        let expr_kind = self.expr_kind();
        let left = self.transform_expr(arg, expr_kind)?;
        let mut all: Vec<(&Expr, usize)> = vec![(&left, arg.location())];
        all.extend(constants.iter().map(|(expr, position)| (expr, *position)));
        let common = match self.select_common_type(&all, "IN") {
            Ok(common) if common != types::RECORD => common,
            Ok(_) => return Ok(None),
            // No common type: separate comparisons may still work, or give the better error.
            Err(error) if error.code() == code::DATATYPE_MISMATCH => return Ok(None),
            Err(error) => return Err(error),
        };
        let Some(array) = self.catalog.array_type(common)? else { return Ok(None) };
        for (expr, _) in constants {
            if !self.can_coerce_types(&[expr.ty().type_oid], &[common], CoercionContext::Implicit)? {
                return Ok(None);
            }
        }
        let mut elements = Vec::with_capacity(constants.len());
        for (expr, position) in constants {
            elements.push(self.coerce_to_common_type(expr.clone(), common, "IN", *position)?);
        }
        let ty = self.default_column_type(array)?.with_collation(self.common_collation(&elements)?);
        let array = Expr::Array { elements, element_type: common, multidim: false, ty };
        let positions = (arg.location(), constants[0].1);
        self.make_scalar_array_op(name, !negated, left, array, position, positions).map(Some)
    }
}

/// Whether an expression refers to columns of the current query level.
fn has_local_var_or_sublink(expr: &Expr) -> bool {
    // A subquery may refer to outer columns, and is not a constant in any case.
    crate::visit::any_node(expr, &mut |node, _| {
        matches!(node, Expr::Var(var) if var.levels_up == 0) || matches!(node, Expr::SubLink(_))
    })
}

/// The error for an operator that cannot be used to compare rows.
pub fn row_comparison_error(symbol: &str) -> PgError {
    let message = format!("could not determine interpretation of row comparison operator {symbol}");
    PgError::new(code::FEATURE_NOT_SUPPORTED, message)
        .hint("Row comparison operators must be associated with btree operator families.")
}
