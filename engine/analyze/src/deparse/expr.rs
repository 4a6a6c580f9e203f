//! Deparsing of expressions (ruleutils.c's `get_rule_expr`).

use super::Printer;
use super::constant::TypeLabelMode;
use crate::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::types;

impl Printer<'_> {
    /// Prints an expression, including its implicit casts if `show_implicit` is set.
    pub(super) fn print_expr(&mut self, expr: &Expr, show_implicit: bool) -> PgResult<()> {
        redoubt_functions::interrupts::check_periodically()?;
        if let Some(column) = self.find_join_column(expr) {
            self.print_join_column(&column);
            return Ok(());
        }
        self.print_expanded_expr(expr, show_implicit || self.is_merged_column_cast(expr))
    }

    /// Prints an expression in full, even if it is a column merged by JOIN ... USING that could be printed by name.
    pub(super) fn print_expanded_expr(&mut self, expr: &Expr, show_implicit: bool) -> PgResult<()> {
        match expr {
            Expr::Const { value, ty } => self.print_constant(value, *ty, TypeLabelMode::IfNeeded),
            Expr::Var(var) => self.print_variable(var, false).map(|_| ()),
            Expr::Param { number, .. } => {
                match self.row_param_names.get(number - 1) {
                    Some(row) => self.print_text(&format!("{row}.*")),
                    None => self.print_parameter(*number),
                }
                Ok(())
            }
            Expr::Call(call) => self.print_call(call, expr, show_implicit),
            Expr::Relabel { arg, ty, explicit } => {
                self.print_coercion(arg, *ty, *explicit, expr, show_implicit)
            }
            Expr::CoerceViaIo { arg, ty, explicit } => {
                self.print_coercion(arg, *ty, *explicit, expr, show_implicit)
            }
            Expr::ArrayCoerce { arg, element, ty } => self.print_coercion(
                arg,
                *ty,
                !crate::expressions::ddl_expr::is_implicit_element_cast(element),
                expr,
                show_implicit,
            ),
            Expr::And(args) => self.print_bool_expr(args, " AND ", expr),
            Expr::Or(args) => self.print_bool_expr(args, " OR ", expr),
            Expr::Not(arg) => self.print_not(arg, expr),
            Expr::IsNull { arg, negated, row } => self.print_null_test(arg, *negated, *row, expr),
            Expr::BooleanTest { arg, value, negated } => self.print_boolean_test(arg, *value, *negated, expr),
            Expr::Distinct { equality, negated } => self.print_distinct(equality, *negated, expr),
            Expr::NullIf { equality, .. } => {
                self.print_text("NULLIF(");
                self.print_list(&equality.args, |p, arg| p.print_expr(arg, true))?;
                self.print_text(")");
                Ok(())
            }
            Expr::Case { arg, whens, otherwise, .. } => {
                match crate::types::parent_row::child_row_of_parent_cast(expr) {
                    Some(row) => self.print_coercion(row, expr.ty(), true, expr, true),
                    None => self.print_case(arg.as_deref(), whens, otherwise),
                }
            }
            Expr::Placeholder { value, .. } => self.print_expr(value, true),
            Expr::CaseTest(_) => {
                self.print_text("CASE_TEST_EXPR");
                Ok(())
            }
            Expr::Coalesce { args, .. } => self.print_function_like("COALESCE", args),
            Expr::MinMax { greatest, args, .. } => {
                self.print_function_like(if *greatest { "GREATEST" } else { "LEAST" }, args)
            }
            Expr::ScalarArrayOp { call, any } => self.print_scalar_array_op(call, *any, expr),
            Expr::Array { elements, ty, .. } => self.print_array(elements, *ty),
            Expr::Row { .. } if self.print_whole_join_row(expr, ".*") => Ok(()),
            Expr::Row { fields, ty, .. } => self.print_row(fields, *ty),
            Expr::RowCompare { calls, .. } => self.print_row_compare(calls),
            Expr::FieldSelect { arg, field, name, .. } => self.print_field_select(arg, *field, name),
            Expr::Subscript { arg, indexes, slice, .. } => self.print_subscript(arg, indexes, *slice),
            Expr::Store(store) => self.print_partial_assignment(store),
            Expr::Aggregate(aggregate) => self.print_aggregate(aggregate),
            Expr::Grouping { keys, levels_up } => self.print_grouping(keys, *levels_up),
            Expr::WindowFunc(call) => self.print_window_func(call),
            Expr::SubLink(link) => self.print_sublink(link),
            Expr::SqlValue { function, ty } => {
                self.print_sql_value(*function, ty.typmod);
                Ok(())
            }
            Expr::SetToDefault(_) => {
                self.print_text("DEFAULT");
                Ok(())
            }
            Expr::Collate { arg, collation, .. } => self.print_collate(arg, *collation, expr, show_implicit),
        }
    }

    fn print_not(&mut self, arg: &Expr, parent: &Expr) -> PgResult<()> {
        self.print_open_paren();
        self.print_text("NOT ");
        self.print_operand(arg, false, parent)?;
        self.print_close_paren();
        Ok(())
    }

    fn print_collate(
        &mut self,
        arg: &Expr,
        collation: redoubt_functions::Oid,
        expr: &Expr,
        show_implicit: bool,
    ) -> PgResult<()> {
        self.print_open_paren();
        self.print_operand(arg, show_implicit, expr)?;
        let name = self.collation_name(collation)?;
        self.print_text(&format!(" COLLATE {name}"));
        self.print_close_paren();
        Ok(())
    }

    fn print_null_test(
        &mut self,
        arg: &Expr,
        negated: bool,
        tests_fields: bool,
        test: &Expr,
    ) -> PgResult<()> {
        self.print_open_paren();
        self.print_operand(arg, true, test)?;
        // IS NULL on a composite value would test its fields, not the value as a whole.
        let whole = !tests_fields && self.is_composite(arg.ty().type_oid)?;
        self.print_text(match (whole, negated) {
            (false, false) => " IS NULL",
            (false, true) => " IS NOT NULL",
            (true, false) => " IS NOT DISTINCT FROM NULL",
            (true, true) => " IS DISTINCT FROM NULL",
        });
        self.print_close_paren();
        Ok(())
    }

    fn print_boolean_test(
        &mut self,
        arg: &Expr,
        value: Option<bool>,
        negated: bool,
        test: &Expr,
    ) -> PgResult<()> {
        self.print_open_paren();
        self.print_operand(arg, false, test)?;
        self.print_text(match (value, negated) {
            (Some(true), false) => " IS TRUE",
            (Some(true), true) => " IS NOT TRUE",
            (Some(false), false) => " IS FALSE",
            (Some(false), true) => " IS NOT FALSE",
            (None, false) => " IS UNKNOWN",
            (None, true) => " IS NOT UNKNOWN",
        });
        self.print_close_paren();
        Ok(())
    }

    pub(super) fn is_composite(&self, type_oid: u32) -> PgResult<bool> {
        Ok(type_oid == types::RECORD || self.context.catalog.require_type_info(type_oid)?.typtype == 'c')
    }

    /// Prints a column reference. Returns the column's name, which an output column with this value would get by
    /// default. Returns `None` for a whole-row reference.
    pub(super) fn print_variable(&mut self, var: &Var, top_level: bool) -> PgResult<Option<String>> {
        if let Some(column) = self.find_join_column(&Expr::Var(*var)) {
            self.print_join_column(&column);
            return Ok(Some(column.name.to_string()));
        }
        let unknown = || PgError::internal("variable refers to no relation in scope");
        let scope = self.scopes.len().checked_sub(1 + var.levels_up).ok_or_else(unknown)?;
        if self.scopes[scope].merge_action == Some(var.rt) {
            self.print_text("MERGE_ACTION()");
            return Ok(None);
        }
        let (relation, columns) = self.scopes[scope].entries.get(var.rt).ok_or_else(unknown)?;
        let column = match var.attno {
            0 => None,
            -1 => Some("ctid".to_string()),
            -2 => Some("xmin".to_string()),
            -3 => Some("cmin".to_string()),
            -4 => Some("xmax".to_string()),
            -5 => Some("cmax".to_string()),
            -6 => Some("tableoid".to_string()),
            attno => {
                let index = usize::try_from(attno - 1).map_err(|_| unknown())?;
                Some(columns.get(index).ok_or_else(unknown)?.to_string())
            }
        };
        let need_prefix = self.qualify_columns || column.is_none();
        if let (true, Some(relation)) = (need_prefix, relation.clone()) {
            self.print_ident(&relation);
            self.print_text(".");
        }
        match &column {
            Some(column) => self.print_ident(&column.clone()),
            None => {
                self.print_text("*");
                // In a target list, a bare star would expand to all columns instead of one row value.
                if top_level {
                    self.print_text("::");
                    self.print_type_name(var.type_oid, var.typmod)?;
                }
            }
        }
        Ok(column)
    }

    /// Prints an operand, in parentheses if pretty mode needs them.
    pub(super) fn print_operand(&mut self, expr: &Expr, show_implicit: bool, parent: &Expr) -> PgResult<()> {
        let needed = self.context.pretty && !self.can_omit_parens(expr, parent);
        if needed {
            self.print_text("(");
        }
        self.print_expr(expr, show_implicit)?;
        if needed {
            self.print_text(")");
        }
        Ok(())
    }

    pub(super) fn print_coercion(
        &mut self,
        arg: &Expr,
        ty: ColumnType,
        explicit: bool,
        parent: &Expr,
        show_implicit: bool,
    ) -> PgResult<()> {
        if !explicit && !show_implicit {
            return self.print_operand(arg, false, parent);
        }
        // A cast with a length implies a preceding cast from another type, but not one that only drops a length.
        let inner = match arg {
            Expr::Relabel { arg, .. } | Expr::CoerceViaIo { arg, .. } => Some(&**arg),
            Expr::Call(call) if matches!(call.form, CallForm::ExplicitCast | CallForm::ImplicitCast) => {
                call.args.first()
            }
            _ => None,
        };
        let is_implied = |inner: &&Expr| {
            ty.typmod != -1
                && (arg.ty().type_oid, arg.ty().typmod) == (ty.type_oid, -1)
                && inner.ty().type_oid != ty.type_oid
                && !self.is_merged_column_cast(arg)
        };
        let arg = inner.filter(is_implied).unwrap_or(arg);
        match arg {
            // The cast gives the type, so the constant needs no label.
            Expr::Const { value, ty: from } if from.type_oid == ty.type_oid && from.typmod == -1 => {
                self.print_constant(value, *from, TypeLabelMode::Never)?;
            }
            _ => {
                self.print_open_paren();
                self.print_operand(arg, false, parent)?;
                self.print_close_paren();
            }
        }
        self.print_text("::");
        self.print_type_name(ty.type_oid, ty.typmod)
    }

    fn print_bool_expr(&mut self, args: &[Expr], word: &str, parent: &Expr) -> PgResult<()> {
        self.print_open_paren();
        for (index, arg) in args.iter().enumerate() {
            if index > 0 {
                self.print_text(word);
            }
            self.print_operand(arg, false, parent)?;
        }
        self.print_close_paren();
        Ok(())
    }

    fn print_distinct(&mut self, equality: &Call, negated: bool, parent: &Expr) -> PgResult<()> {
        // IS NOT DISTINCT FROM is printed as NOT applied to IS DISTINCT FROM.
        if negated {
            self.print_open_paren();
            self.print_text("NOT ");
        }
        self.print_open_paren();
        self.print_operand(&equality.args[0], true, parent)?;
        self.print_text(" IS DISTINCT FROM ");
        self.print_operand(&equality.args[1], true, parent)?;
        self.print_close_paren();
        if negated {
            self.print_close_paren();
        }
        Ok(())
    }

    fn print_case(&mut self, arg: Option<&Expr>, whens: &[(Expr, Expr)], otherwise: &Expr) -> PgResult<()> {
        self.print_case_keyword("CASE");
        if let Some(arg) = arg {
            self.print_text(" ");
            self.print_expr(arg, true)?;
        }
        for (condition, result) in whens {
            self.print_space_if_one_line();
            self.print_keyword("WHEN ", 0, 0, 0);
            match (arg, condition) {
                // Omit the comparison with the CASE argument, which the analyzer generated.
                (Some(_), Expr::Call(call)) if call.args.len() == 2 => {
                    self.print_expr(&call.args[1], false)?
                }
                _ => self.print_expr(condition, false)?,
            }
            self.print_text(" THEN ");
            self.print_expr(result, true)?;
        }
        self.print_space_if_one_line();
        self.print_keyword("ELSE ", 0, 0, 0);
        self.print_expr(otherwise, true)?;
        self.print_space_if_one_line();
        self.print_keyword("END", -INDENT_CASE, 0, 0);
        Ok(())
    }

    /// Starts a new line with the CASE keyword, and indents the clauses that follow.
    fn print_case_keyword(&mut self, word: &str) {
        self.print_keyword(word, 0, INDENT_CASE, 0);
    }

    fn print_function_like(&mut self, name: &str, args: &[Expr]) -> PgResult<()> {
        self.print_text(name);
        self.print_text("(");
        self.print_list(args, |p, arg| p.print_expr(arg, true))?;
        self.print_text(")");
        Ok(())
    }

    fn print_scalar_array_op(&mut self, call: &Call, any: bool, parent: &Expr) -> PgResult<()> {
        let name = self.call_operator_name(call)?;
        self.print_open_paren();
        self.print_operand(&call.args[0], true, parent)?;
        self.print_text(&format!(" {name} {} (", if any { "ANY" } else { "ALL" }));
        self.print_operand(&call.args[1], true, parent)?;
        // Without a cast, the subquery would be parsed as a set of rows instead of an array.
        if let Expr::SubLink(link) = &call.args[1]
            && link.kind == SubLinkKind::Expr
        {
            self.print_text("::");
            self.print_type_name(link.ty.type_oid, link.ty.typmod)?;
        }
        self.print_text(")");
        self.print_close_paren();
        Ok(())
    }

    fn print_array(&mut self, elements: &[Expr], ty: ColumnType) -> PgResult<()> {
        self.print_text("ARRAY[");
        self.print_list(elements, |p, element| p.print_expr(element, true))?;
        self.print_text("]");
        // Only an empty array needs a cast; otherwise the elements determine the type.
        if elements.is_empty() {
            self.print_text("::");
            self.print_type_name(ty.type_oid, -1)?;
        }
        Ok(())
    }

    fn print_row(&mut self, fields: &[Expr], ty: ColumnType) -> PgResult<()> {
        self.print_text("ROW(");
        let mut fields: Vec<&Expr> = fields.iter().collect();
        if ty.type_oid != types::RECORD {
            let desc = self.context.catalog.composite_desc(ty.type_oid)?;
            let mut columns = desc.attrs.iter();
            fields.retain(|_| columns.next().is_none_or(|column| !column.dropped));
        }
        self.print_list(&fields, |p, field| p.print_list_item(field, true))?;
        self.print_text(")");
        if ty.type_oid != types::RECORD {
            self.print_text("::");
            self.print_type_name(ty.type_oid, -1)?;
        }
        Ok(())
    }

    /// Prints one item of an expression list. A whole-row reference is written in a form that is not expanded to its
    /// columns when the text is parsed again.
    pub(super) fn print_list_item(&mut self, expr: &Expr, show_implicit: bool) -> PgResult<()> {
        match expr {
            Expr::Var(var) => self.print_variable(var, true).map(|_| ()),
            _ if self.print_whole_join_row(expr, ".*::record") => Ok(()),
            expr => self.print_expr(expr, show_implicit),
        }
    }

    fn print_row_compare(&mut self, calls: &[Call]) -> PgResult<()> {
        self.print_text("(ROW(");
        self.print_list(calls, |p, call| p.print_list_item(&call.args[0], true))?;
        // Each column has an operator of its own, so the name has a schema only if they all share it.
        let CallForm::Operator { symbol, .. } = &calls[0].form else {
            return Err(redoubt_error::PgError::internal("rows are compared by operators"));
        };
        let names = calls.iter().map(|call| self.call_operator_name(call)).collect::<PgResult<Vec<_>>>()?;
        let name: &str = if names.iter().all(|name| *name == names[0]) { &names[0] } else { symbol };
        self.print_text(&format!(") {name} ROW("));
        self.print_list(calls, |p, call| p.print_list_item(&call.args[1], true))?;
        self.print_text("))");
        Ok(())
    }

    fn print_field_select(&mut self, arg: &Expr, field: i16, name: &str) -> PgResult<()> {
        if let Expr::Param { number, .. } = arg
            && let Some(row) = self.row_param_names.get(number - 1)
        {
            self.print_text(row);
            self.print_text(".");
            let name = self.field_name(arg, field, name)?;
            self.print_ident(&name);
            return Ok(());
        }
        let parens = !matches!(arg, Expr::Subscript { .. } | Expr::FieldSelect { .. });
        if parens {
            self.print_text("(");
        }
        self.print_expr(arg, true)?;
        if parens {
            self.print_text(")");
        }
        self.print_text(".");
        let name = self.field_name(arg, field, name)?;
        self.print_ident(&name);
        Ok(())
    }

    /// The name of a composite value's field.
    fn field_name(&mut self, arg: &Expr, field: i16, written: &str) -> PgResult<String> {
        let index = usize::try_from(field - 1).unwrap_or(usize::MAX);
        let type_oid = self.context.catalog.base_type(arg.ty().type_oid, -1)?.0;
        if type_oid != types::RECORD {
            let desc = self.context.catalog.composite_desc(type_oid)?;
            if let Some(attribute) = desc.attrs.get(index) {
                return Ok(attribute.name.to_string());
            }
        }
        if let Some(name) = self.record_field_name(arg, index) {
            return Ok(name.to_string());
        }
        Ok(written.to_owned())
    }

    fn print_subscript(
        &mut self,
        arg: &Expr,
        indexes: &[(Option<Expr>, Option<Expr>)],
        slice: bool,
    ) -> PgResult<()> {
        let parens = !matches!(arg, Expr::Var(_) | Expr::FieldSelect { .. });
        if parens {
            self.print_text("(");
        }
        self.print_expr(arg, true)?;
        if parens {
            self.print_text(")");
        }
        self.print_subscripts(indexes, slice)
    }

    /// Prints an assignment to a field or element as EXPLAIN shows it. SQL has no expression syntax for this.
    fn print_partial_assignment(&mut self, mut store: &FieldOrElementAssignment) -> PgResult<()> {
        if let AssignedPart::Field(_) = store.part {
            let mut values = vec![&store.new];
            while let Expr::Store(earlier) = &store.old {
                store = earlier;
                values.insert(0, &store.new);
            }
            self.print_text("ROW(");
            self.print_list(&values, |p, value| p.print_expr(value, false))?;
            self.print_text(")");
            return Ok(());
        }
        let (open, close) = if matches!(store.old, Expr::Var(_)) { ("", "") } else { ("(", ")") };
        self.print_text(open);
        self.print_expr(&store.old, true)?;
        self.print_text(close);
        loop {
            match &store.part {
                AssignedPart::Subscript { indexes, slice } => self.print_subscripts(indexes, *slice)?,
                AssignedPart::Field(field) => {
                    self.print_text(".");
                    let name = self.field_name(&store.old, *field, "?")?;
                    self.print_ident(&name);
                }
            }
            let value = match &store.new {
                Expr::Relabel { arg, .. } => arg,
                other => other,
            };
            let Expr::Store(inner) = value else { break };
            store = inner;
        }
        self.print_text(" := ");
        self.print_expr(&store.new, false)
    }

    pub(super) fn print_subscripts(
        &mut self,
        indexes: &[(Option<Expr>, Option<Expr>)],
        slice: bool,
    ) -> PgResult<()> {
        for (lower, upper) in indexes {
            self.print_text("[");
            if slice {
                if let Some(lower) = lower {
                    self.print_expr(lower, false)?;
                }
                self.print_text(":");
            }
            if let Some(upper) = upper {
                self.print_expr(upper, false)?;
            }
            self.print_text("]");
        }
        Ok(())
    }

    fn print_sublink(&mut self, link: &SubLink) -> PgResult<()> {
        self.print_text(if link.kind == SubLinkKind::Array { "ARRAY(" } else { "(" });
        let mut operator = String::new();
        if let Some(first) = link.tests.first() {
            operator = self.call_operator_name(&first.call)?;
            if link.tests.len() == 1 {
                self.print_expr(&first.left, true)?;
            } else {
                self.print_text("(");
                self.print_list(&link.tests, |p, test| p.print_expr(&test.left, true))?;
                self.print_text(")");
            }
        }
        let word = match link.kind {
            SubLinkKind::Exists => "EXISTS ".to_string(),
            SubLinkKind::Any if operator == "=" => " IN ".to_string(),
            SubLinkKind::Any => format!(" {operator} ANY "),
            SubLinkKind::All => format!(" {operator} ALL "),
            SubLinkKind::RowCompare => format!(" {operator} "),
            SubLinkKind::Expr | SubLinkKind::Array => String::new(),
        };
        let parens = !word.is_empty();
        self.print_text(&word);
        if parens {
            self.print_text("(");
        }
        self.print_query(&link.query, None, false)?;
        self.print_text(if parens { "))" } else { ")" });
        Ok(())
    }

    fn print_sql_value(&mut self, function: SqlValueFunction, typmod: i32) {
        use SqlValueFunction as F;
        let (name, has_precision) = match function {
            F::CurrentDate => ("CURRENT_DATE", false),
            F::CurrentTime => ("CURRENT_TIME", true),
            F::CurrentTimestamp => ("CURRENT_TIMESTAMP", true),
            F::LocalTime => ("LOCALTIME", true),
            F::LocalTimestamp => ("LOCALTIMESTAMP", true),
            F::CurrentRole => ("CURRENT_ROLE", false),
            F::CurrentUser => ("CURRENT_USER", false),
            F::User => ("USER", false),
            F::SessionUser => ("SESSION_USER", false),
            F::CurrentCatalog => ("CURRENT_CATALOG", false),
            F::CurrentSchema => ("CURRENT_SCHEMA", false),
        };
        self.print_text(name);
        if has_precision && typmod >= 0 {
            self.print_text(&format!("({typmod})"));
        }
    }
}

/// Indentation of the clauses of a CASE.
const INDENT_CASE: i32 = super::INDENT_LIST;
