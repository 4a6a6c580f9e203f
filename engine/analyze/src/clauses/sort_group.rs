//! ORDER BY, GROUP BY, DISTINCT and LIMIT: resolves items to output columns, and chooses their sort and grouping
//! operators (PostgreSQL's src/backend/parser/parse_clause.c).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::target::{TargetList, default_column_name, first_matching_position};
use crate::equal;
use crate::query::{Distinct, Expr, SortGroup};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::tree as ast;

/// The clause's name in error messages.
fn clause_name(expr_kind: ParseExprKind) -> &'static str {
    match expr_kind {
        ParseExprKind::GroupBy => "GROUP BY",
        ParseExprKind::DistinctOn => "DISTINCT ON",
        ParseExprKind::WindowPartition => "window PARTITION BY",
        ParseExprKind::WindowOrder => "window ORDER BY",
        _ => "ORDER BY",
    }
}

/// Returns the value of `raw` if it is an integer literal. This includes negative numbers, whose sign the parser folds
/// into the literal.
fn integer_literal(raw: &ast::Expr) -> Option<i64> {
    match raw {
        ast::Expr::Literal { value: ast::Literal::Integer(number), .. } => Some(i64::from(*number)),
        ast::Expr::Op(op) if op.left.is_none() && op.name.schema.is_empty() && &*op.name.symbol == "-" => {
            integer_literal(&op.right).filter(|number| *number >= 0).map(|number| -number)
        }
        _ => None,
    }
}

/// Whether `raw` is a literal other than an integer.
fn is_non_integer_literal(raw: &ast::Expr) -> bool {
    match raw {
        ast::Expr::Literal { value, .. } => !matches!(value, ast::Literal::Integer(_)),
        ast::Expr::Op(op) if op.left.is_none() && op.name.schema.is_empty() && &*op.name.symbol == "-" => {
            matches!(op.right, ast::Expr::Literal { value: ast::Literal::Number(_), .. })
        }
        _ => false,
    }
}

impl Analyzer<'_> {
    /// Finds an item's target entry by SQL92's rules: an output column name or number, or else an expression
    /// (`findTargetlistEntrySQL92`).
    pub(crate) fn find_target(
        &mut self,
        raw: &ast::Expr,
        targets: &mut TargetList,
        expr_kind: ParseExprKind,
    ) -> PgResult<usize> {
        if let ast::Expr::Column(column) = raw
            && let [name] = column.parts.as_slice()
            && !column.star
        {
            // In GROUP BY, a FROM column takes precedence over an output column.
            let hidden = expr_kind == ParseExprKind::GroupBy
                && self.is_column_in_from_clause(&name.name, column.pos)?;
            if !hidden && let Some(found) = find_target_by_name(&name.name, targets, expr_kind, column.pos)? {
                self.check_target_sql92(targets, found, expr_kind)?;
                return Ok(found);
            }
        }
        if let Some(number) = integer_literal(raw) {
            let mut shown = (0..targets.entries.len()).filter(|index| !targets.entries[*index].junk);
            let found = usize::try_from(number - 1).ok().and_then(|index| shown.nth(index));
            let Some(found) = found else {
                let message = format!("{} position {number} is not in select list", clause_name(expr_kind));
                return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message).at(Some(raw.location())));
            };
            self.check_target_sql92(targets, found, expr_kind)?;
            return Ok(found);
        }
        if is_non_integer_literal(raw) {
            let message = format!("non-integer constant in {}", clause_name(expr_kind));
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(raw.location())));
        }
        self.find_target_sql99(raw, targets, expr_kind)
    }

    /// Rejects a GROUP BY reference to an output column that contains an aggregate or window function.
    fn check_target_sql92(
        &mut self,
        targets: &TargetList,
        index: usize,
        expr_kind: ParseExprKind,
    ) -> PgResult<()> {
        if expr_kind != ParseExprKind::GroupBy {
            return Ok(());
        }
        let expr = &targets.entries[index].expr;
        let aggregate =
            |node: &Expr, depth: usize| matches!(node, Expr::Aggregate(a) if a.levels_up == depth);
        if self.current_level().has_aggs
            && let Some(position) = first_matching_position(expr, &aggregate)
        {
            let message = "aggregate functions are not allowed in GROUP BY";
            return Err(PgError::new(code::GROUPING_ERROR, message).at(Some(position)));
        }
        let window = |node: &Expr, depth: usize| matches!(node, Expr::WindowFunc(_)) && depth == 0;
        if self.current_level().has_window_funcs
            && let Some(position) = first_matching_position(expr, &window)
        {
            let message = "window functions are not allowed in GROUP BY";
            return Err(PgError::new(code::WINDOWING_ERROR, message).at(Some(position)));
        }
        Ok(())
    }

    /// Finds the target entry for an expression, adding a junk entry if there is none (`findTargetlistEntrySQL99`).
    pub(crate) fn find_target_sql99(
        &mut self,
        raw: &ast::Expr,
        targets: &mut TargetList,
        expr_kind: ParseExprKind,
    ) -> PgResult<usize> {
        let expr = self.transform_expr(raw, expr_kind)?;
        // An implicit cast on an output column belongs to a merged column, which may sort and group differently from
        // the join input that it casts.
        if let Some(found) = targets.entries.iter().position(|entry| {
            equal::exprs_equal(&expr, &entry.expr)
 // The SQL text of volume formats up to 3 names the input.
 || self.env.is_recreating_definition() && equal::exprs_equal(&expr, without_implicit_casts(&entry.expr))
        }) {
            return Ok(found);
        }
        let name = default_column_name(raw, &expr);
        Ok(targets.push(name, expr, true, raw.location()))
    }

    /// Analyzes ORDER BY (`transformSortClause`).
    pub(crate) fn transform_sort_clause(
        &mut self,
        raw: &[ast::SortBy],
        targets: &mut TargetList,
        expr_kind: ParseExprKind,
    ) -> PgResult<Vec<SortGroup>> {
        let mut keys = Vec::with_capacity(raw.len());
        for sort in raw {
            let index = if expr_kind == ParseExprKind::OrderBy {
                self.find_target(&sort.expr, targets, expr_kind)?
            } else {
                self.find_target_sql99(&sort.expr, targets, expr_kind)?
            };
            let key = self.make_sort_key(sort, index, targets)?;
            let known = |k: &SortGroup| k.target == index && k.sort_operator == key.sort_operator;
            if !keys.iter().any(known) {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    fn make_sort_key(
        &mut self,
        sort: &ast::SortBy,
        index: usize,
        targets: &mut TargetList,
    ) -> PgResult<SortGroup> {
        self.prepare_sort_or_group_key(targets, index)?;
        let position = sort.pos.unwrap_or_else(|| sort.expr.location());
        let type_oid = targets.entries[index].expr.ty().type_oid;
        let (sort_operator, eq_operator, descending) = match &sort.direction {
            ast::SortDirection::Using(name) => self.resolve_using_operator(name, type_oid, position)?,
            direction => {
                let (less, equal, greater) = self.sort_group_operators(type_oid, Some(position))?;
                let descending = *direction == ast::SortDirection::Desc;
                (if descending { greater } else { less }, equal, descending)
            }
        };
        let nulls_first = sort.nulls_first.unwrap_or(descending);
        Ok(SortGroup { target: index, descending, nulls_first, sort_operator, eq_operator })
    }

    /// Resolves the operator of ORDER BY ... USING, which must be `<` or `>` of a btree family. Returns the operator,
    /// the matching equality operator, and whether the order is descending.
    pub(crate) fn resolve_using_operator(
        &self,
        name: &ast::OpName,
        type_oid: u32,
        position: usize,
    ) -> PgResult<(u32, u32, bool)> {
        const LESS_STRATEGY: i16 = 1;
        const EQUAL_STRATEGY: i16 = 3;
        const GREATER_STRATEGY: i16 = 5;
        let operator = self.find_operator(name, Some(type_oid), type_oid, Some(position))?;
        for row in self.catalog.families_of_operator(operator.oid)?.iter() {
            if row.amopmethod != redoubt_catalog::BTREE
                || !matches!(row.amopstrategy, LESS_STRATEGY | GREATER_STRATEGY)
            {
                continue;
            }
            let equal = self.catalog.family_operator(
                row.amopfamily,
                row.amoplefttype,
                row.amoprighttype,
                EQUAL_STRATEGY,
            )?;
            if equal != 0 {
                return Ok((operator.oid, equal, row.amopstrategy == GREATER_STRATEGY));
            }
        }
        let message = format!("operator {} is not a valid ordering operator", name.symbol);
        Err(PgError::new(code::WRONG_OBJECT_TYPE, message)
            .hint("Ordering operators must be \"<\" or \">\" members of btree operator families.")
            .at(Some(position)))
    }

    /// Prepares a target entry for use as a sort or grouping key: an unknown literal becomes text, and the collation
    /// must be determinate.
    fn prepare_sort_or_group_key(&mut self, targets: &mut TargetList, index: usize) -> PgResult<()> {
        let entry = &mut targets.entries[index];
        if entry.expr.ty().type_oid == types::UNKNOWN {
            let position = Some(targets.positions[index]);
            entry.expr = self.resolve_unknown_to_text(entry.expr.clone(), position)?;
        }
        self.check_collation_determinate(&entry.expr)
    }

    /// Builds a grouping key with the type's default operators (`addTargetToGroupList`). The type need not be sortable.
    pub(crate) fn make_group_key(
        &mut self,
        targets: &mut TargetList,
        index: usize,
        position: usize,
    ) -> PgResult<SortGroup> {
        self.prepare_sort_or_group_key(targets, index)?;
        let type_oid = targets.entries[index].expr.ty().type_oid;
        let found = self.catalog.sort_operators(type_oid)?;
        if found.equal == 0 {
            let message =
                format!("could not identify an equality operator for type {}", self.type_name(type_oid)?);
            return Err(PgError::new(code::UNDEFINED_FUNCTION, message).at(Some(position)));
        }
        Ok(SortGroup {
            target: index,
            descending: false,
            nulls_first: false,
            sort_operator: found.less,
            eq_operator: found.equal,
        })
    }

    /// Analyzes DISTINCT. Its keys are the ORDER BY items, followed by all other output columns
    /// (`transformDistinctClause`).
    pub(crate) fn transform_distinct_clause(
        &mut self,
        targets: &mut TargetList,
        sort: &[SortGroup],
    ) -> PgResult<Distinct> {
        let mut keys: Vec<SortGroup> = Vec::new();
        for key in sort {
            if targets.entries[key.target].junk {
                let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
                return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message)
                    .at(Some(targets.positions[key.target])));
            }
            keys.push(*key);
        }
        for index in 0..targets.entries.len() {
            if !targets.entries[index].junk && !keys.iter().any(|key| key.target == index) {
                let position = targets.positions[index];
                keys.push(self.make_group_key(targets, index, position)?);
            }
        }
        if keys.is_empty() {
            let message = "SELECT DISTINCT must have at least one column";
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        Ok(Distinct::All(keys))
    }

    /// Analyzes DISTINCT ON, whose items must match the leading ORDER BY items (`transformDistinctOnClause`).
    pub(crate) fn transform_distinct_on_clause(
        &mut self,
        raw: &[ast::Expr],
        targets: &mut TargetList,
        sort: &[SortGroup],
    ) -> PgResult<Distinct> {
        let mut on_targets = Vec::with_capacity(raw.len());
        for expr in raw {
            on_targets.push((self.find_target(expr, targets, ParseExprKind::DistinctOn)?, expr.location()));
        }
        let mismatch = |position: usize| {
            let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
            Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message).at(Some(position)))
        };
        let mut keys: Vec<SortGroup> = Vec::new();
        let mut skipped = false;
        for key in sort {
            match on_targets.iter().find(|(index, _)| *index == key.target) {
                // A key repeated with the opposite direction has no effect on the order.
                Some(_)
                    if keys
                        .iter()
                        .any(|known| (known.target, known.eq_operator) == (key.target, key.eq_operator)) => {}
                Some((_, position)) if skipped => return mismatch(*position),
                Some(_) => keys.push(*key),
                None => skipped = true,
            }
        }
        for (index, position) in on_targets {
            if keys.iter().any(|key| key.target == index) {
                continue;
            }
            if skipped {
                return mismatch(position);
            }
            keys.push(self.make_group_key(targets, index, position)?);
        }
        Ok(Distinct::On(keys))
    }

    /// Analyzes a boolean condition such as WHERE or HAVING (`transformWhereClause`).
    pub(crate) fn transform_condition(
        &mut self,
        raw: Option<&ast::Expr>,
        expr_kind: ParseExprKind,
        clause: &str,
    ) -> PgResult<Option<Expr>> {
        let Some(raw) = raw else { return Ok(None) };
        let expr = self.transform_expr(raw, expr_kind)?;
        self.coerce_to_boolean(expr, clause, raw.location()).map(Some)
    }

    /// Analyzes LIMIT or OFFSET: an int8 expression that may not refer to this query's columns
    /// (`transformLimitClause`).
    pub(crate) fn transform_limit_clause(
        &mut self,
        raw: Option<&ast::Expr>,
        expr_kind: ParseExprKind,
        with_ties: bool,
    ) -> PgResult<Option<Expr>> {
        let Some(raw) = raw else { return Ok(None) };
        let clause = if expr_kind == ParseExprKind::Limit { "LIMIT" } else { "OFFSET" };
        let expr = self.transform_expr(raw, expr_kind)?;
        let expr = self.coerce_to_specific_type(expr, types::INT8, clause, raw.location())?;
        let own = |node: &Expr, depth: usize| matches!(node, Expr::Var(var) if var.levels_up == depth);
        if contains_node(&expr, &own) {
            let message = format!("argument of {clause} must not contain variables");
            return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message)
                .at(first_matching_position(&expr, &own)));
        }
        if with_ties && matches!(raw, ast::Expr::Literal { value: ast::Literal::Null, .. }) {
            let message = "row count cannot be null in FETCH FIRST ... WITH TIES clause";
            return Err(PgError::new(code::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, message));
        }
        Ok(Some(expr))
    }
}

/// Finds the output column with this name. If there are several, they must be the same expression.
fn find_target_by_name(
    name: &str,
    targets: &TargetList,
    expr_kind: ParseExprKind,
    position: usize,
) -> PgResult<Option<usize>> {
    let mut found: Option<usize> = None;
    for (index, entry) in targets.entries.iter().enumerate() {
        if entry.junk || &*entry.name != name {
            continue;
        }
        match found {
            None => found = Some(index),
            Some(first) if equal::exprs_equal(&targets.entries[first].expr, &entry.expr) => {}
            Some(_) => {
                let message = format!("{} \"{name}\" is ambiguous", clause_name(expr_kind));
                return Err(PgError::new(code::AMBIGUOUS_COLUMN, message).at(Some(position)));
            }
        }
    }
    Ok(found)
}

/// Returns the expression without its top-level implicit casts.
pub(crate) fn without_implicit_casts(expr: &Expr) -> &Expr {
    use crate::query::CallForm;
    match expr {
        Expr::Relabel { arg, explicit: false, .. } | Expr::CoerceViaIo { arg, explicit: false, .. } => {
            without_implicit_casts(arg)
        }
        Expr::Call(call) if call.form == CallForm::ImplicitCast => without_implicit_casts(&call.args[0]),
        _ => expr,
    }
}

/// Whether any node of an expression, subqueries included, satisfies a test.
pub(crate) fn contains_node(expr: &Expr, test: &dyn Fn(&Expr, usize) -> bool) -> bool {
    let mut found = false;
    crate::visit::visit(expr, 0, &mut |node, depth| {
        found = found || test(node, depth);
        !found
    });
    found
}
