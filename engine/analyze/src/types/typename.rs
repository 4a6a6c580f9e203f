//! Resolves type names to a type and its modifier (PostgreSQL's src/backend/parser/parse_type.c).

use crate::analyzer::Analyzer;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{ArrayValue, CallContext, Datum, Oid, find_builtin_by_prosrc, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

impl Analyzer<'_> {
    /// Whether a schema is a temporary one. Functions and operators in a temporary schema are found only by a
    /// schema-qualified name, so that they cannot hijack other users' calls.
    pub(crate) fn is_temp_schema(&self, schema: Oid) -> PgResult<bool> {
        let found = if schema == crate::relations::view::PG_CATALOG_NAMESPACE {
            None
        } else {
            self.catalog.namespace_by_oid(schema)?
        };
        Ok(found.is_some_and(|row| row.nspname.starts_with("pg_temp_")))
    }

    /// The schema qualifier in the name of a non-relation object. A database qualifier must be the current database.
    pub(crate) fn schema_qualifier<'n>(&self, name: &'n ast::ObjectName) -> PgResult<Option<&'n ast::Ident>> {
        let parts = name.parts.iter().map(ast::Ident::as_str);
        self.catalog.check_database_qualifier(parts, false).map_err(|error| error.at(Some(name.pos())))?;
        Ok(name.schema())
    }

    /// Looks up an explicitly named schema, which must exist.
    pub(crate) fn lookup_explicit_namespace(&self, name: &str, position: usize) -> PgResult<Oid> {
        match self.lookup_namespace(name)? {
            Some(namespace) => Ok(namespace),
            None => Err(PgError::new(code::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
                .at(Some(position))),
        }
    }

    /// Resolves a type name to the type's OID and its modifier, which is -1 if there is none (`typenameTypeIdAndMod`).
    pub fn resolve_type_name(&mut self, name: &ast::TypeName) -> PgResult<(Oid, i32)> {
        if name.setof {
            return Err(PgError::new(code::SYNTAX_ERROR, "SETOF is not allowed here").at(Some(name.pos)));
        }
        if name.pct_type {
            return self.resolve_percent_type(name);
        }
        let found = match self.schema_qualifier(&name.name)? {
            Some(schema) => {
                let namespace = self.lookup_explicit_namespace(&schema.name, name.pos)?;
                self.catalog.type_by_name(namespace, &name.name.last_part().name)?
            }
            None => self.catalog.type_in_path(self.search_path, &name.name.last_part().name)?,
        };
        let Some(found) = found else {
            let array = if name.array_bounds.is_empty() { "" } else { "[]" };
            let message = format!("type \"{}{array}\" does not exist", name.name.to_dotted_string());
            return Err(PgError::new(code::UNDEFINED_OBJECT, message).at(Some(name.pos)));
        };
        if !found.typisdefined {
            let message = format!("type \"{}\" is only a shell", name.name.to_dotted_string());
            return Err(PgError::new(code::UNDEFINED_OBJECT, message).at(Some(name.pos)));
        }
        let typmod = match name.interval_typmod {
            Some(typmod) if name.typmods.is_empty() => typmod,
            _ => self.resolve_type_modifier(name, found.oid, found.typmodin)?,
        };
        if name.array_bounds.is_empty() {
            return Ok((found.oid, typmod));
        }
        match self.catalog.array_type(found.oid)? {
            Some(array) => Ok((array, typmod)),
            None => Err(PgError::new(
                code::UNDEFINED_OBJECT,
                format!("type \"{}[]\" does not exist", name.name.to_dotted_string()),
            )
            .at(Some(name.pos))),
        }
    }

    /// Resolves `table.column%TYPE` to the column's current type. Only the resulting type is stored.
    fn resolve_percent_type(&mut self, name: &ast::TypeName) -> PgResult<(Oid, i32)> {
        let dotted = name.name.to_dotted_string();
        let [table @ .., column] = name.name.parts.as_slice() else {
            return Err(PgError::internal("a name has parts"));
        };
        if table.is_empty() {
            let message = format!("improper %TYPE reference (too few dotted names): {dotted}");
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(name.pos)));
        }
        let relation = self.open_relation(&ast::ObjectName { parts: table.to_vec() }, None)?;
        let Some(at) = relation.desc.position(&column.name) else {
            let message =
                format!("column \"{}\" of relation \"{}\" does not exist", column.name, relation.name);
            return Err(PgError::new(code::UNDEFINED_COLUMN, message).at(Some(name.pos)));
        };
        let attribute = &relation.desc.attrs[at];
        let found = self.type_name(attribute.type_oid)?;
        let message = format!("type reference {dotted}%TYPE converted to {found}");
        self.env.send_notice(PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, message));
        Ok((attribute.type_oid, attribute.typmod))
    }

    /// Runs the type's modifier input function on the modifiers in parentheses.
    fn resolve_type_modifier(&mut self, name: &ast::TypeName, type_oid: Oid, modin: Oid) -> PgResult<i32> {
        if name.typmods.is_empty() {
            return Ok(-1);
        }
        if modin == 0 {
            let message =
                format!("type modifier is not allowed for type \"{}\"", name.name.to_dotted_string());
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(name.pos)));
        }
        let mut words = Vec::with_capacity(name.typmods.len());
        for modifier in &name.typmods {
            words.push(Datum::text(type_modifier_text(modifier).ok_or_else(|| {
                PgError::new(code::SYNTAX_ERROR, "type modifiers must be simple constants or identifiers")
                    .at(Some(name.pos))
            })?));
        }
        let proc = self.require_proc(modin)?;
        let Some(function) = find_builtin_by_prosrc(&proc.prosrc) else {
            return Err(PgError::unsupported(format!("modifier of type {}", self.type_name(type_oid)?))
                .at(Some(name.pos)));
        };
        let words = Datum::Array(Arc::new(ArrayValue::from_elems(types::CSTRING, words)));
        let arg_types = [types::CSTRING_ARRAY];
        let context = CallContext::new(self.env).with_types(&arg_types, types::INT4);
        function(&context, &[words]).map_err(|error| error.at(Some(name.pos)))?.as_int4()
    }
}

fn type_modifier_text(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Literal { value, .. } => match value {
            ast::Literal::Integer(number) => Some(number.to_string()),
            ast::Literal::Number(text) | ast::Literal::String(text) => Some(text.to_string()),
            _ => None,
        },
        ast::Expr::Column(column) if column.parts.len() == 1 && !column.star => {
            Some(column.parts[0].name.to_string())
        }
        ast::Expr::Op(op) if op.left.is_none() && &*op.name.symbol == "-" => {
            type_modifier_text(&op.right).map(|text| format!("-{text}"))
        }
        _ => None,
    }
}
