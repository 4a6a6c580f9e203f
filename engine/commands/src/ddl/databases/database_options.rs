//! The options of CREATE and ALTER DATABASE.

use crate::ddl::data_types::collation::{
    canonical_locale, configured_collation_version, provider_code, reject_icu_rules,
};
use crate::options::option_boolean;
use redoubt_catalog::rows::PgDatabase;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Encoding;
use redoubt_functions::collation::{Collation, CollatorVersion, split_libc_version};
use redoubt_sql::tree::{DefElem, DefValue};
use redoubt_statement::scope::StatementScope;
use redoubt_version::Behavior;
use std::sync::Arc;

/// The options accepted by both CREATE DATABASE and ALTER DATABASE.
#[derive(Debug, Default)]
pub(crate) struct DatabaseOptions {
    pub is_template: Option<bool>,
    pub allow_connections: Option<bool>,
    pub connection_limit: Option<i32>,
}

/// The options of CREATE DATABASE.
#[derive(Debug, Default)]
pub(crate) struct NewDatabaseOptions {
    pub common_options: DatabaseOptions,
    pub owner: Option<String>,
    pub template: Option<String>,
    pub tablespace: Option<String>,
    /// The `LC_COLLATE` option.
    lc_collate: Option<String>,
    lc_ctype: Option<String>,
    /// The `datlocprovider` code.
    locale_provider: Option<char>,
    icu_locale: Option<String>,
    icu_rules: Option<String>,
    builtin_locale: Option<String>,
    /// The LOCALE option, in the PostgreSQL versions where it also sets the ICU or builtin provider's locale.
    locale: Option<String>,
    collation_version: Option<String>,
    /// The version in the name of the `LC_COLLATE` locale. The locale names above are stored without it.
    named_version: Option<CollatorVersion>,
}

fn unrecognized_option_error(option: &DefElem) -> PgError {
    let message = format!("option \"{}\" not recognized", option.name.name);
    PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos))
}

fn check_no_duplicates(options: &[DefElem]) -> PgResult<()> {
    for (at, option) in options.iter().enumerate() {
        if options[..at].iter().any(|other| other.name.name == option.name.name) {
            let message = "conflicting or redundant options";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)));
        }
    }
    Ok(())
}

impl DatabaseOptions {
    /// Parses the options of ALTER DATABASE.
    pub(crate) fn read(options: &[DefElem]) -> PgResult<Self> {
        check_no_duplicates(options)?;
        let mut read = DatabaseOptions::default();
        for option in options {
            if option.name.as_str() == "tablespace" {
                return Err(PgError::unsupported("ALTER DATABASE ... TABLESPACE without SET"));
            }
            if !read.apply_option(option)? {
                return Err(unrecognized_option_error(option));
            }
        }
        Ok(read)
    }

    /// Applies one option. Returns false if it is not one of these options. DEFAULT selects the value that applies when
    /// the option is omitted.
    fn apply_option(&mut self, option: &DefElem) -> PgResult<bool> {
        let said = option.value.is_some();
        match option.name.as_str() {
            "is_template" if said => self.is_template = Some(option_boolean(option)?),
            "allow_connections" if said => self.allow_connections = Some(option_boolean(option)?),
            "connection_limit" if said => {
                let Some(DefValue::Integer(limit)) = option.value else {
                    let message = format!("{} requires an integer value", option.name.as_str());
                    return Err(PgError::new(code::SYNTAX_ERROR, message));
                };
                if limit < -1 {
                    let message = format!("invalid connection limit: {limit}");
                    return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
                }
                self.connection_limit = Some(limit);
            }
            "is_template" => self.is_template = Some(false),
            "allow_connections" => self.allow_connections = Some(true),
            "connection_limit" => self.connection_limit = Some(-1),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl NewDatabaseOptions {
    /// Parses the options of CREATE DATABASE.
    pub(crate) fn read(options: &[DefElem]) -> PgResult<Self> {
        check_no_duplicates(options)?;
        let mut read = NewDatabaseOptions::default();
        for option in options {
            if read.common_options.apply_option(option)? {
                continue;
            }
            let text = option.value_text();
            match option.name.as_str() {
                "owner" => read.owner = text,
                "template" => read.template = text,
                "encoding" => check_encoding(text.as_deref()).map_err(|error| error.at(Some(option.pos)))?,
                "locale" => {
                    read.locale = text.clone().filter(|_| Behavior::ExtendedCollations.is_enabled());
                    read.lc_collate = read.lc_collate.or(text.clone());
                    read.lc_ctype = read.lc_ctype.or(text);
                }
                "lc_collate" => read.lc_collate = text.or(read.lc_collate),
                "lc_ctype" => read.lc_ctype = text.or(read.lc_ctype),
                "locale_provider" => {
                    read.locale_provider = text.map(|name| provider_code(&name, "locale")).transpose()?
                }
                "tablespace" => read.tablespace = text,
                "strategy" => check_strategy(text.as_deref())?,
                "icu_locale" => read.icu_locale = text,
                "icu_rules" if Behavior::ExtendedCollations.is_enabled() => read.icu_rules = text,
                "builtin_locale" if Behavior::ExtendedCollations.is_enabled() => read.builtin_locale = text,
                "collation_version" => read.collation_version = text,
                "oid" => return Err(PgError::unsupported("CREATE DATABASE with an OID")),
                _ => return Err(unrecognized_option_error(option)),
            }
        }
        read.named_version = read.lc_collate.as_deref().and_then(|name| split_libc_version(name).1);
        for name in [&mut read.lc_collate, &mut read.lc_ctype, &mut read.locale].into_iter().flatten() {
            name.truncate(split_libc_version(name).0.len());
        }
        Ok(read)
    }

    /// Returns a copy of the template's `pg_database` row with the new database's locale. A different locale could
    /// invalidate the order of the template's indexes, so it is allowed only if `is_empty` says that the template is
    /// empty.
    pub(crate) fn resolve_locale(
        &self,
        scope: &StatementScope<'_>,
        template: &PgDatabase,
        is_empty: bool,
    ) -> PgResult<PgDatabase> {
        let choose = |said: &Option<String>, own: &Arc<str>, what: &str| {
            let name = match said.as_deref() {
                None => return Ok(own.clone()),
                Some("C" | "POSIX") => "C",
                Some(name) => name,
            };
            if is_empty || name == &**own {
                return Ok(name.into());
            }
            let message = format!(
                "new {what} ({name}) is incompatible with the {what} of the template database ({own})"
            );
            Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).hint(format!(
                "Use the same {what} as in the template database, or use template0 as template."
            )))
        };
        let template = &template.without_version_in_locale()?;
        let mut row = template.clone();
        row.datcollate = choose(&self.lc_collate, &template.datcollate, "collation")?;
        row.datctype = choose(&self.lc_ctype, &template.datctype, "LC_CTYPE")?;
        Collation::libc(&row.datcollate, &row.datctype, None)
            .map_err(|error| PgError::new(code::WRONG_OBJECT_TYPE, error.message().to_string()))?;
        let word = |provider| match provider {
            'i' => "icu",
            'b' => "builtin",
            _ => "libc",
        };
        row.datlocprovider = self.locale_provider.unwrap_or(template.datlocprovider);
        choose(
            &Some(word(row.datlocprovider).into()),
            &word(template.datlocprovider).into(),
            "locale provider",
        )?;
        row.datlocale = self.provider_locale(scope, row.datlocprovider, template)?;
        let what = if row.datlocprovider == 'i' { "ICU locale" } else { "builtin locale" };
        choose(
            &row.datlocale.as_deref().map(String::from),
            &template.datlocale.clone().unwrap_or_default(),
            what,
        )?;
        self.resolve_version(scope, &mut row, template, is_empty)?;
        row.with_version_in_locale()
    }

    /// Sets the new database's `datcollversion`.
    fn resolve_version(
        &self,
        scope: &StatementScope<'_>,
        row: &mut PgDatabase,
        template: &PgDatabase,
        is_empty: bool,
    ) -> PgResult<()> {
        let chosen = self.named_version.or(configured_collation_version(scope).filter(|_| is_empty));
        if chosen.is_some() || is_empty && !has_same_collator(row, template)? {
            let version = match chosen {
                Some(CollatorVersion::Icu) => CollatorVersion::Icu,
                _ if row.datlocprovider == 'i' => CollatorVersion::IcuWithCitextAndJsonb,
                chosen => chosen.unwrap_or(CollatorVersion::LIBC_DEFAULT),
            };
            row.datcollversion = Some(version.name().into());
            row.datcollversion = row.collation()?.version();
        }
        if let Some(version) = self.collation_version.as_deref().filter(|_| self.named_version.is_none()) {
            row.datcollversion = Some(version.into());
        }
        if !is_empty && row.collation()?.collator != template.collation()?.collator {
            let message = "new collation version is incompatible with that of the template database";
            // Release 0.5.0 accepted any version and kept the template's sort order. It had no glibc sort orders.
            if self.named_version.is_some()
                || row.collation()?.version().as_deref() != Some(CollatorVersion::Icu.name())
            {
                let error = PgError::new(code::INVALID_PARAMETER_VALUE, message);
                return Err(error.hint("Use template0 as template."));
            }
            scope.tx.warn(code::WARNING, format!("{message}, and is ignored"));
            row.datcollversion.clone_from(&template.datcollversion);
        }
        Ok(())
    }

    /// Returns the collation version that the built-in `libc` collations get in a new database copied from an empty
    /// template, or `None` if they keep the template's version.
    pub(crate) fn built_in_collation_version(
        &self,
        scope: &StatementScope<'_>,
        row: &PgDatabase,
        template: &PgDatabase,
    ) -> PgResult<Option<CollatorVersion>> {
        if has_same_collator(row, template)? {
            return Ok(None);
        }
        let own = row.collation()?.version().and_then(|name| CollatorVersion::from_libc_name(&name));
        let chosen = own.or(self.named_version).or(configured_collation_version(scope));
        Ok(Some(chosen.unwrap_or(CollatorVersion::LIBC_DEFAULT).first_revision()))
    }

    /// Returns the new database's `datlocale`.
    fn provider_locale(
        &self,
        scope: &StatementScope<'_>,
        provider: char,
        template: &PgDatabase,
    ) -> PgResult<Option<Arc<str>>> {
        let invalid = |message| Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
        if self.builtin_locale.is_some() && provider != 'b' {
            return invalid("BUILTIN_LOCALE cannot be specified unless locale provider is builtin");
        }
        if self.icu_locale.is_some() && provider != 'i' {
            return invalid("ICU locale cannot be specified unless locale provider is ICU");
        }
        reject_icu_rules(provider, self.icu_rules.as_deref())?;
        match self.icu_locale.as_ref().or(self.builtin_locale.as_ref()).or(self.locale.as_ref()) {
            _ if provider == 'c' => Ok(None),
            Some(name) => canonical_locale(scope, provider, name).map(Some),
            None if provider == template.datlocprovider => Ok(template.datlocale.clone()),
            None if Behavior::ExtendedCollations.is_enabled() => {
                let option = if provider == 'i' { "ICU_LOCALE" } else { "BUILTIN_LOCALE" };
                Err(PgError::new(
                    code::INVALID_PARAMETER_VALUE,
                    format!("LOCALE or {option} must be specified"),
                ))
            }
            None => invalid("ICU locale must be specified"),
        }
    }
}

/// Whether a new database uses the same linguistic collator as its template. If so, the new database keeps the
/// template's collation version, and thus its sort order, even if the template is empty.
fn has_same_collator(row: &PgDatabase, template: &PgDatabase) -> PgResult<bool> {
    let collator = template.collation()?.collator;
    Ok(collator.is_some() && row.collation()?.collator == collator)
}

/// Checks that the encoding, given by name or number, is UTF-8, the only one supported.
fn check_encoding(encoding: Option<&str>) -> PgResult<()> {
    let Some(name) = encoding else { return Ok(()) };
    let known = Encoding::from_name(name).map(Encoding::number);
    const UTF8_ENCODING_ID: i32 = 6;
    match (name.parse::<i32>(), known) {
        (Ok(UTF8_ENCODING_ID), _) | (_, Some(UTF8_ENCODING_ID)) => Ok(()),
        (Err(_), None) => {
            Err(PgError::new(code::UNDEFINED_OBJECT, format!("{name} is not a valid encoding name")))
        }
        _ => Err(PgError::unsupported(format!("encoding {name}"))),
    }
}

/// Checks the STRATEGY option. Only `wal_log` is supported, because pages are always copied through the log.
fn check_strategy(strategy: Option<&str>) -> PgResult<()> {
    match strategy.map(str::to_ascii_lowercase).as_deref() {
        None | Some("wal_log") => Ok(()),
        Some("file_copy") => Err(PgError::unsupported("STRATEGY FILE_COPY")),
        Some(_) => {
            let message = format!("invalid create database strategy \"{}\"", strategy.unwrap_or_default());
            Err(PgError::new(code::INVALID_PARAMETER_VALUE, message)
                .hint("Valid strategies are \"wal_log\" and \"file_copy\"."))
        }
    }
}
