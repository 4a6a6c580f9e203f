//! Collation derivation. An explicit COLLATE overrides a column's collation, which overrides the default. Two different
//! explicit collations are an immediate error. Two different column collations make the result indeterminate, which is
//! an error only where a collation is needed.
//!
//! A node stores only its resulting collation, not where that came from. When inputs conflict, their subexpressions are
//! inspected to find out.

use crate::analyzer::Analyzer;
use crate::clauses::target::first_matching_position;
use crate::query::{ColumnType, Expr, Position};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_functions::collation::{C_OID, DEFAULT_OID, INDETERMINATE_COLLATION_OID};

const POSIX_COLLATION: Oid = 951;
const UCS_BASIC_COLLATION: Oid = 12340;
/// The built-in collations that sort by code point.
pub(crate) const CODE_POINT_COLLATIONS: [Oid; 3] = [C_OID, POSIX_COLLATION, UCS_BASIC_COLLATION];

impl ColumnType {
    /// Returns this type with the given collation. It is unchanged if the type is not collatable or `collation` is 0.
    #[must_use]
    pub fn with_collation(self, collation: Oid) -> ColumnType {
        if self.collation == 0 || collation == 0 { self } else { ColumnType { collation, ..self } }
    }
}

impl Expr {
    /// Returns the expression with the given collation, or unchanged if its type is not collatable.
    #[must_use]
    pub fn with_collation(self, collation: Oid) -> Expr {
        let ty = self.ty().with_collation(collation);
        match self {
            _ if ty == self.ty() => self,
            Expr::Const { value, .. } => Expr::Const { value, ty },
            _ => Expr::Collate { arg: Box::new(self), collation, position: Position::default() },
        }
    }
}

impl Analyzer<'_> {
    /// The common collation of the inputs; 0 if none has one.
    pub(crate) fn common_collation<'e>(
        &self,
        inputs: impl IntoIterator<Item = &'e Expr> + Clone,
    ) -> PgResult<Oid> {
        let all = || inputs.clone().into_iter().map(|input| input.ty().collation).filter(|oid| *oid != 0);
        let first = all().next().unwrap_or(0);
        if all().all(|oid| oid == first) {
            return Ok(first);
        }
        let mut written = inputs.clone().into_iter().filter_map(explicit_collation);
        if let Some((first, _)) = written.next() {
            return match written.find(|(other, _)| !self.are_collations_compatible(*other, first)) {
                Some((other, position)) => {
                    Err(self.collation_conflict_error("explicit", first, other)?.at(position.offset()))
                }
                None => Ok(first),
            };
        }
        Ok(all()
            .filter(|oid| *oid != DEFAULT_OID)
            .reduce(|a, b| if self.are_collations_compatible(a, b) { a } else { INDETERMINATE_COLLATION_OID })
            .unwrap_or(DEFAULT_OID))
    }

    /// Fails if the expression's collation is indeterminate. Sorting and grouping need a determinate one.
    pub(crate) fn check_collation_determinate(&self, expr: &Expr) -> PgResult<()> {
        if expr.ty().collation == INDETERMINATE_COLLATION_OID {
            self.check_collation_conflict(&collation_inputs(expr))
        } else {
            Ok(())
        }
    }

    /// Fails with an error that names the conflicting input collations, if they made the collation indeterminate.
    /// Conflicts inside a subquery are not reported.
    pub(crate) fn check_collation_conflict(&self, inputs: &[&Expr]) -> PgResult<()> {
        inputs.iter().try_for_each(|input| self.check_collation_determinate(input))?;
        let mut own = inputs
            .iter()
            .filter(|input| !matches!(input.ty().collation, 0 | DEFAULT_OID | INDETERMINATE_COLLATION_OID));
        let first = own.next().map_or(0, |input| input.ty().collation);
        let Some(other) = own.find(|input| !self.are_collations_compatible(input.ty().collation, first))
        else {
            return Ok(());
        };
        Err(self
            .collation_conflict_error("implicit", first, other.ty().collation)?
            .hint("You can choose the collation by applying the COLLATE clause to one or both expressions.")
            .at(first_matching_position(other, &|node, _| matches!(node, Expr::Var(_)))))
    }

    pub(crate) fn collation_name(&self, oid: Oid) -> PgResult<String> {
        Ok(self.catalog.collation_by_oid(oid)?.map_or_else(String::new, |row| row.collname.to_string()))
    }

    /// Whether two collations may meet in an expression. Releases up to 0.6.0 stored definitions that mix those which
    /// sort by code point.
    fn are_collations_compatible(&self, a: Oid, b: Oid) -> bool {
        a == b
            || [a, b].iter().all(|oid| CODE_POINT_COLLATIONS.contains(oid))
                && self.env.is_recreating_definition()
    }

    fn collation_conflict_error(&self, kind: &str, a: Oid, b: Oid) -> PgResult<PgError> {
        let (a, b) = (self.collation_name(a)?, self.collation_name(b)?);
        let message = format!("collation mismatch between {kind} collations \"{a}\" and \"{b}\"");
        Ok(PgError::new(code::COLLATION_MISMATCH, message))
    }
}

/// The explicit COLLATE that determined an expression's collation, if any.
pub(crate) fn explicit_collation(expr: &Expr) -> Option<(Oid, Position)> {
    match (expr, expr.ty().collation) {
        (Expr::Collate { position, .. }, own) => Some((own, *position)),
        (_, 0) => None,
        (_, own) => collation_inputs(expr)
            .into_iter()
            .filter(|input| input.ty().collation == own)
            .find_map(explicit_collation),
    }
}

/// The subexpressions from which an expression derives its collation.
fn collation_inputs(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Call(call) | Expr::NullIf { equality: call, .. } => call.args.iter().collect(),
        Expr::Aggregate(call) => call.args.iter().collect(),
        Expr::WindowFunc(call) => call.args.iter().collect(),
        Expr::Coalesce { args, .. } | Expr::MinMax { args, .. } | Expr::Array { elements: args, .. } => {
            args.iter().collect()
        }
        Expr::Relabel { arg, .. }
        | Expr::CoerceViaIo { arg, .. }
        | Expr::ArrayCoerce { arg, .. }
        | Expr::Placeholder { value: arg, .. }
        | Expr::Subscript { arg, .. } => vec![arg],
        Expr::Case { whens, otherwise, .. } => {
            whens.iter().map(|(_, result)| result).chain([&**otherwise]).collect()
        }
        _ => Vec::new(),
    }
}
