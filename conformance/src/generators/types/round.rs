//! Generates the tables `a`, `b` and `c` for one family of types, and statements over them.

use super::families::TypeFamily;
use super::templates::{
    ARRAY_STATEMENTS, CONDITIONS, FOREIGN_KEY_STATEMENTS, JOINS, KEY_STATEMENTS, QUERIES, SCALAR_STATEMENTS,
};
use crate::rng::SeededRng;

pub struct Round<'a> {
    family: &'a TypeFamily,
    pub dice: &'a mut SeededRng,
}

impl<'a> Round<'a> {
    pub fn new(family: &'a TypeFamily, dice: &'a mut SeededRng) -> Round<'a> {
        Round { family, dice }
    }

    /// Returns the statements that create the tables. Each has a row number `id` and two value columns, `k` and `j`.
    pub fn tables(&mut self) -> String {
        ["a", "b", "c"].map(|name| self.table(name)).concat()
    }

    pub fn statement(&mut self) -> String {
        let templates = match self.dice.below(12) {
            // PostgreSQL fails on foreign keys of arrays with a type modifier.
            0 if self.family.is_key && !self.family.types.contains(")[]") && self.dice.chance(50) => {
                FOREIGN_KEY_STATEMENTS
            }
            0 if self.family.is_key => KEY_STATEMENTS,
            1 if self.family.is_array() => ARRAY_STATEMENTS,
            1 => SCALAR_STATEMENTS,
            2..=6 => JOINS,
            _ => QUERIES,
        };
        let template = *self.dice.pick(templates);
        // Every `{key}` is replaced with the same expression, as GROUP BY requires.
        let key = self.operand("a");
        self.expand(&template.replace("{key}", &key))
    }

    fn table(&mut self, name: &str) -> String {
        let key_type = self.fill("column");
        let mut text = self.expand(&format!("CREATE TABLE {name} (id int, k {key_type}, j {{column}})"));
        text += &if self.family.is_key && self.dice.chance(30) { self.partitions(name) } else { "; ".into() };
        let method = self.dice.pick(self.family.methods);
        text += &match self.dice.below(7) {
            0 | 1 if self.family.is_key => format!("CREATE UNIQUE INDEX ON {name} (k); "),
            2 => format!("CREATE INDEX ON {name} (k DESC, j DESC); "),
            3 => self.expand(&format!("CREATE INDEX ON {name} (j) WHERE k {{op}} {{literal}}::{key_type}; ")),
            4 => String::new(),
            _ => format!("CREATE INDEX ON {name} USING {method} (k); "),
        };
        let rows: Vec<String> =
            (1..=12).map(|id| self.expand(&format!("({id}, {{stored}}, {{stored}})"))).collect();
        text += &format!("INSERT INTO {name} VALUES {} ON CONFLICT DO NOTHING; ", rows.join(", "));
        if self.dice.chance(50) { format!("{text}ANALYZE {name}; ") } else { text }
    }

    fn partitions(&mut self, name: &str) -> String {
        let first_spelling = |value: &str| format!("'{}'", value.split('~').next().unwrap_or(value));
        let values: Vec<String> = self.family.values.split('|').map(first_spelling).collect();
        let (low, middle, high) = (&values[1], &values[2], &values[3]);
        let (strategy, bounds) = match self.dice.below(3) {
            0 if self.family.methods.contains(&"hash") => {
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
    fn expand(&mut self, mut template: &str) -> String {
        let mut text = String::new();
        while let Some((before, rest)) = template.split_once('{') {
            let (hole, rest) = rest.split_once('}').expect("holes are closed");
            text += before;
            text += &self.fill(hole);
            template = rest;
        }
        text + template
    }

    fn fill(&mut self, placeholder: &str) -> String {
        let source = self.family.types.split('|').next().unwrap_or_default();
        match placeholder {
            "a" | "b" | "c" => self.operand(placeholder),
            "column" => self.one_of(self.family.types, '|').into(),
            // PostgreSQL's referential actions affect the rows of other keys if only the referencing column ignores
            // case.
            "referenced" if self.family.types.contains("caseless") => self.expand("{type} COLLATE caseless"),
            "referenced" => self.fill("column"),
            "type" => self.one_of(self.family.types, '|').split(' ').next().unwrap_or_default().into(),
            // Only the first variant of a value is valid in every type.
            "literal" => {
                format!("'{}'", self.one_of(self.family.values, '|').split('~').next().unwrap_or_default())
            }
            "stored" if self.dice.chance(8) => format!("NULL::{source}"),
            "stored" => {
                let value = self.one_of(self.family.values, '|');
                format!("'{}'::{source}", self.one_of(value, '~'))
            }
            "value" if self.dice.chance(20) => self.expand("(SELECT {stored}::{type})"),
            "value" => self.expand("{stored}::{type}"),
            "list" => {
                let count = *self.dice.pick(&[2, 3, 14]);
                let values = [self.expand("{stored}::{type}"), self.expand("{stored}::{type}")];
                values.iter().map(String::as_str).cycle().take(count).collect::<Vec<_>>().join(", ")
            }
            "op" => self.fill("=|=|<|<=|>|>=|<>"),
            "condition" => {
                let template = *self.dice.pick(CONDITIONS);
                self.expand(template)
            }
            choices => self.one_of(choices, '|').into(),
        }
    }

    fn operand(&mut self, table: &str) -> String {
        let cast = if self.dice.chance(15) { "::{column}" } else { "" };
        self.expand(&format!("{table}.{{k|k|j}}{cast}"))
    }

    fn one_of<'t>(&mut self, all: &'t str, separator: char) -> &'t str {
        let all: Vec<&str> = all.split(separator).collect();
        all[self.dice.below(all.len())]
    }
}
