//! CREATE and ALTER STATISTICS.

use crate::ddl::columns::recreate::{find_comment, synthetic_name};
use crate::ddl::objects::lookup::{check_owner, lock_existing_relation};
use crate::ddl::objects::named_object::{check_name_available, skip_with_notice};
use redoubt_analyze::query::Expr;
use redoubt_analyze::{
    ParseExprKind, analyze_expression, expr_references, policy_references, visit, without_position,
};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::PgStatisticExt;
use redoubt_catalog::{BTREE, RelKind, join_expressions, split_expressions};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{self as ast, CreateStatistics, Ident, ObjectName, ObjectRef, ObjectType};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    expression_table_info, expression_to_stored, parse_expression_for_copy, read_expression,
    stored_expression_to_sql, with_analyze_context,
};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

const MAX_STATISTICS_KEYS: usize = 8;
const KIND_NAMES_AND_CODES: [(&str, char); 3] = [("ndistinct", 'd'), ("dependencies", 'f'), ("mcv", 'm')];

pub(crate) fn create_statistics(tx: Transaction<'_>, create: &CreateStatistics) -> PgResult<Option<Oid>> {
    let table = lock_existing_relation(tx, &create.table, LockMode::ShareUpdateExclusive)?;
    let scope = StatementScope::current(tx)?;
    if !matches!(
        table.kind,
        RelKind::Table | RelKind::MatView | RelKind::ForeignTable | RelKind::PartitionedTable
    ) {
        let message = format!("cannot define statistics for relation \"{}\"", table.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(table.kind.unsupported_detail()));
    }
    check_owner(&scope, &table)?;
    let name = match &create.name {
        Some(name) => name.clone(),
        None => choose_name(&scope, &table, &create.keys)?,
    };
    let namespace = crate::ddl::creation_target(&scope, &name, ast::Persistence::Permanent)?.namespace;
    if !check_name_available(
        &scope,
        class::STATISTIC_EXT,
        Some(namespace),
        name.last_part(),
        create.if_not_exists,
    )? {
        return Ok(None);
    }
    if create.keys.len() > MAX_STATISTICS_KEYS {
        return Err(PgError::new(
            code::TOO_MANY_COLUMNS,
            format!("cannot have more than {MAX_STATISTICS_KEYS} columns in statistics"),
        ));
    }
    let (mut stxkeys, mut texts, mut goes_with) = (Vec::new(), Vec::new(), Vec::new());
    for raw in &create.keys {
        let key = analyze_key(&scope, &table, raw, create.keys.len() > 1)?;
        scope.check_expression_type_usage(raw, &key)?;
        goes_with.extend(policy_references(&key, table.oid));
        match key {
            Expr::Var(var) => push_unique(&mut stxkeys, var.attno, "column name")?,
            _ => push_unique(&mut texts, expression_to_stored(&scope, &key)?, "expression")?,
        }
    }
    stxkeys.sort_unstable();
    goes_with.extend(stxkeys.is_empty().then_some(ObjectAddress::relation(table.oid)));
    let (goes_with, needs): (Vec<_>, Vec<_>) =
        goes_with.into_iter().partition(|part| part.object == table.oid);
    let (ddl, owner) = (Ddl::new(scope.store(), &scope.search_path), tx.session_info.user_oid());
    let row = PgStatisticExt {
        oid: ddl.allocate_oid()?,
        stxrelid: table.oid,
        stxname: name.last_part().name.clone(),
        stxnamespace: namespace,
        stxowner: owner,
        stxstattarget: -1,
        stxkeys,
        stxkind: parse_kinds(create, !texts.is_empty())?,
        stxexprs: (!texts.is_empty()).then(|| join_expressions(&texts).into()),
    };
    ddl.create_object(
        &row,
        row.oid,
        &ObjectDependencies { namespace, owner, normal: &needs, automatic: &goes_with, internal_owner: None },
    )?;
    Ok(Some(row.oid))
}

/// Chooses an unused name in the table's schema, derived from the names of the table and the key columns.
fn choose_name(scope: &StatementScope<'_>, table: &Relation, keys: &[ast::Expr]) -> PgResult<ObjectName> {
    let words = Vec::from_iter(keys.iter().map(|key| match key {
        ast::Expr::Column(column) if column.parts.len() == 1 => column.parts[0].as_str(),
        _ => "expr",
    }));
    let catalog = scope.catalog();
    let name = catalog.choose_name(&table.name, Some(&words.join("_")), "stat", |name| {
        Ok(catalog.find_object_by_name(class::STATISTIC_EXT, Some(table.namespace), &[], name)?.0.is_none())
    })?;
    Ok(synthetic_name(&super::row_check::schema_name(scope.tx, table)?, &name))
}

pub(crate) fn set_statistics_target(
    tx: Transaction<'_>,
    name: &ObjectName,
    if_exists: bool,
    target: i32,
) -> PgResult<()> {
    let target = super::alter_settings::validate_statistics_target(tx, target)?;
    let found = crate::ddl::text_search::lock_owned_object(
        tx,
        ObjectType::Statistics,
        &ObjectRef::from_name(name.clone()),
    );
    let changed = found.and_then(|(scope, address)| {
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.update_by_oid::<PgStatisticExt>(index::STATISTIC_EXT_OID, address.object, |row| {
            row.stxstattarget = target
        })
    });
    skip_with_notice(tx, if_exists, changed)
}

/// Copies a table's statistics objects, for `LIKE ... INCLUDING STATISTICS`.
pub(crate) fn copy_statistics_objects(
    tx: Transaction<'_>,
    source: &Relation,
    table: &Relation,
    with_comments: bool,
) -> PgResult<()> {
    let (scope, schema) = (StatementScope::current(tx)?, super::row_check::schema_name(tx, table)?);
    for row in table_statistics_objects(&scope, source.oid)? {
        let words: Vec<&str> =
            row.stxkeys.iter().map(|attnum| &*source.desc.attrs[*attnum as usize - 1].name).collect();
        let mut texts: Vec<Arc<str>> =
            words.iter().map(|name| redoubt_catalog::names::quote_identifier(name).into()).collect();
        texts.extend(split_expressions(row.stxexprs.as_deref().unwrap_or_default()));
        let kinds = KIND_NAMES_AND_CODES.iter().filter(|(_, letter)| row.stxkind.contains(letter));
        let copy = CreateStatistics {
            name: None,
            if_not_exists: false,
            kinds: kinds.map(|(word, _)| Ident { name: (*word).into(), pos: 0 }).collect(),
            keys: texts
                .iter()
                .map(|text| parse_expression_for_copy(text, source.oid))
                .collect::<PgResult<_>>()?,
            table: synthetic_name(&schema, &table.name),
        };
        if let Some(oid) = create_statistics(tx, &copy)?.filter(|_| with_comments) {
            let [old, new] = [row.oid, oid].map(|oid| ObjectAddress::new(class::STATISTIC_EXT, oid));
            Ddl::new(scope.store(), &scope.search_path)
                .set_comment(new, find_comment(&scope, old)?.as_deref())?;
        }
    }
    Ok(())
}

/// Reanalyzes the statistics expressions that reference these columns, after the columns' types have changed.
pub(crate) fn retype_expressions(tx: Transaction<'_>, table: Oid, columns: &[i16]) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let (ddl, table) = (Ddl::new(scope.store(), &scope.search_path), scope.relation(table)?);
    for row in table_statistics_objects(&scope, table.oid)? {
        let Some(mut texts) = row.stxexprs.as_deref().map(split_expressions) else { continue };
        for text in &mut texts {
            let read = expr_references(&read_expression(&scope, text, &table)?).columns;
            if read.iter().any(|attnum| columns.contains(attnum)) {
                let expr = read_expression(&scope, &stored_expression_to_sql(&scope, text, &table)?, &table)
                    .map_err(without_position)?;
                *text = expression_to_stored(&scope, &expr)?;
                let address = ObjectAddress::new(class::STATISTIC_EXT, row.oid);
                crate::ddl::upgrades::bind_texts::record_missing_dependencies(
                    &ddl,
                    address,
                    expr_references(&expr).objects,
                )?;
            }
        }
        ddl.update_by_oid::<PgStatisticExt>(index::STATISTIC_EXT_OID, row.oid, |row| {
            row.stxexprs = Some(join_expressions(&texts).into())
        })?;
    }
    Ok(())
}

pub(crate) fn table_statistics_objects(
    scope: &StatementScope<'_>,
    table: Oid,
) -> PgResult<Vec<PgStatisticExt>> {
    scope.catalog().probe(index::STATISTIC_EXT_RELID, &[Datum::Oid(table)])
}

fn analyze_key(
    scope: &StatementScope<'_>,
    table: &Relation,
    raw: &ast::Expr,
    is_sorted: bool,
) -> PgResult<Expr> {
    if let ast::Expr::Column(column) = raw
        && let [name] = column.parts.as_slice()
        && redoubt_catalog::ddl::system_column(name.as_str()).is_none()
    {
        crate::ddl::indexes::index_columns::column_number(table, name.as_str())?;
    }
    let key = with_analyze_context(scope, |context| {
        analyze_expression(raw, ParseExprKind::IndexExpression, Some(&expression_table_info(table)), context)
    })?;
    if visit::any_node(&key, &mut |node, _| matches!(node, Expr::Var(var) if var.attno <= 0)) {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "statistics creation on system columns is not supported",
        ));
    }
    if crate::ddl::columns::generated::has_virtual_column(
        table,
        &redoubt_analyze::expr_references(&key).columns,
    ) {
        let message = "statistics creation on virtual generated columns is not supported";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if !is_sorted || scope.catalog().default_opclass(BTREE, key.ty().type_oid)?.is_some() {
        return Ok(key);
    }
    let what = match &key {
        Expr::Var(var) => {
            format!("column \"{}\" cannot be used in", table.desc.attrs[var.attno as usize - 1].name)
        }
        _ => "expression cannot be used in multivariate".into(),
    };
    let shown = scope.catalog().format_type(key.ty().type_oid, None, &scope.search_path)?;
    let message = format!("{what} statistics because its type {shown} has no default btree operator class");
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}

fn parse_kinds(create: &CreateStatistics, has_expressions: bool) -> PgResult<Vec<char>> {
    if let Some(unknown) =
        create.kinds.iter().find(|kind| KIND_NAMES_AND_CODES.iter().all(|(word, _)| *word != kind.as_str()))
    {
        return Err(PgError::new(
            code::SYNTAX_ERROR,
            format!("unrecognized statistics kind \"{}\"", unknown.name),
        ));
    }
    let is_single = create.keys.len() == 1;
    if is_single && !has_expressions {
        return Err(PgError::new(
            code::INVALID_OBJECT_DEFINITION,
            "extended statistics require at least 2 columns",
        ));
    }
    if is_single && !create.kinds.is_empty() {
        let message =
            "when building statistics on a single expression, statistics kinds may not be specified";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let is_wanted = |word| create.kinds.is_empty() || create.kinds.iter().any(|kind| kind.as_str() == word);
    let chosen = KIND_NAMES_AND_CODES
        .iter()
        .filter(|(word, _)| !is_single && is_wanted(*word))
        .map(|(_, letter)| *letter);
    Ok(chosen.chain(has_expressions.then_some('e')).collect())
}

fn push_unique<T: PartialEq>(keys: &mut Vec<T>, key: T, what: &str) -> PgResult<()> {
    if keys.contains(&key) {
        return Err(PgError::new(
            code::DUPLICATE_COLUMN,
            format!("duplicate {what} in statistics definition"),
        ));
    }
    keys.push(key);
    Ok(())
}
