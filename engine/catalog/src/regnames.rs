//! Input and output of the `reg*` types: conversion between object names and OIDs (PostgreSQL's regproc.c).

use crate::ddl::PG_CATALOG;
use crate::names::quote_identifier;
use crate::rows::{PgOperator, PgProc};
use crate::type_names::parse_type_name;
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, RegKind};
use redoubt_version::Behavior;
use std::sync::Arc;

/// Splits a possibly qualified name: parts separated by dots, each folded to lower case unless quoted.
///
/// # Errors
/// `42602` when the text is not such a name.
pub fn split_name(text: &str) -> PgResult<Vec<String>> {
    let invalid = || PgError::new(code::INVALID_NAME, "invalid name syntax");
    let mut parts = Vec::new();
    let mut rest = text.trim_start();
    loop {
        let part;
        if let Some(mut quoted) = rest.strip_prefix('"') {
            let mut name = String::new();
            loop {
                let end = quoted.find('"').ok_or_else(invalid)?;
                name.push_str(&quoted[..end]);
                quoted = &quoted[end + 1..];
                match quoted.strip_prefix('"') {
                    Some(after) => {
                        name.push('"');
                        quoted = after;
                    }
                    None => break,
                }
            }
            part = name;
            rest = quoted;
        } else {
            let end = rest.find(|c: char| c == '.' || c.is_whitespace()).unwrap_or(rest.len());
            part = rest[..end].to_lowercase();
            rest = &rest[end..];
        }
        if part.is_empty() {
            return Err(invalid());
        }
        parts.push(crate::ddl::truncate_name(&part).to_string());
        rest = rest.trim_start();
        match rest.strip_prefix('.') {
            Some(after) => rest = after.trim_start(),
            None if rest.is_empty() => return Ok(parts),
            None => return Err(invalid()),
        }
    }
}

/// Splits `name(arg, arg)` into the name and the arguments' texts.
fn split_signature(text: &str) -> PgResult<(&str, Vec<&str>)> {
    let bad = |what| PgError::new(code::INVALID_TEXT_REPRESENTATION, what);
    let mut quoted = false;
    let open = text.find(|c: char| {
        quoted ^= c == '"';
        c == '(' && !quoted
    });
    let open = open.ok_or_else(|| bad("expected a left parenthesis"))?;
    let inner = text[open + 1..].trim_end();
    let inner = inner.strip_suffix(')').ok_or_else(|| bad("expected a right parenthesis"))?;
    if inner.trim().is_empty() {
        return Ok((&text[..open], Vec::new()));
    }
    let (mut quoted, mut depth) = (false, 0);
    let arguments: Vec<&str> = inner
        .split(|c: char| {
            match c {
                '"' => quoted = !quoted,
                '(' | '[' if !quoted => depth += 1,
                ')' | ']' if !quoted => depth -= 1,
                _ => {}
            }
            c == ',' && !quoted && depth == 0
        })
        .map(str::trim)
        .collect();
    if arguments.iter().any(|argument| argument.is_empty()) {
        return Err(bad("expected a type name"));
    }
    Ok((&text[..open], arguments))
}

impl CatalogView<'_> {
    /// Resolves the text of a `reg*` value, other than a number or `-`, to an OID. Returns `None` if there is no such
    /// object; input functions then raise an error, and `to_reg*` functions return NULL.
    ///
    /// # Errors
    /// A syntax error for a malformed name, `42725` for an ambiguous name. Also fails if a catalog page cannot be read.
    pub fn resolve_reg_name(&self, kind: RegKind, text: &str, path: &[Oid]) -> PgResult<Option<Oid>> {
        match kind {
            RegKind::Type => Ok(parse_type_name(self, text, path)?.map(|(oid, _)| oid)),
            RegKind::Procedure => self.resolve_regprocedure(text, path),
            RegKind::Operator => self.resolve_regoperator(text, path),
            RegKind::Oper => {
                let (schema, name) = self.split_operator_name(text)?;
                let found = self.find_operators_by_name(schema, name, path)?;
                unique_candidate(found.iter().map(|row| row.oid), || {
                    format!("more than one operator named {text}")
                })
            }
            RegKind::Proc => {
                let (schema, name) = self.split_schema_and_name(split_name(text)?, kind)?;
                let found = self.find_procs_by_name(schema, &name, path)?;
                unique_candidate(found.iter().map(|row| row.oid), || {
                    format!("more than one function named \"{text}\"")
                })
            }
            RegKind::Role | RegKind::Namespace => {
                let [name] = &split_name(text)?[..] else {
                    return Err(PgError::new(code::INVALID_NAME, "invalid name syntax"));
                };
                Ok(match kind {
                    RegKind::Role => self.role_by_name(name)?.map(|row| row.oid),
                    _ => self.namespace_by_name(name)?.map(|row| row.oid),
                })
            }
            RegKind::Class | RegKind::Config | RegKind::Dictionary | RegKind::Collation => {
                let (schema, name) = self.split_schema_and_name(split_name(text)?, kind)?;
                for schema in self.schemas_to_search(schema, path) {
                    if let Some(oid) = self.lookup_in_schema(kind, schema, &name)? {
                        return Ok(Some(oid));
                    }
                }
                Ok(None)
            }
        }
    }

    /// Builds the error for a name that [`CatalogView::resolve_reg_name`] did not find.
    pub fn reg_not_found_error(&self, kind: RegKind, text: &str) -> PgError {
        // If the schema does not exist, report that instead of the object.
        let has_arguments = matches!(kind, RegKind::Procedure | RegKind::Type);
        let name = text.split_once('(').filter(|_| has_arguments).map_or(text, |(name, _)| name);
        let parts = split_name(name).unwrap_or_default();
        if Behavior::SoftRegInput.select_if_enabled(kind == RegKind::Type, kind != RegKind::Operator)
            && let [.., schema, _] = &parts[..]
            && let Ok(None) = self.namespace_by_name(schema)
        {
            return PgError::new(code::UNDEFINED_SCHEMA, format!("schema \"{schema}\" does not exist"));
        }
        match kind {
            RegKind::Type | RegKind::Proc | RegKind::Procedure | RegKind::Oper | RegKind::Operator => {
                redoubt_functions::reg_not_found_error(kind, text)
            }
            _ => redoubt_functions::reg_not_found_error(kind, &parts.join(".")),
        }
    }

    /// Rejects a name that refers to another database or has more than three parts.
    ///
    /// # Errors
    /// `0A000` for a cross-database reference, `42601` for too many parts.
    pub fn check_database_qualifier<'n>(
        &self,
        parts: impl Iterator<Item = &'n str> + Clone,
        is_relation: bool,
    ) -> PgResult<()> {
        if parts.clone().count() < 3 {
            return Ok(());
        }
        let parts = Vec::from_iter(parts);
        let (name, (what, quote)) =
            (parts.join("."), if is_relation { ("relation", "\"") } else { ("qualified", "") });
        if parts.len() > 3 {
            let message = format!("improper {what} name (too many dotted names): {name}");
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        if self.database_by_oid(self.database())?.is_some_and(|row| *row.datname == *parts[0]) {
            return Ok(());
        }
        let message = format!("cross-database references are not implemented: {quote}{name}{quote}");
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    }

    /// Splits a name of up to three parts into schema and name. The database part, if present, must be the current
    /// database.
    pub(crate) fn split_schema_and_name(
        &self,
        mut parts: Vec<String>,
        kind: RegKind,
    ) -> PgResult<(Option<String>, String)> {
        self.check_database_qualifier(parts.iter().map(String::as_str), kind == RegKind::Class)?;
        let name = parts.pop().expect("a name has a part");
        Ok((parts.pop(), name))
    }

    /// Returns the given schema, if it exists, or the search path if no schema is given.
    pub(crate) fn schemas_to_search(&self, schema: Option<String>, path: &[Oid]) -> Vec<Oid> {
        match schema {
            // The session's temporary schema is in its search path.
            Some(name) if name == "pg_temp" => {
                path.iter().copied().filter(|schema| self.is_temporary_namespace(*schema)).take(1).collect()
            }
            Some(name) => {
                self.namespace_by_name(&name).ok().flatten().map(|row| row.oid).into_iter().collect()
            }
            None => crate::names::path_with_pg_catalog(path),
        }
    }

    /// Returns the search path for objects other than relations and types. It excludes the temporary schema.
    pub fn path_without_temp_schema(&self, path: &[Oid]) -> Vec<Oid> {
        let mut schemas = crate::names::path_with_pg_catalog(path);
        schemas.retain(|schema| !self.is_temporary_namespace(*schema));
        schemas
    }

    fn routine_search_schemas(&self, schema: Option<String>, path: &[Oid]) -> Vec<Oid> {
        if schema.is_some() {
            self.schemas_to_search(schema, path)
        } else {
            self.path_without_temp_schema(path)
        }
    }

    fn is_temporary_namespace(&self, schema: Oid) -> bool {
        self.namespace_by_oid(schema).ok().flatten().is_some_and(|row| row.nspname.starts_with("pg_temp_"))
    }

    fn lookup_in_schema(&self, kind: RegKind, schema: Oid, name: &str) -> PgResult<Option<Oid>> {
        Ok(match kind {
            RegKind::Config => self.ts_config_by_name(schema, name)?.map(|row| row.oid),
            RegKind::Dictionary => self.ts_dict_by_name(schema, name)?.map(|row| row.oid),
            RegKind::Collation => {
                let rows = self.collations_by_name(name)?;
                rows.iter().find(|row| row.collnamespace == schema).map(|row| row.oid)
            }
            _ => self.relation_oid(schema, name)?,
        })
    }

    /// Returns the functions with this name. When searching the path, a function is omitted if an earlier schema has
    /// one with the same argument types.
    fn find_procs_by_name(
        &self,
        schema: Option<String>,
        name: &str,
        path: &[Oid],
    ) -> PgResult<Vec<Arc<PgProc>>> {
        let schemas = self.routine_search_schemas(schema, path);
        let all = self.procs_by_name_with_overrides(name, &schemas)?;
        let mut found: Vec<Arc<PgProc>> = Vec::new();
        for schema in schemas {
            for row in all.iter().filter(|row| row.pronamespace == schema) {
                if found.iter().all(|known| known.proargtypes != row.proargtypes) {
                    found.push(row.clone());
                }
            }
        }
        Ok(found)
    }

    fn find_operators_by_name(
        &self,
        schema: Option<String>,
        name: &str,
        path: &[Oid],
    ) -> PgResult<Vec<Arc<PgOperator>>> {
        let all = self.operators_by_name(name)?;
        let mut found: Vec<Arc<PgOperator>> = Vec::new();
        for schema in self.routine_search_schemas(schema, path) {
            for row in all.iter().filter(|row| row.oprnamespace == schema) {
                let same =
                    |known: &Arc<PgOperator>| (known.oprleft, known.oprright) == (row.oprleft, row.oprright);
                if !found.iter().any(same) {
                    found.push(row.clone());
                }
            }
        }
        Ok(found)
    }

    /// Splits an operator name, `schema.+` or `+`, into schema and symbol.
    fn split_operator_name<'t>(&self, text: &'t str) -> PgResult<(Option<String>, &'t str)> {
        let text = text.trim();
        let symbols = text.trim_end_matches(|c| "+-*/<>=~!@#%^&|`?".contains(c));
        let name = &text[symbols.len()..];
        if name.is_empty() {
            return Err(PgError::new(code::INVALID_NAME, "invalid name syntax"));
        }
        match symbols.trim_end().strip_suffix('.') {
            Some(schema) => {
                let parts = [split_name(schema)?, vec![name.to_owned()]].concat();
                Ok((self.split_schema_and_name(parts, RegKind::Oper)?.0, name))
            }
            None if symbols.is_empty() => Ok((None, name)),
            None => Err(PgError::new(code::INVALID_NAME, "invalid name syntax")),
        }
    }

    fn resolve_regprocedure(&self, text: &str, path: &[Oid]) -> PgResult<Option<Oid>> {
        let (name, arguments) = split_signature(text)?;
        let (schema, name) = self.split_schema_and_name(split_name(name)?, RegKind::Procedure)?;
        let mut types = Vec::with_capacity(arguments.len());
        for argument in arguments {
            let found = parse_type_name(self, argument, path)?;
            let Some((oid, _)) = found else {
                return Err(self.reg_not_found_error(RegKind::Type, argument));
            };
            types.push(oid);
        }
        let found = self.find_procs_by_name(schema, &name, path)?;
        Ok(found.iter().find(|row| row.proargtypes == types).map(|row| row.oid))
    }

    fn resolve_regoperator(&self, text: &str, path: &[Oid]) -> PgResult<Option<Oid>> {
        let (name, arguments) = split_signature(text)?;
        let (schema, name) = self.split_operator_name(name)?;
        let [left, right] = arguments[..] else {
            let error = if arguments.len() < 2 {
                PgError::new(code::UNDEFINED_PARAMETER, "missing argument")
                    .hint("Use NONE to denote the missing argument of a unary operator.")
            } else {
                PgError::new(code::TOO_MANY_ARGUMENTS, "too many arguments")
                    .hint("Provide two argument types for operator.")
            };
            return Err(error);
        };
        let argument = |text: &str| -> PgResult<Oid> {
            if text.eq_ignore_ascii_case("none") {
                return Ok(0);
            }
            let found = parse_type_name(self, text, path)?;
            found.map(|(oid, _)| oid).ok_or_else(|| self.reg_not_found_error(RegKind::Type, text))
        };
        let types = (argument(left)?, argument(right)?);
        let found = self.find_operators_by_name(schema, name, path)?;
        Ok(found.iter().find(|row| (row.oprleft, row.oprright) == types).map(|row| row.oid))
    }

    /// Returns the text of a `reg*` value: the object's name, quoted as needed and schema-qualified unless it is
    /// visible in `path`. Returns `None` if there is no such object.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn format_reg_name(&self, kind: RegKind, oid: Oid, path: &[Oid]) -> PgResult<Option<String>> {
        Ok(match kind {
            RegKind::Class => match self.relation_by_oid(oid)? {
                Some(relation) => Some(self.relation_name(&relation, path)?),
                None => None,
            },
            RegKind::Type => match self.type_info(oid)? {
                Some(_) => Some(self.format_type(oid, None, path)?),
                None => None,
            },
            RegKind::Role => self.role_by_oid(oid)?.map(|row| quote_identifier(&row.rolname)),
            RegKind::Namespace => self.namespace_by_oid(oid)?.map(|row| quote_identifier(&row.nspname)),
            RegKind::Procedure => match self.proc_by_oid(oid)? {
                Some(row) => Some(self.function_signature(&row, path)?),
                None => None,
            },
            RegKind::Operator => match self.operator_by_oid(oid)? {
                Some(_) => Some(self.operator_signature(oid, path)?),
                None => None,
            },
            RegKind::Proc => match self.proc_by_oid(oid)? {
                Some(row) => {
                    let seen = self.find_procs_by_name(None, &row.proname, path)?;
                    let alone = seen.len() == 1 && seen[0].oid == oid;
                    Some(self.quote_in_schema((!alone).then_some(row.pronamespace), &row.proname)?)
                }
                None => None,
            },
            RegKind::Oper => match self.operator_by_oid(oid)? {
                Some(row) => {
                    let seen = self.find_operators_by_name(None, &row.oprname, path)?;
                    let alone = seen.len() == 1 && seen[0].oid == oid;
                    let schema = self.namespace_by_oid(row.oprnamespace)?.filter(|_| !alone);
                    let schema = schema.map(|row| format!("{}.", quote_identifier(&row.nspname)));
                    Some(format!("{}{}", schema.unwrap_or_default(), row.oprname))
                }
                None => None,
            },
            RegKind::Config | RegKind::Dictionary | RegKind::Collation => {
                self.schema_object_name(kind, oid, path)?
            }
        })
    }

    fn schema_object_name(&self, kind: RegKind, oid: Oid, path: &[Oid]) -> PgResult<Option<String>> {
        let found = match kind {
            RegKind::Config => self.ts_config_by_oid(oid)?.map(|row| (row.cfgnamespace, row.cfgname.clone())),
            RegKind::Dictionary => {
                self.ts_dict_by_oid(oid)?.map(|row| (row.dictnamespace, row.dictname.clone()))
            }
            _ => self.collation_by_oid(oid)?.map(|row| (row.collnamespace, row.collname.clone())),
        };
        let Some((schema, name)) = found else { return Ok(None) };
        let mut seen = None;
        for schema in crate::names::path_with_pg_catalog(path) {
            seen = self.lookup_in_schema(kind, schema, &name)?;
            if seen.is_some() {
                break;
            }
        }
        Ok(Some(self.quote_in_schema((seen != Some(oid)).then_some(schema), &name)?))
    }
}

/// Returns the only candidate, or `None` if there are none. Fails as ambiguous if there are several.
fn unique_candidate(
    mut found: impl Iterator<Item = Oid>,
    several: impl FnOnce() -> String,
) -> PgResult<Option<Oid>> {
    let first = found.next();
    if found.next().is_some() {
        return Err(PgError::new(code::AMBIGUOUS_FUNCTION, several()));
    }
    Ok(first)
}

/// A search path that contains only `pg_catalog`, used for the bodies of built-in functions.
pub const SYSTEM_SEARCH_PATH: &[Oid] = &[PG_CATALOG];
