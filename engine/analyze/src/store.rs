//! Assignment to part of a column: an element, a slice or a field, possibly nested (PostgreSQL's
//! transformAssignmentIndirection, and the merging in its rewriter).

use crate::analyzer::{Analyzer, Place};
use crate::coerce::Coercion;
use crate::query::{ColumnType, Expr, Store, StorePart, TargetEntry};
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// One subscript or field selection in an assignment target.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// The type being subscripted or whose field is selected. May be a domain.
    container: ColumnType,
    part: StorePart,
    /// The part's type.
    ty: ColumnType,
}

/// The path from a column to the part being assigned; empty for the whole column.
#[derive(Clone, Debug, Default)]
pub(crate) struct Path {
    steps: Vec<Step>,
    /// The name of the last field in the path, or of the column.
    name: Arc<str>,
}

impl Path {
    /// Whether the whole column is assigned to.
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// The type of the part being assigned, or `None` for the whole column.
    pub(crate) fn target(&self) -> Option<ColumnType> {
        self.steps.last().map(|step| step.ty)
    }

    /// The error for assigning DEFAULT to part of a column.
    pub(crate) fn no_default(&self, position: usize) -> PgError {
        let message = match self.steps.first().map(|step| &step.part) {
            Some(StorePart::Subscript { .. }) => "cannot set an array element to DEFAULT",
            _ => "cannot set a subfield to DEFAULT",
        };
        PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position))
    }
}

impl Analyzer<'_> {
    /// Resolves the subscripts and field selections after a target column's name. `expr_kind` is the context for
    /// analyzing subscripts.
    pub(crate) fn target_path(
        &mut self,
        attribute: &Attribute,
        target: &ast::AssignTarget,
        place: Place,
    ) -> PgResult<Path> {
        let mut path = Path { steps: Vec::new(), name: attribute.name.clone() };
        if target.path.is_empty() {
            return Ok(path);
        }
        let before = self.level().place.replace(place);
        let resolved = self.resolve_path(crate::assign::column_type(attribute), target, &mut path);
        self.level().place = before;
        resolved.map(|()| path)
    }

    fn resolve_path(
        &mut self,
        column: ColumnType,
        target: &ast::AssignTarget,
        path: &mut Path,
    ) -> PgResult<()> {
        let position = target.column.pos;
        let mut container = column;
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
                ast::Indirection::Field(field) => self.stored_field(container, field, path, position)?,
                _ => {
                    let steps: Vec<&ast::Indirection> = rest[..count].iter().collect();
                    let read = self.subscript(Expr::CaseTest(container), &steps, position)?;
                    let Expr::Subscript { indexes, slice, ty, .. } = read else {
                        return Err(PgError::internal("subscripts make a subscripted value"));
                    };
                    (StorePart::Subscript { indexes, slice }, ty)
                }
            };
            path.steps.push(Step { container, part, ty });
            container = ty;
            rest = &rest[count.max(1)..];
        }
        Ok(())
    }

    fn stored_field(
        &mut self,
        container: ColumnType,
        field: &ast::Ident,
        path: &mut Path,
        position: usize,
    ) -> PgResult<(StorePart, ColumnType)> {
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
        let desc = self.catalog.composite_desc(base)?;
        let Some(at) = desc.position(&field.name) else {
            return cannot(
                code::UNDEFINED_COLUMN,
                format!("there is no such column in data type {type_name}"),
            );
        };
        path.name = field.name.clone();
        Ok((StorePart::Field(at as i16 + 1), crate::assign::column_type(&desc.attrs[at])))
    }

    /// The error for a value that cannot be cast to the type of the assigned part.
    pub(crate) fn part_mismatch(&self, path: &Path, source: redoubt_functions::Oid) -> PgResult<PgError> {
        let step = path.steps.last().ok_or_else(|| PgError::internal("a whole column is no part"))?;
        let (wanted, given) = (self.type_name(step.ty.type_oid)?, self.type_name(source)?);
        let message = match &step.part {
            StorePart::Subscript { .. } => format!(
                "subscripted assignment to \"{}\" requires type {wanted} but expression is of type {given}",
                path.name
            ),
            StorePart::Field(_) => {
                format!("subfield \"{}\" is of type {wanted} but expression is of type {given}", path.name)
            }
        };
        Ok(PgError::new(code::DATATYPE_MISMATCH, message)
            .hint("You will need to rewrite or cast the expression."))
    }

    /// Builds the column's new value from its old value and the new value of a part.
    pub(crate) fn store(&mut self, old: Expr, path: &Path, new: Expr) -> PgResult<Expr> {
        self.store_from(old, &path.steps, new)
    }

    fn store_from(&mut self, old: Expr, steps: &[Step], new: Expr) -> PgResult<Expr> {
        let Some((step, rest)) = steps.split_first() else { return Ok(new) };
        let new = self.store_from(Expr::CaseTest(step.ty), rest, new)?;
        let (base, typmod) = self.catalog.base_type(step.container.type_oid, step.container.typmod)?;
        let ty = ColumnType { type_oid: base, typmod, collation: step.container.collation };
        let store = Expr::Store(Box::new(Store { old, part: step.part.clone(), new, ty }));
        self.wrap_domain(store, step.container.type_oid, Coercion::Assignment, false, None)
    }
}

/// Whether the expression is an assignment to part of a column's or larger part's previous value.
fn is_store(expr: &Expr) -> bool {
    match expr {
        Expr::Store(_) => true,
        Expr::Relabel { arg, .. } => is_store(arg),
        _ => false,
    }
}

/// Merges all assignments to parts of the same column into one, each applied to the result of the previous one.
pub(crate) fn merge(assignments: Vec<TargetEntry>, relation: &Relation) -> PgResult<Vec<TargetEntry>> {
    let mut merged: Vec<TargetEntry> = Vec::with_capacity(assignments.len());
    for entry in assignments {
        let before = merged.iter_mut().find(|other| other.target_attno == entry.target_attno);
        let Some(before) = before else {
            merged.push(entry);
            continue;
        };
        if !is_store(&before.expr) || !is_store(&entry.expr) {
            let name = &relation.desc.attrs[entry.target_attno as usize - 1].name;
            let message = format!("multiple assignments to same column \"{name}\"");
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        let old = std::mem::replace(&mut before.expr, Expr::And(Vec::new()));
        before.expr = over(old, entry.expr);
    }
    Ok(merged)
}

/// Makes `inner`'s result the old value of `outer`. A domain around both is checked only once, at the end.
fn over(inner: Expr, outer: Expr) -> Expr {
    match (inner, outer) {
        (Expr::Relabel { arg: inner, .. }, Expr::Relabel { arg, ty, explicit }) => {
            Expr::Relabel { arg: Box::new(over(*inner, *arg)), ty, explicit }
        }
        (inner, Expr::Store(mut store)) => {
            store.old = inner;
            Expr::Store(store)
        }
        (_, outer) => outer,
    }
}
