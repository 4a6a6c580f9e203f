//! Templates for the contexts in which values are compared. `{a}` is a value of table `a`, and `{x|y}` is a random
//! choice. `Round::fill` defines all placeholders.

/// Conditions on table `a`.
pub const CONDITIONS: &[&str] = &[
    "{a} = {value}",
    "a.k = {value} AND a.k = {value}",
    "a.k = a.j AND a.j = {value}",
    "{a} {op} {value}",
    "{value} {op} {a}",
    "a.k {op} {literal}::{type}",
    "a.k {op} {value} AND a.k {op} {value}",
    "({a} = {value} OR {a} {op} {value})",
    "{a} {IN|IN|NOT IN} ({list})",
    "{a} IS {|NOT} DISTINCT FROM {value}",
    "(a.k, a.j) {op} ({value}, {value})",
    "a.k IS {|NOT} NULL",
    "nullif({a}, {value}) IS NULL",
    "CASE {a} WHEN {value} THEN true END",
];

pub const JOINS: &[&str] = &[
    "SELECT a.id, b.id FROM a {|LEFT|FULL} JOIN b ON {a} = {b}",
    "SELECT a.id, b.id FROM a {|LEFT|FULL} JOIN b ON {a} = {b} AND {b} = {a}",
    "SELECT a.id, b.id FROM a {|LEFT} JOIN b ON {a} {op} {b} WHERE {condition}",
    "SELECT a.id, b.id FROM a {|LEFT} JOIN b ON a.k = {b} WHERE a.k = {value}",
    "SELECT a.id, b.id, c.id FROM a {|LEFT|FULL} JOIN b USING (k) {|LEFT} JOIN c USING (k)",
    "SELECT a.id, b.id, c.id FROM a, b, c WHERE {a} = b.k AND b.k = {c}",
    "SELECT a.id, b.id, c.id FROM a, b, c WHERE a.k = b.k AND a.k = c.k AND {condition}",
    "SELECT a.id, b.id, c.id FROM a LEFT JOIN (b JOIN c ON {b} = {c} AND b.k = {value}) ON {a} = {b}",
    "SELECT a.id, b.id, c.id FROM a, b, c WHERE a.k = c.k AND c.k = coalesce(a.j, b.j)",
    "SELECT a.id, b.id, c.id FROM a, b LEFT JOIN c USING (id) WHERE a.k = b.k AND a.k = coalesce(c.k, b.j)",
    "SELECT a.id FROM a LEFT JOIN b ON {a} = {b}",
    "SELECT a.id, b.id, rank() OVER (ORDER BY {b} {|DESC}) FROM a JOIN b ON {a} = {b}",
    "SELECT min(a.id), count(*) FROM a JOIN b ON {a} = {b} GROUP BY {a}, {b}",
    "SELECT id FROM a WHERE {a} {IN|NOT IN} (SELECT {b} FROM b WHERE id < 5)",
    "SELECT id, {a} {op} {ANY|ALL} (SELECT {b} FROM b WHERE id < 4) FROM a",
    "SELECT id, ({a}, {a}) IN (SELECT {b}, {b} FROM b) FROM a",
    "SELECT id FROM a WHERE {|NOT|id = 1 OR} EXISTS (SELECT FROM b WHERE {b} = {a} AND b.id < 6)",
    "SELECT id, (SELECT count(*) FROM b WHERE {b} = {a}) FROM a",
    "SELECT a.id, s.* FROM a, LATERAL (SELECT a.k::text, min(id) FROM b WHERE {b} {op} a.k) s",
    "SELECT a.id, b.id FROM a JOIN (SELECT * FROM b ORDER BY {b} OFFSET 0) b ON {a} = {b}",
    "SELECT a.id, s.id FROM a JOIN (SELECT id, k FROM b UNION ALL SELECT -id, k FROM c) s ON {a} = s.k",
    "SELECT a.id, b.id FROM a JOIN (SELECT DISTINCT ON (k) * FROM b ORDER BY k, id) b ON {a} = {b}",
    "SELECT a.id, b.id, n FROM a JOIN (SELECT *, count(*) OVER (PARTITION BY k) n FROM b) b ON {a} = {b}",
    "DELETE FROM a USING b WHERE {a} = {b} AND b.id < 5 RETURNING a.id",
];

pub const QUERIES: &[&str] = &[
    "SELECT id FROM a WHERE {condition}",
    "SELECT id FROM a WHERE {condition} {AND|OR} {condition}",
    "SELECT id FROM (SELECT * FROM a WHERE {condition}) a WHERE {condition}",
    "SELECT count(*), sum(id) FROM a WHERE {|NOT} ({condition})",
    "UPDATE a SET id = -id WHERE {condition} RETURNING id",
    "SELECT min(id), count(*) FROM a GROUP BY {a}",
    "SELECT min(id), count(*) FROM a WHERE {condition} GROUP BY {a}, {a}",
    "SELECT min(id), count(*) FROM a GROUP BY {ROLLUP|CUBE} ({a}, {a})",
    "SELECT min(id) FROM a GROUP BY {key} ORDER BY {key} {|DESC} LIMIT 2",
    "SELECT count(DISTINCT {a}), array_agg(id ORDER BY {a} {|DESC}, id) FROM a",
    "SELECT count(*) FROM (SELECT DISTINCT {a}, {a} FROM a) s",
    "SELECT count(DISTINCT ROW({a}, {a})) FROM a",
    "SELECT min(id) FROM a GROUP BY ARRAY[{a}]",
    "SELECT DISTINCT ON ({key}) id FROM a WHERE {condition} ORDER BY {key}, id",
    "SELECT id FROM a ORDER BY {a} {|DESC} {|NULLS FIRST}, id DESC LIMIT {2|5}",
    "SELECT id FROM a ORDER BY {a} {|DESC} FETCH FIRST 3 ROWS WITH TIES",
    "SELECT id, rank() OVER (ORDER BY {a}), count(*) OVER (PARTITION BY {a}) FROM a",
    "SELECT id, sum(id) OVER (ORDER BY {a} GROUPS 1 PRECEDING EXCLUDE TIES) FROM a WHERE {condition}",
    "SELECT id, {greatest|least}(k, {literal}) = k FROM a",
    "SELECT count(*) FROM (SELECT {a} FROM a {UNION|INTERSECT|EXCEPT} SELECT {b} FROM b WHERE id < 7) s",
    "SELECT count(*) FROM (SELECT {a}, {a} FROM a {INTERSECT|EXCEPT} ALL SELECT {b}, {b} FROM b) s",
    "SELECT count(*) FROM (SELECT {a} FROM a UNION ALL SELECT {b} FROM b {UNION|EXCEPT} SELECT {c} FROM c) s",
    "SELECT min(id) FROM (SELECT id, k FROM a UNION ALL SELECT -id, k FROM b) s GROUP BY k",
    "SELECT id FROM (SELECT id, k, j FROM a UNION ALL SELECT -id, j, k FROM a) a ORDER BY {a} {|DESC}, id LIMIT {2|5}",
    "SELECT min(id), max(id) FROM (SELECT id, k, j FROM a UNION ALL SELECT -id, j, k FROM a) a WHERE {condition}",
    "SELECT min(id) FROM a FULL JOIN (SELECT k FROM b) b USING (k) GROUP BY k",
    "SELECT min(id) FROM a GROUP BY CASE WHEN id < 6 THEN k ELSE j END",
];

/// Statements for values that are not arrays.
pub const SCALAR_STATEMENTS: &[&str] = &[
    "SELECT id FROM a WHERE {a} {op} {ANY|ALL} (ARRAY(SELECT {b} FROM b WHERE id < {3|11}))",
    "SELECT id, array_positions(ARRAY(SELECT k FROM a ORDER BY id), k) FROM a",
    "SELECT a.id, b.id FROM a, a b WHERE ARRAY[a.k] {=|<|@>|&&} ARRAY[b.k]",
];

pub const ARRAY_STATEMENTS: &[&str] = &[
    "SELECT id FROM a WHERE {a} {@>|<@|&&} {value}",
    "SELECT a.id, b.id FROM a, b WHERE a.k[1] = ANY ({b})",
    "SELECT id FROM a WHERE k = (SELECT {min|max}(k) FROM a)",
];

pub const KEY_STATEMENTS: &[&str] = &[
    "CREATE TABLE p (id int, k {column} UNIQUE); \
     INSERT INTO p SELECT id, k FROM a ORDER BY id ON CONFLICT (k) DO NOTHING RETURNING id",
    "CREATE TABLE p AS SELECT * FROM a WHERE id < 4; CREATE UNIQUE INDEX ON p (k)",
    "CREATE TABLE p (id int, k {column}, EXCLUDE (k WITH =)); \
     INSERT INTO p SELECT id, k FROM a ORDER BY id ON CONFLICT DO NOTHING RETURNING id",
];

pub const FOREIGN_KEY_STATEMENTS: &[&str] = &[
    "CREATE TABLE p (id int, k {referenced} UNIQUE); INSERT INTO p SELECT id, k FROM a ORDER BY id ON CONFLICT DO NOTHING; \
     CREATE TABLE f (id int, k {column} REFERENCES p (k) ON DELETE {CASCADE|SET NULL|RESTRICT}); \
     INSERT INTO f SELECT id, k FROM a WHERE id < {3|13}; DELETE FROM p WHERE id = {1|5}; SELECT id, k IS NULL FROM f",
    "CREATE TABLE p (id int, k {referenced} UNIQUE); INSERT INTO p SELECT id, k FROM a ORDER BY id ON CONFLICT DO NOTHING; \
     CREATE TABLE f AS SELECT id, k FROM b WHERE id < 4; ALTER TABLE f ADD FOREIGN KEY (k) REFERENCES p (k)",
];
