//! The target database and its locale.

use super::Options;
use super::connection::Connection;
use crate::error::{Context, Result};
use redoubt_commands::remote::quote_remote_name;
use redoubt_functions::quote_literal;
use redoubt_functions::text_search::TextSearchVersion;
use redoubt_version::Behavior;

/// A database's locale, with the locale names that the target uses.
#[derive(PartialEq)]
pub(super) enum Locale {
    Libc { collate: String, ctype: String },
    Icu { locale: String, rules: String },
    Builtin(String),
}

/// Connects to the target database, or to `template1` if it does not exist. Also returns whether it exists.
pub(super) fn connect(options: &Options) -> Result<(Connection, bool)> {
    Connection::connect_to_target(options).map(|target| (target, true)).or_else(|error| {
        let mut info = options.target.clone();
        info.set("dbname", "template1");
        let mut other = Connection::open_target(&info)?;
        let exists = format!(
            "EXISTS (SELECT FROM pg_database WHERE datname = {})",
            quote_literal(target_database_name(options))
        );
        if other.is_true(&exists)? { Err(error) } else { Ok((other, false)) }
    })
}

pub(super) fn target_database_name(options: &Options) -> &str {
    options.target.get("dbname").unwrap_or_default()
}

pub(super) fn create(options: &Options, source: &mut Connection, target: &mut Connection) -> Result<()> {
    super::collation::adopt_source_collation_version(source, target)?;
    adopt_source_text_search_version(source, target)?;
    let sql = format!(
        "CREATE DATABASE {} TEMPLATE template0 {}",
        quote_remote_name(target_database_name(options)),
        Locale::read(source)?.closest_supported_by(target).options_for_create_database()
    );
    target.run(&sql).context("could not create the database")
}

/// Makes the databases that this target session creates stem words as the source does, whose stored `tsvector` values
/// would otherwise not be found.
fn adopt_source_text_search_version(source: &mut Connection, target: &mut Connection) -> Result<()> {
    let recorded =
        source.query_column("SELECT label FROM pg_seclabel WHERE provider = 'text search version'")?;
    let version = recorded.first().and_then(|name| TextSearchVersion::from_name(name));
    target.run(&format!(
        "SELECT set_config(name, '{}', false) FROM pg_settings WHERE name = 'redoubt.text_search_version'",
        version.unwrap_or(TextSearchVersion::of_postgres(source.major_version())).name()
    ))
}

impl Locale {
    /// Reads the current database's locale. The query uses JSON because the columns of `pg_database` differ between
    /// versions.
    pub(super) fn read(server: &mut Connection) -> Result<Locale> {
        let [provider, locale, collate, ctype, rules] = server.query_row(
            "SELECT j ->> 'datlocprovider', coalesce(j ->> 'datlocale', j ->> 'daticulocale'), datcollate, datctype,
                j ->> 'daticurules'
             FROM pg_database d, to_jsonb(d) j WHERE datname = current_database()",
        )?;
        let in_utf8 = |name: &str| match name {
            "C" | "POSIX" => "C".to_owned(),
            _ => format!("{}.UTF-8", name.split(['.', '@']).next().unwrap_or(name)),
        };
        Ok(match provider.as_str() {
            "i" => Locale::Icu { locale, rules },
            "b" => Locale::Builtin(locale),
            _ => Locale::Libc { collate: in_utf8(&collate), ctype: in_utf8(&ctype) },
        })
    }

    /// Returns the closest locale that the target's version supports.
    pub(super) fn closest_supported_by(self, target: &Connection) -> Locale {
        match self {
            _ if target.has_behavior(Behavior::ExtendedCollations) => self,
            Locale::Builtin(locale) => {
                let name = if locale == "C" { "C" } else { "C.UTF-8" };
                Locale::Libc { collate: name.into(), ctype: name.into() }
            }
            Locale::Icu { locale, .. } => Locale::Icu { locale, rules: String::new() },
            Locale::Libc { .. } => self,
        }
    }

    /// Returns whether the locale sorts text in an order other than by code point.
    pub(super) fn is_linguistic(&self) -> bool {
        match self {
            Locale::Libc { collate, .. } => collate.contains('_'),
            Locale::Icu { .. } => true,
            Locale::Builtin(_) => false,
        }
    }

    /// Returns the locale options for CREATE DATABASE.
    pub(super) fn options_for_create_database(&self) -> String {
        match self {
            Locale::Icu { locale, .. } => format!(
                "LOCALE_PROVIDER icu ICU_LOCALE {}{}",
                quote_literal(locale),
                self.icu_rules_clause(" ICU_RULES")
            ),
            Locale::Builtin(locale) => {
                format!("LOCALE_PROVIDER builtin BUILTIN_LOCALE {}", quote_literal(locale))
            }
            Locale::Libc { collate, ctype } => {
                format!("LC_COLLATE {} LC_CTYPE {}", quote_literal(collate), quote_literal(ctype))
            }
        }
    }

    /// Returns SQL that tests this locale by creating a collation, which, unlike CREATE DATABASE, can be rolled back.
    pub(super) fn locale_probe_sql(&self) -> String {
        let (provider, locale) = match self {
            Locale::Icu { locale, .. } => ("icu", locale),
            Locale::Builtin(locale) => ("builtin", locale),
            Locale::Libc { collate, .. } => ("libc", collate),
        };
        format!(
            "CREATE SCHEMA redoubt_import; CREATE COLLATION redoubt_import.locale (provider = {provider}, locale = {}{})",
            quote_literal(locale),
            self.icu_rules_clause(", rules =")
        )
    }

    fn icu_rules_clause(&self, keyword: &str) -> String {
        match self {
            Locale::Icu { rules, .. } if !rules.is_empty() => format!("{keyword} {}", quote_literal(rules)),
            _ => String::new(),
        }
    }
}
