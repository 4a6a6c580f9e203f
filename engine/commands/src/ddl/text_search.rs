//! CREATE and ALTER TEXT SEARCH CONFIGURATION and DICTIONARY.

use super::creation_target;
use crate::ddl::data_types::type_definition::check_owner_may_create;
use crate::ddl::objects::comment::resolve_object_by_name;
use crate::ddl::objects::definition::{function_name, requires_value_error};
use crate::ddl::objects::find_object::find_object;
use crate::ddl::objects::move_object::check_can_set_role;
use crate::ddl::roles::owner::{check_object_owner, object_owner_info};
use crate::ddl::roles::role::role_oid;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, ObjectDependencies, PG_CATALOG, class};
use redoubt_catalog::regnames::split_name;
use redoubt_catalog::rows::{PgTsConfig, PgTsConfigMap, PgTsDict};
use redoubt_catalog::{WriteStore, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::text_search::{DEFAULT_PARSER_OID, TOKEN_TYPES, TsOption};
use redoubt_functions::{Datum, Oid, quote_identifier, quote_literal};
use redoubt_sql::tree::{
    DefElem, DefValue, Ident, MappingChange, ObjectName, ObjectRef, ObjectType, Persistence, RoleSpec,
    TextSearch, TextSearchCommand,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Executes a text search DDL statement.
pub fn execute_text_search_ddl(
    tx: Transaction<'_>,
    TextSearch { name, command }: &TextSearch,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let target = ObjectRef::from_name(name.clone());
    match command {
        TextSearchCommand::CreateConfiguration(options) => {
            create_configuration(&StatementScope::current(tx)?, name, options)
        }
        TextSearchCommand::CreateDictionary(options) => {
            create_dictionary(&StatementScope::current(tx)?, name, options)
        }
        TextSearchCommand::CreateParser(options) => {
            crate::ddl::routines::handler::create_parser(tx, name, options)
        }
        TextSearchCommand::CreateTemplate(options) => {
            crate::ddl::routines::handler::create_text_search_template(tx, name, options)
        }
        TextSearchCommand::AlterDictionary(options) => {
            let (scope, address) = lock_owned_object(tx, ObjectType::TextSearchDictionary, &target)?;
            alter_dictionary(&scope, address.object, options)
        }
        TextSearchCommand::Mapping { token_types, change } => {
            let (scope, address) = lock_owned_object(tx, ObjectType::TextSearchConfiguration, &target)?;
            alter_mapping(&scope, address.object, token_types, change)?;
            record_dictionary_dependencies(&scope, address.object)
        }
    }
}

pub(super) fn rename(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    name: &str,
) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, object, target)?;
    scope.check_may_create_in(owner_and_schema(&scope, address)?.1)?;
    if object == ObjectType::Subscription {
        super::subscription::check_may_set_expression(&scope, address.object)?;
    }
    Ddl::new(scope.store(), &scope.search_path).rename_object(address, name)
}

pub(super) fn set_schema(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    schema: &str,
) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, object, target)?;
    let (old, new) = (owner_and_schema(&scope, address)?.1, scope.require_schema_by_name(schema)?);
    scope.check_may_create_in(new)?;
    if old == new {
        return Ok(());
    }
    if scope.is_temporary_schema(old)? || scope.is_temporary_schema(new)? {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "cannot move objects into or out of temporary schemas",
        ));
    }
    Ddl::new(scope.store(), &scope.search_path).move_object(address, new)
}

pub(super) fn set_owner(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    owner: &RoleSpec,
) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, object, target)?;
    let ((old, schema), new) = (owner_and_schema(&scope, address)?, role_oid(&scope, owner)?);
    if old == new {
        return Ok(());
    }
    check_can_set_role(&scope, new)?;
    check_owner_may_create(&scope, new, schema)?;
    Ddl::new(scope.store(), &scope.search_path).change_object_owner(address, new)
}

/// Finds and locks an object that the current role owns. Returns it with a `StatementScope` that was created after the
/// lock was granted.
pub(super) fn lock_owned_object<'s>(
    tx: Transaction<'s>,
    object: ObjectType,
    target: &ObjectRef,
) -> PgResult<(StatementScope<'s>, ObjectAddress)> {
    let mut locked = None;
    loop {
        let scope = StatementScope::current(tx)?;
        let address = find_object(&scope, object, target)?;
        check_object_owner(&scope, address, false)?;
        if locked.replace(address) == Some(address) {
            return Ok((scope, address));
        }
        scope.store().lock_for_drop(address)?;
    }
}

fn owner_and_schema(scope: &StatementScope<'_>, address: ObjectAddress) -> PgResult<(Oid, Oid)> {
    let (owner, schema, _) =
        object_owner_info(scope, address)?.ok_or_else(|| PgError::internal("a locked object is gone"))?;
    Ok((owner, schema))
}

fn create_configuration(scope: &StatementScope<'_>, name: &ObjectName, options: &[DefElem]) -> PgResult<()> {
    let place = creation_target(scope, name, Persistence::Permanent)?;
    let (mut parser, mut source) = (None, None);
    for option in options {
        match option.name.as_str() {
            "parser" => {
                parser = Some(resolve_object_by_name(scope, class::TS_PARSER, &function_name(option)?)?)
            }
            "copy" => {
                source = Some(resolve_object_by_name(scope, class::TS_CONFIG, &function_name(option)?)?)
            }
            other => {
                let message = format!("text search configuration parameter \"{other}\" not recognized");
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
        }
    }
    let mapping: Vec<PgTsConfigMap> = match (parser, source) {
        (Some(_), Some(_)) => {
            return Err(PgError::new(code::SYNTAX_ERROR, "cannot specify both PARSER and COPY options"));
        }
        (None, None) => {
            return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, "text search parser is required"));
        }
        (Some(_), None) => Vec::new(),
        (None, Some(source)) => {
            scope.catalog().probe(index_oids::TS_CONFIG_MAP, &[Datum::Oid(source.object)])?
        }
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (oid, namespace, owner) = (ddl.allocate_oid()?, place.namespace, scope.session_info().user_oid());
    let cfgparser = match source {
        Some(source) => scope.catalog().row_by_oid::<PgTsConfig>(source.object)?.cfgparser,
        None => parser.map_or(DEFAULT_PARSER_OID, |parser| parser.object),
    };
    let normal = &[ObjectAddress::new(class::TS_PARSER, cfgparser)];
    let cfgname = place.name.as_str().into();
    let row = PgTsConfig { oid, cfgname, cfgnamespace: namespace, cfgowner: owner, cfgparser };
    ddl.create_object(
        &row,
        oid,
        &ObjectDependencies { namespace, owner, normal, ..ObjectDependencies::default() },
    )?;
    for row in mapping {
        ddl.insert(&PgTsConfigMap { mapcfg: oid, ..row })?;
    }
    record_dictionary_dependencies(scope, oid)
}

fn record_dictionary_dependencies(scope: &StatementScope<'_>, config: Oid) -> PgResult<()> {
    let (ddl, address) =
        (Ddl::new(scope.store(), &scope.search_path), ObjectAddress::new(class::TS_CONFIG, config));
    let mapping = scope.catalog().ts_mapping(config)?;
    let used: Vec<_> = mapping.iter().map(|(_, oid)| ObjectAddress::new(class::TS_DICT, *oid)).collect();
    ddl.delete_dependencies(address, None, Some(class::TS_DICT))?;
    ddl.record_dependencies(address, &used, DependencyKind::Normal)
}

/// Returns the number and name of each listed token type, without duplicates. An empty list means all token types.
fn token_types(names: &[Ident]) -> PgResult<Vec<(i32, &'static str)>> {
    let all = TOKEN_TYPES.iter().map(|&(number, alias, _)| (number, alias));
    let mut named = Vec::new();
    for name in names {
        let found = all.clone().find(|(_, alias)| *alias == name.as_str()).ok_or_else(|| {
            PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("token type \"{}\" does not exist", name.name),
            )
        })?;
        if !named.contains(&found) {
            named.push(found);
        }
    }
    Ok(if names.is_empty() { all.collect() } else { named })
}

fn alter_mapping(
    scope: &StatementScope<'_>,
    mapcfg: Oid,
    names: &[Ident],
    change: &MappingChange,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let dictionary = |name| resolve_object_by_name(scope, class::TS_DICT, name).map(|found| found.object);
    for (maptokentype, alias) in token_types(names)? {
        let rows = ddl.find::<PgTsConfigMap>(
            index_oids::TS_CONFIG_MAP,
            &[Datum::Oid(mapcfg), Datum::Int4(maptokentype)],
        )?;
        if matches!(change, MappingChange::Set(_) | MappingChange::Drop { .. }) {
            rows.iter().try_for_each(|(id, row)| ddl.remove(*id, row))?;
        }
        match change {
            MappingChange::Add(dictionaries) | MappingChange::Set(dictionaries) => {
                for (mapseqno, name) in (1..).zip(dictionaries) {
                    ddl.insert(&PgTsConfigMap {
                        mapcfg,
                        maptokentype,
                        mapseqno,
                        mapdict: dictionary(name)?,
                    })?;
                }
            }
            MappingChange::Replace { old, new } => {
                let (old, mapdict) = (dictionary(old)?, dictionary(new)?);
                for (id, row) in rows.iter().filter(|(_, row)| row.mapdict == old) {
                    ddl.update(*id, row, &PgTsConfigMap { mapdict, ..*row })?;
                }
            }
            MappingChange::Drop { if_exists } if rows.is_empty() => {
                let message = format!("mapping for token type \"{alias}\" does not exist");
                if !if_exists {
                    return Err(PgError::new(code::UNDEFINED_OBJECT, message));
                }
                scope.tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            }
            MappingChange::Drop { .. } => {}
        }
    }
    Ok(())
}

fn create_dictionary(scope: &StatementScope<'_>, name: &ObjectName, options: &[DefElem]) -> PgResult<()> {
    let place = creation_target(scope, name, Persistence::Permanent)?;
    let (templates, options): (Vec<_>, Vec<_>) =
        options.iter().partition(|option| option.name.as_str() == "template");
    let template = templates
        .last()
        .ok_or_else(|| PgError::new(code::INVALID_OBJECT_DEFINITION, "text search template is required"))?;
    let template = resolve_object_by_name(scope, class::TS_TEMPLATE, &function_name(template)?)?;
    let options = options
        .into_iter()
        .map(|option| to_ts_option(option).ok_or_else(|| requires_value_error(option, "a parameter")));
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (oid, namespace, owner) = (ddl.allocate_oid()?, place.namespace, scope.session_info().user_oid());
    let options = options.map(|option| qualify_subdictionary(scope, option?, namespace));
    let row = PgTsDict {
        oid,
        dictname: place.name.as_str().into(),
        dictnamespace: namespace,
        dictowner: owner,
        dicttemplate: template.object,
        dictinitoption: format_options(&options.collect::<PgResult<Vec<_>>>()?),
    };
    ddl.create_object(
        &row,
        oid,
        &ObjectDependencies { namespace, owner, normal: &[template], ..ObjectDependencies::default() },
    )?;
    // Load the dictionary to validate its options.
    scope.catalog().ts_dictionary(oid).map(drop)
}

/// Applies option changes to a dictionary. An option without a value is removed.
fn alter_dictionary(scope: &StatementScope<'_>, oid: Oid, changes: &[DefElem]) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (id, old) = ddl.find_by_oid::<PgTsDict>(index_oids::TS_DICT_OID, oid)?;
    let mut options = TsOption::parse_list(old.dictinitoption.as_deref().unwrap_or(""))?;
    for change in changes {
        options.retain(|option| option.name != change.name.as_str());
        let new = to_ts_option(change).map(|option| qualify_subdictionary(scope, option, old.dictnamespace));
        options.extend(new.transpose()?);
    }
    ddl.update(id, &old, &PgTsDict { dictinitoption: format_options(&options), ..old.clone() })?;
    scope.catalog().ts_dictionary(oid).map(drop)
}

/// Adds the schema to a thesaurus's `Dictionary` if it takes the search path to find it. Sessions with other paths
/// share the loaded thesaurus.
fn qualify_subdictionary(
    scope: &StatementScope<'_>,
    option: TsOption,
    own_schema: Oid,
) -> PgResult<TsOption> {
    if option.name != "dictionary" {
        return Ok(option);
    }
    let Ok([name]) = <[String; 1]>::try_from(split_name(&option.value)?) else { return Ok(option) };
    let catalog = scope.catalog();
    let find =
        |path: &[Oid]| catalog.find_object_by_name(class::TS_DICT, None, path, &name).map(|(found, _)| found);
    let by_default = find(&[PG_CATALOG, own_schema])?;
    let on_path = find(&catalog.path_without_temp_schema(&scope.search_path))?;
    let Some(oid) = on_path.filter(|_| on_path != by_default) else { return Ok(option) };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (_, row) = ddl.find_by_oid::<PgTsDict>(index_oids::TS_DICT_OID, oid)?;
    let Some(schema) = catalog.namespace_by_oid(row.dictnamespace)? else { return Ok(option) };
    let value = format!("{}.{}", quote_identifier(&schema.nspname), quote_identifier(&name));
    Ok(TsOption { value, ..option })
}

fn to_ts_option(option: &DefElem) -> Option<TsOption> {
    let quoted = !matches!(option.value, Some(DefValue::Integer(_) | DefValue::Number(_)));
    Some(TsOption { name: option.name.as_str().into(), value: option.value_text()?, quoted })
}

/// Formats options for `dictinitoption`. `pg_dump` copies this text verbatim into CREATE TEXT SEARCH DICTIONARY.
fn format_options(options: &[TsOption]) -> Option<std::sync::Arc<str>> {
    let item = |TsOption { name, value, quoted }: &TsOption| {
        format!("{} = {}", quote_identifier(name), if *quoted { quote_literal(value) } else { value.clone() })
    };
    (!options.is_empty()).then(|| options.iter().map(item).collect::<Vec<_>>().join(", ").into())
}
