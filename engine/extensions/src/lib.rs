//! The extensions that CREATE EXTENSION can install: the catalog objects that each one adds, and the code that
//! implements them.

mod bloom;
mod boolean_query;
mod btree_gin;
mod btree_gist;
pub mod calls;
mod citext;
mod cron_schedule;
mod cube;
pub mod definition;
mod earthdistance;
mod file_fdw;
mod fuzzystrmatch;
mod hstore;
mod index;
mod install;
mod intarray;
mod isn;
mod ltree;
mod pg_stat_statements;
mod pg_trgm;
mod pgcrypto;
mod postgres_fdw;
mod regress;
mod scripted;
mod tablefunc;
mod triggers;
mod tsm_system_rows;
mod tsm_system_time;
mod unaccent;
mod uuid_ossp;
mod vector;
mod versions;

pub use cron_schedule::CronSchedule;
pub use install::InstallTarget;
pub use pg_stat_statements::{
    MovedStatementStatistics, StatementExecution, StatementStatistics, normalized_statement, query_id,
};
pub use scripted::{SCRIPTED_EXTENSIONS, ScriptedExtension};
pub use versions::later_versions;

use definition::ExtensionDefinition;
use redoubt_functions::extension::{self, ExtensionSymbol};
use redoubt_version::PostgresVersion;
use rustc_hash::FxHashMap;
use std::sync::{LazyLock, OnceLock};

/// A built-in extension. It holds the information that PostgreSQL has in an extension's control file and script.
pub struct Extension {
    /// The extension's name.
    pub name: &'static str,
    /// The earliest version that Redoubt provides; see also [`later_versions`].
    pub version: &'static str,
    /// The comment that is set on the extension when it is installed.
    pub comment: &'static str,
    /// Whether the CREATE privilege on the database is enough to install the extension.
    pub trusted: bool,
    /// The function that declares the extension's objects.
    pub define_objects: fn(&mut ExtensionDefinition),
}

/// The built-in extensions, except those that are installed by an SQL script ([`SCRIPTED_EXTENSIONS`]).
static EXTENSIONS: &[Extension] = &[
    triggers::AUTOINC,
    bloom::EXTENSION,
    btree_gin::EXTENSION,
    btree_gist::EXTENSION,
    citext::EXTENSION,
    cube::EXTENSION,
    earthdistance::EXTENSION,
    file_fdw::EXTENSION,
    fuzzystrmatch::EXTENSION,
    hstore::EXTENSION,
    intarray::EXTENSION,
    isn::EXTENSION,
    ltree::EXTENSION,
    triggers::MODDATETIME,
    pg_stat_statements::EXTENSION,
    pg_trgm::EXTENSION,
    pgcrypto::EXTENSION,
    postgres_fdw::EXTENSION,
    tablefunc::EXTENSION,
    tsm_system_rows::EXTENSION,
    tsm_system_time::EXTENSION,
    unaccent::EXTENSION,
    uuid_ossp::EXTENSION,
    vector::EXTENSION,
];

/// The extensions that are implemented in separate crates.
static EXTERNAL_EXTENSIONS: OnceLock<&[Extension]> = OnceLock::new();

/// Registers the extensions' functions with the engine. This must be called before any catalog is read.
pub fn register_extensions(others: &'static [Extension]) {
    static IMPLEMENTATIONS_BY_SYMBOL: LazyLock<FxHashMap<String, ExtensionSymbol>> = LazyLock::new(|| {
        let mut code = FxHashMap::default();
        for extension in Extension::all() {
            let functions = PostgresVersion::ALL.map(|postgres| extension.definition(postgres).functions);
            code.extend(
                functions
                    .iter()
                    .flatten()
                    .filter_map(|function| Some((function.symbol(extension), function.implementation?))),
            );
        }
        code
    });
    EXTERNAL_EXTENSIONS.get_or_init(|| others);
    // Most symbols looked up here belong to functions that the session implements, so avoid building the table for
    // them.
    extension::register_symbol_lookup(|symbol| {
        if symbol.contains(':') {
            IMPLEMENTATIONS_BY_SYMBOL
                .get(symbol)
                .copied()
                .or_else(|| vector::stub_for_outdated_symbol(symbol))
        } else if symbol == "unaccent_dict" {
            // Applications redeclare this function as IMMUTABLE in order to use it in an index.
            Some(ExtensionSymbol::Scalar(|context, args| {
                let symbol = if args.len() == 1 {
                    "unaccent:unaccent(text)"
                } else {
                    "unaccent:unaccent(regdictionary,text)"
                };
                calls::call_built_in(context, symbol, args)
            }))
        } else {
            tablefunc::implementation_for_symbol(symbol)
                .or_else(|| regress::implementation_for_symbol(symbol))
        }
    });
}

impl Extension {
    /// Returns all extensions, except those that are installed by an SQL script ([`SCRIPTED_EXTENSIONS`]).
    pub fn all() -> impl Iterator<Item = &'static Extension> {
        EXTENSIONS.iter().chain(EXTERNAL_EXTENSIONS.get().copied().unwrap_or_default())
    }

    /// Returns the SQL script to run after [`Extension::install`]. It is empty for most extensions.
    pub fn post_install_script(&self) -> String {
        self.definition(PostgresVersion::current()).scripts.concat()
    }

    /// Returns the symbols of the extension's stub functions, which only raise error `0A000`.
    pub fn unsupported_symbols(&self) -> Vec<String> {
        let functions = self.definition(PostgresVersion::current()).functions;
        functions
            .iter()
            .filter(|function| !function.is_implemented)
            .map(|function| function.symbol(self))
            .collect()
    }

    /// Looks up an extension by name.
    pub fn by_name(name: &str) -> Option<&'static Extension> {
        Self::all().find(|extension| extension.name == name)
    }

    /// The extensions that must be installed first.
    pub fn required_extensions(&self) -> &'static [&'static str] {
        self.definition(PostgresVersion::current()).required_extensions
    }

    fn definition_for_version(&self, version: &str) -> ExtensionDefinition {
        self.definition(versions::postgres_version_that_introduced(self.name, version))
    }

    fn definition(&self, postgres_version: PostgresVersion) -> ExtensionDefinition {
        let mut definition = ExtensionDefinition { postgres_version, ..ExtensionDefinition::default() };
        (self.define_objects)(&mut definition);
        definition
    }
}
