//! The options of `wal2json`.

use crate::replication::{invalid_parameter_error, parse_boolean_option};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::Oid;
use redoubt_sql::replication::Options;
use redoubt_statement::change_log::format::Table;

const ACTIONS: [(&str, u8); 4] = [("insert", b'I'), ("update", b'U'), ("delete", b'D'), ("truncate", b'T')];

/// The options that begin with `include-`.
#[derive(Default)]
pub(super) struct IncludeOptions {
    pub column_positions: bool,
    pub default: bool,
    pub domain_data_type: bool,
    pub lsn: bool,
    pub not_null: bool,
    pub origin: bool,
    pub pk: bool,
    pub schemas: bool,
    pub timestamp: bool,
    pub transaction: bool,
    pub type_oids: bool,
    pub types: bool,
    pub typmod: bool,
    pub xids: bool,
}

#[derive(Default)]
pub(super) struct JsonOptions {
    pub include: IncludeOptions,
    pub is_version_2: bool,
    pub is_pretty: bool,
    pub writes_chunks: bool,
    pub quotes_numbers: bool,
    pub excluded_origins: Vec<Oid>,
    /// The actions to send, as a subset of the letters I, U, D and T.
    pub action_letters: Vec<u8>,
    excluded_tables: Vec<TablePattern>,
    added_tables: Vec<TablePattern>,
    excluded_prefixes: Vec<String>,
    added_prefixes: Vec<String>,
}

/// A schema name and a table name. `None` matches any name.
type TablePattern = [Option<String>; 2];

impl JsonOptions {
    pub(super) fn read(list: &Options) -> PgResult<JsonOptions> {
        let mut options = JsonOptions {
            include: IncludeOptions {
                schemas: true,
                transaction: true,
                types: true,
                typmod: true,
                ..IncludeOptions::default()
            },
            action_letters: ACTIONS.map(|(_, letter)| letter).into(),
            added_tables: vec![[None, None]],
            ..JsonOptions::default()
        };
        for (name, value) in list {
            match options.boolean_option_mut(name) {
                Some(switch) => *switch = parse_boolean_option(name, value)?,
                None => options.set(name, value.as_deref())?,
            }
        }
        Ok(options)
    }

    pub(super) fn includes_table(&self, table: &Table) -> bool {
        let matches = |[schema, name]: &TablePattern| {
            schema.as_deref().is_none_or(|schema| *schema == *table.schema)
                && name.as_deref().is_none_or(|name| *name == *table.name)
        };
        self.added_tables.iter().any(matches) && !self.excluded_tables.iter().any(matches)
    }

    pub(super) fn includes_message_prefix(&self, prefix: &str) -> bool {
        let is_in = |list: &[String]| list.iter().any(|listed| listed == prefix);
        (self.added_prefixes.is_empty() || is_in(&self.added_prefixes)) && !is_in(&self.excluded_prefixes)
    }

    fn boolean_option_mut(&mut self, name: &str) -> Option<&mut bool> {
        Some(match name {
            "include-column-positions" => &mut self.include.column_positions,
            "include-default" => &mut self.include.default,
            "include-domain-data-type" => &mut self.include.domain_data_type,
            "include-lsn" => &mut self.include.lsn,
            "include-not-null" => &mut self.include.not_null,
            "include-origin" => &mut self.include.origin,
            "include-pk" => &mut self.include.pk,
            "include-schemas" => &mut self.include.schemas,
            "include-timestamp" => &mut self.include.timestamp,
            "include-transaction" => &mut self.include.transaction,
            "include-type-oids" => &mut self.include.type_oids,
            "include-types" => &mut self.include.types,
            "include-typmod" => &mut self.include.typmod,
            "include-xids" => &mut self.include.xids,
            "numeric-data-types-as-string" => &mut self.quotes_numbers,
            "pretty-print" => &mut self.is_pretty,
            "write-in-chunks" => &mut self.writes_chunks,
            _ => return None,
        })
    }

    fn set(&mut self, name: &str, value: Option<&str>) -> PgResult<()> {
        let text = value.unwrap_or_default();
        let action = |item: &str| ACTIONS.iter().find(|(word, _)| *word == item).map(|(_, letter)| *letter);
        match name {
            "actions" | "format-version" if value.is_none() => {}
            "actions" => self.action_letters = parse_list(name, text, action)?,
            "add-msg-prefixes" => self.added_prefixes = parse_list(name, text, |item| Some(unescaped(item)))?,
            "add-tables" => self.added_tables = parse_list(name, text, table_pattern)?,
            "filter-msg-prefixes" => {
                self.excluded_prefixes = parse_list(name, text, |item| Some(unescaped(item)))?
            }
            "filter-origins" => self.excluded_origins = parse_list(name, text, |item| item.parse().ok())?,
            "filter-tables" => self.excluded_tables = parse_list(name, text, table_pattern)?,
            "format-version" => {
                let version: i32 = text
                    .trim()
                    .parse()
                    .map_err(|_| parse_error(code::INVALID_PARAMETER_VALUE, name, text))?;
                if !(1..=2).contains(&version) {
                    let limit = if version > 2 { "2 or lower" } else { "1 or higher" };
                    let message =
                        format!("client sent format_version={version} but we only support format {limit}");
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
                }
                self.is_version_2 = version == 2;
            }
            "include-unchanged-toast" => {
                return Err(PgError::new(code::INVALID_NAME, format!("parameter \"{name}\" was deprecated")));
            }
            _ => {
                return Err(invalid_parameter_error(format!(
                    "option \"{name}\" = \"{}\" is unknown",
                    value.unwrap_or("(null)")
                )));
            }
        }
        Ok(())
    }
}

fn parse_error(code: SqlState, name: &str, text: &str) -> PgError {
    PgError::new(code, format!("could not parse value \"{text}\" for parameter \"{name}\""))
}

/// Parses a list of comma-separated items, which may have white space around them.
fn parse_list<T>(name: &str, text: &str, read: impl Fn(&str) -> Option<T>) -> PgResult<Vec<T>> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let item = |padded: &str| {
        let mut words =
            padded.split(ignoring_escaped_chars(|c| c.is_ascii_whitespace())).filter(|word| !word.is_empty());
        words.next().filter(|_| words.next().is_none()).and_then(&read)
    };
    let items: Option<_> = text.split(ignoring_escaped_chars(|c| c == ',')).map(item).collect();
    items.ok_or_else(|| parse_error(code::INVALID_NAME, name, text))
}

fn table_pattern(item: &str) -> Option<TablePattern> {
    let (schema, table) = item.split_once(ignoring_escaped_chars(|c| c == '.'))?;
    Some([schema, table].map(|part| (part != "*").then(|| unescaped(part))))
}

/// Wraps the predicate `matches` so that it never matches a character escaped by a backslash. The result must be
/// applied to the characters from left to right.
fn ignoring_escaped_chars(matches: fn(char) -> bool) -> impl FnMut(char) -> bool {
    let mut is_escaped = false;
    move |c| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && c == '\\';
        !was_escaped && matches(c)
    }
}

fn unescaped(text: &str) -> String {
    text.replace(ignoring_escaped_chars(|c| c == '\\'), "")
}
