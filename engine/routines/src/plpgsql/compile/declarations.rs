//! Compiles blocks, including their declarations and exception handlers.

use super::Compiler;
use super::scope::Scope;
use crate::plpgsql::expression::FragmentKind;
use crate::plpgsql::extra_checks::extra_check_severity;
use crate::plpgsql::program::*;
use crate::plpgsql::variable_types::variable_type_for;
use redoubt_analyze::{resolve_type_name, without_position};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::{Attribute, types};
use redoubt_sql::plpgsql::tree::{self as ast, DeclarationKind, DeclaredType, VariableRef};
use redoubt_sql::tree::ObjectName;
use redoubt_version::Behavior;

impl Compiler<'_> {
    /// Reports a variable that shadows another one, if that check is enabled. This is only done when a function is
    /// created.
    fn check_shadowing(&self, name: &redoubt_sql::tree::Ident) -> PgResult<()> {
        let is_taken =
            || self.scopes.iter().flat_map(|scope| &scope.variables).any(|(known, _)| *known == name.name);
        match extra_check_severity(self.scope.tx, "shadowed_variables") {
            Some(severity) if self.source.is_validating() && is_taken() => {
                let finding = PgError::report(
                    severity,
                    code::DUPLICATE_ALIAS,
                    format!("variable \"{}\" shadows a previously defined variable", name.name),
                )
                .at(Some(name.pos));
                if severity == redoubt_error::Severity::Error {
                    return Err(finding);
                }
                self.warn(self.original_body.with_original_position(finding));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn compile_block(&mut self, block: &ast::Block) -> PgResult<Block> {
        let id = self.new_block_id();
        let label = block.label.as_ref().map(|label| label.name.clone());
        self.scopes.push(Scope { id, label, is_loop: false, variables: Vec::new() });
        let mut initializers = Vec::new();
        for declaration in &block.declarations {
            if let Some((slot, default)) = self.compile_declaration(declaration)? {
                initializers.push((slot, declaration.line, default));
            }
        }
        let body = self.compile_statements(&block.body)?;
        let handlers = block.handlers.as_ref().map(|handlers| self.compile_handlers(handlers)).transpose()?;
        self.scopes.pop();
        Ok(Block { id, initializers, body, handlers })
    }

    /// Compiles a declaration. Returns the new variable's slot and its default, or `None` for an alias.
    fn compile_declaration(
        &mut self,
        declaration: &ast::Declaration,
    ) -> PgResult<Option<(Slot, Option<super::Expression>)>> {
        self.current_line.set(declaration.line);
        self.check_shadowing(&declaration.name)?;
        let name = declaration.name.name.clone();
        match &declaration.kind {
            DeclarationKind::Alias(other) => {
                let Some((slot, _)) = self.find_variable(other) else {
                    let message = format!("variable \"{}\" does not exist", other.to_dotted_string());
                    return Err(PgError::new(code::UNDEFINED_OBJECT, message).at(Some(other.pos())));
                };
                self.scopes.last_mut().expect("a block has a scope").variables.push((name, slot));
                Ok(None)
            }
            DeclarationKind::Cursor { scroll, parameters, query } => self
                .compile_cursor_declaration(&declaration.name, *scroll, parameters, query)
                .map(|slot| Some((slot, None))),
            DeclarationKind::Variable { constant, data_type, collation, not_null_pos, default } => {
                self.depends_on_catalog |= matches!(data_type, DeclaredType::TypeOf(_));
                let mut ty = self.resolve_declared_type(data_type, &name)?;
                if let Some(collation) = collation {
                    let env = self.scope.env();
                    let found = redoubt_analyze::resolve_collation(collation, self.analyze_context(&env))
                        .map_err(without_position)?;
                    match &mut ty {
                        VariableType::Scalar(ty) if ty.collation != 0 => ty.collation = found,
                        _ => {
                            let shown =
                                self.scope.catalog().format_type(ty.oid(), None, &self.scope.search_path)?;
                            let message = format!("collations are not supported by type {shown}");
                            let error = PgError::new(code::DATATYPE_MISMATCH, message);
                            return Err(error.at(Some(collation.pos())));
                        }
                    }
                }
                // Compile the default first, so that it only sees the variables declared before this one.
                let default = default.as_ref().map(|default| self.compile_value(default)).transpose()?;
                let slot = self.add_variable(name, ty, true);
                self.variables[slot].constant = *constant;
                self.variables[slot].not_null = not_null_pos.is_some();
                Ok(Some((slot, default)))
            }
        }
    }

    fn compile_cursor_declaration(
        &mut self,
        name: &redoubt_sql::tree::Ident,
        scroll: Option<bool>,
        parameters: &[(redoubt_sql::tree::Ident, DeclaredType)],
        query: &ast::Fragment,
    ) -> PgResult<Slot> {
        // The cursor's parameters are only visible in its query.
        let id = self.new_block_id();
        self.scopes.push(Scope { id, label: Some(name.name.clone()), is_loop: false, variables: Vec::new() });
        let mut slots = Vec::with_capacity(parameters.len());
        for (parameter, data_type) in parameters {
            self.check_shadowing(parameter)?;
            let ty = self.resolve_declared_type(data_type, parameter.as_str())?;
            slots.push(self.add_variable(parameter.name.clone(), ty, true));
        }
        let query = self.compile_expression(query, FragmentKind::Statement);
        self.scopes.pop();
        self.cursors.push(DeclaredCursor { scroll, parameters: slots, query: query? });
        let slot = self.add_predefined_variable(name.as_str(), types::REFCURSOR)?;
        self.variables[slot].cursor_index = Some(self.cursors.len() - 1);
        Ok(slot)
    }

    fn resolve_declared_type(&self, declared: &DeclaredType, variable: &str) -> PgResult<VariableType> {
        let scope = self.scope;
        let catalog = scope.catalog();
        match declared {
            DeclaredType::Named(name) => {
                if name.name.parts.len() == 1
                    && name.name.last_part().as_str() == "record"
                    && name.array_bounds.is_empty()
                {
                    return Ok(VariableType::Record);
                }
                let env = scope.env();
                let (type_oid, typmod) = resolve_type_name(name, self.analyze_context(&env))?;
                if catalog.require_type_info(type_oid)?.typtype == 'p' {
                    let shown = catalog.format_type(type_oid, None, &scope.search_path)?;
                    let message = format!("variable \"{variable}\" has pseudo-type {shown}");
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
                }
                variable_type_for(&catalog, type_oid, typmod)
            }
            DeclaredType::RowType(name) => {
                let relation = scope.require_relation_by_name(name).map_err(without_position)?;
                if relation.class.reltype == 0 {
                    let message = format!("relation \"{}\" does not have a composite type", relation.name);
                    return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
                }
                variable_type_for(&catalog, relation.class.reltype, -1)
            }
            DeclaredType::TypeOf(name) => {
                self.resolve_percent_type(name).map_err(|error| self.missing_type_error(name, error))
            }
            DeclaredType::ArrayOf(element) => {
                self.array_type_for_element(self.resolve_declared_type(element, variable)?, variable)
            }
        }
    }

    /// Returns the array type for an element type. If the element type is already an array, it is returned unchanged.
    fn array_type_for_element(&self, element: VariableType, variable: &str) -> PgResult<VariableType> {
        let (VariableType::Scalar(ty) | VariableType::Row(ty, _)) = element else {
            let message = format!("variable \"{variable}\" has pseudo-type record[]");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        };
        let catalog = self.scope.catalog();
        match catalog.array_type(ty.type_oid)? {
            Some(type_oid) => Ok(VariableType::Scalar(redoubt_analyze::query::ColumnType { type_oid, ..ty })),
            None if catalog.require_type_info(ty.type_oid)?.elem != 0 => Ok(element),
            None => {
                let shown = catalog.format_type(ty.type_oid, None, &self.scope.search_path)?;
                Err(PgError::new(
                    code::UNDEFINED_OBJECT,
                    format!("could not find array type for data type {shown}"),
                ))
            }
        }
    }

    /// Resolves `variable%TYPE` or `table.column%TYPE`.
    fn resolve_percent_type(&self, name: &ObjectName) -> PgResult<VariableType> {
        let reference = VariableRef { parts: name.parts.clone() };
        if let Some((slot, taken)) = self.find_variable(&reference) {
            let ty = &self.variables[slot].ty;
            match (name.parts.get(taken), ty) {
                (None, _) => return Ok(ty.clone()),
                (Some(field), VariableType::Row(_, desc)) => {
                    if let Some(at) = desc.position(field.as_str()) {
                        return self.type_of_column(&desc.attrs[at]);
                    }
                }
                _ => {}
            }
        }
        let [before @ .., column] = name.parts.as_slice() else {
            return Err(PgError::internal("a name has parts"));
        };
        if before.is_empty() {
            let message = format!("variable \"{}\" does not exist", column.as_str());
            return Err(PgError::new(code::UNDEFINED_OBJECT, message));
        }
        let table = ObjectName { parts: before.to_vec() };
        let relation = self.scope.require_relation_by_name(&table).map_err(without_position)?;
        let Some(at) = relation.desc.position(column.as_str()) else {
            let message =
                format!("column \"{}\" of relation \"{}\" does not exist", column.as_str(), relation.name);
            return Err(PgError::new(code::UNDEFINED_COLUMN, message));
        };
        self.type_of_column(&relation.desc.attrs[at])
    }

    /// Adjusts the error for a `%TYPE` that refers to a missing object. PostgreSQL 15 treats the reference as a type
    /// name, and reports a syntax error.
    fn missing_type_error(&self, name: &ObjectName, error: PgError) -> PgError {
        let missing =
            [code::UNDEFINED_OBJECT, code::UNDEFINED_COLUMN, code::UNDEFINED_TABLE, code::UNDEFINED_SCHEMA];
        if Behavior::MissingTypeSourceMessages.is_enabled() || !missing.contains(&error.code()) {
            return error;
        }
        let rest = self.source.text.get(name.pos()..).unwrap_or_default();
        let Some(percent) = rest.find('%') else { return error };
        let end = rest.len() - rest[percent + 1..].trim_start().len() + "type".len();
        PgError::new(code::SYNTAX_ERROR, "syntax error at or near \"%\"")
            .at(Some(name.pos() + percent))
            .context(format!("invalid type name \"{}\"", rest.get(..end).unwrap_or(rest)))
    }

    fn type_of_column(&self, column: &Attribute) -> PgResult<VariableType> {
        Ok(match variable_type_for(&self.scope.catalog(), column.type_oid, column.typmod)? {
            VariableType::Scalar(ty) => VariableType::Scalar(ty.with_collation(column.collation)),
            row => row,
        })
    }

    fn compile_handlers(&mut self, handlers: &[ast::Handler]) -> PgResult<ExceptionSection> {
        let id = self.new_block_id();
        self.scopes.push(Scope { id, label: None, is_loop: false, variables: Vec::new() });
        let sqlstate = self.add_predefined_variable("sqlstate", types::TEXT)?;
        let sqlerrm = self.add_predefined_variable("sqlerrm", types::TEXT)?;
        for slot in [sqlstate, sqlerrm] {
            self.variables[slot].constant = true;
        }
        let mut clauses = Vec::with_capacity(handlers.len());
        for handler in handlers {
            let mut caught = Vec::new();
            for condition in &handler.conditions {
                caught.extend(resolve_condition(condition)?);
            }
            clauses.push((caught, self.compile_statements(&handler.body)?));
        }
        self.scopes.pop();
        Ok(ExceptionSection { sqlstate, sqlerrm, clauses })
    }
}

/// Returns the error codes that a condition matches. A condition name may have several.
pub(super) fn resolve_condition(condition: &ast::Condition) -> PgResult<Vec<HandlerCondition>> {
    let name = match condition {
        ast::Condition::Code(state) => return Ok(vec![HandlerCondition::Code(SqlState::new(state))]),
        ast::Condition::Name(name) => name,
    };
    if name.as_str() == "others" {
        return Ok(vec![HandlerCondition::Others]);
    }
    let found: Vec<HandlerCondition> =
        crate::plpgsql::conditions::codes_for_name(name.as_str()).map(HandlerCondition::Code).collect();
    if found.is_empty() {
        let message = format!("unrecognized exception condition \"{}\"", name.as_str());
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    }
    Ok(found)
}
