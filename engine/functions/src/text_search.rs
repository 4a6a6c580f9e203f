//! Text search: documents, queries, matching and ranking.

pub(crate) mod dictionary;
pub(crate) mod documents;
mod files;
pub(crate) mod headline;
mod ispell;
pub(crate) mod matching;
mod operand;
pub(crate) mod ops;
mod options;
mod parser;
pub(crate) mod rank;
pub(crate) mod rewrite;
mod selectivity;
mod snowball;
mod stem_cache;
pub(crate) mod text;
mod thesaurus;
pub(crate) mod to_tsquery;
pub(crate) mod tsquery;
pub(crate) mod tsvector;
mod version;

pub use dictionary::TsDictionary;
pub use files::set_dictionary_directory;
pub use options::TsOption;
pub use parser::TOKEN_TYPES;
pub use rewrite::rewrite_by_rules;
pub use text::{DEFAULT_PARSER_OID, TsMapping, texts_to_tsvector};
pub use version::TextSearchVersion;
