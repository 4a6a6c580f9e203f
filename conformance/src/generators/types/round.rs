//! Generates the tables `a`, `b` and `c` for one family of types, and statements over them.

use super::families::TypeFamily;
use super::templates::{
    ARRAY_STATEMENTS, CONDITIONS, FOREIGN_KEY_STATEMENTS, JOINS, KEY_STATEMENTS, QUERIES, SCALAR_STATEMENTS,
};
use crate::rng::SeededRng;

pub struct FamilyGenerator<'a> {
    family: &'a TypeFamily,
    pub rng: &'a mut SeededRng,
}

impl<'a> FamilyGenerator<'a> {
    pub fn new(family: &'a TypeFamily, rng: &'a mut SeededRng) -> FamilyGenerator<'a> {
        FamilyGenerator { family, rng }
    }

    /// Returns the statements that create the tables. Each has a row number `id` and two value columns, `k` and `j`.
    pub fn create_tables_sql(&mut self) -> String {
        ["a", "b", "c"].map(|name| self.create_table_sql(name)).concat()
    }

    pub fn random_statement(&mut self) -> String {
        let templates = match self.rng.next_below(12) {
            // PostgreSQL fails on foreign keys of arrays with a type modifier.
            0 if self.family.is_tested_in_keys
                && !self.family.type_names.contains(")[]")
                && self.rng.chance(50) =>
            {
                FOREIGN_KEY_STATEMENTS
            }
            0 if self.family.is_tested_in_keys => KEY_STATEMENTS,
            1 if self.family.is_array() => ARRAY_STATEMENTS,
            1 => SCALAR_STATEMENTS,
            2..=6 => JOINS,
            _ => QUERIES,
        };
        let template = *self.rng.pick(templates);
        // Every `{key}` is replaced with the same expression, as GROUP BY requires.
        let key = self.random_operand("a");
        self.fill_placeholders(&template.replace("{key}", &key))
    }

    fn create_table_sql(&mut self, name: &str) -> String {
        let key_type = self.fill_placeholder("column");
        let mut text =
            self.fill_placeholders(&format!("CREATE TABLE {name} (id int, k {key_type}, j {{column}})"));
        text += &if self.family.is_tested_in_keys && self.rng.chance(30) {
            self.partitions_sql(name)
        } else {
            "; ".into()
        };
        let method = self.rng.pick(self.family.index_methods);
        text += &match self.rng.next_below(7) {
            0 | 1 if self.family.is_tested_in_keys => format!("CREATE UNIQUE INDEX ON {name} (k); "),
            2 => format!("CREATE INDEX ON {name} (k DESC, j DESC); "),
            3 => self.fill_placeholders(&format!(
                "CREATE INDEX ON {name} (j) WHERE k {{op}} {{literal}}::{key_type}; "
            )),
            4 => String::new(),
            _ => format!("CREATE INDEX ON {name} USING {method} (k); "),
        };
        let rows: Vec<String> =
            (1..=12).map(|id| self.fill_placeholders(&format!("({id}, {{stored}}, {{stored}})"))).collect();
        text += &format!("INSERT INTO {name} VALUES {} ON CONFLICT DO NOTHING; ", rows.join(", "));
        if self.rng.chance(50) { format!("{text}ANALYZE {name}; ") } else { text }
    }

    fn partitions_sql(&mut self, name: &str) -> String {
        let first_spelling = |value: &str| format!("'{}'", value.split('~').next().unwrap_or(value));
        let values: Vec<String> = self.family.values.split('|').map(first_spelling).collect();
        let (low, middle, high) = (&values[1], &values[2], &values[3]);
        let (strategy, bounds) = match self.rng.next_below(3) {
            0 if self.family.index_methods.contains(&"hash") => {
                ("HASH", [0, 1, 2].map(|at| format!("FOR VALUES WITH (MODULUS 3, REMAINDER {at})")))
            }
            1 => (
                "LIST",
                [
                    format!("FOR VALUES IN ({low}, {high})"),
                    format!("FOR VALUES IN ({middle}, NULL)"),
                    "DEFAULT".into(),
                ],
            ),
            _ => (
                "RANGE",
                [
                    format!("FOR VALUES FROM (MINVALUE) TO ({low})"),
                    format!("FOR VALUES FROM ({low}) TO ({high})"),
                    "DEFAULT".into(),
                ],
            ),
        };
        let create = |(at, bound)| format!("CREATE TABLE {name}{at} PARTITION OF {name} {bound}; ");
        format!(" PARTITION BY {strategy} (k); {}", bounds.iter().enumerate().map(create).collect::<String>())
    }

    /// Fills in each `{placeholder}` of a template.
    fn fill_placeholders(&mut self, mut template: &str) -> String {
        let mut text = String::new();
        while let Some((before, rest)) = template.split_once('{') {
            let (hole, rest) = rest.split_once('}').expect("holes are closed");
            text += before;
            text += &self.fill_placeholder(hole);
            template = rest;
        }
        text + template
    }

    fn fill_placeholder(&mut self, placeholder: &str) -> String {
        let source = self.family.type_names.split('|').next().unwrap_or_default();
        match placeholder {
            "a" | "b" | "c" => self.random_operand(placeholder),
            "column" => self.pick_from_list(self.family.type_names, '|').into(),
            // PostgreSQL's referential actions affect the rows of other keys if only the referencing column ignores
            // case.
            "referenced" if self.family.type_names.contains("caseless") => {
                self.fill_placeholders("{type} COLLATE caseless")
            }
            "referenced" => self.fill_placeholder("column"),
            "type" => {
                self.pick_from_list(self.family.type_names, '|').split(' ').next().unwrap_or_default().into()
            }
            // Only the first variant of a value is valid in every type.
            "literal" => {
                format!(
                    "'{}'",
                    self.pick_from_list(self.family.values, '|').split('~').next().unwrap_or_default()
                )
            }
            "stored" if self.rng.chance(8) => format!("NULL::{source}"),
            "stored" => {
                let value = self.pick_from_list(self.family.values, '|');
                format!("'{}'::{source}", self.pick_from_list(value, '~'))
            }
            "value" if self.rng.chance(20) => self.fill_placeholders("(SELECT {stored}::{type})"),
            "value" => self.fill_placeholders("{stored}::{type}"),
            "list" => {
                let count = *self.rng.pick(&[2, 3, 14]);
                let values =
                    [self.fill_placeholders("{stored}::{type}"), self.fill_placeholders("{stored}::{type}")];
                values.iter().map(String::as_str).cycle().take(count).collect::<Vec<_>>().join(", ")
            }
            "op" => self.fill_placeholder("=|=|<|<=|>|>=|<>"),
            "condition" => {
                let template = *self.rng.pick(CONDITIONS);
                self.fill_placeholders(template)
            }
            choices => self.pick_from_list(choices, '|').into(),
        }
    }

    fn random_operand(&mut self, table: &str) -> String {
        let cast = if self.rng.chance(15) { "::{column}" } else { "" };
        self.fill_placeholders(&format!("{table}.{{k|k|j}}{cast}"))
    }

    fn pick_from_list<'t>(&mut self, all: &'t str, separator: char) -> &'t str {
        let all: Vec<&str> = all.split(separator).collect();
        all[self.rng.next_below(all.len())]
    }
}
