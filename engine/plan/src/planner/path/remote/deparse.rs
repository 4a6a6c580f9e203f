//! Deparses an expression as SQL for a remote server, if it has the same meaning there (see
//! engine/commands/src/postgres_fdw/README.md).

use super::sql::ParameterizedSql;
use crate::builder::Builder;
use crate::foreign::quote_remote_name;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::inspect;
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::query::{Aggregate, AttributeKind, Call, CallForm, Expr, Var};
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, builtin_type, collation, quote_identifier, types};

/// The OIDs of the built-in objects that are in `pg_catalog` on every server.
pub(super) const BUILTIN_OIDS: std::ops::Range<Oid> = 1..10_000;
/// The maximum depth of an expression that is sent to the remote server. Deeper ones are evaluated locally, so that
/// their parentheses cannot exhaust the remote parser's stack.
const MAX_EXPR_DEPTH: usize = 100;
/// `age(timestamptz, timestamptz)` is declared immutable, but counts days in the session's time zone.
const AGE_OF_TIMESTAMPTZ: Oid = 1199;

/// The reason why an expression was not deparsed.
pub(crate) enum NotShippable {
    /// The expression must be evaluated locally.
    MustEvaluateLocally,
    Failed(PgError),
}

impl From<PgError> for NotShippable {
    fn from(error: PgError) -> Self {
        NotShippable::Failed(error)
    }
}

pub(crate) type ShippingResult<T = ParameterizedSql> = Result<T, NotShippable>;

/// Converts [`NotShippable::MustEvaluateLocally`] (the expression cannot be sent to the remote server) to `None`, and
/// propagates real errors.
pub(crate) fn none_if_not_shippable<T>(result: ShippingResult<T>) -> PgResult<Option<T>> {
    match result {
        Ok(sent) => Ok(Some(sent)),
        Err(NotShippable::MustEvaluateLocally) => Ok(None),
        Err(NotShippable::Failed(error)) => Err(error),
    }
}

pub(crate) fn shippable_if(condition: bool) -> ShippingResult<()> {
    if condition { Ok(()) } else { Err(NotShippable::MustEvaluateLocally) }
}

/// Deparses the expressions for one clause of a remote query.
#[derive(Clone, Copy)]
pub(crate) struct Deparser<'d> {
    pub builder: &'d Builder<'d>,
    /// The tables of the remote query.
    pub tables: &'d RelSet,
    /// The range-table entries of the query level that have no current row when the scan starts, so that their columns
    /// cannot be sent as values.
    pub local_ranges: &'d RelSet,
    /// Whether columns of relations outside the remote query may be sent as values.
    pub may_send_outer_columns_as_values: bool,
    /// Whether the query may skip the expression, so that computing it in advance could raise a needless error.
    pub is_conditionally_evaluated: bool,
    /// Whether a value's text form may appear in the remote query's result. That text must then equal the text that a
    /// plain foreign scan would fetch. For example, a scan fetches a remote boolean as `t`, whereas a cast to text
    /// gives `true`.
    pub may_return_text_form: bool,
    /// Whether the expression is a join's condition, which must compare the values that scans of its tables return.
    pub is_join_condition: bool,
    pub depth: usize,
}

impl Deparser<'_> {
    pub(crate) fn deparse_expr(mut self, expr: &Expr) -> ShippingResult {
        redoubt_functions::interrupts::check_periodically()?;
        self.depth += 1;
        shippable_if(self.depth <= MAX_EXPR_DEPTH)?;
        let cast = cast_suffix(expr.ty().type_oid)?;
        if self.is_computable_before_scan(expr) {
            return Ok(ParameterizedSql::from_value(expr).append_text(&cast));
        }
        let not = |negated: bool| if negated { "NOT " } else { "" };
        let open = ParameterizedSql::new("(");
        let sql = match expr {
            Expr::Var(var) => return self.deparse_column(var),
            Expr::Relabel { arg, ty, .. } if ty.type_oid != arg.ty().type_oid => {
                return Ok(self.deparse_expr(arg)?.append_text(&cast));
            }
            Expr::ArrayCoerce { arg, element, .. } if matches!(strip_relabel(element), Expr::CaseTest(_)) => {
                return Ok(self.deparse_expr(arg)?.append_text(&cast));
            }
            // The collation is checked at the call that uses it.
            Expr::Relabel { arg, .. } | Expr::Collate { arg, .. } => return self.deparse_expr(arg),
            Expr::Aggregate(call) => return self.in_conditional_context().deparse_aggregate(call),
            Expr::Call(call) if matches!(call.form, CallForm::Operator { .. }) => {
                let operator = self.operator_name(call)?;
                match &self.deparse_arguments(call)?[..] {
                    [only] => open.append_text(&operator).append(only),
                    both => open.append_list("", both, &operator),
                }
            }
            Expr::Call(call) => return self.deparse_function(call),
            Expr::ScalarArrayOp { call, any } => {
                let operator = self.operator_name(call)? + if *any { "ANY (" } else { "ALL (" };
                open.append_list("", &self.deparse_arguments(call)?, &operator).append_text(")")
            }
            Expr::Distinct { equality, negated } => open.append_list(
                "",
                &self.deparse_arguments(equality)?,
                &format!(" IS {}DISTINCT FROM ", not(*negated)),
            ),
            Expr::NullIf { equality, .. } => {
                ParameterizedSql::new("NULLIF(").append_list("", &self.deparse_arguments(equality)?, ", ")
            }
            Expr::And(args) => {
                open.append_list("", &self.in_conditional_context().deparse_all(args)?, " AND ")
            }
            Expr::Or(args) => open.append_list("", &self.in_conditional_context().deparse_all(args)?, " OR "),
            Expr::Not(arg) => open.append_text("NOT ").append(&self.deparse_expr(arg)?),
            Expr::IsNull { arg, negated, row: false } => {
                open.append(&self.deparse_expr(arg)?).append_text(&format!(" IS {}NULL", not(*negated)))
            }
            Expr::BooleanTest { arg, value, negated } => {
                let word = value.map_or("UNKNOWN", |value| if value { "TRUE" } else { "FALSE" });
                open.append(&self.deparse_expr(arg)?).append_text(&format!(" IS {}{word}", not(*negated)))
            }
            Expr::Coalesce { args, .. } => ParameterizedSql::new("COALESCE(").append_list(
                "",
                &self.in_conditional_context().deparse_all(args)?,
                ", ",
            ),
            Expr::Case { arg, whens, otherwise, .. } => {
                open.append(&self.in_conditional_context().deparse_case(arg.as_deref(), whens, otherwise)?)
            }
            Expr::Array { elements, .. } => open
                .append_text("ARRAY[")
                .append_list("", &self.deparse_all(elements)?, ", ")
                .append_text("]")
                .append_text(&cast),
            Expr::Subscript { arg, indexes, slice: false, .. } => {
                let [(None, Some(index))] = &indexes[..] else {
                    return Err(NotShippable::MustEvaluateLocally);
                };
                open.append_text("(")
                    .append(&self.deparse_expr(arg)?)
                    .append_text(")[")
                    .append(&self.deparse_expr(index)?)
                    .append_text("]")
            }
            _ => return Err(NotShippable::MustEvaluateLocally),
        };
        Ok(sql.append_text(")"))
    }

    pub(crate) fn deparse_all<'e>(
        self,
        exprs: impl IntoIterator<Item = &'e Expr>,
    ) -> ShippingResult<Vec<ParameterizedSql>> {
        exprs.into_iter().map(|expr| self.deparse_expr(expr)).collect()
    }

    /// Whether an expression can be computed once, before the remote query starts.
    pub(crate) fn is_computable_before_scan(self, expr: &Expr) -> bool {
        let mut is_value = true;
        visit::visit(expr, 0, &mut |node, _| {
            is_value &= match node {
                Expr::Const { .. } | Expr::Param { .. } | Expr::SqlValue { .. } => true,
                Expr::Var(var) => {
                    self.may_send_outer_columns_as_values && !self.local_ranges.contains(var.rt)
                }
                _ if self.is_conditionally_evaluated => false,
                Expr::SubLink(link) => inspect::is_uncorrelated_scalar_or_array_sublink(link),
                Expr::Call(call) => {
                    !call.returns_set && (call.properties.is_immutable() || call.is_safe_to_evaluate_early())
                }
                Expr::Relabel { .. } | Expr::CoerceViaIo { .. } | Expr::Array { .. } => true,
                _ => false,
            };
            is_value && !matches!(node, Expr::SubLink(_))
        });
        is_value
    }

    /// Writes an item of ORDER BY. Only a type's default order is sent.
    pub(super) fn deparse_sort_key(
        self,
        expr: &Expr,
        operator: Oid,
        descending: bool,
        nulls_first: bool,
    ) -> ShippingResult {
        let catalog = self.builder.ctx.catalog;
        let family = catalog.default_btree_family(expr.ty().type_oid)?;
        shippable_if(BUILTIN_OIDS.contains(&family))?;
        shippable_if(catalog.btree_members(operator)?.iter().any(|member| member.family == family))?;
        Ok(self
            .deparse_ordered_value(expr, expr.ty().collation)?
            .append_text(if descending { " DESC" } else { " ASC" })
            .append_text(if nulls_first { " NULLS FIRST" } else { " NULLS LAST" }))
    }

    pub(super) fn in_conditional_context(self) -> Self {
        Deparser { is_conditionally_evaluated: true, ..self }
    }

    /// Deparses a value whose sort order matters. Two servers may disagree on the order of a linguistic collation, but
    /// not on that of "C".
    fn deparse_ordered_value(self, expr: &Expr, collation: Oid) -> ShippingResult {
        // The strings inside `jsonb` compare by the database's collation.
        shippable_if(!matches!(expr.ty().type_oid, types::JSONB | types::JSONB_ARRAY))?;
        if matches!(expr, Expr::Var(var) if var.type_oid == types::BOOL && self.tables.contains(var.rt)) {
            return Deparser { may_return_text_form: true, ..self }.deparse_expr(expr);
        }
        if expr.ty().collation == 0 {
            return self.deparse_expr(expr);
        }
        // A clone of the past has this database's collation, and so have its indexes.
        let name = if collation == collation::DEFAULT_OID && self.reads_past() {
            "default"
        } else {
            shippable_if(self.builder.orders_by_code_point(collation))?;
            "C"
        };
        Ok(ParameterizedSql::new("(")
            .append(&self.deparse_expr(expr)?)
            .append_text(&format!(" COLLATE \"{name}\")")))
    }

    fn deparse_column(self, var: &Var) -> ShippingResult {
        let AttributeKind::Column(index) = var.kind() else { return Err(NotShippable::MustEvaluateLocally) };
        if let RangeKind::Computed(values) = &self.builder.ranges[var.rt].kind
            && self.local_ranges.contains(var.rt)
        {
            return self.deparse_expr(&values[index]);
        }
        shippable_if(self.tables.contains(var.rt) && self.builder.is_deterministic(var.collation))?;
        // The remote column may have another type than the declared one. If it has the same, the cast costs nothing.
        let (name, cast) = (self.builder.remote_column_name(var.rt, index), cast_suffix(var.type_oid)?);
        // A scan parses the text of such a value. A direct cast from another type would round differently, or not
        // exist.
        let is_parsed = (self.may_return_text_form || self.is_join_condition)
            && matches!(var.type_oid, types::FLOAT8 | types::NUMERIC | types::BOOL);
        let name = if is_parsed { name + "::text" } else { name };
        Ok(ParameterizedSql::new(match var.type_oid {
            types::TEXT | types::VARCHAR if self.may_return_text_form => {
                format!("(CASE WHEN {name}::text IS NOT NULL THEN concat({name}) END){cast}")
            }
            types::NUMERIC | types::TIMESTAMP | types::TIMESTAMPTZ if var.typmod >= 0 => {
                let rounded = redoubt_functions::builtin_type_name(var.type_oid, Some(var.typmod))?;
                format!("{name}::{}", rounded.ok_or(NotShippable::MustEvaluateLocally)?)
            }
            _ => name + &cast,
        }))
    }

    /// Deparses the operands of a comparison between a numeric or time column and a constant or parameter. The column
    /// gets no cast, so that a remote index on `integer` serves a column that is locally declared as `bigint`.
    fn deparse_uncast_comparison_operands(self, args: &[Expr]) -> ShippingResult<Vec<ParameterizedSql>> {
        use types::{DATE, FLOAT4, FLOAT8, INT2, INT4, INT8, NUMERIC, TIMESTAMP, TIMESTAMPTZ};
        let ([Expr::Var(var), value] | [value, Expr::Var(var)]) = args else {
            return Err(NotShippable::MustEvaluateLocally);
        };
        if let Expr::Var(other) = value {
            return [var, other].into_iter().map(|key| self.deparse_numeric_join_key(key)).collect();
        }
        let AttributeKind::Column(index) = var.kind() else { return Err(NotShippable::MustEvaluateLocally) };
        shippable_if(matches!(
            var.type_oid,
            INT2 | INT4 | INT8 | NUMERIC | FLOAT4 | FLOAT8 | DATE | TIMESTAMP | TIMESTAMPTZ
        ))?;
        shippable_if(self.tables.contains(var.rt) && !self.may_return_text_form)?;
        shippable_if(!visit::any_node(value, &mut |node, _| {
            matches!(node, Expr::Var(_) | Expr::SubLink(_))
        }))?;
        let argument = |arg: &Expr| match arg {
            Expr::Var(_) => Ok(ParameterizedSql::new(self.builder.remote_column_name(var.rt, index))),
            _ => self.deparse_expr(arg),
        };
        args.iter().map(argument).collect()
    }

    /// Deparses one of two `numeric` columns that a join compares. Such keys get no cast through text, which would rule
    /// out their remote indexes.
    fn deparse_numeric_join_key(self, key: &Var) -> ShippingResult {
        let AttributeKind::Column(index) = key.kind() else { return Err(NotShippable::MustEvaluateLocally) };
        shippable_if(
            self.is_join_condition && key.type_oid == types::NUMERIC && self.tables.contains(key.rt),
        )?;
        if key.typmod >= 0 {
            return Deparser { is_join_condition: false, ..self }.deparse_column(key);
        }
        Ok(ParameterizedSql::new(self.builder.remote_column_name(key.rt, index)))
    }

    /// Returns an operator's name with a space on each side.
    fn operator_name(self, call: &Call) -> ShippingResult<String> {
        let CallForm::Operator { oid, .. } = call.form else { return Err(NotShippable::MustEvaluateLocally) };
        Ok(format!(
            " {} ",
            self.builder.ctx.catalog.operator(oid)?.ok_or(NotShippable::MustEvaluateLocally)?.name
        ))
    }

    /// Deparses a function call. Casts are also written as function calls. Cast syntax would make an assignment cast
    /// explicit, and so truncate an overlong string instead of rejecting it.
    fn deparse_function(self, call: &Call) -> ShippingResult {
        let mut args = self.deparse_arguments(call)?;
        if let Some(last) = args.last_mut().filter(|_| call.variadic) {
            *last = ParameterizedSql::new("VARIADIC ").append(last);
        }
        let sql =
            self.function_name(call.proc_oid)?.append_text("(").append_list("", &args, ", ").append_text(")");
        // A cast's function may return another type with the same representation, such as `integer` for `oid`.
        let declared = self.builder.ctx.catalog.proc(call.proc_oid)?.map(|function| function.result_type);
        let is_cast = matches!(call.form, CallForm::ExplicitCast | CallForm::ImplicitCast);
        if is_cast && declared != Some(call.ty.type_oid) {
            return Ok(sql.append_text(&cast_suffix(call.ty.type_oid)?));
        }
        Ok(sql)
    }

    fn function_name(self, oid: Oid) -> ShippingResult {
        let function = self.builder.ctx.catalog.proc(oid)?.ok_or(NotShippable::MustEvaluateLocally)?;
        shippable_if(oid != AGE_OF_TIMESTAMPTZ)?;
        shippable_if(self.server_has_function(oid) && function.properties.is_immutable())?;
        Ok(ParameterizedSql::new(quote_remote_name(&function.name)))
    }

    /// Writes the arguments of a call, if the remote server has its function and would use an equivalent collation.
    fn deparse_arguments(self, call: &Call) -> ShippingResult<Vec<ParameterizedSql>> {
        let collation = call.input_collation;
        shippable_if(
            self.server_has_function(call.proc_oid) && call.properties.is_immutable() && !call.returns_set,
        )?;
        shippable_if(self.builder.is_deterministic(collation))?;
        if let CallForm::Operator { oid, symbol } = &call.form {
            shippable_if(BUILTIN_OIDS.contains(oid))?;
            if matches!(&**symbol, "=" | "<>" | "<" | "<=" | ">" | ">=")
                && let Some(args) =
                    none_if_not_shippable(self.deparse_uncast_comparison_operands(&call.args))?
            {
                return Ok(args);
            }
            match &**symbol {
                "<" | "<=" | ">" | ">=" => {
                    return call.args.iter().map(|arg| self.deparse_ordered_value(arg, collation)).collect();
                }
                "=" | "<>" | "~~" | "!~~" | "||" | "->" | "->>" | "#>" | "#>>" | "?" => {
                    return self.deparse_all(&call.args);
                }
                _ => {}
            }
        }
        shippable_if(collation == 0 || self.has_collation_of_columns(&call.args, collation))?;
        self.deparse_all(&call.args)
    }

    /// Whether the arguments read a remote column that has `collation`, and no column that has a different collation.
    fn has_collation_of_columns(self, args: &[Expr], collation: Oid) -> bool {
        let (mut has_column, mut agrees) = (false, true);
        for arg in args {
            inspect::for_each_var(arg, &mut |var| {
                if var.collation != 0 && self.local_ranges.contains(var.rt) {
                    has_column = true;
                    agrees &= var.collation == collation && self.tables.contains(var.rt);
                }
            });
        }
        has_column && agrees
    }

    fn deparse_case(self, tested: Option<&Expr>, whens: &[(Expr, Expr)], otherwise: &Expr) -> ShippingResult {
        // The tested value is repeated in each arm, so it must be small.
        shippable_if(tested.is_none_or(|tested| matches!(tested, Expr::Var(_))))?;
        let mut sql = ParameterizedSql::new("CASE");
        for (condition, result) in whens {
            let mut condition = condition.clone();
            if let Some(tested) = tested {
                inspect::replace_case_test(&mut condition, &mut |_| tested.clone());
            }
            sql = sql
                .append_text(" WHEN ")
                .append(&self.deparse_expr(&condition)?)
                .append_text(" THEN ")
                .append(&self.deparse_expr(result)?);
        }
        Ok(sql.append_text(" ELSE ").append(&self.deparse_expr(otherwise)?).append_text(" END"))
    }

    fn deparse_aggregate(self, call: &Aggregate) -> ShippingResult {
        let name = &*call.name;
        let is_ordered_set = call.direct_args > 0 || name == "mode";
        // Some aggregates of JSON count as immutable, although they print times in the session's zone.
        shippable_if(call.levels_up == 0 && !is_ordered_set && !name.starts_with("json"))?;
        shippable_if(self.builder.is_deterministic(call.input_collation))?;
        let shows_order =
            matches!(name, "min" | "max") || call.distinct && (name != "count" || !call.order_by.is_empty());
        let argument = |arg: &Expr| match shows_order {
            true => self.deparse_ordered_value(arg, arg.ty().collation),
            false => self.deparse_expr(arg),
        };
        let args = call.args.iter().map(argument).collect::<ShippingResult<Vec<_>>>()?;
        let order = (call.order_by.iter())
            .map(|key| self.deparse_sort_key(&key.expr, key.sort_operator, key.descending, key.nulls_first))
            .collect::<ShippingResult<Vec<_>>>()?;
        let sql = self
            .function_name(call.proc_oid)?
            .append_text(if args.is_empty() { "(*" } else { "(" })
            .append_list(if call.distinct { "DISTINCT " } else { "" }, &args, ", ")
            .append_list(" ORDER BY ", &order, ", ");
        Ok(sql.append_list(") FILTER (WHERE ", &self.deparse_all(&call.filter)?, "").append_text(")"))
    }
}

/// Returns `::type` for a type that every server has, and whose text form does not depend on the server.
pub(super) fn cast_suffix(type_oid: Oid) -> ShippingResult<String> {
    let info = builtin_type(type_oid)
        .filter(|_| BUILTIN_OIDS.contains(&type_oid))
        .ok_or(NotShippable::MustEvaluateLocally)?;
    let element = info.name.trim_start_matches('_');
    let is_local = element.starts_with("reg") || element.starts_with("pg_");
    shippable_if(matches!(info.typtype, 'b' | 'r' | 'm'))?;
    shippable_if(!is_local && !matches!(element, "money" | "xml" | "aclitem"))?;
    Ok(format!("::{}", quote_identifier(&info.name)))
}
