//! Resolves names to variables, and labels to blocks and loops.

use super::Compiler;
use crate::plpgsql::program::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::plpgsql::tree::VariableRef;
use redoubt_sql::tree::Ident;
use std::sync::Arc;

/// A block or loop that is being compiled, and the variables it declares.
pub(super) struct Scope {
    pub id: usize,
    pub label: Option<Arc<str>>,
    pub is_loop: bool,
    pub variables: Vec<(Arc<str>, Slot)>,
}

impl Compiler<'_> {
    /// Resolves a possibly qualified name to a variable. Returns its slot and the number of name parts that were
    /// consumed.
    pub(super) fn find_variable(&self, reference: &VariableRef) -> Option<(Slot, usize)> {
        let first = reference.parts[0].as_str();
        if let Some(number) = first.strip_prefix('$').filter(|number| *number != "0") {
            let number: usize = number.parse().ok()?;
            return self.parameters.get(number.checked_sub(1)?).map(|slot| (*slot, 1));
        }
        let in_scope = |scope: &Scope, name: &str| {
            scope.variables.iter().rev().find(|(known, _)| **known == *name).map(|(_, slot)| *slot)
        };
        // In a qualified name, a label takes precedence over a variable that is not a row.
        let mut scalar = None;
        for scope in self.scopes.iter().rev() {
            if let Some(slot) = in_scope(scope, first) {
                if reference.parts.len() == 1 || self.variables[slot].ty.is_row() {
                    return scalar.or(Some((slot, 1)));
                }
                scalar = scalar.or(Some((slot, 1)));
            }
            if let (Some(label), Some(second)) = (&scope.label, reference.parts.get(1))
                && **label == *first
                && let Some(slot) = in_scope(scope, second.as_str())
            {
                return Some((slot, 2));
            }
        }
        scalar
    }

    /// Resolves an assignment target that has no subscripts.
    pub(super) fn resolve_target(&self, reference: &VariableRef) -> PgResult<Target> {
        self.resolve_target_with_path(reference, Vec::new())
    }

    pub(super) fn resolve_target_with_path(
        &self,
        reference: &VariableRef,
        rest: Vec<AssignmentPathStep>,
    ) -> PgResult<Target> {
        let Some((slot, taken)) = self.find_variable(reference) else {
            let message = format!("\"{}\" is not a known variable", reference.to_dotted_string());
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        };
        self.variables[slot].check_assignable().map_err(|error| error.at(Some(reference.pos())))?;
        let fields = reference.parts[taken..].iter().map(|part| AssignmentPathStep::Field(part.name.clone()));
        Ok(Target { slot, path: fields.chain(rest).collect() })
    }

    /// Resolves the targets of INTO or FOR: either one row variable, or a list of scalar targets.
    pub(super) fn resolve_targets(&self, references: &[VariableRef]) -> PgResult<Vec<Target>> {
        let targets: PgResult<Vec<Target>> =
            references.iter().map(|name| self.resolve_target(name)).collect();
        let targets = targets?;
        let row = targets.iter().position(|target| self.is_row(target));
        if let Some(at) = row.filter(|_| targets.len() > 1) {
            let name = references[at].to_dotted_string();
            let message = format!("\"{name}\" is not a scalar variable");
            let message = if at == 0 {
                "record variable cannot be part of multiple-item INTO list".to_string()
            } else {
                message
            };
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(references[at].pos())));
        }
        Ok(targets)
    }

    /// Resolves a target of GET DIAGNOSTICS, which must not be a row variable.
    pub(super) fn resolve_scalar_target(&self, reference: &VariableRef) -> PgResult<Target> {
        let target = self.resolve_target(reference)?;
        if self.is_row(&target) {
            let message = format!("\"{}\" is not a scalar variable", reference.to_dotted_string());
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        }
        Ok(target)
    }

    pub(super) fn is_row(&self, target: &Target) -> bool {
        target.path.is_empty() && self.variables[target.slot].ty.is_row()
    }

    /// Returns the ID of the block or loop that an EXIT or CONTINUE refers to.
    pub(super) fn resolve_exit_target(
        &self,
        label: Option<&Ident>,
        is_continue: bool,
        pos: usize,
    ) -> PgResult<usize> {
        let fail = |message: String, pos| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(pos)));
        let Some(label) = label else {
            return match self.scopes.iter().rev().find(|scope| scope.is_loop) {
                Some(scope) => Ok(scope.id),
                None if is_continue => fail("CONTINUE cannot be used outside a loop".into(), pos),
                None => fail("EXIT cannot be used outside a loop, unless it has a label".into(), pos),
            };
        };
        let named = |scope: &&Scope| scope.label.as_deref() == Some(label.as_str());
        // Skip the outermost scope: the function's name is a label for its parameters, not for a block.
        match self.scopes[1..].iter().rev().find(named) {
            None => {
                let name = label.as_str();
                let message = format!(
                    "there is no label \"{name}\" attached to any block or loop enclosing this statement"
                );
                fail(message, label.pos)
            }
            Some(scope) if is_continue && !scope.is_loop => {
                fail(format!("block label \"{}\" cannot be used in CONTINUE", label.as_str()), label.pos)
            }
            Some(scope) => Ok(scope.id),
        }
    }
}
