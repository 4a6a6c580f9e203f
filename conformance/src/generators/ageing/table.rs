//! Describes a table from PostgreSQL's catalogs, and fills in the placeholders of step templates.

use super::values;
use crate::raw_client::RawClient;
use crate::rng::SeededRng;
use crate::side_by_side::{first_error, query_rows};
use serde::Deserialize;

const MAX_ADDED_COLUMNS: usize = 4;
/// The number of distinct names for the indexes and policies that are added to a test table. A new index or policy
/// replaces the existing one with the same name.
const OBJECT_NAME_COUNT: usize = 2;

const DESCRIBE_TABLE_SQL: &str = "
    SELECT json_build_object('name', c.oid::regclass, 'schema', relnamespace::regnamespace, 'bare_name', relname,
        'has_row_security', relrowsecurity, 'primary_key', k.conname, 'columns', (
        SELECT json_agg(json_build_object(
            'name', quote_ident(attname),
            'declared', format_type(atttypid, atttypmod),
            'base', CASE typtype WHEN 'd' THEN format_type(typbasetype, typtypmod) ELSE format_type(atttypid, atttypmod) END,
            'collation', CASE attcollation WHEN typcollation THEN '' ELSE ' COLLATE ' || attcollation::regcollation END,
            'is_generated', attgenerated <> '',
            'is_primary', attnum = ANY (k.conkey) IS TRUE,
            'is_unique', EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisunique AND attnum = ANY (indkey)),
            'has_dependents', attnotnull OR EXISTS (
                SELECT FROM pg_depend WHERE refclassid = c.tableoid AND refobjid = c.oid AND refobjsubid = attnum)) ORDER BY attnum)
        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = c.oid AND attnum > 0))
    FROM pg_class c LEFT JOIN pg_constraint k ON conrelid = c.oid AND contype = 'p' AND NOT condeferrable WHERE c.oid = ";

type ColumnFilter = fn(&Table, &Column) -> bool;

/// The column placeholders, each with a filter for the columns that it may stand for. `<new>` stands for a column that
/// the table does not have yet.
const COLUMN_PLACEHOLDERS: &[(&str, ColumnFilter)] = &[
    ("<any>", |_, _| true),
    ("<written>", |_, column| !column.is_generated),
    ("<added>", |_, column| column.is_added_by_aging()),
    ("<integer>", |_, column| values::is_integer(&column.declared)),
    ("<extensible>", |_, column| !column.is_generated && values::large_value_expr(&column.base).is_some()),
    ("<narrow>", |_, column| !column.rewrite_free_target_types().is_empty()),
    ("<last>", |table, column| !column.has_dependents && table.columns.last() == Some(column)),
];

#[derive(Deserialize)]
pub(super) struct Table {
    pub name: String,
    pub schema: String,
    pub bare_name: String,
    pub has_row_security: bool,
    pub primary_key: Option<String>,
    pub columns: Vec<Column>,
}

#[derive(Clone, Default, Deserialize, PartialEq)]
pub(super) struct Column {
    pub name: String,
    declared: String,
    /// The column's type, or the base type if that is a domain.
    pub base: String,
    /// A COLLATE clause, or empty.
    collation: String,
    pub is_generated: bool,
    pub is_primary: bool,
    is_unique: bool,
    has_dependents: bool,
}

impl Table {
    pub(super) fn read(theirs: &mut RawClient, name: &str) -> Result<Table, String> {
        let description = query_rows(theirs, &format!("{DESCRIBE_TABLE_SQL}'{name}'::regclass"))?.concat();
        serde_json::from_str(&description).map_err(|error| format!("the description of {name}: {error}"))
    }

    /// Returns the columns that an INSERT can name.
    pub(super) fn writable_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| !column.is_generated)
    }

    pub(super) fn column_list(&self) -> String {
        Vec::from_iter(self.writable_columns().map(|column| column.name.as_str())).join(", ")
    }

    /// Fills in a template. Returns `None` if the table has no value for one of its placeholders.
    pub(super) fn fill_template(
        &self,
        template: &str,
        rng: &mut SeededRng,
        theirs: &mut RawClient,
    ) -> Result<Option<String>, String> {
        let Some((class, column)) = self.random_column(template, rng) else { return Ok(None) };
        let index = format!("{}_aged_{}", self.bare_name, rng.next_below(OBJECT_NAME_COUNT));
        let template = template.replace(class, &column.name).replace("<index>", &index);
        let mut parts = template.split('<');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            match part.split_once('>').filter(|_| part.starts_with(char::is_alphabetic)) {
                Some((hole, rest)) => {
                    let Some(filling) = self.placeholder_value(hole, &column, rng, theirs)? else {
                        return Ok(None);
                    };
                    text += &(filling + rest);
                }
                None => text += &format!("<{part}"),
            }
        }
        Ok(Some(text))
    }

    fn random_column(&self, template: &str, rng: &mut SeededRng) -> Option<(&'static str, Column)> {
        if template.contains("<new>") {
            let (name, declared) = (
                format!("aged_{}", rng.next_below(1_000_000)),
                rng.pick(values::ADDED_COLUMN_TYPES).0.to_owned(),
            );
            let has_room =
                self.columns.iter().filter(|column| column.is_added_by_aging()).count() < MAX_ADDED_COLUMNS;
            return has_room
                .then(|| ("<new>", Column { name, base: declared.clone(), declared, ..Column::default() }));
        }
        let (class, admits) = COLUMN_PLACEHOLDERS
            .iter()
            .find(|(class, _)| template.contains(class))
            .unwrap_or(&COLUMN_PLACEHOLDERS[0]);
        let columns = Vec::from_iter(self.columns.iter().filter(|column| admits(self, column)));
        (!columns.is_empty()).then(|| (*class, columns[rng.next_below(columns.len())].clone()))
    }

    fn placeholder_value(
        &self,
        placeholder: &str,
        column: &Column,
        rng: &mut SeededRng,
        theirs: &mut RawClient,
    ) -> Result<Option<String>, String> {
        let (table, name) = (&self.name, &column.name);
        Ok(Some(match placeholder {
            "table" => table.clone(),
            "schema" => self.schema.clone(),
            "constraint" => return Ok(self.primary_key.clone()),
            "columns" => self.column_list(),
            "key" => self.key_expression(),
            "policy" => self.random_policy_prefix(rng),
            "type" => format!("{}{}", column.declared, column.collation),
            "wider" => format!("{}{}", rng.pick(column.rewrite_free_target_types()), column.collation),
            "short" => {
                let known = values::ADDED_COLUMN_TYPES.iter().find(|(of, _)| *of == column.declared);
                known.map_or_else(|| "NULL".into(), |(_, values)| format!("'{}'", rng.pick(values)))
            }
            "long" => {
                let Some(long) = values::large_value_expr(&column.base) else { return Ok(None) };
                let so_far = if self.columns.contains(column) { name } else { "NULL" };
                format!(
                    "({})::{}",
                    long.replace('@', so_far).replace('?', &rng.next_below(6).to_string()),
                    column.base
                )
            }
            "present" => {
                let text = format!("{name}::text COLLATE \"C\"");
                query_rows(
                    theirs,
                    &format!("SELECT quote_nullable(min({text})) FROM {table} WHERE length({text}) < 200"),
                )?
                .concat()
            }
            "some" if rng.chance(50) => {
                format!("{} IN ({})", self.key_expression(), self.random_keys_query(rng, theirs)?)
            }
            "some" => self.random_row_filter(rng, theirs)?,
            "keys" => self.random_keys_query(rng, theirs)?,
            "fresh" => self.copied_row_select_list(rng),
            "data" => {
                let (row, some) = (self.copied_row_select_list(rng), self.random_row_filter(rng, theirs)?);
                let answer =
                    theirs.query(&format!("COPY (SELECT {row} FROM {table} WHERE {some}) TO STDOUT"));
                let lines = answer.iter().filter(|message| message.kind == b'd');
                let data = lines.map(|line| String::from_utf8_lossy(&line.body)).collect();
                return Ok(first_error(&answer).is_none().then_some(data));
            }
            _ => unreachable!("no hole is called {placeholder}"),
        }))
    }

    /// Returns the expression by which rows are selected. It need not be unique. An integer column is preferred,
    /// because it avoids reading TOASTed values.
    fn key_expression(&self) -> String {
        let integer = self
            .columns
            .iter()
            .find(|column| values::is_integer(&column.base) && !column.is_added_by_aging());
        integer.map_or_else(|| format!("md5({}::text)", self.columns[0].name), |column| column.name.clone())
    }

    /// Returns a condition that selects a few rows. They are usually among the first rows of the table, so that
    /// different statements touch the same rows.
    fn random_row_filter(&self, rng: &mut SeededRng, theirs: &mut RawClient) -> Result<String, String> {
        let (key, table, among, salt) =
            (self.key_expression(), &self.name, *rng.pick(&["5", "5", "ALL"]), rng.next_below(1000));
        let keys = format!("SELECT DISTINCT {key} AS k FROM {table} ORDER BY 1 LIMIT {among}");
        let query =
            format!("SELECT quote_nullable(k) FROM ({keys}) s ORDER BY md5(concat(k, {salt})) LIMIT 3");
        let keys = query_rows(theirs, &query)?;
        Ok(if keys.is_empty() { "true".into() } else { format!("{key} IN ({})", keys.join(", ")) })
    }

    fn random_keys_query(&self, rng: &mut SeededRng, theirs: &mut RawClient) -> Result<String, String> {
        Ok(format!(
            "SELECT DISTINCT {} AS wanted FROM {} WHERE {}",
            self.key_expression(),
            self.name,
            self.random_row_filter(rng, theirs)?
        ))
    }

    /// Returns a select list that copies a row, with new values in its unique columns.
    fn copied_row_select_list(&self, rng: &mut SeededRng) -> String {
        let shift = 100_000 + rng.next_below(10_000_000);
        let value = |Column { name, base, is_unique, .. }: &Column| match base.split('(').next() {
            _ if !is_unique => name.clone(),
            Some("integer" | "bigint" | "numeric") => format!("{name} + {shift}"),
            Some("text" | "citext" | "character varying") => format!("md5({name} || '{shift}')"),
            Some("interval") => format!("{name} + '{shift} s'"),
            Some("jsonb") => format!("jsonb_build_array({name}, {shift})"),
            _ => name.clone(),
        };
        Vec::from_iter(self.writable_columns().map(value)).join(", ")
    }

    /// Returns a CREATE POLICY statement without its conditions. The policy restricts only the test role `bound`; other
    /// roles can still access the same rows as before.
    fn random_policy_prefix(&self, rng: &mut SeededRng) -> String {
        let (table, name) = (&self.name, format!("aged_{}", rng.next_below(OBJECT_NAME_COUNT)));
        let first = match self.has_row_security {
            true => format!("DROP POLICY IF EXISTS {name} ON {table}"),
            false => format!("CREATE POLICY everybody ON {table} USING (true)"),
        };
        format!(
            "{first}; ALTER TABLE {table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
             CREATE POLICY {name} ON {table} AS RESTRICTIVE FOR {} TO bound",
            rng.pick(&["ALL", "ALL", "UPDATE"])
        )
    }
}

impl Column {
    fn is_added_by_aging(&self) -> bool {
        self.name.starts_with("aged_")
    }

    fn rewrite_free_target_types(&self) -> &'static [&'static str] {
        values::rewrite_free_target_types(&self.declared, self.is_added_by_aging())
    }
}
