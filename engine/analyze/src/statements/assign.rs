//! Code shared by INSERT, UPDATE and DELETE: the target table, assigned values and defaults (PostgreSQL's
//! setTargetTable, transformAssignedExpr and build_column_default).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::names::scope::NamespaceItem;
use crate::query::{Call, Expr, Perms, TargetEntry};
use crate::statements::partial_assignment::AssignmentPath;
use crate::types::coerce::{CoercionContext, make_const};
use redoubt_catalog::rows::PgDepend;
use redoubt_catalog::{RelKind, Relation, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// `pg_class.oid` of `pg_class`.
const PG_CLASS_OID: Oid = 1259;
/// `pg_proc.oid` of `nextval(regclass)`.
const NEXTVAL_OID: Oid = 1574;

/// A column to assign to.
#[derive(Clone, Debug)]
pub(crate) struct TargetColumn {
    pub attno: i16,
    pub name: Arc<str>,
    /// Source position of the column name, or 0 if the column is implicit.
    pub position: usize,
    /// The field selections and subscripts that select the assigned part of the column.
    pub path: AssignmentPath,
}

impl Analyzer<'_> {
    /// Opens the table that a statement changes and adds it to the range table (`setTargetTable`).
    pub(crate) fn open_target_table(
        &mut self,
        name: &ast::RelationName,
        perms: Perms,
    ) -> PgResult<(Arc<Relation>, NamespaceItem)> {
        let relation = self
            .open_relation(&name.name, Some(redoubt_functions::RelationUse::Write))
            .map_err(|error| self.missing_target_error(&name.name, error))?;
        let cannot = |what: &str| {
            let message = format!("cannot change {what} \"{}\"", relation.name);
            Err(PgError::new(code::WRONG_OBJECT_TYPE, message))
        };
        match relation.kind {
            RelKind::Sequence => return cannot("sequence"),
            RelKind::ToastTable => return cannot("TOAST relation"),
            RelKind::MatView => return cannot("materialized view"),
            _ => {}
        }
        let item = self.add_relation(&relation, name.alias.as_ref(), perms)?;
        self.current_level().rtable[item.rt_index].only = !name.inherit;
        self.current_level().scope.target_rt = Some(item.rt_index);
        Ok((relation, item))
    }

    /// Improves the error for a target table that cannot be opened, if its name is that of a trigger's transition
    /// table.
    fn missing_target_error(&self, name: &ast::ObjectName, error: PgError) -> PgError {
        let ([name], Some(variables)) = (&name.parts[..], self.params.names()) else { return error };
        if error.code() != code::UNDEFINED_TABLE
            || variables.transition_tables.iter().all(|table| table.0 != name.name)
        {
            return error;
        }
        let message = format!("relation \"{}\" cannot be the target of a modifying statement", name.name);
        PgError::new(code::FEATURE_NOT_SUPPORTED, message)
    }

    /// Looks up a target column by name. Fails if it does not exist or is a system column.
    pub(crate) fn resolve_target_column(
        &self,
        relation: &Relation,
        column: &ast::Ident,
    ) -> PgResult<TargetColumn> {
        if let Some(index) = relation.desc.position(&column.name) {
            let (attno, name) = ((index + 1) as i16, column.name.clone());
            return Ok(TargetColumn { attno, name, position: column.pos, path: AssignmentPath::default() });
        }
        let (code, message) = if crate::names::scope::system_attno(&column.name).is_some() {
            (code::FEATURE_NOT_SUPPORTED, format!("cannot assign to system column \"{}\"", column.name))
        } else {
            let message =
                format!("column \"{}\" of relation \"{}\" does not exist", column.name, relation.name);
            (code::UNDEFINED_COLUMN, message)
        };
        Err(PgError::new(code, message).at(Some(column.pos)))
    }

    /// Casts a value to its column's type; DEFAULT takes the column's type
    /// (`transformAssignedExpr`).
    pub(crate) fn coerce_assigned_value(
        &mut self,
        value: Expr,
        relation: &Relation,
        column: &TargetColumn,
        position: usize,
    ) -> PgResult<Expr> {
        let attribute = relation.desc.attrs[column.attno as usize - 1].clone();
        if let Expr::SetToDefault(_) = value {
            return match column.path.is_empty() {
                true => Ok(Expr::SetToDefault(column_type(&attribute))),
                false => Err(column.path.default_not_allowed_error(column.position)),
            };
        }
        let source = value.ty().type_oid;
        let target_type = column.path.target_type().unwrap_or_else(|| column_type(&attribute));
        let (target, typmod) = (target_type.type_oid, target_type.typmod);
        match self.coerce_to_target(
            value,
            target,
            typmod,
            CoercionContext::Assignment,
            false,
            Some(position),
        )? {
            Some(value) => Ok(value),
            None if column.path.is_empty() => {
                Err(self.type_mismatch_error(&attribute, "expression", source)?.at(Some(position)))
            }
            None => Err(self.part_mismatch_error(&column.path, source)?.at(Some(column.position))),
        }
    }

    fn type_mismatch_error(&self, attribute: &Attribute, what: &str, source: Oid) -> PgResult<PgError> {
        let message = format!(
            "column \"{}\" is of type {} but {what} is of type {}",
            attribute.name,
            self.type_name(attribute.type_oid)?,
            self.type_name(source)?
        );
        Ok(PgError::new(code::DATATYPE_MISMATCH, message)
            .hint("You will need to rewrite or cast the expression.")
            .routine("transformAssignedExpr"))
    }

    /// The default value of a column, or `None` if it is NULL (`build_column_default`).
    pub(crate) fn column_default(&mut self, relation: &Relation, attno: i16) -> PgResult<Option<Expr>> {
        let attribute = relation.desc.attrs[attno as usize - 1].clone();
        if attribute.identity != 0 {
            return self.make_identity_nextval(relation, attno, &attribute).map(Some);
        }
        if attribute.generated != 0 {
            return Ok(None);
        }
        let Some(default) = relation.column_default(attno) else {
            return self.type_default(&attribute);
        };
        let raw = redoubt_sql::parse_expression(&default.expression)?;
        let path = [crate::relations::view::PG_CATALOG_NAMESPACE, relation.namespace];
        let mut analyzer = self.analyzer_for_stored_text(&path);
        analyzer
            .transform_default_expr(&raw, &attribute)
            .map(Some)
            .map_err(crate::relations::view::without_position)
    }

    /// Returns the default of a column that has no DEFAULT clause, from the column's type. This is the default of the
    /// domain or base type, or else a NULL that is checked against the domain's constraints.
    pub(crate) fn type_default(&mut self, attribute: &Attribute) -> PgResult<Option<Expr>> {
        let info = self.type_info(attribute.type_oid)?;
        if info.representation_type != 0 {
            let text = self.catalog.require_type(attribute.type_oid)?.typdefault.clone();
            let literal = |text| make_const(Datum::Text(text), types::UNKNOWN);
            return text.map(|text| self.cast_default(literal(text), attribute, 0)).transpose();
        }
        if info.typtype != 'd' {
            return Ok(None);
        }
        let domain = self.catalog.require_type(attribute.type_oid)?;
        let Some(text) = domain.row.typdefaultbin.clone() else {
            let ty = self.default_column_type(self.catalog.base_type(attribute.type_oid, -1)?.0)?;
            let null = Expr::Const { value: Datum::Null, ty };
            let implicit = CoercionContext::Implicit;
            return self.coerce_to_domain(null, attribute.type_oid, implicit, false, None).map(Some);
        };
        let raw = redoubt_sql::parse_expression(&text)?;
        let path = [crate::relations::view::PG_CATALOG_NAMESPACE];
        let mut analyzer = self.analyzer_for_stored_text(&path);
        analyzer
            .transform_default_expr(&raw, attribute)
            .map(Some)
            .map_err(crate::relations::view::without_position)
    }

    /// Analyzes a default expression and casts it to its column's type (`cookDefault`).
    pub(crate) fn transform_default_expr(
        &mut self,
        raw: &ast::Expr,
        attribute: &Attribute,
    ) -> PgResult<Expr> {
        let value =
            self.in_new_level(|analyzer| analyzer.transform_expr(raw, ParseExprKind::ColumnDefault))?;
        self.cast_default(value, attribute, raw.location())
    }

    /// Casts a default or generation expression to its column's type.
    pub(crate) fn cast_default(
        &mut self,
        value: Expr,
        attribute: &Attribute,
        position: usize,
    ) -> PgResult<Expr> {
        let source = value.ty().type_oid;
        let (target, typmod) = (attribute.type_oid, attribute.typmod);
        match self.coerce_to_target(
            value,
            target,
            typmod,
            CoercionContext::Assignment,
            false,
            Some(position),
        )? {
            Some(value) => Ok(value),
            None => Err(self.type_mismatch_error(attribute, "default expression", source)?),
        }
    }

    /// Builds the call that returns the next value of an identity column's sequence. It is `nextval` with an internal
    /// second argument, which cannot be written in SQL. That argument marks the sequence as belonging to the column, so
    /// that inserting needs no privilege on the sequence.
    fn make_identity_nextval(
        &mut self,
        relation: &Relation,
        attno: i16,
        attribute: &Attribute,
    ) -> PgResult<Expr> {
        let key = [Datum::Oid(PG_CLASS_OID), Datum::Oid(relation.oid), Datum::Int4(i32::from(attno))];
        let dependents: Vec<PgDepend> =
            self.catalog.probe_with_relation_dependency(relation.oid, index_oids::DEPEND_REFERENCE, &key)?;
        let sequence = dependents.iter().find(|row| row.classid == PG_CLASS_OID && row.deptype == 'i');
        let Some(sequence) = sequence else {
            // A partition uses its parent table's sequence.
            if let Some(parent) = relation.parents.first()
                && let Some(parent) = self.catalog.relation_by_oid(*parent)?
                && let Some(at) = parent.desc.position(&attribute.name)
            {
                return self.make_identity_nextval(&parent, at as i16 + 1, attribute);
            }
            return Err(PgError::internal("no owned sequence found"));
        };
        let proc = self.require_proc(NEXTVAL_OID)?;
        let call = Call {
            arg_types: vec![types::REGCLASS, types::BOOL],
            ty: self.default_column_type(types::INT8)?,
            ..self.make_call(
                &proc,
                vec![
                    make_const(Datum::Oid(sequence.objid), types::REGCLASS),
                    make_const(Datum::Bool(true), types::BOOL),
                ],
            )
        };
        self.cast_default(Expr::Call(Box::new(call)), attribute, 0)
    }

    /// Builds a NULL constant of the column's type.
    pub(crate) fn null_for_column(attribute: &Attribute) -> Expr {
        Expr::Const { value: Datum::Null, ty: column_type(attribute) }
    }

    /// Creates an analyzer for SQL text stored in the catalogs. None of the current statement's names are visible to
    /// it.
    pub(crate) fn analyzer_for_stored_text<'b>(&'b self, search_path: &'b [Oid]) -> Analyzer<'b> {
        Analyzer {
            catalog: self.catalog,
            env: self.env,
            search_path,
            params: crate::expressions::params::Params::default(),
            levels: Vec::new(),
            expanding_views: self.expanding_views.clone(),
            allows_view_cycles: self.allows_view_cycles,
            depth: self.depth,
            next_level_use: Default::default(),
            old_and_new_field_types: None,
            execution_error: None,
            past: Default::default(),
        }
    }
}

/// A column's type, type modifier and collation.
pub(crate) fn column_type(attribute: &Attribute) -> crate::query::ColumnType {
    crate::query::ColumnType {
        type_oid: attribute.type_oid,
        typmod: attribute.typmod,
        collation: attribute.collation,
    }
}

/// Builds a target-list entry that assigns `expr` to the column.
pub(crate) fn make_assignment_entry(column: &TargetColumn, expr: Expr) -> TargetEntry {
    TargetEntry { expr, name: column.name.clone(), junk: false, target_attno: column.attno, origin: (0, 0) }
}
