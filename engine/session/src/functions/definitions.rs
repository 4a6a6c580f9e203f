//! Functions that return the definitions of objects as SQL: `pg_get_expr` and the `pg_get_*def` family.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use redoubt_analyze::query::{ColumnType, Expr};
use redoubt_analyze::{DeparseContext, ExpressionTableInfo, deparse_expr};
use redoubt_catalog::ddl::ObjectAddress;
use redoubt_catalog::names::{quote_identifier, quote_qualified};
use redoubt_catalog::rows::{PgDepend, PgPartitionedTable, PgRewrite, PgStatisticExt, PgTrigger};
use redoubt_catalog::{IndexColumn, RelKind, Relation, index_oids, split_expressions};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, CallContext, Datum, Oid, RegKind, Rows, types};
use redoubt_plan::CatalogReader;
use redoubt_statement::env::StatementEnv;
use std::fmt::Write;
use std::sync::Arc;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_get_expr": pg_get_expr;
    "pg_get_expr_ext": pg_get_expr;
    "pg_get_indexdef": pg_get_indexdef;
    "pg_get_indexdef_ext": pg_get_indexdef;
    "pg_get_constraintdef": pg_get_constraintdef;
    "pg_get_constraintdef_ext": pg_get_constraintdef;
    "pg_get_viewdef": viewdef_by_oid;
    "pg_get_viewdef_ext": viewdef_by_oid;
    "pg_get_viewdef_wrap": viewdef_by_oid;
    "pg_get_viewdef_name": viewdef_by_name;
    "pg_get_viewdef_name_ext": viewdef_by_name;
    "pg_get_ruledef": pg_get_ruledef;
    "pg_get_ruledef_ext": pg_get_ruledef;
    "pg_get_triggerdef": pg_get_triggerdef;
    "pg_get_triggerdef_ext": pg_get_triggerdef;
    "pg_get_partkeydef": pg_get_partkeydef;
    "pg_get_partition_constraintdef": partition_constraintdef;
    "pg_get_statisticsobjdef": pg_get_statisticsobjdef;
    "pg_get_statisticsobjdef_columns": statisticsobjdef_columns;
    "pg_get_statisticsobjdef_expressions": statisticsobjdef_expressions;
    "pg_get_serial_sequence": serial_sequence;
    "pg_describe_object": pg_describe_object;
    "pg_relation_is_publishable": is_publishable;
    "pg_column_is_updatable": is_updatable_column;
    "pg_relation_is_updatable": updatable_events;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_options_to_table": pg_options_to_table;

};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

/// Returns a deparse context that schema-qualifies the names that are not visible in the search path.
fn deparse_context<'a>(env: &'a StatementEnv<'_>, pretty: bool) -> DeparseContext<'a> {
    DeparseContext { catalog: env.catalog, env, search_path: env.search_path, pretty }
}

/// Returns the optional `pretty` argument at index `at`, or false if it is absent.
fn pretty_argument(args: &[Datum], at: usize) -> bool {
    matches!(args.get(at), Some(Datum::Bool(true)))
}

fn pg_get_expr(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = args[1].as_oid()?;
    let table = match oid {
        0 => None,
        oid => match env.catalog.relation_by_oid(oid)? {
            Some(table) => Some(table),
            None => return Ok(Datum::Null),
        },
    };
    let text = args[0].as_str()?;
    // A rule without a condition.
    if text == "<>" {
        return Ok(Datum::text(""));
    }
    // Up to format 3, a partition bound is stored in its display form.
    if text == "DEFAULT" || text.starts_with("FOR VALUES ") {
        return Ok(Datum::text(text));
    }
    let printer = deparse_context(env, pretty_argument(args, 2));
    // The argument defaults of a built-in function are also stored in display form, as one list.
    let is_expression = |text: &str| {
        redoubt_error::propagate_transient_error(redoubt_sql::parse_expression(text))
            .map(|parsed| parsed.is_ok())
    };
    if !is_expression(text)? && is_expression(&format!("ROW({text})"))? {
        return Ok(Datum::text(text));
    }
    let parts: PgResult<Vec<String>> = split_expressions(text)
        .iter()
        .map(|text| printer.deparse_stored_expression(text, table.as_deref()))
        .collect();
    Ok(Datum::text(parts?.join(", ")))
}

fn pg_get_indexdef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(index) = env.catalog.index_by_oid(args[0].as_oid()?)? else { return Ok(Datum::Null) };
    let column = args.get(1).map_or(Ok(0), Datum::as_int4)?;
    let printer = deparse_context(env, pretty_argument(args, 2));
    if column == 0 {
        return Ok(Datum::text(printer.index_definition(&index)?));
    }
    let text = match usize::try_from(column) {
        Ok(number) => printer.index_column_definition(&index, number)?,
        Err(_) => None,
    };
    Ok(Datum::text(text.unwrap_or_default()))
}

fn pg_get_constraintdef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match env.catalog.constraint_by_oid(args[0].as_oid()?)? {
        Some(row) => {
            Ok(Datum::text(deparse_context(env, pretty_argument(args, 1)).constraint_definition(&row)?))
        }
        None => Ok(Datum::Null),
    }
}

/// `pg_get_viewdef` by OID. A line width in place of `pretty` also selects pretty printing, but lists are not wrapped
/// to that width.
fn viewdef_by_oid(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let pretty = pretty_argument(args, 1) || matches!(args.get(1), Some(Datum::Int4(_)));
    view_definition(env, args[0].as_oid()?, pretty)
}

fn viewdef_by_name(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args[0].as_str()?;
    let oid = env.catalog.resolve_reg_name(RegKind::Class, name, env.search_path)?;
    let oid = oid.ok_or_else(|| env.catalog.reg_not_found_error(RegKind::Class, name))?;
    view_definition(env, oid, pretty_argument(args, 1))
}

fn view_definition(env: &Env<'_>, oid: Oid, pretty: bool) -> PgResult<Datum> {
    match env
        .catalog
        .relation_by_oid(oid)?
        .filter(|relation| matches!(relation.kind, RelKind::View | RelKind::MatView))
    {
        Some(relation) => Ok(Datum::text(deparse_context(env, pretty).view_definition(&relation)?)),
        None => Ok(Datum::Null),
    }
}

/// `pg_get_ruledef`: returns the CREATE RULE statement of a rule, or NULL if there is no such rule.
fn pg_get_ruledef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let key = [args[0].clone()];
    let Some(row) = env.catalog.probe::<PgRewrite>(index_oids::REWRITE_OID, &key)?.pop() else {
        return Ok(Datum::Null);
    };
    Ok(Datum::text(
        deparse_context(env, pretty_argument(args, 1))
            .rule_definition(&row, &*require_relation(env, row.ev_class)?)?,
    ))
}

fn require_relation(env: &Env<'_>, oid: Oid) -> PgResult<Arc<Relation>> {
    env.catalog
        .relation_by_oid(oid)?
        .ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {oid}")))
}

/// The bit of `pg_trigger.tgtype` for a row-level trigger. The bits are those of PostgreSQL's
/// src/include/catalog/pg_trigger.h.
const TRIGGER_ROW: i16 = 1;
const TRIGGER_BEFORE: i16 = 2;
const TRIGGER_INSERT: i16 = 4;
const TRIGGER_DELETE: i16 = 8;
const TRIGGER_UPDATE: i16 = 16;
const TRIGGER_TRUNCATE: i16 = 32;
const TRIGGER_INSTEAD: i16 = 64;

fn pg_get_triggerdef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let key = [args[0].clone()];
    let Some(row) = env.catalog.probe::<PgTrigger>(index_oids::TRIGGER_OID, &key)?.pop() else {
        return Ok(Datum::Null);
    };
    let table = require_relation(env, row.tgrelid)?;
    let is_constraint = row.tgconstraint != 0;
    let timing = match row.tgtype & (TRIGGER_BEFORE | TRIGGER_INSTEAD) {
        TRIGGER_BEFORE => "BEFORE",
        TRIGGER_INSTEAD => "INSTEAD OF",
        _ => "AFTER",
    };
    let mut out = format!(
        "CREATE {}TRIGGER {} {timing}",
        if is_constraint { "CONSTRAINT " } else { "" },
        quote_identifier(&row.tgname)
    );
    let mut events = Vec::new();
    for (bit, word) in [
        (TRIGGER_INSERT, "INSERT"),
        (TRIGGER_DELETE, "DELETE"),
        (TRIGGER_UPDATE, "UPDATE"),
        (TRIGGER_TRUNCATE, "TRUNCATE"),
    ] {
        if row.tgtype & bit == 0 {
            continue;
        }
        let mut event = word.to_string();
        if bit == TRIGGER_UPDATE && !row.tgattr.is_empty() {
            write!(event, " OF {}", column_names(&table, &row.tgattr)).expect("a String takes all writes");
        }
        events.push(event);
    }
    let pretty = pretty_argument(args, 1);
    let name = |relation: &Relation| match pretty {
        true => env.catalog.relation_name(relation, env.search_path),
        false => env.catalog.quote_in_schema(Some(relation.namespace), &relation.name),
    };
    write!(out, " {} ON {}", events.join(" OR "), name(&table)?).expect("a String takes all writes");
    if is_constraint {
        if row.tgconstrrelid != 0 {
            let other = require_relation(env, row.tgconstrrelid)?;
            write!(out, " FROM {}", env.catalog.relation_name(&other, env.search_path)?)
                .expect("a String takes all writes");
        }
        if !row.tgdeferrable {
            out += " NOT";
        }
        out += " DEFERRABLE INITIALLY ";
        out += if row.tginitdeferred { "DEFERRED" } else { "IMMEDIATE" };
    }
    let transitions = [("OLD", &row.tgoldtable), ("NEW", &row.tgnewtable)];
    if transitions.iter().any(|(_, name)| name.is_some()) {
        out += " REFERENCING";
        for (word, name) in transitions {
            if let Some(name) = name {
                write!(out, " {word} TABLE AS {}", quote_identifier(name))
                    .expect("a String takes all writes");
            }
        }
    }
    out += if row.tgtype & TRIGGER_ROW != 0 { " FOR EACH ROW" } else { " FOR EACH STATEMENT" };
    if let Some(condition) = &row.tgqual {
        let condition = redoubt_statement::triggers::deparse_condition(env, &table, condition, pretty)?;
        write!(out, " WHEN ({condition})").expect("a String takes all writes");
    }
    let function =
        env.catalog.format_reg_name(RegKind::Proc, row.tgfoid, env.search_path)?.unwrap_or_default();
    let function_args: Vec<String> = row
        .tgargs
        .split(|byte| *byte == 0)
        .take(usize::try_from(row.tgnargs).unwrap_or(0))
        .map(|arg| redoubt_functions::quote_literal(&String::from_utf8_lossy(arg)).to_string())
        .collect();
    write!(out, " EXECUTE FUNCTION {function}({})", function_args.join(", "))
        .expect("a String takes all writes");
    Ok(Datum::text(out))
}

fn column_names(table: &Relation, numbers: &[i16]) -> String {
    let name = |number: &i16| {
        let attribute = usize::try_from(*number - 1).ok().and_then(|at| table.desc.attrs.get(at));
        attribute.map_or_else(|| "???".to_string(), |attribute| quote_identifier(&attribute.name))
    };
    numbers.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn pg_get_partkeydef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let key = [args[0].clone()];
    let Some(row) = env.catalog.probe::<PgPartitionedTable>(index_oids::PARTITIONED_PARTRELID, &key)?.pop()
    else {
        return Ok(Datum::Null);
    };
    let table = require_relation(env, row.partrelid)?;
    let strategy = match row.partstrat {
        'h' => "HASH",
        'l' => "LIST",
        _ => "RANGE",
    };
    let stored = row.partexprs.as_deref().map(split_expressions).unwrap_or_default();
    let mut expressions = stored.iter();
    let mut keys = Vec::new();
    for (at, number) in row.partattrs.iter().enumerate() {
        let expression = match *number {
            0 => Some(expressions.next().ok_or_else(|| PgError::internal("too few partexprs"))?.clone()),
            _ => None,
        };
        let column = IndexColumn {
            options: Vec::new(),
            attnum: *number,
            expression,
            type_oid: 0,
            opclass: row.partclass[at],
            opfamily: 0,
            input_type: 0,
            collation: row.partcollation[at],
            descending: false,
            nulls_first: false,
        };
        keys.push(deparse_context(env, false).deparse_partition_column(&table, &column)?);
    }
    Ok(Datum::text(format!("{strategy} ({})", keys.join(", "))))
}

fn partition_constraintdef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let found = env.catalog.relation_by_oid(args[0].as_oid()?)?;
    let Some(relation) = found.filter(|relation| relation.class.relispartition) else {
        return Ok(Datum::Null);
    };
    let facts = CatalogReader { view: env.catalog, env, search_path: env.search_path, host: env.scope };
    let mut parts = Vec::new();
    for condition in facts.partition_conditions(&relation)? {
        match condition {
            Expr::And(conditions) => parts.extend(conditions),
            condition => parts.push(condition),
        }
    }
    let shape = ExpressionTableInfo {
        name: relation.name.clone(),
        relid: relation.oid,
        desc: relation.desc.clone(),
        row_type: relation.class.reltype,
    };
    let mut condition = match parts.len() {
        0 => return Ok(Datum::Null),
        1 => parts.swap_remove(0),
        _ => Expr::And(parts),
    };
    retype_bounds_to_key_type(&mut condition);
    // A whole-row reference in a partition key has the partitioned table's row type.
    redoubt_analyze::visit::rewrite(&mut condition, 0, &mut |node, _| {
        let is_row = matches!(node, Expr::Var(var) if var.attno == 0);
        if is_row {
            *node = Expr::Relabel { arg: Box::new(node.clone()), ty: node.ty(), explicit: true };
        }
        !is_row
    });
    Ok(Datum::text(deparse_expr(&condition, Some(&shape), deparse_context(env, false))?))
}

/// Converts each partition bound to the type of its partition key, for display. The planner gives bounds the type of
/// the operator class instead.
fn retype_bounds_to_key_type(condition: &mut Expr) {
    let call = match condition {
        Expr::And(parts) | Expr::Or(parts) => return parts.iter_mut().for_each(retype_bounds_to_key_type),
        Expr::Not(inner) => return retype_bounds_to_key_type(inner),
        Expr::Call(call) => call,
        Expr::ScalarArrayOp { call, .. } => call,
        _ => return,
    };
    let [key, bound] = &mut call.args[..] else { return };
    let (key, bound) = if matches!(key, Expr::Const { .. }) { (bound, key) } else { (key, bound) };
    let own = match &*key {
        Expr::Relabel { arg, explicit: false, .. } => arg.ty(),
        other => other.ty(),
    };
    if key.ty().collation != bound.ty().collation {
        let ty = ColumnType { collation: bound.ty().collation, ..own };
        *key = Expr::Relabel { arg: Box::new(key.clone()), ty, explicit: true };
    }
    let values = match bound {
        Expr::Array { elements, .. } => &mut elements[..],
        value => std::slice::from_mut(value),
    };
    for value in values {
        if let Expr::Const { ty, .. } = value {
            *ty = ColumnType { collation: ty.collation, ..own };
        }
    }
}

fn statistics_row(env: &Env<'_>, oid: Oid) -> PgResult<Option<PgStatisticExt>> {
    Ok(env.catalog.probe(index_oids::STATISTIC_EXT_OID, &[Datum::Oid(oid)])?.pop())
}

fn statisticsobjdef_columns(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match statistics_row(env, args[0].as_oid()?)? {
        Some(row) => Ok(Datum::text(statistics_column_list(env, &row)?)),
        None => Ok(Datum::Null),
    }
}

fn statistics_column_list(env: &Env<'_>, row: &PgStatisticExt) -> PgResult<String> {
    let table = require_relation(env, row.stxrelid)?;
    let mut parts: Vec<String> =
        row.stxkeys.iter().map(|number| column_names(&table, std::slice::from_ref(number))).collect();
    for text in row.stxexprs.as_deref().map(split_expressions).unwrap_or_default() {
        parts.push(deparse_context(env, true).deparse_key_expression(&text, &table)?);
    }
    Ok(parts.join(", "))
}

fn pg_get_statisticsobjdef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(row) = statistics_row(env, args[0].as_oid()?)? else { return Ok(Datum::Null) };
    let schema = env.catalog.namespace_by_oid(row.stxnamespace)?;
    let name = quote_qualified(schema.as_ref().map(|schema| &*schema.nspname), &row.stxname);
    let kinds: Vec<&str> = [('d', "ndistinct"), ('f', "dependencies"), ('m', "mcv")]
        .iter()
        .filter(|(letter, _)| row.stxkind.contains(letter))
        .map(|(_, word)| *word)
        .collect();
    // Omit the list if it has all kinds, which is the default of CREATE STATISTICS.
    let listed =
        if kinds.len() == 3 || kinds.is_empty() { String::new() } else { format!(" ({})", kinds.join(", ")) };
    let table = require_relation(env, row.stxrelid)?;
    let table = env.catalog.relation_name(&table, env.search_path)?;
    let columns = statistics_column_list(env, &row)?;
    Ok(Datum::text(format!("CREATE STATISTICS {name}{listed} ON {columns} FROM {table}")))
}

/// Returns only the expressions of a statistics object, as an array of texts.
fn statisticsobjdef_expressions(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(row) = statistics_row(env, args[0].as_oid()?)? else { return Ok(Datum::Null) };
    let Some(expressions) = &row.stxexprs else { return Ok(Datum::Null) };
    let table = require_relation(env, row.stxrelid)?;
    let printer = deparse_context(env, false);
    let shown = split_expressions(expressions);
    let shown =
        shown.iter().map(|text| printer.deparse_stored_expression(text, Some(&table)).map(Datum::text));
    let shown = shown.collect::<PgResult<Vec<Datum>>>()?;
    Ok(Datum::Array(Arc::new(ArrayValue::from_elems(types::TEXT, shown))))
}

/// Returns the sequence owned by a column, which is the one with an automatic or internal dependency on it.
fn serial_sequence(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (table, column) = (args[0].as_str()?, args[1].as_str()?);
    let oid = env.catalog.resolve_reg_name(RegKind::Class, table, env.search_path)?;
    let oid = oid.ok_or_else(|| env.catalog.reg_not_found_error(RegKind::Class, table))?;
    let relation = require_relation(env, oid)?;
    let Some(position) = relation.desc.position(column) else {
        let message = format!("column \"{column}\" of relation \"{}\" does not exist", relation.name);
        return Err(PgError::new(code::UNDEFINED_COLUMN, message));
    };
    const PG_CLASS: Oid = 1259;
    let key = [Datum::Oid(PG_CLASS), Datum::Oid(oid), Datum::Int4(position as i32 + 1)];
    for row in env.catalog.probe::<PgDepend>(index_oids::DEPEND_REFERENCE, &key)? {
        if row.classid != PG_CLASS || row.objsubid != 0 || !matches!(row.deptype, 'a' | 'i') {
            continue;
        }
        let Some(found) = env.catalog.relation_by_oid(row.objid)? else { continue };
        if found.kind == RelKind::Sequence {
            return Ok(Datum::text(env.catalog.quote_in_schema(Some(found.namespace), &found.name)?));
        }
    }
    Ok(Datum::Null)
}

fn pg_describe_object(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (class, object, sub_id) = (args[0].as_oid()?, args[1].as_oid()?, args[2].as_int4()?);
    // `pg_depend` rows that refer to no object contain zeros.
    if class == 0 && object == 0 {
        return Ok(Datum::Null);
    }
    let address = ObjectAddress { class, object, sub_id };
    if env.catalog.identify_object(address)?.is_none() {
        return Ok(Datum::Null);
    }
    Ok(Datum::text(env.catalog.describe_object(address, env.search_path)?))
}

/// Whether a publication may contain the relation, which is true for logged ordinary and partitioned user tables.
fn is_publishable(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(relation) = env.catalog.relation_by_oid(args[0].as_oid()?)? else { return Ok(Datum::Null) };
    Ok(Datum::Bool(relation.class.is_publishable()))
}

/// `pg_options_to_table`: splits an array of `name=value` options, as stored in the catalogs, into one row per option.
fn pg_options_to_table(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[("option_name", types::TEXT), ("option_value", types::TEXT)]);
    let array = args[0].as_array()?;
    let mut rows = Vec::with_capacity(array.elems.len());
    for option in array.elems.iter().filter(|option| !option.is_null()) {
        let fields = match option.as_str()?.split_once('=') {
            Some((name, value)) => vec![Datum::text(name), Datum::text(value)],
            None => vec![option.clone(), Datum::Null],
        };
        rows.push(make_row(&desc, fields));
    }
    Ok(rows_from_vec(rows))
}

/// Returns whether UPDATE, INSERT and DELETE are possible on a relation. The last SQL argument specifies whether
/// triggers are considered.
fn supported_dml_commands(env: &Env<'_>, args: &[Datum], column: Option<i16>) -> PgResult<[bool; 3]> {
    let Some(relation) = env.catalog.relation_by_oid(args[0].as_oid()?)? else { return Ok([false; 3]) };
    let triggers = matches!(args.last(), Some(Datum::Bool(true)));
    Ok(redoubt_analyze::supported_dml_commands(
        &relation,
        column,
        triggers,
        redoubt_statement::scope::analyze_context(env.scope, env),
    ))
}

fn updatable_events(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let bits = supported_dml_commands(env, args, None)?.into_iter().zip(2..);
    Ok(Datum::Int4(bits.map(|(possible, bit)| i32::from(possible) << bit).sum()))
}

fn is_updatable_column(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let attno = args[1].as_int2()?;
    Ok(Datum::Bool(attno > 0 && matches!(supported_dml_commands(env, args, Some(attno))?, [true, _, true])))
}
