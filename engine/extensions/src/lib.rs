//! The extensions that CREATE EXTENSION can install: what each adds to the catalogs, and its code.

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
mod unaccent;
mod uuid_ossp;
mod vector;
mod versions;

pub use cron_schedule::CronSchedule;
pub use install::Placement;
pub use pg_stat_statements::{StatementRun, StatementStatistics, normalized_statement, query_id};
pub use scripted::{SCRIPTED, Scripted};
pub use versions::later_versions;

use definition::Definition;
use redoubt_functions::extension::{self, Code};
use redoubt_version::PostgresVersion;
use rustc_hash::FxHashMap;
use std::sync::{LazyLock, OnceLock};

/// What PostgreSQL keeps in an extension's control file and script.
pub struct Extension {
    /// Its name.
    pub name: &'static str,
    /// Its first version here; see [`later_versions`].
    pub version: &'static str,
    /// Its comment when it is installed.
    pub comment: &'static str,
    /// Whether the CREATE privilege on the database is enough to install it.
    pub trusted: bool,
    /// Declares its objects.
    pub define: fn(&mut Definition),
}

/// The built-in extensions other than [`SCRIPTED`].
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
    unaccent::EXTENSION,
    uuid_ossp::EXTENSION,
    vector::EXTENSION,
];

/// The extensions that have crates of their own.
static OTHERS: OnceLock<&[Extension]> = OnceLock::new();

/// Lets the engine find the extensions' code. It must be called before a catalog is read.
pub fn register(others: &'static [Extension]) {
    static CODE: LazyLock<FxHashMap<String, Code>> = LazyLock::new(|| {
        let mut code = FxHashMap::default();
        for extension in Extension::all() {
            let functions = PostgresVersion::ALL.map(|postgres| extension.definition(postgres).functions);
            code.extend(
                functions
                    .iter()
                    .flatten()
                    .filter_map(|function| Some((function.symbol(extension), function.code?))),
            );
        }
        code
    });
    OTHERS.get_or_init(|| others);
    // Most symbols that come here are those of the session's functions, and need no table.
    extension::register(|symbol| {
        if symbol.contains(':') {
            CODE.get(symbol).copied().or_else(|| vector::outdated_code(symbol))
        } else if symbol == "unaccent_dict" {
            // Applications declare this one again, as IMMUTABLE, in order to index it.
            Some(Code::Scalar(|context, args| {
                let symbol = if args.len() == 1 {
                    "unaccent:unaccent(text)"
                } else {
                    "unaccent:unaccent(regdictionary,text)"
                };
                calls::call(context, symbol, args)
            }))
        } else {
            tablefunc::code(symbol).or_else(|| regress::code(symbol))
        }
    });
}

impl Extension {
    /// All but [`SCRIPTED`].
    pub fn all() -> impl Iterator<Item = &'static Extension> {
        EXTENSIONS.iter().chain(OTHERS.get().copied().unwrap_or_default())
    }

    /// The SQL that completes [`Extension::install`]. Most have none.
    pub fn script(&self) -> String {
        self.definition(PostgresVersion::current()).scripts.concat()
    }

    /// The symbols of its functions that only answer `0A000`.
    pub fn unbuilt_symbols(&self) -> Vec<String> {
        let functions = self.definition(PostgresVersion::current()).functions;
        functions.iter().filter(|function| !function.is_built).map(|function| function.symbol(self)).collect()
    }

    /// The extension of this name.
    pub fn named(name: &str) -> Option<&'static Extension> {
        Self::all().find(|extension| extension.name == name)
    }

    /// The extensions that must be installed first.
    pub fn requires(&self) -> &'static [&'static str] {
        self.definition(PostgresVersion::current()).requires
    }

    fn definition_of(&self, version: &str) -> Definition {
        self.definition(versions::postgres_of(self.name, version))
    }

    fn definition(&self, postgres: PostgresVersion) -> Definition {
        let mut definition = Definition { postgres, ..Definition::default() };
        (self.define)(&mut definition);
        definition
    }
}
