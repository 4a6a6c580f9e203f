//! Deparsing of expressions (ruleutils.c's `get_rule_expr`).

use super::Printer;
use super::constant::TypeLabel;
use crate::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::types;

impl Printer<'_> {
    /// Prints an expression, including its implicit casts if `show_implicit` is set.
    pub(super) fn expr(&mut self, expr: &Expr, show_implicit: bool) -> PgResult<()> {
        redoubt_functions::interrupts::check_periodically()?;
        if let Some(column) = self.join_column(expr) {
            self.print_join_column(&column);
            return Ok(());
        }
        self.expanded_expr(expr, show_implicit || self.is_merged_cast(expr))
    }

    /// Prints an expression in full, even if it is a column merged by JOIN ... USING that could be printed by name.
    pub(super) fn expanded_expr(&mut self, expr: &Expr, show_implicit: bool) -> PgResult<()> {
        match expr {
            Expr::Const { value, ty } => self.constant(value, *ty, TypeLabel::IfNeeded),
            Expr::Var(var) => self.variable(var, false).map(|_| ()),
            Expr::Param { number, .. } => {
                match self.row_param_names.get(number - 1) {
                    Some(row) => self.text(&format!("{row}.*")),
                    None => self.parameter(*number),
                }
                Ok(())
            }
            Expr::Call(call) => self.call(call, expr, show_implicit),
            Expr::Relabel { arg, ty, explicit } => self.coercion(arg, *ty, *explicit, expr, show_implicit),
            Expr::CoerceViaIo { arg, ty, explicit } => {
                self.coercion(arg, *ty, *explicit, expr, show_implicit)
            }
            Expr::ArrayCoerce { arg, element, ty } => {
                self.coercion(arg, *ty, !crate::ddl_expr::is_implicit(element), expr, show_implicit)
            }
            Expr::And(args) => self.bool_expr(args, " AND ", expr),
            Expr::Or(args) => self.bool_expr(args, " OR ", expr),
            Expr::Not(arg) => {
                self.open_paren();
                self.text("NOT ");
                self.operand(arg, false, expr)?;
                self.close_paren();
                Ok(())
            }
            Expr::IsNull { arg, negated, row } => self.null_test(arg, *negated, *row, expr),
            Expr::BooleanTest { arg, value, negated } => self.boolean_test(arg, *value, *negated, expr),
            Expr::Distinct { equality, negated } => self.distinct(equality, *negated, expr),
            Expr::NullIf { equality, .. } => {
                self.text("NULLIF(");
                self.list(&equality.args, |p, arg| p.expr(arg, true))?;
                self.text(")");
                Ok(())
            }
            Expr::Case { arg, whens, otherwise, .. } => {
                match crate::parent_row::parent_conversion_input(expr) {
                    Some(row) => self.coercion(row, expr.ty(), true, expr, true),
                    None => self.case(arg.as_deref(), whens, otherwise),
                }
            }
            Expr::Placeholder { value, .. } => self.expr(value, true),
            Expr::CaseTest(_) => {
                self.text("CASE_TEST_EXPR");
                Ok(())
            }
            Expr::Coalesce { args, .. } => self.function_like("COALESCE", args),
            Expr::MinMax { greatest, args, .. } => {
                self.function_like(if *greatest { "GREATEST" } else { "LEAST" }, args)
            }
            Expr::ScalarArrayOp { call, any } => self.scalar_array_op(call, *any, expr),
            Expr::Array { elements, ty, .. } => self.array(elements, *ty),
            Expr::Row { .. } if self.print_whole_join_row(expr, ".*") => Ok(()),
            Expr::Row { fields, ty, .. } => self.row(fields, *ty),
            Expr::RowCompare { calls, .. } => self.row_compare(calls),
            Expr::FieldSelect { arg, field, name, .. } => self.field_select(arg, *field, name),
            Expr::Subscript { arg, indexes, slice, .. } => self.subscript(arg, indexes, *slice),
            Expr::Store(store) => self.partial_assignment(store),
            Expr::Aggregate(aggregate) => self.aggregate(aggregate),
            Expr::Grouping { keys, levels_up } => self.grouping(keys, *levels_up),
            Expr::WindowFunc(call) => self.window_func(call),
            Expr::SubLink(link) => self.sublink(link),
            Expr::SqlValue { function, ty } => {
                self.sql_value(*function, ty.typmod);
                Ok(())
            }
            Expr::SetToDefault(_) => {
                self.text("DEFAULT");
                Ok(())
            }
            Expr::Collate { arg, collation, .. } => self.collate(arg, *collation, expr, show_implicit),
        }
    }

    fn collate(
        &mut self,
        arg: &Expr,
        collation: redoubt_functions::Oid,
        expr: &Expr,
        show_implicit: bool,
    ) -> PgResult<()> {
        self.open_paren();
        self.operand(arg, show_implicit, expr)?;
        let name = self.collation_name(collation)?;
        self.text(&format!(" COLLATE {name}"));
        self.close_paren();
        Ok(())
    }

    fn null_test(&mut self, arg: &Expr, negated: bool, tests_fields: bool, test: &Expr) -> PgResult<()> {
        self.open_paren();
        self.operand(arg, true, test)?;
        // IS NULL on a composite value would test its fields, not the value as a whole.
        let whole = !tests_fields && self.is_composite(arg.ty().type_oid)?;
        self.text(match (whole, negated) {
            (false, false) => " IS NULL",
            (false, true) => " IS NOT NULL",
            (true, false) => " IS NOT DISTINCT FROM NULL",
            (true, true) => " IS DISTINCT FROM NULL",
        });
        self.close_paren();
        Ok(())
    }

    fn boolean_test(&mut self, arg: &Expr, value: Option<bool>, negated: bool, test: &Expr) -> PgResult<()> {
        self.open_paren();
        self.operand(arg, false, test)?;
        self.text(match (value, negated) {
            (Some(true), false) => " IS TRUE",
            (Some(true), true) => " IS NOT TRUE",
            (Some(false), false) => " IS FALSE",
            (Some(false), true) => " IS NOT FALSE",
            (None, false) => " IS UNKNOWN",
            (None, true) => " IS NOT UNKNOWN",
        });
        self.close_paren();
        Ok(())
    }

    pub(super) fn is_composite(&self, type_oid: u32) -> PgResult<bool> {
        Ok(type_oid == types::RECORD || self.context.catalog.require_type_info(type_oid)?.typtype == 'c')
    }

    /// Prints a column reference. Returns the column name, which is the default name of an output column with this
    /// value, or `None` for a whole-row reference.
    pub(super) fn variable(&mut self, var: &Var, top_level: bool) -> PgResult<Option<String>> {
        if let Some(column) = self.join_column(&Expr::Var(*var)) {
            self.print_join_column(&column);
            return Ok(Some(column.name.to_string()));
        }
        let unknown = || PgError::internal("variable refers to no relation in scope");
        let scope = self.scopes.len().checked_sub(1 + var.levels_up).ok_or_else(unknown)?;
        if self.scopes[scope].merge_action == Some(var.rt) {
            self.text("MERGE_ACTION()");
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
            self.ident(&relation);
            self.text(".");
        }
        match &column {
            Some(column) => self.ident(&column.clone()),
            None => {
                self.text("*");
                // In a target list, a bare star would expand to all columns instead of one row value.
                if top_level {
                    self.text("::");
                    self.type_name(var.type_oid, var.typmod)?;
                }
            }
        }
        Ok(column)
    }

    /// Prints an operand, in parentheses if pretty mode needs them.
    pub(super) fn operand(&mut self, expr: &Expr, show_implicit: bool, parent: &Expr) -> PgResult<()> {
        let needed = self.context.pretty && !self.is_simple(expr, parent);
        if needed {
            self.text("(");
        }
        self.expr(expr, show_implicit)?;
        if needed {
            self.text(")");
        }
        Ok(())
    }

    pub(super) fn coercion(
        &mut self,
        arg: &Expr,
        ty: ColumnType,
        explicit: bool,
        parent: &Expr,
        show_implicit: bool,
    ) -> PgResult<()> {
        if !explicit && !show_implicit {
            return self.operand(arg, false, parent);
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
                && !self.is_merged_cast(arg)
        };
        let arg = inner.filter(is_implied).unwrap_or(arg);
        match arg {
            // The cast gives the type, so the constant needs no label.
            Expr::Const { value, ty: from } if from.type_oid == ty.type_oid && from.typmod == -1 => {
                self.constant(value, *from, TypeLabel::Never)?;
            }
            _ => {
                self.open_paren();
                self.operand(arg, false, parent)?;
                self.close_paren();
            }
        }
        self.text("::");
        self.type_name(ty.type_oid, ty.typmod)
    }

    fn bool_expr(&mut self, args: &[Expr], word: &str, parent: &Expr) -> PgResult<()> {
        self.open_paren();
        for (index, arg) in args.iter().enumerate() {
            if index > 0 {
                self.text(word);
            }
            self.operand(arg, false, parent)?;
        }
        self.close_paren();
        Ok(())
    }

    fn distinct(&mut self, equality: &Call, negated: bool, parent: &Expr) -> PgResult<()> {
        // IS NOT DISTINCT FROM is printed as NOT applied to IS DISTINCT FROM.
        if negated {
            self.open_paren();
            self.text("NOT ");
        }
        self.open_paren();
        self.operand(&equality.args[0], true, parent)?;
        self.text(" IS DISTINCT FROM ");
        self.operand(&equality.args[1], true, parent)?;
        self.close_paren();
        if negated {
            self.close_paren();
        }
        Ok(())
    }

    fn case(&mut self, arg: Option<&Expr>, whens: &[(Expr, Expr)], otherwise: &Expr) -> PgResult<()> {
        self.case_keyword("CASE");
        if let Some(arg) = arg {
            self.text(" ");
            self.expr(arg, true)?;
        }
        for (condition, result) in whens {
            self.space_if_one_line();
            self.keyword("WHEN ", 0, 0, 0);
            match (arg, condition) {
                // Omit the comparison with the CASE argument, which the analyzer generated.
                (Some(_), Expr::Call(call)) if call.args.len() == 2 => self.expr(&call.args[1], false)?,
                _ => self.expr(condition, false)?,
            }
            self.text(" THEN ");
            self.expr(result, true)?;
        }
        self.space_if_one_line();
        self.keyword("ELSE ", 0, 0, 0);
        self.expr(otherwise, true)?;
        self.space_if_one_line();
        self.keyword("END", -INDENT_CASE, 0, 0);
        Ok(())
    }

    /// Starts a new line with the CASE keyword, and indents the clauses that follow.
    fn case_keyword(&mut self, word: &str) {
        self.keyword(word, 0, INDENT_CASE, 0);
    }

    fn function_like(&mut self, name: &str, args: &[Expr]) -> PgResult<()> {
        self.text(name);
        self.text("(");
        self.list(args, |p, arg| p.expr(arg, true))?;
        self.text(")");
        Ok(())
    }

    fn scalar_array_op(&mut self, call: &Call, any: bool, parent: &Expr) -> PgResult<()> {
        let name = self.call_operator_name(call)?;
        self.open_paren();
        self.operand(&call.args[0], true, parent)?;
        self.text(&format!(" {name} {} (", if any { "ANY" } else { "ALL" }));
        self.operand(&call.args[1], true, parent)?;
        // Without a cast, the subquery would be parsed as a set of rows instead of an array.
        if let Expr::SubLink(link) = &call.args[1]
            && link.kind == SubLinkKind::Expr
        {
            self.text("::");
            self.type_name(link.ty.type_oid, link.ty.typmod)?;
        }
        self.text(")");
        self.close_paren();
        Ok(())
    }

    fn array(&mut self, elements: &[Expr], ty: ColumnType) -> PgResult<()> {
        self.text("ARRAY[");
        self.list(elements, |p, element| p.expr(element, true))?;
        self.text("]");
        // Only an empty array needs a cast; otherwise the elements determine the type.
        if elements.is_empty() {
            self.text("::");
            self.type_name(ty.type_oid, -1)?;
        }
        Ok(())
    }

    fn row(&mut self, fields: &[Expr], ty: ColumnType) -> PgResult<()> {
        self.text("ROW(");
        let mut fields: Vec<&Expr> = fields.iter().collect();
        if ty.type_oid != types::RECORD {
            let desc = self.context.catalog.composite_desc(ty.type_oid)?;
            let mut columns = desc.attrs.iter();
            fields.retain(|_| columns.next().is_none_or(|column| !column.dropped));
        }
        self.list(&fields, |p, field| p.list_item(field, true))?;
        self.text(")");
        if ty.type_oid != types::RECORD {
            self.text("::");
            self.type_name(ty.type_oid, -1)?;
        }
        Ok(())
    }

    /// Prints a list item so that a whole-row reference is not expanded to its columns when parsed again.
    pub(super) fn list_item(&mut self, expr: &Expr, show_implicit: bool) -> PgResult<()> {
        match expr {
            Expr::Var(var) => self.variable(var, true).map(|_| ()),
            _ if self.print_whole_join_row(expr, ".*::record") => Ok(()),
            expr => self.expr(expr, show_implicit),
        }
    }

    fn row_compare(&mut self, calls: &[Call]) -> PgResult<()> {
        self.text("(ROW(");
        self.list(calls, |p, call| p.list_item(&call.args[0], true))?;
        // Each column has an operator of its own, so the name has a schema only if they all share it.
        let CallForm::Operator { symbol, .. } = &calls[0].form else {
            return Err(redoubt_error::PgError::internal("rows are compared by operators"));
        };
        let names = calls.iter().map(|call| self.call_operator_name(call)).collect::<PgResult<Vec<_>>>()?;
        let name: &str = if names.iter().all(|name| *name == names[0]) { &names[0] } else { symbol };
        self.text(&format!(") {name} ROW("));
        self.list(calls, |p, call| p.list_item(&call.args[1], true))?;
        self.text("))");
        Ok(())
    }

    fn field_select(&mut self, arg: &Expr, field: i16, name: &str) -> PgResult<()> {
        if let Expr::Param { number, .. } = arg
            && let Some(row) = self.row_param_names.get(number - 1)
        {
            self.text(row);
            self.text(".");
            let name = self.field_name(arg, field, name)?;
            self.ident(&name);
            return Ok(());
        }
        let parens = !matches!(arg, Expr::Subscript { .. } | Expr::FieldSelect { .. });
        if parens {
            self.text("(");
        }
        self.expr(arg, true)?;
        if parens {
            self.text(")");
        }
        self.text(".");
        let name = self.field_name(arg, field, name)?;
        self.ident(&name);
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

    fn subscript(
        &mut self,
        arg: &Expr,
        indexes: &[(Option<Expr>, Option<Expr>)],
        slice: bool,
    ) -> PgResult<()> {
        let parens = !matches!(arg, Expr::Var(_) | Expr::FieldSelect { .. });
        if parens {
            self.text("(");
        }
        self.expr(arg, true)?;
        if parens {
            self.text(")");
        }
        self.subscripts(indexes, slice)
    }

    /// Prints an assignment to a field or element as EXPLAIN shows it. SQL has no expression syntax for this.
    fn partial_assignment(&mut self, mut store: &PartialAssignment) -> PgResult<()> {
        if let AssignedPart::Field(_) = store.part {
            let mut values = vec![&store.new];
            while let Expr::Store(earlier) = &store.old {
                store = earlier;
                values.insert(0, &store.new);
            }
            self.text("ROW(");
            self.list(&values, |p, value| p.expr(value, false))?;
            self.text(")");
            return Ok(());
        }
        let (open, close) = if matches!(store.old, Expr::Var(_)) { ("", "") } else { ("(", ")") };
        self.text(open);
        self.expr(&store.old, true)?;
        self.text(close);
        loop {
            match &store.part {
                AssignedPart::Subscript { indexes, slice } => self.subscripts(indexes, *slice)?,
                AssignedPart::Field(field) => {
                    self.text(".");
                    let name = self.field_name(&store.old, *field, "?")?;
                    self.ident(&name);
                }
            }
            let value = match &store.new {
                Expr::Relabel { arg, .. } => arg,
                other => other,
            };
            let Expr::Store(inner) = value else { break };
            store = inner;
        }
        self.text(" := ");
        self.expr(&store.new, false)
    }

    pub(super) fn subscripts(
        &mut self,
        indexes: &[(Option<Expr>, Option<Expr>)],
        slice: bool,
    ) -> PgResult<()> {
        for (lower, upper) in indexes {
            self.text("[");
            if slice {
                if let Some(lower) = lower {
                    self.expr(lower, false)?;
                }
                self.text(":");
            }
            if let Some(upper) = upper {
                self.expr(upper, false)?;
            }
            self.text("]");
        }
        Ok(())
    }

    fn sublink(&mut self, link: &SubLink) -> PgResult<()> {
        self.text(if link.kind == SubLinkKind::Array { "ARRAY(" } else { "(" });
        let mut operator = String::new();
        if let Some(first) = link.tests.first() {
            operator = self.call_operator_name(&first.call)?;
            if link.tests.len() == 1 {
                self.expr(&first.left, true)?;
            } else {
                self.text("(");
                self.list(&link.tests, |p, test| p.expr(&test.left, true))?;
                self.text(")");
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
        self.text(&word);
        if parens {
            self.text("(");
        }
        self.query(&link.query, None, false)?;
        self.text(if parens { "))" } else { ")" });
        Ok(())
    }

    fn sql_value(&mut self, function: SqlValueFunction, typmod: i32) {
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
        self.text(name);
        if has_precision && typmod >= 0 {
            self.text(&format!("({typmod})"));
        }
    }
}

/// Indentation of the clauses of a CASE.
const INDENT_CASE: i32 = super::INDENT_LIST;
