//! Generates joins with subqueries that merge or filter out rows. Pushing the join condition into such a subquery would
//! change the result. The condition may distinguish keys that the subquery merges, or raise an error on rows that it
//! filters out.
//!
//! The plan determines which of several equal values represents a group. Results do not depend on that choice, because
//! the table `sought` contains each of the equal values once, and no query outputs the value.

use super::RandomQueries;
use super::nesting::SETTINGS;
use super::views::FAVOUR_LOOKUPS_SQL;

/// SQL that creates the tables for these queries. It runs after [`super::CREATE_TABLES_SQL`].
pub const PUSHDOWN_TABLES_SQL: &str = include_str!("hiding.sql");

/// A template of FROM clauses that select the rows of `entries` whose text column `given` holds a number.
const NUMERIC_ENTRIES_TEMPLATE: &str = "entries e {WHERE source > 0|WHERE given ~ '^[0-9]' OR upper(lower(given)) = '-'\
    |JOIN sources USING (source) WHERE is_numeric|WHERE source IN (SELECT source FROM sources WHERE is_numeric)\
    |WHERE NOT EXISTS (SELECT FROM sources o WHERE o.source = e.source AND NOT is_numeric)}";

/// Templates of subqueries that each return three columns: the key `@`, a number as text, and an integer. PostgreSQL
/// pulls up none of these subqueries.
const SUBQUERY_TEMPLATES: &[&str] = &[
    "SELECT DISTINCT @, given, {0|source} FROM <numbers>",
    "SELECT DISTINCT ON (@) @, given, id FROM {entries|<numbers>} ORDER BY @, id DESC",
    "SELECT DISTINCT ON (@, given) @, given, id FROM <numbers> ORDER BY @, given, id {|DESC}",
    "SELECT @, given, {row_number()|count(*)|lag(id)} OVER (PARTITION BY @{|, given} ORDER BY id) FROM <numbers>",
    "SELECT * FROM (SELECT @, given, rank() OVER (PARTITION BY @ ORDER BY id DESC) n FROM entries) r WHERE n {= 1|<= 2}",
    "SELECT @, given, {0|count(*)|max(id)} FROM <numbers> GROUP BY {@, given|@, ROLLUP (given)}",
    "SELECT @, given, 0 FROM entries GROUP BY @, given{ HAVING min(source) > 0|, source HAVING source > (SELECT 0)}",
    "SELECT @, given, 0 FROM <numbers> {UNION|INTERSECT|INTERSECT ALL|EXCEPT} SELECT @, given, 0 FROM entries WHERE source = 2",
    "SELECT @, given, 0 FROM entries {EXCEPT|EXCEPT ALL} SELECT @, given, 0 FROM entries WHERE source {= 0|< 2}",
    "SELECT @, given, 0 FROM entries INTERSECT {|ALL} SELECT @, given, 0 FROM <numbers>",
];

const EQUAL_KEY_TEMPLATE: &str =
    "{s.key = w.@|s.key = w.@|s.key BETWEEN w.@ AND w.@|s.key = ANY (ARRAY[w.@])}";
const IDENTICAL_KEY_TEMPLATE: &str =
    "{s.key::text = w.@::text|s.key = w.@ AND {s.key::text = w.@::text|concat(s.key) = concat(w.@)}}";
const CAST_CONDITION_TEMPLATE: &str = "{| AND s.given::{int|numeric} {=|=|<=} w.number}";
/// Forces EXISTS to become a join. Otherwise the condition applies to the subquery alone, and PostgreSQL pushes it down
/// too.
const FORCE_SUBLINK_JOINS_SQL: &str = "SET LOCAL redoubt.enable_sublink_joins = on;";

impl RandomQueries {
    /// Returns a join whose result would change if its condition were pushed down into its subquery. It is preceded by
    /// SET LOCAL commands.
    pub fn pushdown_hazard_query(&mut self) -> String {
        let settings = if self.rng.chance(50) { FAVOUR_LOOKUPS_SQL } else { *self.rng.pick(SETTINGS) };
        let [one, other] = [(); 2]
            .map(|()| self.rng.pick(SUBQUERY_TEMPLATES).replace("<numbers>", NUMERIC_ENTRIES_TEMPLATE));
        let subquery = match self.rng.next_below(6) {
            0 => format!("(({one}) UNION ALL ({other})) s (key, given, n)"),
            _ => format!("({one}) s (key, given, n)"),
        };
        let query = match self.rng.next_below(6) {
            0 => format!(
                "SELECT w.class, s.given, s.n FROM sought w LEFT JOIN {subquery} ON {EQUAL_KEY_TEMPLATE}{CAST_CONDITION_TEMPLATE}"
            ),
            1 => format!(
                "{FORCE_SUBLINK_JOINS_SQL} SELECT w.class FROM sought w WHERE {{|NOT}} EXISTS (SELECT FROM {subquery} WHERE {EQUAL_KEY_TEMPLATE}{CAST_CONDITION_TEMPLATE})"
            ),
            2 => format!(
                "SELECT w.class, s.given, s.n FROM sought w JOIN {subquery} ON {EQUAL_KEY_TEMPLATE}{CAST_CONDITION_TEMPLATE}"
            ),
            _ => format!(
                "SELECT w.class, s.given, s.n FROM sought w JOIN {subquery} ON {IDENTICAL_KEY_TEMPLATE}{CAST_CONDITION_TEMPLATE}"
            ),
        };
        let key = *self.rng.pick(&["class", "name", "amount", "span", "doc"]);
        format!(
            "{} {}",
            settings.replace("SET", "SET LOCAL"),
            self.rng.expand_alternatives(&query).replace('@', key)
        )
    }
}
