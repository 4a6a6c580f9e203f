//! Defines event triggers and fires them around a statement. The statement's effects are read from the journal that the
//! catalog code records while it runs.

use super::text_search::lock_owned_object;
use crate::ddl::columns::identity::identity_sequence;
use crate::ddl::objects::comment::resolve_comment_target;
use crate::ddl::objects::named_object::{check_administrator, check_name_available, unqualified_ref};
use crate::ddl::tables::alter_actions::{AlterTablePass, pass_for_command};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::ddl::{DdlJournal, DroppedObject};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::PgEventTrigger;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::ArrayValue;
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::tree::{
    AlterTableCommand, Ident, ObjectName, ObjectStatement, ObjectType, TriggerState, UtilityStatement,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;
use std::collections::BTreeSet;
use std::sync::Arc;

const EVENT_LOGIN: &str = "login";
const EVENT_COMMAND_START: &str = "ddl_command_start";
/// The name of the event during which `pg_event_trigger_ddl_commands` returns rows.
pub const EVENT_COMMAND_END: &str = "ddl_command_end";
/// The event whose rows `pg_event_trigger_dropped_objects` returns.
pub const EVENT_SQL_DROP: &str = "sql_drop";
/// The name of the event fired before a table rewrite. The event's data is a single row with the table and the reason.
pub const EVENT_TABLE_REWRITE: &str = "table_rewrite";

/// The reason for a table rewrite.
#[derive(Clone, Copy)]
pub(super) enum RewriteReason {
    NewColumn = 2,
    ColumnType = 4,
    NewColumnAndType = 6,
    AccessMethod = 8,
}

/// The object types for which CREATE, ALTER and DROP fire event triggers, grouped by catalog.
const SUPPORTED_OBJECT_TYPES: &[(Oid, &[&str])] = &[
    (
        class::RELATION,
        &["TABLE", "TABLE AS", "FOREIGN TABLE", "INDEX", "SEQUENCE", "VIEW", "MATERIALIZED VIEW"],
    ),
    (class::PROC, &["FUNCTION", "PROCEDURE", "ROUTINE", "AGGREGATE"]),
    (class::TYPE, &["TYPE", "DOMAIN"]),
    (class::ACCESS_METHOD, &["ACCESS METHOD"]),
    (class::CAST, &["CAST"]),
    (class::COLLATION, &["COLLATION"]),
    (class::CONVERSION, &["CONVERSION"]),
    (class::EXTENSION, &["EXTENSION"]),
    (class::FOREIGN_DATA_WRAPPER, &["FOREIGN DATA WRAPPER"]),
    (class::FOREIGN_SERVER, &["SERVER"]),
    (class::LANGUAGE, &["LANGUAGE"]),
    (class::LARGE_OBJECT, &["LARGE OBJECT"]),
    (class::NAMESPACE, &["SCHEMA"]),
    (class::OPCLASS, &["OPERATOR CLASS"]),
    (class::OPERATOR, &["OPERATOR"]),
    (class::OPFAMILY, &["OPERATOR FAMILY"]),
    (class::POLICY, &["POLICY"]),
    (class::PUBLICATION, &["PUBLICATION"]),
    (class::REWRITE, &["RULE"]),
    (class::STATISTIC_EXT, &["STATISTICS"]),
    (class::SUBSCRIPTION, &["SUBSCRIPTION"]),
    (class::TRANSFORM, &["TRANSFORM"]),
    (class::TRIGGER, &["TRIGGER"]),
    (class::TS_CONFIG, &["TEXT SEARCH CONFIGURATION"]),
    (class::TS_DICT, &["TEXT SEARCH DICTIONARY"]),
    (class::TS_PARSER, &["TEXT SEARCH PARSER"]),
    (class::TS_TEMPLATE, &["TEXT SEARCH TEMPLATE"]),
    (class::USER_MAPPING, &["USER MAPPING"]),
];
const OTHER_SUPPORTED_TAGS: &[&str] = &[
    "ALTER DEFAULT PRIVILEGES",
    "COMMENT",
    "DROP OWNED",
    "GRANT",
    "IMPORT FOREIGN SCHEMA",
    "REFRESH MATERIALIZED VIEW",
    "REVOKE",
    "SECURITY LABEL",
    "SELECT INTO",
];

fn object_type_of_tag(tag: &str) -> Option<&str> {
    ["CREATE ", "ALTER ", "DROP "].iter().find_map(|verb| tag.strip_prefix(verb))
}

/// Returns the catalog of the object that a command operates on, or `None` if the command fires no event triggers.
fn catalog_of_tag(tag: &str) -> Option<Oid> {
    let found = object_type_of_tag(tag)
        .and_then(|object| SUPPORTED_OBJECT_TYPES.iter().find(|(_, words)| words.contains(&object)));
    let is_other = OTHER_SUPPORTED_TAGS.contains(&tag)
        || tag == "REINDEX" && Behavior::ReindexEventTriggers.is_enabled();
    found.map(|(class, _)| *class).or(is_other.then_some(class::RELATION))
}

pub(super) fn create_event_trigger(
    tx: Transaction<'_>,
    name: &Ident,
    event: &Ident,
    filters: &[(Ident, Vec<String>)],
    function: &ObjectName,
) -> PgResult<()> {
    check_administrator(tx, "create", "an event trigger", name)?;
    let wrong = |message| Err(PgError::new(code::SYNTAX_ERROR, message));
    let is_login = event.as_str() == EVENT_LOGIN && Behavior::LoginEventTriggers.is_enabled();
    if !is_login
        && ![EVENT_COMMAND_START, EVENT_COMMAND_END, EVENT_SQL_DROP, EVENT_TABLE_REWRITE]
            .contains(&event.as_str())
    {
        return wrong(format!("unrecognized event name \"{}\"", event.name));
    }
    if let Some((variable, _)) = filters.iter().find(|(variable, _)| variable.as_str() != "tag") {
        return wrong(format!("unrecognized filter variable \"{}\"", variable.name));
    }
    let evttags = match filters {
        [] => None,
        [_] if is_login => {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "tag filtering is not supported for login event triggers",
            ));
        }
        [(_, tags)] => {
            Some(tags.iter().map(|tag| validate_filter_tag(tag, event.as_str())).collect::<PgResult<_>>()?)
        }
        _ => return wrong("filter variable \"tag\" specified more than once".into()),
    };
    let scope = StatementScope::current(tx)?;
    check_name_available(&scope, class::EVENT_TRIGGER, None, name, false)?;
    let evtfoid = crate::ddl::tables::trigger::trigger_function(&scope, function, types::EVENT_TRIGGER)?.oid;
    let (ddl, owner) = (Ddl::new(scope.store(), &scope.search_path), tx.session_info.user_oid());
    if is_login {
        ddl.change_database(tx.session_info.database, |row| row.dathasloginevt = true)?;
    }
    let row = PgEventTrigger {
        oid: ddl.allocate_oid()?,
        evtname: name.name.clone(),
        evtevent: event.name.clone(),
        evtowner: owner,
        evtfoid,
        evtenabled: 'O',
        evttags,
    };
    ddl.create_object(
        &row,
        row.oid,
        &ObjectDependencies {
            owner,
            normal: &[ObjectAddress::new(class::PROC, evtfoid)],
            ..Default::default()
        },
    )
}

fn validate_filter_tag(written: &str, event: &str) -> PgResult<Arc<str>> {
    let tag = written.to_ascii_uppercase();
    let rewrites = matches!(&*tag, "ALTER TABLE" | "ALTER TYPE" | "ALTER MATERIALIZED VIEW");
    if catalog_of_tag(&tag).is_some() && (event != EVENT_TABLE_REWRITE || rewrites) {
        return Ok(tag.into());
    }
    Err(
        match event == EVENT_TABLE_REWRITE
            || matches!(object_type_of_tag(&tag), Some("DATABASE" | "ROLE" | "TABLESPACE" | "EVENT TRIGGER"))
        {
            true => PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                format!("event triggers are not supported for {written}"),
            ),
            false => PgError::new(
                code::SYNTAX_ERROR,
                format!("filter value \"{written}\" not recognized for filter variable \"tag\""),
            ),
        },
    )
}

pub(super) fn set_enabled_state(tx: Transaction<'_>, name: &Ident, state: TriggerState) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, ObjectType::EventTrigger, &unqualified_ref(name))?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.update_by_oid::<PgEventTrigger>(index::EVENT_TRIGGER_OID, address.object, |row| {
        row.evtenabled = state.catalog_code()
    })
}

/// The event trigger state of a running statement. It saves the enclosing statement's journal of catalog changes, which
/// is restored at the end.
pub struct EventTriggerScope(Option<DdlJournal>);

impl EventTriggerScope {
    /// Fires the `ddl_command_start` triggers, and starts recording the statement's catalog changes. Returns `None` if
    /// no trigger can fire.
    pub fn begin(tx: Transaction<'_>, statement: &UtilityStatement) -> PgResult<Option<EventTriggerScope>> {
        use ObjectType as O;
        let is_global = matches!(
            statement,
            UtilityStatement::Comment { object, .. } | UtilityStatement::Grant(redoubt_sql::tree::Grant { object, .. })
                if matches!(object, O::Database | O::Role | O::Tablespace | O::EventTrigger | O::Parameter)
        );
        let command_tag = statement.command_tag();
        if is_global || catalog_of_tag(&command_tag).is_none() {
            return Ok(None);
        }
        tx.ensure_transaction()?;
        if StatementScope::current(tx)?.catalog().scan::<PgEventTrigger>()?.is_empty() {
            return Ok(None);
        }
        // Statements embedded in CREATE SCHEMA count as part of it, and do not fire the event themselves.
        if tx.state.modes.schema_being_created.get().is_none() {
            fire_event_triggers(tx, EVENT_COMMAND_START, &command_tag, || Ok(Vec::new()))?;
        }
        Ok(Some(EventTriggerScope(
            tx.catalog.journal().lock().replace(DdlJournal { command_tag, ..DdlJournal::default() }),
        )))
    }

    /// Fires `sql_drop` and `ddl_command_end`, unless the statement has failed.
    pub fn end<T>(
        watch: Option<EventTriggerScope>,
        tx: Transaction<'_>,
        statement: &UtilityStatement,
        result: PgResult<T>,
    ) -> PgResult<T> {
        let journal = watch
            .and_then(|EventTriggerScope(outer)| std::mem::replace(&mut *tx.catalog.journal().lock(), outer));
        let Some(mut journal) = journal.filter(|_| result.is_ok()) else { return result };
        tx.ensure_transaction()?;
        if tx.state.modes.schema_being_created.get().is_some() {
            let done = reported_commands(&StatementScope::current(tx)?, statement, &journal)?;
            if let Some(outer) = &mut *tx.catalog.journal().lock() {
                outer.schema_elements.extend(done);
            }
            return result;
        }
        journal.dropped_objects.retain(|object| object.address.class != class::EVENT_TRIGGER);
        // Do not report objects that were dropped only to be recreated.
        let means_to_drop = match statement {
            UtilityStatement::AlterTable(alter) => {
                alter.commands.iter().any(|command| pass_for_command(command) == AlterTablePass::Drop)
            }
            UtilityStatement::Reindex { .. } => false,
            _ => !journal.command_tag.starts_with("CREATE"),
        };
        if means_to_drop && !journal.dropped_objects.is_empty() {
            fire_event_triggers(tx, EVENT_SQL_DROP, &journal.command_tag, || {
                Ok(journal.dropped_objects.iter().map(dropped_object_row).collect())
            })?;
        }
        fire_event_triggers(tx, EVENT_COMMAND_END, &journal.command_tag, || {
            ddl_command_rows(&StatementScope::current(tx)?, statement, &journal)
        })?;
        result
    }
}

/// Fires the `login` event triggers.
///
/// # Errors
/// Returns any error raised by a trigger function.
pub fn fire_login_triggers(tx: Transaction<'_>) -> PgResult<()> {
    tx.ensure_transaction()?;
    fire_event_triggers(tx, EVENT_LOGIN, "LOGIN", || Ok(Vec::new()))
}

/// Fires the `table_rewrite` event triggers before a table is rewritten.
pub(super) fn fire_table_rewrite_triggers(
    tx: Transaction<'_>,
    table: &Relation,
    reason: RewriteReason,
) -> PgResult<()> {
    let tag = tx.catalog.journal().lock().as_ref().map(|journal| journal.command_tag.clone());
    let Some(tag) = tag.filter(|_| table.has_storage()) else { return Ok(()) };
    fire_event_triggers(tx, EVENT_TABLE_REWRITE, &tag, || {
        Ok(vec![vec![Datum::Oid(table.oid), Datum::Int4(reason as i32)]])
    })
}

fn fire_event_triggers(
    tx: Transaction<'_>,
    event: &'static str,
    tag: &str,
    rows: impl FnOnce() -> PgResult<Vec<Vec<Datum>>>,
) -> PgResult<()> {
    if !tx.settings.bool(Parameter::EventTriggers) {
        return Ok(());
    }
    let role = if &*tx.settings.text(Parameter::SessionReplicationRole) == "replica" { 'R' } else { 'O' };
    let mut triggers = StatementScope::current(tx)?.catalog().scan::<PgEventTrigger>()?;
    triggers.retain(|row| {
        let has_tag = row.evttags.as_ref().is_none_or(|tags| tags.iter().any(|own| **own == *tag));
        *row.evtevent == *event && has_tag && ['A', role].contains(&row.evtenabled)
    });
    if triggers.is_empty() {
        return Ok(());
    }
    triggers.sort_by(|a, b| a.evtname.cmp(&b.evtname));
    let outer = tx.state.triggers.current_ddl_event.replace(Some((event, rows()?)));
    let result = triggers.iter().try_for_each(|row| {
        if would_escalate_privileges(tx, row.evtowner)? {
            return Ok(());
        }
        tx.host.call_event_trigger(row.evtfoid, event, tag)?;
        tx.txn().advance_command()
    });
    tx.state.triggers.current_ddl_event.replace(outer);
    result
}

/// Whether firing an event trigger would give its owner a new way to act as a superuser or reach the server's files. A
/// trigger function runs with the privileges of the user who fires it, and can reset the role. A trigger owned by a
/// member of `rds_superuser` must therefore not fire for a superuser.
fn would_escalate_privileges(tx: Transaction<'_>, owner: Oid) -> PgResult<bool> {
    let scope = StatementScope::current(tx)?;
    let catalog = scope.catalog();
    if catalog.is_superuser(owner)? || !catalog.has_rds_superuser_role()? {
        return Ok(false);
    }
    let roles = BTreeSet::from([
        tx.session_info.user_oid(),
        tx.session_info.session_user_oid(),
        tx.session_info.login_oid,
    ]);
    roles.into_iter().try_fold(tx.session_info.is_login_superuser, |found, role| {
        Ok(found || catalog.would_grant_server_access(role, owner)?)
    })
}

/// Converts strings to a `text[]` value.
pub fn text_array(texts: &[String]) -> Datum {
    Datum::Array(Arc::new(ArrayValue::from_elems(
        types::TEXT,
        texts.iter().map(|text| Datum::text(&**text)).collect(),
    )))
}

fn address_row(address: ObjectAddress, rest: impl IntoIterator<Item = Datum>) -> Vec<Datum> {
    [Datum::Oid(address.class), Datum::Oid(address.object), Datum::Int4(address.sub_id)]
        .into_iter()
        .chain(rest)
        .collect()
}

fn text_or_null(text: Option<&String>) -> Datum {
    text.map_or(Datum::Null, |text| Datum::text(&**text))
}

fn dropped_object_row(
    DroppedObject { address, identity, is_named_in_statement: original, normal }: &DroppedObject,
) -> Vec<Datum> {
    let is_part = matches!(address.class, class::ATTRDEF | class::TRIGGER | class::POLICY);
    let schema = if is_part { identity.object_names.first() } else { identity.schema.as_ref() };
    let flags = [*original, *normal, schema.is_some_and(|name| name == "pg_temp")].map(Datum::Bool);
    let name = identity.name.as_ref().filter(|_| address.sub_id == 0);
    let texts = [Some(&identity.kind), schema, name, Some(&identity.text)].map(text_or_null);
    address_row(
        *address,
        flags
            .into_iter()
            .chain(texts)
            .chain([text_array(&identity.object_names), text_array(&identity.args)]),
    )
}

/// Returns the rows of `pg_event_trigger_ddl_commands`.
fn ddl_command_rows(
    scope: &StatementScope<'_>,
    statement: &UtilityStatement,
    journal: &DdlJournal,
) -> PgResult<Vec<Vec<Datum>>> {
    let privileges_on = match statement {
        UtilityStatement::Grant(grant) => Some(grant.object.tag_name().to_string()),
        UtilityStatement::AlterDefaultPrivileges(alter) => {
            Some(format!("{}S", alter.action.object.tag_name()))
        }
        _ => None,
    };
    if let Some(kind) = &privileges_on {
        let texts = [None, None, None, Some(&journal.command_tag), Some(kind), None, None].map(text_or_null);
        return Ok(vec![texts.into_iter().chain([Datum::Bool(false), Datum::Null]).collect()]);
    }
    let mut rows = Vec::new();
    let in_extension = matches!(statement, UtilityStatement::CreateExtension { .. })
        || scope.tx.catalog.extension_script().lock().is_some();
    for (tag, address) in reported_commands(scope, statement, journal)? {
        let Some(identity) = scope.catalog().identify_object(address)? else { continue };
        let texts = [Some(&tag), Some(&identity.kind), identity.schema.as_ref(), Some(&identity.text)]
            .map(text_or_null);
        let is_member = Datum::Bool(in_extension && address.class != class::EXTENSION);
        rows.push(address_row(address, texts.into_iter().chain([is_member, Datum::Null])));
    }
    Ok(rows)
}

/// Returns the tag and object of each command to report, in order: implicitly created sequences, the statement's own
/// object, then implicit indexes and the sequences' ownership changes.
fn reported_commands(
    scope: &StatementScope<'_>,
    statement: &UtilityStatement,
    journal: &DdlJournal,
) -> PgResult<Vec<(String, ObjectAddress)>> {
    if matches!(statement, UtilityStatement::Reindex { .. }) {
        return Ok(journal
            .rebuilt_indexes
            .iter()
            .map(|index| (journal.command_tag.clone(), *index))
            .collect());
    }
    let Some(subject) = target_object(scope, statement, journal)? else { return Ok(Vec::new()) };
    let (mut before, mut after, mut last) = (Vec::new(), Vec::new(), Vec::new());
    let creates = journal.command_tag.starts_with("CREATE") && journal.command_tag != "CREATE INDEX";
    for &(address, _) in
        journal.written_objects.iter().filter(|(address, is_new)| *is_new && *address != subject)
    {
        let Some(identity) = scope.catalog().identify_object(address)? else { continue };
        let step = (format!("CREATE {}", identity.kind.to_uppercase()), address);
        match &*identity.kind {
            "function" | "aggregate" | "operator" if subject.class == class::EXTENSION => before.push(step),
            "operator family" if subject.class == class::OPCLASS => before.push(step),
            "sequence" if subject.class == class::RELATION => {
                before.push(step);
                last.push(("ALTER SEQUENCE".into(), address));
            }
            "index" if scope.relation(address.object)?.class.relispartition => {}
            "index" if scope.relation(address.object)?.class.is_toast() => {}
            "index" | "table" | "view" | "sequence" if creates => after.push(step),
            _ => {}
        }
    }
    if let UtilityStatement::AlterTable(alter) = statement {
        for command in &alter.commands {
            before.extend(
                altered_sequence(scope, subject.object, command)?
                    .map(|sequence| ("ALTER SEQUENCE".into(), sequence)),
            );
        }
    }
    if journal.command_tag == "CREATE TABLE"
        && scope
            .catalog()
            .relation_by_oid(subject.object)?
            .is_some_and(|table| table.foreign_keys().next().is_some())
    {
        after.push(("ALTER TABLE".into(), subject));
    }
    Ok([before, vec![(journal.command_tag.clone(), subject)], after, last, journal.schema_elements.clone()]
        .concat())
}

/// Returns the sequence of the identity column that an ALTER TABLE subcommand changes, if any.
fn altered_sequence(
    scope: &StatementScope<'_>,
    table: Oid,
    command: &AlterTableCommand,
) -> PgResult<Option<ObjectAddress>> {
    let name = match command {
        AlterTableCommand::AlterType { name, .. } => name,
        AlterTableCommand::SetIdentity { name, options, .. } if !options.is_empty() => name,
        _ => return Ok(None),
    };
    let table = scope.relation(table)?;
    let Some(at) = table.desc.position(name.as_str()) else { return Ok(None) };
    Ok(identity_sequence(scope, &table, at as i16 + 1)?.map(ObjectAddress::relation))
}

fn target_object(
    scope: &StatementScope<'_>,
    statement: &UtilityStatement,
    journal: &DdlJournal,
) -> PgResult<Option<ObjectAddress>> {
    use UtilityStatement as U;
    use redoubt_sql::tree::AlterEnum as E;
    let relation = |name| Ok(scope.find_relation(name)?.map(|found| ObjectAddress::relation(found.oid)));
    let mut written = journal.written_objects.iter().map(|(address, _)| *address);
    match statement {
        _ if journal.command_tag.starts_with("DROP") => Ok(None),
        U::Comment { object, target, .. } => resolve_comment_target(scope, *object, target).map(Some),
        U::AlterTable(alter) => relation(&alter.relation.name),
        U::AlterSequence(alter) => relation(&alter.name),
        U::RefreshMaterializedView { name, .. } => relation(name),
        U::AlterDomain { name, .. }
        | U::AlterEnum(E::AddValue { name, .. } | E::RenameValue { name, .. }) => {
            crate::ddl::objects::find_object::find_type_object(scope, ObjectType::Type, name).map(Some)
        }
        U::Rename(rename) if rename.object == ObjectType::Column => {
            Ok(scope.find_relation(&rename.target.name)?.and_then(|table| {
                Some(ObjectAddress::column(
                    table.oid,
                    table.desc.position(rename.new_name.as_str())? as i16 + 1,
                ))
            }))
        }
        U::Rename(rename) if rename.subname.is_some() => {
            Ok(written.rfind(|address| address.class == class::CONSTRAINT))
        }
        U::Object(inner) if matches!(**inner, ObjectStatement::AlterPublication { .. }) => Ok(written.next()),
        _ => {
            for address in
                written.filter(|address| Some(address.class) == catalog_of_tag(&journal.command_tag))
            {
                if address.class != class::TYPE
                    || scope
                        .catalog()
                        .type_by_oid(address.object)?
                        .is_some_and(|found| found.typarray != 0 || found.typelem == 0)
                {
                    return Ok(Some(address));
                }
            }
            Ok(None)
        }
    }
}
