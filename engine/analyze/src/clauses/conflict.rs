//! ON CONFLICT: arbiter index inference and the DO UPDATE assignments (PostgreSQL's transformOnConflictClause and
//! infer_arbiter_indexes).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::equal;
use crate::expressions::params::ParamValues;
use crate::names::scope::NamespaceItem;
use crate::query::CallForm;
use crate::query::{Expr, OnConflict, RteKind};
use crate::truth_table::TruthTable;
use redoubt_catalog::{BTREE, Index, Relation, is_system_relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_functions::Oid;
use redoubt_sql::tree as ast;

/// One element of `ON CONFLICT (...)`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct InferenceElement {
    pub expr: Expr,
    pub collation: Option<Oid>,
    pub opclass: Option<Oid>,
}

/// The conflict target of an INSERT: `ON CONFLICT (...) WHERE ...` or `ON CONFLICT ON CONSTRAINT`. In its expressions,
/// the target table has range-table index 0.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConflictTarget {
    pub(crate) elements: Vec<InferenceElement>,
    pub(crate) condition: Option<Expr>,
    pub(crate) constraint: Oid,
}

impl ConflictTarget {
    pub(crate) fn exprs(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.elements.iter_mut().map(|element| &mut element.expr).chain(&mut self.condition)
    }
}

impl Analyzer<'_> {
    pub(crate) fn transform_on_conflict(
        &mut self,
        raw: &ast::OnConflict,
        relation: &Relation,
        rt: usize,
    ) -> PgResult<OnConflict> {
        // `excluded` is added first, but the conflict target cannot refer to it.
        let excluded = match &raw.update {
            Some(_) => Some(self.add_excluded_entry(relation)?),
            None => None,
        };
        if raw.update.is_some() && raw.target.is_none() {
            let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
            return Err(PgError::new(code::SYNTAX_ERROR, message)
                .hint("For example, ON CONFLICT (column_name).")
                .at(Some(raw.pos)));
        }
        if is_system_relation(relation.oid) {
            let message = "ON CONFLICT is not supported with system catalog tables";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(raw.pos)));
        }
        let (arbiter_indexes, target) = match &raw.target {
            None => (Vec::new(), None),
            Some(ast::ConflictTarget::Constraint { name, .. }) => {
                let (constraint, index) =
                    self.resolve_constraint_index(name, relation, rt, raw.update.is_some())?;
                (vec![index], Some(ConflictTarget { constraint, ..ConflictTarget::default() }))
            }
            Some(ast::ConflictTarget::Columns { elements, where_clause, pos }) => {
                (Vec::new(), Some(self.transform_conflict_target(elements, where_clause.as_ref(), *pos)?))
            }
        };
        let mut result = OnConflict {
            target: target.map(Box::new),
            arbiter_indexes,
            set: Vec::new(),
            do_update: raw.update.is_some(),
            where_clause: None,
            excluded_rt: excluded.as_ref().map(|item| item.rt_index),
        };
        if let (Some(update), Some(excluded)) = (&raw.update, excluded) {
            self.current_level().scope.items.push(excluded);
            result.set = self.transform_update_targets(&update.set, relation, rt)?;
            result.where_clause =
                self.transform_condition(update.where_clause.as_ref(), ParseExprKind::Where, "WHERE")?;
            self.current_level().scope.items.pop();
        }
        Ok(result)
    }

    /// Infers the arbiter indexes of ON CONFLICT. `relation` is the table that the statement modifies once it has been
    /// rewritten.
    pub(crate) fn choose_arbiters(&mut self, conflict: &mut OnConflict, relation: &Relation) -> PgResult<()> {
        if let Some(target) = conflict.target.take().filter(|wanted| wanted.constraint == 0) {
            conflict.arbiter_indexes = self.infer_arbiter_indexes(&target, relation)?;
        }
        Ok(())
    }

    /// Adds the `excluded` range-table entry: the row proposed for insertion.
    fn add_excluded_entry(&mut self, relation: &Relation) -> PgResult<NamespaceItem> {
        let target = self.current_level().scope.target_rt.expect("INSERT has a target");
        let columns = self.current_level().rtable[target].columns.clone();
        let names =
            relation.desc.attrs.iter().map(|a| if a.dropped { "".into() } else { a.name.clone() }).collect();
        let mut item =
            self.add_range_table_entry(RteKind::Excluded, &"excluded".into(), names, columns, None)?;
        self.current_level().rtable[item.rt_index].in_from_clause = false;
        item.row_type = relation.class.reltype;
        Ok(item)
    }

    /// Resolves ON CONFLICT ON CONSTRAINT to the OIDs of the constraint and its index.
    fn resolve_constraint_index(
        &mut self,
        name: &ast::Ident,
        relation: &Relation,
        rt: usize,
        do_update: bool,
    ) -> PgResult<(Oid, Oid)> {
        let found = relation.constraints.iter().find(|row| row.conname == name.name);
        let Some(constraint) = found else {
            let message =
                format!("constraint \"{}\" for table \"{}\" does not exist", name.name, relation.name);
            return Err(PgError::new(code::UNDEFINED_OBJECT, message));
        };
        // A conflict reveals that the row exists, so SELECT privilege on the key columns is required.
        for attno in constraint.conkey.clone().unwrap_or_default() {
            self.mark_column_read(0, rt, attno);
        }
        let index =
            if constraint.conindid == 0 { None } else { self.catalog.index_by_oid(constraint.conindid)? };
        match index.filter(|_| matches!(constraint.contype, 'p' | 'u' | 'x')) {
            None => {
                let message = "constraint in ON CONFLICT clause has no associated index";
                Err(PgError::new(code::WRONG_OBJECT_TYPE, message))
            }
            Some(index) if index.row.indisexclusion && do_update => {
                let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
                Err(PgError::new(code::WRONG_OBJECT_TYPE, message))
            }
            Some(index) => {
                check_not_deferrable(&index)?;
                Ok((constraint.oid, index.oid))
            }
        }
    }

    fn transform_conflict_target(
        &mut self,
        raw: &[ast::IndexElement],
        where_clause: Option<&ast::Expr>,
        position: usize,
    ) -> PgResult<ConflictTarget> {
        let mut elements = Vec::with_capacity(raw.len());
        for element in raw {
            elements.push(self.transform_conflict_element(element, position)?);
        }
        let condition = match where_clause {
            Some(raw) => {
                let condition = self.transform_expr(raw, ParseExprKind::IndexPredicate)?;
                Some(self.coerce_to_boolean(condition, "WHERE", raw.location())?)
            }
            None => None,
        };
        Ok(ConflictTarget { elements, condition, constraint: 0 })
    }

    /// Finds the unique indexes over exactly the target's columns and expressions (`infer_arbiter_indexes`).
    fn infer_arbiter_indexes(&mut self, target: &ConflictTarget, relation: &Relation) -> PgResult<Vec<Oid>> {
        let mut matching = Vec::new();
        for index in self.catalog.relation_indexes(relation)? {
            if index.row.indisvalid
                && index.row.indisunique
                && !index.row.indisexclusion
                && self.index_matches(&index, target, relation)?
            {
                check_not_deferrable(&index)?;
                matching.push(index.oid);
            }
        }
        if matching.is_empty() {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(matching)
    }

    fn transform_conflict_element(
        &mut self,
        raw: &ast::IndexElement,
        position: usize,
    ) -> PgResult<InferenceElement> {
        let refuse = |what: &str| {
            let message = format!("{what} is not allowed in ON CONFLICT clause");
            Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message).at(Some(position)))
        };
        if raw.direction != ast::SortDirection::Default {
            return refuse("ASC/DESC");
        }
        if raw.nulls_first.is_some() {
            return refuse("NULLS FIRST/LAST");
        }
        let expr = match &raw.expr {
            // Errors about a plain column point at the preceding parenthesis.
            ast::Expr::Column(column) if column.parts.len() == 1 => self.transform_expr(
                &ast::Expr::Column(ast::ColumnRef { pos: position, ..column.clone() }),
                ParseExprKind::IndexExpression,
            )?,
            expr => self.transform_expr(expr, ParseExprKind::IndexExpression)?,
        };
        let collation = match &raw.collation {
            Some(name) => Some(self.resolve_collation(name, name.pos())?),
            None => None,
        };
        let opclass = match &raw.opclass {
            Some(name) => Some(self.lookup_btree_opclass(name)?),
            None => None,
        };
        Ok(InferenceElement { expr, collation, opclass })
    }

    fn lookup_btree_opclass(&self, name: &ast::ObjectName) -> PgResult<Oid> {
        let path = match self.schema_qualifier(name)? {
            Some(schema) => vec![self.lookup_explicit_namespace(&schema.name, schema.pos)?],
            None => self.search_path.to_vec(),
        };
        let classes = self.catalog.opclasses_of_method(BTREE)?;
        let mut schemas = path.iter();
        let found = schemas.find_map(|schema| {
            classes
                .iter()
                .find(|class| class.opcnamespace == *schema && class.opcname == name.last_part().name)
        });
        found.map(|class| class.oid).ok_or_else(|| {
            let message = format!(
                "operator class \"{}\" does not exist for access method \"btree\"",
                name.to_dotted_string()
            );
            PgError::new(code::UNDEFINED_OBJECT, message)
        })
    }

    fn index_matches(
        &mut self,
        index: &Index,
        ConflictTarget { elements, condition, .. }: &ConflictTarget,
        relation: &Relation,
    ) -> PgResult<bool> {
        let keys = &index.columns[..index.key_column_count];
        let wanted =
            |attno: i16| elements.iter().any(|e| matches!(&e.expr, Expr::Var(var) if var.attno == attno));
        let has = |attno: i16| keys.iter().any(|key| key.attnum == attno);
        let same_columns = keys.iter().filter(|key| key.attnum != 0).all(|key| wanted(key.attnum))
            && elements.iter().all(|e| if let Expr::Var(var) = &e.expr { has(var.attno) } else { true });
        if !same_columns {
            return Ok(false);
        }
        let mut expressions = Vec::new();
        for key in keys {
            expressions.push(match &key.expression {
                Some(text) => Some(self.analyze_stored_index_expr(text, relation)?),
                None => None,
            });
        }
        for element in elements {
            let fits = keys.iter().zip(&expressions).any(|(key, expression)| {
                let same = match (&element.expr, expression) {
                    (Expr::Var(var), None) => var.attno == key.attnum,
                    (expr, Some(expression)) => equal::exprs_equal(expr, expression),
                    _ => false,
                };
                same && element.collation.is_none_or(|collation| collation == key.collation)
                    && element.opclass.is_none_or(|opclass| opclass == key.opclass)
            });
            if !fits {
                return Ok(false);
            }
        }
        let unnamed =
            expressions.iter().flatten().any(|e| !elements.iter().any(|x| equal::exprs_equal(&x.expr, e)));
        if unnamed {
            return Ok(false);
        }
        match &index.predicate {
            None => Ok(true),
            Some(text) => {
                let predicate = self.analyze_stored_index_expr(text, relation)?;
                let Some(condition) = condition else { return Ok(false) };
                Ok(implies(condition, &predicate)
                    || match &self.params.values {
                        ParamValues::Any => false,
                        ParamValues::DescribeOnly => crate::visit::any_node(condition, &mut |node, _| {
                            matches!(node, Expr::Param { .. })
                        }),
                        ParamValues::Known(values) => {
                            implies(&substitute_params(condition, values), &predicate)
                        }
                    })
            }
        }
    }

    /// Analyzes an index's stored expression or predicate over the target table.
    pub(crate) fn analyze_stored_index_expr(&mut self, text: &str, relation: &Relation) -> PgResult<Expr> {
        let raw = redoubt_sql::parse_expression(text)?;
        let path = [crate::relations::view::PG_CATALOG_NAMESPACE, relation.namespace];
        let mut analyzer = self.analyzer_for_stored_text(&path);
        analyzer
            .in_new_level(|analyzer| {
                let item = analyzer.add_relation(relation, None, Default::default())?;
                analyzer.current_level().scope.items.push(item);
                analyzer.transform_expr(&raw, ParseExprKind::IndexExpression)
            })
            .map_err(crate::relations::view::without_position)
    }
}

/// Rejects a deferrable unique index as an ON CONFLICT arbiter, because it may detect a conflict only after the row is
/// inserted.
fn check_not_deferrable(index: &Index) -> PgResult<()> {
    if index.row.indimmediate {
        return Ok(());
    }
    let message =
        "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters";
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

/// A simple test of whether `strong` implies `weak`: every conjunct of `weak` must follow from a conjunct of `strong`.
fn implies(strong: &Expr, weak: &Expr) -> bool {
    let follows = |given: &Expr, required: &Expr| match (given, required) {
        (Expr::Or(given), Expr::Or(wanted)) => {
            given.iter().all(|given| wanted.iter().any(|arm| implies(given, arm)))
        }
        (_, Expr::Or(wanted)) => wanted.iter().any(|arm| implies(given, arm)),
        _ => {
            TruthTable::from_condition(given).implies(TruthTable::from_condition(required))
                || implies_by_range(given, required)
        }
    };
    let strong = conjuncts(strong);
    conjuncts(weak)
        .iter()
        .all(|wanted| strong.iter().any(|given| equal::exprs_equal(given, wanted) || follows(given, wanted)))
}

fn conjuncts(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::And(args) => args.iter().flat_map(conjuncts).collect(),
        other => vec![other],
    }
}

/// Whether both conditions compare the same expression with an integer, and the range allowed by the first lies within
/// that of the second.
fn implies_by_range(given: &Expr, required: &Expr) -> bool {
    fn allowed_integer_range(condition: &Expr) -> Option<(&Expr, i64, i64)> {
        let Expr::Call(call) = condition else { return None };
        let (
            [value, Expr::Const { value: Datum::Int4(bound), .. }],
            CallForm::Operator { symbol, .. },
            Some(_),
        ) = (&call.args[..], &call.form, call.function)
        else {
            return None;
        };
        let bound = i64::from(*bound);
        let (least, most) = match &**symbol {
            "<" => (i64::MIN, bound - 1),
            "<=" => (i64::MIN, bound),
            "=" => (bound, bound),
            ">=" => (bound, i64::MAX),
            ">" => (bound + 1, i64::MAX),
            _ => return None,
        };
        Some((value, least, most))
    }
    allowed_integer_range(given)
        .zip(allowed_integer_range(required))
        .is_some_and(|(a, b)| equal::exprs_equal(a.0, b.0) && a.1 >= b.1 && a.2 <= b.2)
}

/// Returns the condition with its parameters replaced by constants.
fn substitute_params(condition: &Expr, values: &[redoubt_functions::Datum]) -> Expr {
    let mut condition = condition.clone();
    crate::visit::rewrite(&mut condition, 0, &mut |node, _| {
        let inner = if let Expr::Relabel { arg, .. } = &*node { &**arg } else { &*node };
        if let Expr::Param { number, .. } = inner
            && let Some(value) = values.get(number - 1)
        {
            *node = Expr::Const { value: value.clone(), ty: node.ty() };
        }
        true
    });
    condition
}
