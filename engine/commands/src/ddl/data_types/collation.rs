//! CREATE COLLATION, and REFRESH VERSION for collations and databases.

use crate::ddl::creation_target;
use crate::ddl::databases::database::undefined_database_error;
use crate::ddl::objects::comment::resolve_object_by_name;
use crate::ddl::objects::definition::{DefinitionAttributes, function_name};
use crate::ddl::roles::owner::check_object_owner;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::rows::{PgCollation, PgOpclass};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::collation::CollatorVersion;
use redoubt_functions::{Datum, Env, Oid, collation};
use redoubt_sql::tree::{DefElem, ObjectName, Persistence};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;
use std::sync::Arc;

const OPTION_NAMES: [&str; 8] =
    ["from", "locale", "lc_collate", "lc_ctype", "provider", "deterministic", "version", "rules"];

pub(crate) fn create_collation(
    scope: &StatementScope<'_>,
    name: &ObjectName,
    if_not_exists: bool,
    options: &[DefElem],
) -> PgResult<()> {
    let place = creation_target(scope, name, Persistence::Permanent)?;
    let definition = parse_options(scope.tx, options)?;
    let mut row = match definition.get("from") {
        Some(source) => find_collation(scope, &function_name(source)?)?,
        None => collation_from_options(scope, &definition)?,
    };
    if row.oid == collation::DEFAULT_OID {
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, "collation \"default\" cannot be copied"));
    }
    row.collversion = definition.text("version")?.map(Arc::from).or(row.collation()?.version());
    let row = row.with_version_in_locale(scope.catalog().built_in_collation_version()?)?;
    let (namespace, owner) = (place.namespace, scope.session_info().user_oid());
    if let Some(found) =
        scope.catalog().collations_by_name(&place.name)?.iter().find(|other| other.collnamespace == namespace)
    {
        let encoding = if row.collencoding == -1 { "" } else { " for encoding \"UTF8\"" };
        let message = format!("collation \"{}\"{encoding} already exists", place.name);
        if !if_not_exists {
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
        crate::ddl::extension::check_if_not_exists_may_skip(
            scope,
            redoubt_catalog::ddl::class::COLLATION,
            found.oid,
        )?;
        scope.tx.send_notice(code::DUPLICATE_OBJECT, format!("{message}, skipping"));
        return Ok(());
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let oid = ddl.allocate_oid()?;
    let row = PgCollation {
        oid,
        collname: place.name.as_str().into(),
        collnamespace: namespace,
        collowner: owner,
        ..row
    };
    ddl.create_object(&row, oid, &ObjectDependencies { namespace, owner, ..ObjectDependencies::default() })
}

/// Returns the collation version selected by `redoubt.collation_version`, if any.
pub(crate) fn configured_collation_version(scope: &StatementScope<'_>) -> Option<CollatorVersion> {
    CollatorVersion::from_libc_name(scope.tx.settings.borrow().text(Parameter::CollationVersion))
}

/// Returns the version for a new `libc` collation: the configured one, or else the latest revision of that of this
/// database's built-in collations.
fn collator_version_for_new_collation(scope: &StatementScope<'_>) -> PgResult<CollatorVersion> {
    configured_collation_version(scope)
        .map_or_else(|| Ok(scope.catalog().built_in_collation_version()?.latest_revision()), Ok)
}

pub(crate) fn refresh_collation_version(scope: &StatementScope<'_>, name: &ObjectName) -> PgResult<()> {
    let row = find_collation(scope, name)?;
    let address = ObjectAddress::new(class::COLLATION, row.oid);
    check_object_owner(scope, address, false)?;
    let version = row.collation()?.version();
    report_version_change(scope.tx, row.collversion.as_deref(), version.as_deref());
    Ddl::new(scope.store(), &scope.search_path).set_object_column(
        address,
        "collversion",
        version.map_or(Datum::Null, Datum::Text),
    )
}

pub(crate) fn refresh_database_version(scope: &StatementScope<'_>, name: &str) -> PgResult<()> {
    let row = scope.catalog().database_by_name(name)?.ok_or_else(|| undefined_database_error(name))?;
    check_object_owner(scope, ObjectAddress::new(class::DATABASE, row.oid), false)?;
    let version = row.collation()?.version();
    report_version_change(scope.tx, row.datcollversion.as_deref(), version.as_deref());
    Ddl::new(scope.store(), &scope.search_path).change_database(row.oid, |row| row.datcollversion = version)
}

/// Converts a provider's name to its `collprovider` or `datlocprovider` code. `of` is `collation` or `locale`, for the
/// error message.
pub(crate) fn provider_code(name: &str, of: &str) -> PgResult<char> {
    match name.to_ascii_lowercase().as_str() {
        "libc" => Ok('c'),
        "icu" => Ok('i'),
        "builtin" if Behavior::ExtendedCollations.is_enabled() => Ok('b'),
        _ => {
            Err(PgError::new(code::INVALID_OBJECT_DEFINITION, format!("unrecognized {of} provider: {name}")))
        }
    }
}

/// Returns the canonical form in which a locale of the `icu` or `builtin` provider is stored.
pub(crate) fn canonical_locale(scope: &StatementScope<'_>, provider: char, name: &str) -> PgResult<Arc<str>> {
    if provider == 'b' {
        return collation::builtin_locale(name).map(Arc::from);
    }
    let Some(tag) = collation::language_tag(name).filter(|_| Behavior::ExtendedCollations.is_enabled())
    else {
        return Ok(name.into());
    };
    if tag != name {
        scope.tx.send_notice(
            code::SUCCESSFUL_COMPLETION,
            format!("using standard form \"{tag}\" for ICU locale \"{name}\""),
        );
    }
    let language = tag.split('-').next().unwrap_or_default();
    if scope.catalog().collations_by_name(&format!("{language}-x-icu"))?.is_empty() {
        let report = PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("ICU locale \"{tag}\" has unknown language \"{language}\""),
        )
        .hint(
            "To disable ICU locale validation, set the parameter \"icu_validation_level\" to \"disabled\".",
        );
        match &*scope.env().text_parameter("icu_validation_level")? {
            "error" => return Err(report),
            "warning" => scope.tx.notice(report.with_severity(Severity::Warning)),
            "notice" => scope.tx.notice(report.with_severity(Severity::Notice)),
            "log" => scope.tx.notice(report.with_severity(Severity::Log)),
            _ => {}
        }
    }
    Ok(tag.into())
}

/// Rejects ICU tailoring rules, which ICU4X cannot compile.
pub(crate) fn reject_icu_rules(provider: char, rules: Option<&str>) -> PgResult<()> {
    match rules {
        None => Ok(()),
        Some(_) if provider == 'i' => Err(PgError::unsupported("a collation with ICU rules")),
        Some(_) => Err(PgError::new(
            code::INVALID_OBJECT_DEFINITION,
            "ICU rules cannot be specified unless locale provider is ICU",
        )),
    }
}

/// Rejects a nondeterministic collation for operator classes that compare by code point, because they cannot match
/// equal strings that differ in their bytes.
pub(crate) fn check_opclass_supports_collation(
    scope: &StatementScope<'_>,
    class: &PgOpclass,
    collation: Oid,
) -> PgResult<()> {
    let follows =
        matches!(class.opcmethod, redoubt_catalog::BTREE | redoubt_catalog::HASH | redoubt_catalog::BRIN)
            && !collation::is_pattern_ops_family(class.opcfamily);
    if follows || collation::equality_collator(&scope.env(), collation)?.is_none() {
        return Ok(());
    }
    let message =
        format!("nondeterministic collations are not supported for operator class \"{}\"", class.opcname);
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}

fn report_version_change(tx: Transaction<'_>, old: Option<&str>, new: Option<&str>) {
    let message = match old == new {
        true => "version has not changed".to_string(),
        false => format!("changing version from {} to {}", old.unwrap_or("none"), new.unwrap_or("none")),
    };
    tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
}

fn find_collation(scope: &StatementScope<'_>, name: &ObjectName) -> PgResult<PgCollation> {
    let row =
        scope.catalog().collation_by_oid(resolve_object_by_name(scope, class::COLLATION, name)?.object)?;
    row.map(Arc::unwrap_or_clone).ok_or_else(|| PgError::internal("a collation that was found is gone"))
}

fn parse_options<'a>(tx: Transaction<'_>, options: &'a [DefElem]) -> PgResult<DefinitionAttributes<'a>> {
    let conflict = || PgError::new(code::SYNTAX_ERROR, "conflicting or redundant options");
    for (at, option) in options.iter().enumerate() {
        if !OPTION_NAMES.contains(&option.name.as_str())
            || option.name.as_str() == "rules" && !Behavior::ExtendedCollations.is_enabled()
        {
            let message = format!("collation attribute \"{}\" not recognized", option.name.name);
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)));
        }
        if options[..at].iter().any(|other| other.name.name == option.name.name) {
            return Err(conflict().at(Some(option.pos)));
        }
    }
    let definition =
        DefinitionAttributes::read(tx, options, "collation", &OPTION_NAMES.map(|name| (name, name)))?;
    let has = |name| definition.get(name).is_some();
    if has("locale") && (has("lc_collate") || has("lc_ctype")) {
        return Err(conflict().detail("LOCALE cannot be specified together with LC_COLLATE or LC_CTYPE."));
    }
    if has("from") && options.len() > 1 {
        return Err(conflict().detail("FROM cannot be specified together with any other options."));
    }
    Ok(definition)
}

/// Builds a `pg_collation` row from the options, without its OID, name, owner and version.
fn collation_from_options(
    scope: &StatementScope<'_>,
    definition: &DefinitionAttributes<'_>,
) -> PgResult<PgCollation> {
    let provider = provider_code(definition.text("provider")?.as_deref().unwrap_or("libc"), "collation")?;
    let locale = |name: &str, of: char| match definition.text(name)?.or(definition.text("locale")?) {
        _ if of != provider => Ok(None),
        Some(text) => Ok(Some(Arc::<str>::from(text))),
        None => Err(PgError::new(
            code::INVALID_OBJECT_DEFINITION,
            format!("parameter \"{name}\" must be specified"),
        )),
    };
    let own_locale = locale("locale", 'i')?.or(locale("locale", 'b')?);
    let own_locale = own_locale.map(|name| canonical_locale(scope, provider, &name)).transpose()?;
    reject_icu_rules(provider, definition.text("rules")?.as_deref())?;
    let row = PgCollation {
        oid: 0,
        collname: "".into(),
        collnamespace: 0,
        collowner: 0,
        collprovider: provider,
        collisdeterministic: definition.get("deterministic").is_none()
            || definition.boolean("deterministic")?,
        collencoding: if provider == 'i' || own_locale.as_deref() == Some("C") {
            -1
        } else {
            redoubt_functions::Encoding::UTF8.number()
        },
        collcollate: locale("lc_collate", 'c')?,
        collctype: locale("lc_ctype", 'c')?,
        colllocale: own_locale,
        collicurules: None,
        collversion: if provider == 'c' {
            Some(collator_version_for_new_collation(scope)?.name().into())
        } else {
            None
        },
    };
    if !row.collisdeterministic && provider != 'i' {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "nondeterministic collations not supported with this provider",
        ));
    }
    Ok(row)
}
