//! CREATE COLLATION, and REFRESH of the version of a collation or a database.

use super::comment::commented_by_name;
use super::database::no_database;
use super::definition::{Definition, function_name};
use super::owner::check_object_owner;
use super::place_for;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, ObjectTies, class};
use redoubt_catalog::rows::{PgCollation, PgOpclass};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, collation};
use redoubt_sql::tree::{DefElem, ObjectName, Persistence};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

const OPTIONS: [&str; 7] =
    ["from", "locale", "lc_collate", "lc_ctype", "provider", "deterministic", "version"];

pub(super) fn create(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    if_not_exists: bool,
    options: &[DefElem],
) -> PgResult<()> {
    let place = place_for(scope, name, Persistence::Permanent)?;
    let definition = read(scope.tx, options)?;
    let mut row = match definition.get("from") {
        Some(source) => named(scope, &function_name(source)?)?,
        None => described(&definition)?,
    };
    if row.oid == collation::DEFAULT {
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, "collation \"default\" cannot be copied"));
    }
    row.collversion = definition.text("version")?.map(Arc::from).or(row.collation()?.version());
    let (namespace, owner) = (place.namespace, scope.facts().user_oid());
    if let Some(found) =
        scope.catalog().collations_by_name(&place.name)?.iter().find(|other| other.collnamespace == namespace)
    {
        let encoding = if row.collencoding == -1 { "" } else { " for encoding \"UTF8\"" };
        let message = format!("collation \"{}\"{encoding} already exists", place.name);
        if !if_not_exists {
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
        super::extension::check_may_skip(scope, redoubt_catalog::ddl::class::COLLATION, found.oid)?;
        scope.tx.note(code::DUPLICATE_OBJECT, format!("{message}, skipping"));
        return Ok(());
    }
    let ddl = Ddl::new(scope.store(), &scope.path);
    let oid = ddl.allocate_oid()?;
    let row = PgCollation {
        oid,
        collname: place.name.as_str().into(),
        collnamespace: namespace,
        collowner: owner,
        ..row
    };
    ddl.create_object(&row, oid, &ObjectTies { namespace, owner, ..ObjectTies::default() })
}

pub(super) fn refresh(scope: &StatementScope<'_>, name: &ObjectName) -> PgResult<()> {
    let row = named(scope, name)?;
    let address = ObjectAddress::new(class::COLLATION, row.oid);
    check_object_owner(scope, address, false)?;
    let version = row.collation()?.version();
    announce(scope.tx, row.collversion.as_deref(), version.as_deref());
    Ddl::new(scope.store(), &scope.path).set_object_column(
        address,
        "collversion",
        version.map_or(Datum::Null, Datum::Text),
    )
}

pub(super) fn refresh_database(scope: &StatementScope<'_>, name: &str) -> PgResult<()> {
    let row = scope.catalog().database_by_name(name)?.ok_or_else(|| no_database(name))?;
    check_object_owner(scope, ObjectAddress::new(class::DATABASE, row.oid), false)?;
    let version = row.collation()?.version();
    announce(scope.tx, row.datcollversion.as_deref(), version.as_deref());
    Ddl::new(scope.store(), &scope.path).change_database(row.oid, |row| row.datcollversion = version)
}

/// `collprovider` or `datlocprovider`; `of` says which.
pub(super) fn provider_named(name: &str, of: &str) -> PgResult<char> {
    match name.to_ascii_lowercase().as_str() {
        "libc" => Ok('c'),
        "icu" => Ok('i'),
        _ => {
            Err(PgError::new(code::INVALID_OBJECT_DEFINITION, format!("unrecognized {of} provider: {name}")))
        }
    }
}

/// Classes that compare by code point cannot find strings that are equal and not the same.
pub(super) fn check_class_serves(
    scope: &StatementScope<'_>,
    class: &PgOpclass,
    collation: Oid,
) -> PgResult<()> {
    let follows =
        matches!(class.opcmethod, redoubt_catalog::BTREE | redoubt_catalog::HASH | redoubt_catalog::BRIN)
            && !collation::is_pattern_family(class.opcfamily);
    if follows || collation::for_equality(&scope.env(), collation)?.is_none() {
        return Ok(());
    }
    let message =
        format!("nondeterministic collations are not supported for operator class \"{}\"", class.opcname);
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}

fn announce(tx: Transaction<'_>, old: Option<&str>, new: Option<&str>) {
    let message = match old == new {
        true => "version has not changed".to_string(),
        false => format!("changing version from {} to {}", old.unwrap_or("none"), new.unwrap_or("none")),
    };
    tx.note(code::SUCCESSFUL_COMPLETION, message);
}

fn named(scope: &StatementScope<'_>, name: &ObjectName) -> PgResult<PgCollation> {
    let row = scope.catalog().collation_by_oid(commented_by_name(scope, class::COLLATION, name)?.object)?;
    row.map(Arc::unwrap_or_clone).ok_or_else(|| PgError::internal("a collation that was found is gone"))
}

fn read<'a>(tx: Transaction<'_>, options: &'a [DefElem]) -> PgResult<Definition<'a>> {
    let conflict = || PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options");
    for (at, option) in options.iter().enumerate() {
        if !OPTIONS.contains(&option.name.as_str()) {
            let message = format!("collation attribute \"{}\" not recognized", option.name.name);
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)));
        }
        if options[..at].iter().any(|other| other.name.name == option.name.name) {
            return Err(conflict().at(Some(option.pos)));
        }
    }
    let definition = Definition::read(tx, options, "collation", &OPTIONS.map(|name| (name, name)))?;
    let has = |name| definition.get(name).is_some();
    if has("locale") && (has("lc_collate") || has("lc_ctype")) {
        return Err(conflict().detail("LOCALE cannot be specified together with LC_COLLATE or LC_CTYPE."));
    }
    if has("from") && options.len() > 1 {
        return Err(conflict().detail("FROM cannot be specified together with any other options."));
    }
    Ok(definition)
}

/// The row that options describe, without identity and version.
fn described(definition: &Definition<'_>) -> PgResult<PgCollation> {
    let provider = provider_named(definition.text("provider")?.as_deref().unwrap_or("libc"), "collation")?;
    let locale = |name: &str, of: char| match definition.text(name)?.or(definition.text("locale")?) {
        _ if of != provider => Ok(None),
        Some(text) => Ok(Some(Arc::from(text))),
        None => Err(PgError::new(
            code::INVALID_OBJECT_DEFINITION,
            format!("parameter \"{name}\" must be specified"),
        )),
    };
    let row = PgCollation {
        oid: 0,
        collname: "".into(),
        collnamespace: 0,
        collowner: 0,
        collprovider: provider,
        collisdeterministic: definition.get("deterministic").is_none()
            || definition.boolean("deterministic")?,
        collencoding: if provider == 'i' { -1 } else { redoubt_functions::Encoding::UTF8.number() },
        collcollate: locale("lc_collate", 'c')?,
        collctype: locale("lc_ctype", 'c')?,
        colllocale: locale("locale", 'i')?,
        collicurules: None,
        collversion: None,
    };
    if !row.collisdeterministic && provider != 'i' {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "nondeterministic collations not supported with this provider",
        ));
    }
    Ok(row)
}
