//! CREATE VIEW (PostgreSQL's src/backend/commands/view.c). A view's query is stored as the canonical text of its
//! analyzed tree, with every name qualified, and is read back whenever the view is used.

use crate::ddl::relation_creation_target;
use crate::ddl::roles::owner::check_object_owner;
use redoubt_analyze::query::{Query, TargetEntry};
use redoubt_analyze::{AnalyzeContext, analyze_to_resolve_names, query_references};
use redoubt_catalog::ddl::{Ddl, NewColumn, NewRelation, ObjectAddress, class};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::collation;
use redoubt_functions::{Oid, parse_bool, types};
use redoubt_sql::tree::{CheckOption, CreateView, DefElem, DmlStatement, Persistence, StatementKind};
use redoubt_statement::env::RelationLocking;
use redoubt_statement::scope::{StatementScope, analyze_context};
use redoubt_statement::stored_text::view_query_to_stored;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// Implements CREATE VIEW.
pub fn create_view(tx: Transaction<'_>, create: &CreateView) -> PgResult<()> {
    if create.persistence == Persistence::Unlogged {
        let message = "views cannot be unlogged because they do not have storage";
        return Err(PgError::new(code::SYNTAX_ERROR, message));
    }
    if create.query.has_into() {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "views must not contain SELECT INTO"));
    }
    tx.ensure_transaction()?;
    let raw = if create.recursive { recursive_query(create)? } else { create.query.clone() };
    let select = DmlStatement::Select(raw);
    let (scope, query) =
        analyze_definition(tx, |context| analyze_to_resolve_names(&select, context), query_references)?;
    let columns = view_columns(&scope, create, &query)?;
    let options = view_options(&create.options, create.check_option)?;
    if options.iter().any(|option| option.starts_with("check_option="))
        && let Some(reason) = redoubt_analyze::not_updatable_reason(&query)
    {
        let message = "WITH CHECK OPTION is supported only on automatically updatable views";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).hint(reason));
    }
    let options = (!options.is_empty()).then_some(options);
    let references = query_references(&query);
    scope.check_referenced_types(&references)?;
    let mut persistence = create.persistence;
    if persistence != Persistence::Temporary && references_temporary_relation(&scope, &references)? {
        tx.send_notice(
            code::SUCCESSFUL_COMPLETION,
            format!("view \"{}\" will be a temporary view", create.name.last_part().name),
        );
        persistence = Persistence::Temporary;
    }
    let place = relation_creation_target(&scope, &create.name, persistence)?;
    let existing = match create.or_replace {
        true => {
            let find = || Ok(Vec::from_iter(scope.catalog().relation_oid(place.namespace, &place.name)?));
            scope
                .lock_relations_until_list_stable(LockMode::AccessExclusive, find)?
                .pop()
                .map(|oid| scope.relation(oid))
                .transpose()?
        }
        false => None,
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let view = match existing {
        Some(view) => {
            replace_view(&scope, &view, &columns, options)?;
            view.oid
        }
        None => {
            let owner = tx.session_info.user_oid();
            let mut relation = NewRelation::new(RelKind::View, place.namespace, &*place.name, owner);
            relation.columns = columns.clone();
            relation.persistence = place.persistence;
            relation.options = options;
            scope.check_type_usage(relation.columns.iter().map(|column| column.type_oid))?;
            ddl.create_relation(&relation)?
        }
    };
    let names: Vec<Arc<str>> = columns.iter().map(|column| column.name.clone()).collect();
    let text = view_query_to_stored(&scope, &query, &names)?;
    ddl.set_view_query(view, &text, &references)
}

/// Analyzes a new definition and locks the relations that it references, which must not be renamed or dropped before
/// its dependencies are recorded. Also returns a scope that was taken after the locks.
pub(crate) fn analyze_definition<'s, T>(
    tx: Transaction<'s>,
    analyze: impl Fn(AnalyzeContext<'_>) -> PgResult<T>,
    references: impl Fn(&T) -> Vec<ObjectAddress>,
) -> PgResult<(StatementScope<'s>, T)> {
    loop {
        let scope = StatementScope::current(tx)?;
        let analyzed = analyze(analyze_context(&scope, &scope.locking_env(RelationLocking::Named)));
        let renewed = StatementScope::current(tx)?;
        if renewed.search_path != scope.search_path {
            continue;
        }
        let definition = analyzed?;
        // Analysis does not lock a relation that a constant names, as in `nextval('s')`.
        if !lock_referenced_relations(&scope, &references(&definition))? {
            return Ok((renewed, definition));
        }
    }
}

/// Locks the relations that a query references, and returns whether any lock was newly acquired.
fn lock_referenced_relations(scope: &StatementScope<'_>, references: &[ObjectAddress]) -> PgResult<bool> {
    let mut any_new = false;
    for object in references.iter().filter(|object| object.class == class::RELATION && object.sub_id == 0) {
        any_new |= scope.tx.lock_relation(scope, object.object, LockMode::AccessShare)?;
    }
    // The definition will also depend on these fields of row types.
    for field in references.iter().filter(|object| object.class == class::TYPE && object.sub_id > 0) {
        let Some(info) = scope.catalog().type_info(field.object)? else { return Ok(true) };
        any_new |= info.relation_oid != 0 && scope.wait_for_row_type_changes(&[info.relation_oid])?;
    }
    Ok(any_new)
}

/// Whether a query references a temporary relation.
pub(crate) fn references_temporary_relation(
    scope: &StatementScope<'_>,
    references: &[ObjectAddress],
) -> PgResult<bool> {
    for object in references.iter().filter(|object| object.class == class::RELATION) {
        let relation = scope.catalog().relation_by_oid(object.object)?;
        if relation.is_some_and(|relation| relation.persistence.is_temporary()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Implements OR REPLACE. The existing columns must be unchanged; new ones may be appended.
fn replace_view(
    scope: &StatementScope<'_>,
    view: &Relation,
    columns: &[NewColumn],
    options: Option<Vec<Arc<str>>>,
) -> PgResult<()> {
    if view.kind != RelKind::View {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{}\" is not a view", view.name)));
    }
    check_object_owner(scope, ObjectAddress::relation(view.oid), false)?;
    Ddl::new(scope.store(), &scope.search_path).check_may_replace(ObjectAddress::relation(view.oid))?;
    let fixed = |message: String| PgError::new(code::INVALID_TABLE_DEFINITION, message);
    if columns.len() < view.attributes.len() {
        return Err(fixed("cannot drop columns from view".into()));
    }
    for (old, new) in view.attributes.iter().zip(columns) {
        if *old.attname != *new.name {
            let (old, new) = (&old.attname, &new.name);
            let message = format!("cannot change name of view column \"{old}\" to \"{new}\"");
            return Err(fixed(message)
                .hint("Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead."));
        }
        if (old.atttypid, old.atttypmod) != (new.type_oid, new.typmod) {
            let shown =
                |type_oid, typmod| scope.catalog().format_type(type_oid, Some(typmod), &scope.search_path);
            return Err(fixed(format!(
                "cannot change data type of view column \"{}\" from {} to {}",
                old.attname,
                shown(old.atttypid, old.atttypmod)?,
                shown(new.type_oid, new.typmod)?
            )));
        }
        // The first release gave a cast from `name` the default collation instead of C, so allow that change.
        if old.attcollation != new.collation
            && (old.attcollation, new.collation) != (collation::DEFAULT_OID, collation::C_OID)
        {
            let name = |oid| -> PgResult<String> {
                let row = scope.catalog().collation_by_oid(oid)?;
                Ok(row.map_or_else(String::new, |row| row.collname.to_string()))
            };
            return Err(fixed(format!(
                "cannot change collation of view column \"{}\" from \"{}\" to \"{}\"",
                old.attname,
                name(old.attcollation)?,
                name(new.collation)?
            )));
        }
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for column in &columns[view.attributes.len()..] {
        scope.check_type_usage([column.type_oid])?;
        crate::ddl::columns::reshape::with_row_type_update(scope.tx, &[view.oid], || {
            ddl.add_column(view.oid, column)
        })?;
    }
    ddl.change_relation(view.oid, |class| class.reloptions = options)
}

/// Expands `CREATE RECURSIVE VIEW v (a, b) AS q` to the query `WITH RECURSIVE v (a, b) AS (q) SELECT a, b FROM v`.
fn recursive_query(create: &CreateView) -> PgResult<Box<redoubt_sql::tree::Query>> {
    let name = quote_identifier(create.name.last_part().as_str());
    let columns: Vec<String> =
        create.columns.iter().map(|column| quote_identifier(column.as_str())).collect();
    let columns = columns.join(", ");
    let text = format!("WITH RECURSIVE {name} ({columns}) AS (SELECT 1) SELECT {columns} FROM {name}");
    let mut statements = redoubt_sql::parse(&text)?;
    let lost = || PgError::internal("a recursive view's query has another shape");
    let StatementKind::Query(mut query) = statements.pop().ok_or_else(lost)?.kind else {
        return Err(lost());
    };
    let cte = query.with.as_mut().and_then(|with| with.ctes.first_mut()).ok_or_else(lost)?;
    cte.query = DmlStatement::Select(create.query.clone());
    Ok(query)
}

/// Returns the view's columns. Their names come from the statement's column list and, for columns beyond that list,
/// from the query.
fn view_columns(scope: &StatementScope<'_>, create: &CreateView, query: &Query) -> PgResult<Vec<NewColumn>> {
    let shown: Vec<&TargetEntry> = query.target_list.iter().filter(|entry| !entry.junk).collect();
    if create.columns.len() > shown.len() {
        let message = "CREATE VIEW specifies more column names than columns";
        return Err(PgError::new(code::SYNTAX_ERROR, message));
    }
    let mut columns = Vec::with_capacity(shown.len());
    for (at, entry) in shown.iter().enumerate() {
        let name: Arc<str> = match create.columns.get(at) {
            Some(name) => name.name.clone(),
            None => entry.name.clone(),
        };
        let ty = entry.expr.ty();
        let type_oid: Oid = if ty.type_oid == types::UNKNOWN { types::TEXT } else { ty.type_oid };
        let collatable = scope.catalog().require_type_info(type_oid)?.collation != 0;
        if collatable && matches!(ty.collation, 0 | collation::INDETERMINATE_COLLATION_OID) {
            let message = format!("could not determine which collation to use for view column \"{name}\"");
            return Err(PgError::new(code::INDETERMINATE_COLLATION, message)
                .hint("Use the COLLATE clause to set the collation explicitly."));
        }
        columns.push(NewColumn::new(name, type_oid, ty.typmod, ty.collation));
    }
    Ok(columns)
}

/// Validates a view's options and returns its `reloptions`.
pub(crate) fn view_options(options: &[DefElem], check: Option<CheckOption>) -> PgResult<Vec<Arc<str>>> {
    let invalid = |message: String| PgError::new(code::INVALID_PARAMETER_VALUE, message);
    let mut texts: Vec<Arc<str>> = Vec::new();
    for option in options {
        let name = option.name.as_str();
        if let Some(space) = &option.namespace {
            let message = format!("unrecognized parameter namespace \"{}\"", space.name);
            return Err(invalid(message));
        }
        let value = option.value_text().unwrap_or_else(|| "true".into());
        match name {
            "security_barrier" | "security_invoker" if parse_bool(&value).is_none() => {
                let message = format!("invalid value for boolean option \"{name}\": {value}");
                return Err(invalid(message));
            }
            "security_barrier" | "security_invoker" => {}
            "check_option" if !matches!(value.to_lowercase().as_str(), "local" | "cascaded") => {
                let message = format!("invalid value for enum option \"check_option\": {value}");
                return Err(invalid(message).detail("Valid values are \"local\" and \"cascaded\"."));
            }
            "check_option" => {}
            _ => return Err(invalid(format!("unrecognized parameter \"{name}\""))),
        }
        if texts.iter().any(|text| text.split('=').next() == Some(name)) {
            return Err(invalid(format!("parameter \"{name}\" specified more than once")));
        }
        texts.push(format!("{name}={value}").into());
    }
    if let Some(check) = check {
        if texts.iter().any(|text| text.starts_with("check_option=")) {
            return Err(invalid("parameter \"check_option\" specified more than once".into()));
        }
        texts.push(match check {
            CheckOption::Local => "check_option=local".into(),
            CheckOption::Cascaded => "check_option=cascaded".into(),
        });
    }
    Ok(texts)
}
