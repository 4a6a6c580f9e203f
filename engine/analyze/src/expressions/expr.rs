//! Analysis of raw expressions into typed trees (PostgreSQL's src/backend/parser/parse_expr.c).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::query::{ColumnType, Expr, SqlValueFunction};
use crate::types::coerce::{CoercionContext, make_const};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, io, types};
use redoubt_sql::tree as ast;

impl Analyzer<'_> {
    /// Analyzes an expression in the context `expr_kind`. Literals in the result may still be of unknown type.
    pub(crate) fn transform_expr(&mut self, expr: &ast::Expr, expr_kind: ParseExprKind) -> PgResult<Expr> {
        let level = self.levels.last_mut().expect("expressions are analyzed at some level");
        let before = level.expr_kind.replace(expr_kind);
        let result = self.transform_subexpr(expr);
        self.levels.last_mut().expect("levels are pushed and popped in pairs").expr_kind = before;
        result
    }

    /// The clause that contains the expression being analyzed.
    pub(crate) fn expr_kind(&self) -> ParseExprKind {
        self.levels.last().and_then(|level| level.expr_kind).unwrap_or(ParseExprKind::Other)
    }

    /// Resolves a value of unknown type to text. As in PostgreSQL, a literal inside a row stays unknown.
    pub(crate) fn resolve_unknown_to_text(&mut self, expr: Expr, position: Option<usize>) -> PgResult<Expr> {
        if expr.ty().type_oid != types::UNKNOWN {
            return Ok(expr);
        }
        self.coerce(expr, types::TEXT, -1, CoercionContext::Implicit, false, position)
    }

    /// Analyzes a subexpression. The recursion cannot overflow the session's stack, because the parser flattens AND and
    /// OR and rejects deep trees.
    fn transform_subexpr(&mut self, expr: &ast::Expr) -> PgResult<Expr> {
        let transformed = self.transform_node(expr)?;
        // Some constructs copy their operands, so a tree can double at each level on the way up.
        redoubt_functions::interrupts::check_periodically()?;
        Ok(transformed)
    }

    #[inline]
    fn transform_node(&mut self, expr: &ast::Expr) -> PgResult<Expr> {
        match expr {
            ast::Expr::Column(column) => self.resolve_column(column),
            ast::Expr::Param { number, pos } => self.transform_param(*number as usize, *pos),
            ast::Expr::Literal { value, pos } => self.transform_literal(value, *pos),
            ast::Expr::Stored(stored) => self.read_stored_expression(stored),
            ast::Expr::Op(op) => self.transform_operator(op),
            ast::Expr::ScalarArrayOp(op) => {
                let (left, right) = (self.transform_subexpr(&op.left)?, self.transform_subexpr(&op.right)?);
                let positions = (op.left.location(), op.right.location());
                self.make_scalar_array_op(&op.name, op.any, left, right, op.pos, positions)
            }
            ast::Expr::And { args, .. } => Ok(Expr::And(self.transform_bool_args(args, "AND")?)),
            ast::Expr::Or { args, .. } => Ok(Expr::Or(self.transform_bool_args(args, "OR")?)),
            ast::Expr::Not { arg, .. } => {
                let inner = self.transform_subexpr(arg)?;
                Ok(Expr::Not(Box::new(self.coerce_to_boolean(inner, "NOT", arg.location())?)))
            }
            ast::Expr::Distinct { left, right, negated, pos } => {
                self.transform_distinct(left, right, *negated, *pos)
            }
            ast::Expr::NullIf { left, right, pos } => self.transform_null_if(left, right, *pos),
            ast::Expr::In { arg, list, negated, pos } => self.transform_in_list(arg, list, *negated, *pos),
            ast::Expr::Like(like) => self.transform_like(like),
            ast::Expr::Between(between) => self.transform_between(between),
            ast::Expr::IsNull { arg, negated, .. } => {
                let inner = self.transform_subexpr(arg)?;
                let row = matches!(inner, Expr::Row { .. }) || self.is_composite(inner.ty().type_oid)?;
                Ok(Expr::IsNull { arg: Box::new(inner), negated: *negated, row })
            }
            ast::Expr::BooleanTest { arg, value, negated, .. } => {
                let name = match (value, negated) {
                    (Some(true), false) => "IS TRUE",
                    (Some(true), true) => "IS NOT TRUE",
                    (Some(false), false) => "IS FALSE",
                    (Some(false), true) => "IS NOT FALSE",
                    (None, false) => "IS UNKNOWN",
                    (None, true) => "IS NOT UNKNOWN",
                };
                let inner = self.transform_subexpr(arg)?;
                let inner = self.coerce_to_boolean(inner, name, arg.location())?;
                Ok(Expr::BooleanTest { arg: Box::new(inner), value: *value, negated: *negated })
            }
            ast::Expr::SubLink(link) => self.transform_sublink(link),
            ast::Expr::Call(call) if crate::expressions::xml::xml_construct_name(call).is_some() => {
                self.transform_xml_construct(call)
            }
            ast::Expr::Call(call) => self.transform_func_call(call),
            ast::Expr::Json(json) => self.transform_json_construct(json),
            ast::Expr::Cast { arg, type_name, pos } => self.transform_cast(arg, type_name, *pos),
            ast::Expr::Collate { arg, collation, pos } => self.transform_collate(arg, collation, *pos),
            ast::Expr::Case(case) => self.transform_case(case),
            ast::Expr::Coalesce { args, .. } => {
                let (args, ty) = self.transform_args_to_common_type(args, "COALESCE")?;
                Ok(Expr::Coalesce { args, ty })
            }
            ast::Expr::MinMax { greatest, args, .. } => {
                let construct = if *greatest { "GREATEST" } else { "LEAST" };
                let first = args[0].location();
                let (args, ty) = self.transform_args_to_common_type(args, construct)?;
                self.sort_group_operators(ty.type_oid, Some(first))?;
                Ok(Expr::MinMax { greatest: *greatest, args, ty })
            }
            ast::Expr::Row { fields, .. } => self.transform_row(fields),
            ast::Expr::Array { elements, pos } => self.transform_array(elements, None, *pos),
            ast::Expr::Indirection { arg, path } => self.transform_indirection(arg, path),
            ast::Expr::SqlValue { function, precision, pos } => {
                self.transform_sql_value(*function, *precision, *pos)
            }
            ast::Expr::Grouping { args, pos } => self.transform_grouping_func(args, *pos),
            ast::Expr::Default { pos } => {
                Err(PgError::new(code::SYNTAX_ERROR, "DEFAULT is not allowed in this context").at(Some(*pos)))
            }
            ast::Expr::CurrentOf { pos, .. } => Err(PgError::unsupported("WHERE CURRENT OF").at(Some(*pos))),
        }
    }

    fn transform_param(&mut self, number: usize, pos: usize) -> PgResult<Expr> {
        self.params.check_not_transition_table(number, pos)?;
        if self.expr_kind() == ParseExprKind::CallArgument {
            self.params.reset_void_to_unknown(number);
        }
        let oid = self.params.record_reference(number, pos)?;
        Ok(Expr::Param {
            number,
            ty: self.default_column_type(oid)?.with_collation(self.params.collation(number)),
        })
    }

    fn transform_bool_args(&mut self, args: &[ast::Expr], construct: &str) -> PgResult<Vec<Expr>> {
        args.iter()
            .map(|arg| {
                let expr = self.transform_subexpr(arg)?;
                self.coerce_to_boolean(expr, construct, arg.location())
            })
            .collect()
    }

    fn transform_literal(&mut self, literal: &ast::Literal, position: usize) -> PgResult<Expr> {
        Ok(match literal {
            ast::Literal::Integer(number) => make_const(Datum::Int4(*number), types::INT4),
            // Too large for int4: int8 if it fits, else numeric.
            ast::Literal::Number(text) => match text.parse::<i64>() {
                // The digits alone overflow int4, but the negated value fits.
                Ok(number) if number == i64::from(i32::MIN) => make_const(Datum::Int4(i32::MIN), types::INT4),
                Ok(number) => make_const(Datum::Int8(number), types::INT8),
                Err(_) => {
                    let value = io::input(types::NUMERIC, -1, text, self.env)
                        .map_err(|error| error.at(Some(position)))?;
                    make_const(value, types::NUMERIC)
                }
            },
            ast::Literal::String(text) => make_const(Datum::Text(text.clone()), types::UNKNOWN),
            ast::Literal::BitString(text) => {
                let value =
                    io::input(types::BIT, -1, text, self.env).map_err(|error| error.at(Some(position)))?;
                make_const(value, types::BIT)
            }
            ast::Literal::Boolean(value) => make_const(Datum::Bool(*value), types::BOOL),
            ast::Literal::Null => make_const(Datum::Null, types::UNKNOWN),
        })
    }

    fn transform_operator(&mut self, op: &ast::Op) -> PgResult<Expr> {
        if let (Some(ast::Expr::Row { fields: left, .. }), ast::Expr::Row { fields: right, .. }) =
            (&op.left, &op.right)
            && self.is_fieldwise_operator(&op.name)?
        {
            return self.transform_row_comparison(&op.name, left, right, op.pos);
        }
        if let (Some(row @ ast::Expr::Row { .. }), ast::Expr::SubLink(link)) = (&op.left, &op.right)
            && matches!(link.kind, ast::SubLinkKind::Scalar)
        {
            return self.transform_row_compare_sublink(&op.name, row, link);
        }
        let left = op.left.as_ref().map(|left| self.transform_subexpr(left)).transpose()?;
        let right = self.transform_subexpr(&op.right)?;
        let left_position = op.left.as_ref().map_or(op.pos, ast::Expr::location);
        self.make_op(&op.name, left, right, op.pos, (left_position, op.right.location()))
    }

    fn transform_like(&mut self, like: &ast::Like) -> PgResult<Expr> {
        let symbol = match (like.kind, like.negated) {
            (ast::LikeKind::Like, false) => "~~",
            (ast::LikeKind::Like, true) => "!~~",
            (ast::LikeKind::ILike, false) => "~~*",
            (ast::LikeKind::ILike, true) => "!~~*",
            (ast::LikeKind::Similar, false) => "~",
            (ast::LikeKind::Similar, true) => "!~",
        };
        let left = self.transform_subexpr(&like.arg)?;
        let pattern = match (like.kind, &like.escape) {
            (ast::LikeKind::Similar, None) => {
                self.make_pattern_call("similar_to_escape", &[&like.pattern], like.pos)?
            }
            (ast::LikeKind::Similar, Some(escape)) => {
                self.make_pattern_call("similar_to_escape", &[&like.pattern, escape], like.pos)?
            }
            (_, Some(escape)) => self.make_pattern_call("like_escape", &[&like.pattern, escape], like.pos)?,
            (_, None) => self.transform_subexpr(&like.pattern)?,
        };
        let positions = (like.arg.location(), like.pattern.location());
        self.make_op(&ast::OpName::unqualified(symbol), Some(left), pattern, like.pos, positions)
    }

    fn make_pattern_call(&mut self, function: &str, args: &[&ast::Expr], position: usize) -> PgResult<Expr> {
        let args = args.iter().map(|arg| (*arg).clone()).collect();
        self.transform_func_call(&ast::FuncCall::in_pg_catalog(function, args, position))
    }

    /// Expands BETWEEN into two comparisons; SYMMETRIC tries both orders of the bounds. A volatile argument is
    /// evaluated once per comparison, as in PostgreSQL.
    fn transform_between(&mut self, between: &ast::Between) -> PgResult<Expr> {
        let (arg, low, high) = (&between.arg, &between.low, &between.high);
        let compare = |this: &mut Self, symbol: &str, bound: &ast::Expr| -> PgResult<Expr> {
            let (left, right) = (this.transform_subexpr(arg)?, this.transform_subexpr(bound)?);
            let positions = (arg.location(), bound.location());
            this.make_op(&ast::OpName::unqualified(symbol), Some(left), right, between.pos, positions)
        };
        let inside = |this: &mut Self, low: &ast::Expr, high: &ast::Expr| -> PgResult<Expr> {
            Ok(Expr::And(vec![compare(this, ">=", low)?, compare(this, "<=", high)?]))
        };
        let outside = |this: &mut Self, low: &ast::Expr, high: &ast::Expr| -> PgResult<Expr> {
            Ok(Expr::Or(vec![compare(this, "<", low)?, compare(this, ">", high)?]))
        };
        match (between.negated, between.symmetric) {
            (false, false) => inside(self, low, high),
            (true, false) => outside(self, low, high),
            (false, true) => Ok(Expr::Or(vec![inside(self, low, high)?, inside(self, high, low)?])),
            (true, true) => Ok(Expr::And(vec![outside(self, low, high)?, outside(self, high, low)?])),
        }
    }

    fn transform_cast(
        &mut self,
        arg: &ast::Expr,
        type_name: &ast::TypeName,
        position: usize,
    ) -> PgResult<Expr> {
        let (target, typmod) = self.resolve_type_name(type_name)?;
        // In ARRAY[...]::t[], the elements are coerced directly to the target element type.
        let inner = match arg {
            ast::Expr::Array { elements, pos } => {
                let base = self.catalog.base_type(target, typmod)?.0;
                let element = self.catalog.array_element(base)?;
                self.transform_array(elements, element.map(|element| (base, element, typmod)), *pos)?
            }
            other => self.transform_subexpr(other)?,
        };
        let source = inner.ty().type_oid;
        if source == types::UNKNOWN || source != target || typmod != inner.ty().typmod {
            let at = if source == types::UNKNOWN { arg.location() } else { position.min(type_name.pos) };
            let at = if source == types::UNKNOWN { at } else { arg.location().min(at) };
            let coerced =
                self.coerce_to_target(inner, target, typmod, CoercionContext::Explicit, true, Some(at));
            return match coerced.map_err(|error| error.at(Some(position)))? {
                Some(literal @ Expr::Const { .. }) if target == types::UNKNOWN => Ok(literal),
                // A cast to the type without a modifier drops the modifier.
                Some(expr) if source == target && typmod < 0 && !matches!(expr, Expr::Collate { .. }) => {
                    Ok(Expr::Relabel {
                        ty: crate::query::ColumnType { typmod, ..expr.ty() },
                        arg: Box::new(expr),
                        explicit: true,
                    })
                }
                Some(expr) => Ok(expr),
                None => Err(PgError::new(
                    code::CANNOT_COERCE,
                    format!("cannot cast type {} to {}", self.type_name(source)?, self.type_name(target)?),
                )
                .at(Some(position))),
            };
        }
        Ok(inner)
    }

    fn transform_collate(
        &mut self,
        arg: &ast::Expr,
        name: &ast::ObjectName,
        position: usize,
    ) -> PgResult<Expr> {
        let inner = self.transform_subexpr(arg)?;
        let inner_type = inner.ty().type_oid;
        if inner_type != types::UNKNOWN && !self.type_info(inner_type)?.is_collatable() {
            return Err(PgError::new(
                code::DATATYPE_MISMATCH,
                format!("collations are not supported by type {}", self.type_name(inner_type)?),
            )
            .at(Some(position)));
        }
        let collation = self.resolve_collation(name, position)?;
        Ok(Expr::Collate {
            arg: Box::new(inner),
            collation,
            position: crate::query::Position::from_offset(position),
        })
    }

    /// Looks up a collation by name.
    pub(crate) fn resolve_collation(&self, name: &ast::ObjectName, position: usize) -> PgResult<Oid> {
        let path = match self.schema_qualifier(name)? {
            Some(schema) => vec![self.lookup_explicit_namespace(&schema.name, schema.pos)?],
            None => self.search_path.to_vec(),
        };
        let all = self.catalog.collations_by_name(&name.last_part().name)?;
        let found = path.iter().find_map(|schema| all.iter().find(|row| row.collnamespace == *schema));
        match found {
            Some(row) => Ok(row.oid),
            None => Err(PgError::new(
                code::UNDEFINED_OBJECT,
                format!("collation \"{}\" for encoding \"UTF8\" does not exist", name.to_dotted_string()),
            )
            .at(Some(position))),
        }
    }

    fn transform_case(&mut self, case: &ast::Case) -> PgResult<Expr> {
        let mut arg = None;
        if let Some(raw) = &case.arg {
            let expr = self.transform_subexpr(raw)?;
            arg = Some((self.resolve_unknown_to_text(expr, Some(raw.location()))?, raw.location()));
        }
        let mut whens = Vec::with_capacity(case.whens.len());
        for when in &case.whens {
            let condition = self.transform_subexpr(&when.condition)?;
            let position = when.condition.location();
            let condition = match &arg {
                Some((arg, arg_position)) => self.make_implicit_operator_call(
                    &ast::OpName::unqualified("="),
                    Expr::CaseTest(arg.ty()),
                    condition,
                    position,
                    (*arg_position, position),
                )?,
                None => condition,
            };
            let condition = self.coerce_to_boolean(condition, "CASE/WHEN", position)?;
            whens.push((condition, self.transform_subexpr(&when.result)?, when.result.location()));
        }
        let (otherwise, otherwise_position) = match &case.otherwise {
            Some(raw) => (self.transform_subexpr(raw)?, raw.location()),
            None => (make_const(Datum::Null, types::UNKNOWN), case.pos),
        };
        // The ELSE clause comes first, as in PostgreSQL: it decides among equally good types.
        let mut all = vec![(&otherwise, otherwise_position)];
        all.extend(whens.iter().map(|(_, result, position)| (result, *position)));
        let target = self.select_common_type(&all, "CASE")?;
        let otherwise = self.coerce_to_common_type(otherwise, target, "CASE/ELSE", otherwise_position)?;
        let whens = whens
            .into_iter()
            .map(|(condition, result, position)| {
                Ok((condition, self.coerce_to_common_type(result, target, "CASE/WHEN", position)?))
            })
            .collect::<PgResult<Vec<_>>>()?;
        let mut results: Vec<Expr> = whens.iter().map(|(_, result)| result.clone()).collect();
        results.push(otherwise.clone());
        let ty =
            ColumnType { typmod: Self::common_typmod(&results, target), ..self.default_column_type(target)? };
        let ty = ty.with_collation(self.common_collation(&results)?);
        Ok(Expr::Case { arg: arg.map(|(arg, _)| Box::new(arg)), whens, otherwise: Box::new(otherwise), ty })
    }

    /// Analyzes the arguments of COALESCE, GREATEST or LEAST and coerces them to their common type.
    fn transform_args_to_common_type(
        &mut self,
        raw: &[ast::Expr],
        construct: &str,
    ) -> PgResult<(Vec<Expr>, ColumnType)> {
        let mut args = Vec::with_capacity(raw.len());
        for arg in raw {
            args.push(self.transform_subexpr(arg)?);
        }
        let with_positions: Vec<(&Expr, usize)> =
            args.iter().zip(raw.iter().map(ast::Expr::location)).collect();
        let target = self.select_common_type(&with_positions, construct)?;
        let args = args
            .into_iter()
            .zip(raw)
            .map(|(arg, raw)| self.coerce_to_common_type(arg, target, construct, raw.location()))
            .collect::<PgResult<Vec<Expr>>>()?;
        let typmod = Self::common_typmod(&args, target);
        let ty = ColumnType { typmod, ..self.default_column_type(target)? }
            .with_collation(self.common_collation(&args)?);
        Ok((args, ty))
    }

    fn transform_sql_value(
        &mut self,
        function: ast::SqlValue,
        precision: Option<i32>,
        position: usize,
    ) -> PgResult<Expr> {
        let (function, type_oid) = match function {
            ast::SqlValue::MergeAction => return self.transform_merge_action(position),
            ast::SqlValue::CurrentDate => (SqlValueFunction::CurrentDate, types::DATE),
            ast::SqlValue::CurrentTime => (SqlValueFunction::CurrentTime, types::TIMETZ),
            ast::SqlValue::CurrentTimestamp => (SqlValueFunction::CurrentTimestamp, types::TIMESTAMPTZ),
            ast::SqlValue::LocalTime => (SqlValueFunction::LocalTime, types::TIME),
            ast::SqlValue::LocalTimestamp => (SqlValueFunction::LocalTimestamp, types::TIMESTAMP),
            ast::SqlValue::CurrentRole => (SqlValueFunction::CurrentRole, types::NAME),
            ast::SqlValue::CurrentUser => (SqlValueFunction::CurrentUser, types::NAME),
            ast::SqlValue::User => (SqlValueFunction::User, types::NAME),
            ast::SqlValue::SessionUser => (SqlValueFunction::SessionUser, types::NAME),
            ast::SqlValue::CurrentCatalog => (SqlValueFunction::CurrentCatalog, types::NAME),
            ast::SqlValue::CurrentSchema => (SqlValueFunction::CurrentSchema, types::NAME),
        };
        const MAX_TIME_PRECISION: i32 = 6;
        if precision.is_some_and(|precision| precision < 0) {
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "precision must not be negative")
                .at(Some(position)));
        }
        if let Some(precision) = precision.filter(|precision| *precision > MAX_TIME_PRECISION) {
            let name = if matches!(type_oid, types::TIME | types::TIMETZ) { "TIME" } else { "TIMESTAMP" };
            let zone =
                if matches!(type_oid, types::TIME | types::TIMESTAMP) { "" } else { " WITH TIME ZONE" };
            let message = format!(
                "{name}({precision}){zone} precision reduced to maximum allowed, {MAX_TIME_PRECISION}"
            );
            self.env.send_notice(PgError::report(
                redoubt_error::Severity::Warning,
                code::INVALID_PARAMETER_VALUE,
                message,
            ));
        }
        let typmod = precision.map_or(-1, |precision| precision.min(MAX_TIME_PRECISION));
        Ok(Expr::SqlValue { function, ty: ColumnType { typmod, ..self.default_column_type(type_oid)? } })
    }

    pub(crate) fn is_composite(&self, type_oid: Oid) -> PgResult<bool> {
        if type_oid == types::RECORD {
            return Ok(true);
        }
        Ok(self.type_info(self.catalog.base_type(type_oid, -1)?.0)?.typtype == 'c')
    }
}
