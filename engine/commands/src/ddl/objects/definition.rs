//! Parses the `(name = value, ...)` attribute lists that define types, aggregates and operators.

use crate::ddl::routines::function_parameters::resolve_type_oid;
use crate::options::option_boolean;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{DefElem, DefValue, Ident, ObjectName, OpName, TypeName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// The `name = value` attributes that define a type, an aggregate or an operator, by canonical name.
pub(crate) struct DefinitionAttributes<'a>(Vec<(&'static str, &'a DefElem)>);

impl<'a> DefinitionAttributes<'a> {
    /// Collects the attributes. `known` maps each accepted name to its canonical name; other attributes are ignored
    /// with a warning. `what` is the kind of object being defined. For a type, a repeated attribute is an error; for
    /// other objects, the last one wins.
    pub(crate) fn read(
        tx: Transaction<'_>,
        options: &'a [DefElem],
        what: &str,
        known: &[(&str, &'static str)],
    ) -> PgResult<DefinitionAttributes<'a>> {
        let is_type = what == "type";
        let mut read = DefinitionAttributes(Vec::new());
        for option in options {
            let Some((_, name)) = known.iter().find(|(name, _)| *name == option.name.as_str()) else {
                let message = format!("{what} attribute \"{}\" not recognized", option.name.name);
                let warning = PgError::report(Severity::Warning, code::SYNTAX_ERROR, message);
                tx.notice(warning.at(is_type.then_some(option.pos)));
                continue;
            };
            if read.get(name).is_some() {
                if is_type {
                    let message = "conflicting or redundant options";
                    return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)));
                }
                read.0.retain(|(known, _)| known != name);
            }
            read.0.push((name, option));
        }
        Ok(read)
    }

    /// Returns an attribute as it was written.
    pub(crate) fn get(&self, name: &str) -> Option<&'a DefElem> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, option)| *option)
    }

    pub(crate) fn text(&self, name: &str) -> PgResult<Option<String>> {
        let Some(option) = self.get(name) else { return Ok(None) };
        option.value_text().map(Some).ok_or_else(|| requires_value_error(option, "a parameter"))
    }

    pub(crate) fn boolean(&self, name: &str) -> PgResult<bool> {
        Ok(self.get(name).map(option_boolean).transpose()?.unwrap_or(false))
    }

    pub(crate) fn integer(&self, name: &str) -> PgResult<i32> {
        match self.get(name).map(|option| (option, &option.value)) {
            None => Ok(0),
            Some((_, Some(DefValue::Integer(value)))) => Ok(*value),
            Some((option, _)) => Err(requires_value_error(option, "an integer value")),
        }
    }

    pub(crate) fn resolve_type(&self, name: &str, scope: &StatementScope<'_>) -> PgResult<Option<Oid>> {
        let Some(option) = self.get(name) else { return Ok(None) };
        match &option.value {
            Some(DefValue::Type(like)) if name == "like" => resolve_type_oid(like, scope)
                .map(Some)
                .map_err(|error| crate::ddl::strip_position_unless_enabled(error.at(Some(like.pos)))),
            Some(DefValue::Type(name)) => resolve_type_oid(name, scope).map(Some),
            Some(DefValue::String(text)) => {
                resolve_type_oid(&TypeName::from_name(unqualified_name(text, option.pos), Vec::new()), scope)
                    .map(Some)
            }
            None => Err(requires_value_error(option, "a parameter")),
            Some(_) => {
                let message = format!("argument of {} must be a type name", option.name.name);
                Err(PgError::new(code::SYNTAX_ERROR, message))
            }
        }
    }

    /// Returns an attribute's value as a function name.
    pub(crate) fn function_name(&self, name: &str) -> PgResult<Option<ObjectName>> {
        self.get(name).map(function_name).transpose()
    }

    /// Returns an attribute's value as an operator name.
    pub(crate) fn operator_name(&self, name: &str) -> PgResult<Option<OpName>> {
        let Some(option) = self.get(name) else { return Ok(None) };
        match &option.value {
            None => Err(requires_value_error(option, "a parameter")),
            Some(DefValue::Operator(name)) => Ok(Some(name.clone())),
            Some(other) => Ok(Some(OpName::unqualified(&other.text()))),
        }
    }
}

/// Builds the error for an attribute that lacks the required kind of value.
pub(crate) fn requires_value_error(option: &DefElem, what: &str) -> PgError {
    PgError::new(code::SYNTAX_ERROR, format!("{} requires {what}", option.name.name))
}

/// Returns an option's value as a function name (PostgreSQL's `defGetQualifiedName`).
pub(crate) fn function_name(option: &DefElem) -> PgResult<ObjectName> {
    match &option.value {
        None => Err(requires_value_error(option, "a parameter")),
        Some(DefValue::Type(name)) => Ok(name.name.clone()),
        Some(DefValue::String(text)) => Ok(unqualified_name(text, option.pos)),
        Some(_) => {
            let message = format!("argument of {} must be a name", option.name.name);
            Err(PgError::new(code::SYNTAX_ERROR, message))
        }
    }
}

fn unqualified_name(text: &str, pos: usize) -> ObjectName {
    ObjectName { parts: vec![Ident { name: text.into(), pos }] }
}
