//! Assignment to part of a column: an element, a slice or a field, possibly nested (PostgreSQL's
//! transformAssignmentIndirection, and the merging in its rewriter).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::query::{AssignedPart, ColumnType, Expr, FieldOrElementAssignment, TargetEntry};
use crate::types::coerce::CoercionContext;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// One subscript or field selection in an assignment target.
#[derive(Clone, Debug)]
pub(crate) struct AssignmentPathStep {
    /// The type of the value that this step subscripts or selects a field from. It may be a domain.
    container_type: ColumnType,
    part: AssignedPart,
    /// The type of the element, slice or field that this step selects.
    ty: ColumnType,
}

/// The path from a column to the part being assigned; empty for the whole column.
#[derive(Clone, Debug, Default)]
pub(crate) struct AssignmentPath {
    steps: Vec<AssignmentPathStep>,
    /// The name of the last field in the path, or of the column.
    name: Arc<str>,
}

impl AssignmentPath {
    /// Whether the whole column is assigned to.
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// The type of the part being assigned, or `None` for the whole column.
    pub(crate) fn target_type(&self) -> Option<ColumnType> {
        self.steps.last().map(|step| step.ty)
    }

    /// The error for assigning DEFAULT to part of a column.
    pub(crate) fn default_not_allowed_error(&self, position: usize) -> PgError {
        let message = match self.steps.first().map(|step| &step.part) {
            Some(AssignedPart::Subscript { .. }) => "cannot set an array element to DEFAULT",
            _ => "cannot set a subfield to DEFAULT",
        };
        PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position))
    }
}

impl Analyzer<'_> {
    /// Resolves the subscripts and field selections after a target column's name. `expr_kind` is the context for
    /// analyzing subscripts.
    pub(crate) fn resolve_assignment_path(
        &mut self,
        attribute: &Attribute,
        target: &ast::AssignTarget,
        expr_kind: ParseExprKind,
    ) -> PgResult<AssignmentPath> {
        let mut path = AssignmentPath { steps: Vec::new(), name: attribute.name.clone() };
        if target.path.is_empty() {
            return Ok(path);
        }
        let before = self.current_level().expr_kind.replace(expr_kind);
        let resolved =
            self.resolve_path(crate::statements::assign::column_type(attribute), target, &mut path);
        self.current_level().expr_kind = before;
        resolved.map(|()| path)
    }

    fn resolve_path(
        &mut self,
        column: ColumnType,
        target: &ast::AssignTarget,
        path: &mut AssignmentPath,
    ) -> PgResult<()> {
        let position = target.column.pos;
        let mut container_type = column;
        let mut rest = &target.path[..];
        while let Some(first) = rest.first() {
            let is_subscript = |step: &ast::Indirection| {
                matches!(step, ast::Indirection::Index(_) | ast::Indirection::Slice(..))
            };
            let count = rest.iter().take_while(|step| is_subscript(step)).count();
            let (part, ty) = match first {
                ast::Indirection::Star => {
                    let message = "row expansion via \"*\" is not supported here";
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position)));
                }
                ast::Indirection::Field(field) => {
                    self.resolve_assigned_field(container_type, field, path, position)?
                }
                _ => {
                    let steps: Vec<&ast::Indirection> = rest[..count].iter().collect();
                    let read = self.transform_subscript(Expr::CaseTest(container_type), &steps, position)?;
                    let Expr::Subscript { indexes, slice, ty, .. } = read else {
                        return Err(PgError::internal("subscripts make a subscripted value"));
                    };
                    (AssignedPart::Subscript { indexes, slice }, ty)
                }
            };
            path.steps.push(AssignmentPathStep { container_type, part, ty });
            container_type = ty;
            rest = &rest[count.max(1)..];
        }
        Ok(())
    }

    fn resolve_assigned_field(
        &mut self,
        container: ColumnType,
        field: &ast::Ident,
        path: &mut AssignmentPath,
        position: usize,
    ) -> PgResult<(AssignedPart, ColumnType)> {
        let base = self.catalog.base_type(container.type_oid, -1)?.0;
        let type_name = self.type_name(container.type_oid)?;
        let cannot = |code, why: String| {
            let message = format!(
                "cannot assign to field \"{}\" of column \"{}\" because {why}",
                field.name, path.name
            );
            Err(PgError::new(code, message).at(Some(position)))
        };
        if !self.is_composite(base)? || base == types::RECORD {
            return cannot(code::DATATYPE_MISMATCH, format!("its type {type_name} is not a composite type"));
        }
        let desc = self.row_type_desc(base)?;
        let Some(at) = desc.position(&field.name) else {
            return cannot(
                code::UNDEFINED_COLUMN,
                format!("there is no such column in data type {type_name}"),
            );
        };
        path.name = field.name.clone();
        Ok((AssignedPart::Field(at as i16 + 1), crate::statements::assign::column_type(&desc.attrs[at])))
    }

    /// The error for a value that cannot be cast to the type of the assigned part.
    pub(crate) fn part_mismatch_error(
        &self,
        path: &AssignmentPath,
        source: redoubt_functions::Oid,
    ) -> PgResult<PgError> {
        let step = path.steps.last().ok_or_else(|| PgError::internal("a whole column is no part"))?;
        let (expected, given) = (self.type_name(step.ty.type_oid)?, self.type_name(source)?);
        let message = match &step.part {
            AssignedPart::Subscript { .. } => format!(
                "subscripted assignment to \"{}\" requires type {expected} but expression is of type {given}",
                path.name
            ),
            AssignedPart::Field(_) => {
                format!("subfield \"{}\" is of type {expected} but expression is of type {given}", path.name)
            }
        };
        Ok(PgError::new(code::DATATYPE_MISMATCH, message)
            .hint("You will need to rewrite or cast the expression."))
    }

    /// Builds the column's new value from its old value and the new value of a part.
    pub(crate) fn assign_part(&mut self, old: Expr, path: &AssignmentPath, new: Expr) -> PgResult<Expr> {
        self.build_nested_assignment(old, &path.steps, new)
    }

    fn build_nested_assignment(
        &mut self,
        old: Expr,
        steps: &[AssignmentPathStep],
        new: Expr,
    ) -> PgResult<Expr> {
        let Some((step, rest)) = steps.split_first() else { return Ok(new) };
        let new = self.build_nested_assignment(Expr::CaseTest(step.ty), rest, new)?;
        let (base, typmod) =
            self.catalog.base_type(step.container_type.type_oid, step.container_type.typmod)?;
        let ty = ColumnType { type_oid: base, typmod, collation: step.container_type.collation };
        let store = Expr::Store(Box::new(FieldOrElementAssignment { old, part: step.part.clone(), new, ty }));
        self.coerce_to_domain(store, step.container_type.type_oid, CoercionContext::Assignment, false, None)
    }
}

/// Whether the expression assigns to an element, slice or field of an existing value, as opposed to replacing the whole
/// value.
fn is_partial_assignment(expr: &Expr) -> bool {
    match expr {
        Expr::Store(_) => true,
        Expr::Relabel { arg, .. } => is_partial_assignment(arg),
        _ => false,
    }
}

/// Merges all assignments to parts of the same column into one, each applied to the result of the previous one.
pub(crate) fn merge_assignments(
    assignments: Vec<TargetEntry>,
    relation: &Relation,
) -> PgResult<Vec<TargetEntry>> {
    let mut merged: Vec<TargetEntry> = Vec::with_capacity(assignments.len());
    for entry in assignments {
        let before = merged.iter_mut().find(|other| other.target_attno == entry.target_attno);
        let Some(before) = before else {
            merged.push(entry);
            continue;
        };
        if !is_partial_assignment(&before.expr) || !is_partial_assignment(&entry.expr) {
            let name = &relation.desc.attrs[entry.target_attno as usize - 1].name;
            let message = format!("multiple assignments to same column \"{name}\"");
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        let old = std::mem::replace(&mut before.expr, Expr::And(Vec::new()));
        before.expr = chain_assignments(old, entry.expr);
    }
    Ok(merged)
}

/// Chains two assignments to parts of one column, so that `outer` modifies the result of `inner`. If the column is a
/// domain, its constraints are checked only once, at the end.
fn chain_assignments(inner: Expr, outer: Expr) -> Expr {
    match (inner, outer) {
        (Expr::Relabel { arg: inner, .. }, Expr::Relabel { arg, ty, explicit }) => {
            Expr::Relabel { arg: Box::new(chain_assignments(*inner, *arg)), ty, explicit }
        }
        (inner, Expr::Store(mut store)) => {
            store.old = inner;
            Expr::Store(store)
        }
        (_, outer) => outer,
    }
}
