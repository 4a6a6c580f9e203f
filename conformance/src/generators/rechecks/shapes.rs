//! The conditions and joins that the planner's rewrites apply to.
//!
//! Each is a template over the changed table `t`, in which `{x|y}` is a random choice and `PAIRS` is a long list of
//! rows. A row of `t` has at most one partner in a join, and a joined subquery is linked to it only by equalities. So
//! PostgreSQL's result does not depend on its plan.

/// A part of a statement, and the rewrites that it exercises.
pub(super) struct Shape {
    /// The rewrites' settings, without `redoubt.enable_`.
    pub rewrites: &'static [&'static str],
    pub kind: ShapeKind,
    /// More FROM items beside `t`, or nothing.
    pub from: &'static str,
    pub condition: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShapeKind {
    /// PostgreSQL tests the condition in the table's scan.
    Filter,
    /// PostgreSQL joins the subquery if it is a conjunct of WHERE, and otherwise tests it in the scan.
    Subquery,
    Join,
}

const fn filter(rewrites: &'static [&'static str], condition: &'static str) -> Shape {
    Shape { rewrites, kind: ShapeKind::Filter, from: "", condition }
}

const fn subquery(rewrites: &'static [&'static str], condition: &'static str) -> Shape {
    Shape { rewrites, kind: ShapeKind::Subquery, from: "", condition }
}

const fn join(rewrites: &'static [&'static str], from: &'static str, condition: &'static str) -> Shape {
    Shape { rewrites, kind: ShapeKind::Join, from, condition }
}

#[rustfmt::skip]
pub(super) const SHAPES: &[Shape] = &[
    filter(&["row_list_joins"], "(t.a, t.b) IN (PAIRS)"),
    filter(&["row_list_joins"], "(t.b, t.a) IN (PAIRS, (NULL, 1))"),
    filter(&["sublink_joins"], "t.a = ANY (ARRAY(SELECT p.x + q.x FROM unknown_1 p, unknown_2 q))"),
    filter(&["sublink_joins"], "{EXISTS|NOT EXISTS} (WITH w AS (TABLE keys) SELECT FROM w WHERE w.a = t.a)"),
    filter(&["sublink_joins"], "t.a NOT IN (SELECT a FROM other_keys)"),
    filter(&["function_inlining"], "{is_small|is_key|has_key}(t.a)"),
    filter(&["boolean_folding"], "t.flag {= true|= false|<> true|IS NOT FALSE}"),
    filter(&["cross_type_index"], "t.a {=|<|>=} {2|5}::bigint"),
    filter(&["range_bounds"], "t.a <@ int4range({0|2}, {5|7})"),
    filter(&["row_folding"], "ROW(t.a, t.b) IS {NULL|NOT NULL}"),
    filter(&["late_values"], "t.note LIKE '{1|2}%' OR t.a > 3"),
    filter(&["min_max"], "t.a <= (SELECT {min|max}(k.a) FROM keys k WHERE k.b = t.b)"),
    filter(&["distinct_limit"], "t.a = ANY (ARRAY(SELECT DISTINCT a FROM keys ORDER BY a LIMIT 4))"),
    subquery(&["sublink_joins"], "t.a IN (SELECT a FROM {keys|keys WHERE b > 0|keys_below(4)})"),
    subquery(&["sublink_joins"], "(t.a, t.b) IN (SELECT a, b FROM keys)"),
    subquery(&["sublink_joins"], "t.a IN (VALUES (1), (2), (3), ({4|7}))"),
    subquery(&["sublink_joins"], "t.a IN (WITH w AS {MATERIALIZED|} (TABLE keys) SELECT a FROM w)"),
    subquery(&["sublink_joins", "hashed_exists"], "{EXISTS|NOT EXISTS} (SELECT FROM keys k WHERE k.{a|b} = t.a)"),
    subquery(&["sublink_joins"], "EXISTS (SELECT FROM keys k WHERE k.a = t.a AND {false OR|} k.b IN (SELECT a FROM keys))"),
    subquery(&["parameterized_subqueries"], "t.a IN (SELECT a FROM keys GROUP BY a HAVING count(*) > 0)"),
    subquery(&["ordered_append"], "t.a IN (SELECT a FROM keys UNION ALL SELECT a FROM other_keys ORDER BY 1 LIMIT 7)"),
    join(&["cross_type_index"], "keys k", "k.wide = t.a"),
    join(&["or_restrictions"], "keys k", "k.a = t.a AND (k.b = 0 AND t.b < 2 OR k.b = 1 AND t.b > 0)"),
    join(&["anti_joins"], "keys k LEFT JOIN other_keys o ON o.b = k.a", "k.a = t.a AND o.b IS NULL"),
    join(&["join_removal"], "keys k LEFT JOIN other_keys o ON o.a = k.a + 3", "k.a = t.a"),
    join(&["placeholders"], "keys k LEFT JOIN (SELECT b, 1 AS one FROM other_keys) o ON o.b = k.b", "k.a = t.a AND t.b >= coalesce(o.one, 0)"),
    join(&["lateral_pullup"], "keys k LEFT JOIN LATERAL (SELECT a FROM other_keys WHERE b = k.b) o ON true", "k.a = t.a AND (o.a > t.b + 5 OR o.a IS NULL)"),
    join(&["values_pullup"], "(VALUES ({1|2}, 5)) v (low, high)", "t.a BETWEEN v.low AND v.high"),
    join(&["function_inlining"], "keys_below(5) k", "k.a = t.a"),
    join(&["subquery_pushdown", "parameterized_subqueries"], "(SELECT a, max(b) AS b FROM keys GROUP BY a) k", "k.a = t.a AND k.a > 0 AND k.b <= t.b"),
    join(&["parameterized_subqueries"], "(SELECT DISTINCT a FROM keys) k", "k.a = t.a"),
    join(&["empty_relations"], "keys k LEFT JOIN other_keys o ON false", "k.a = t.a AND coalesce(o.b, 1) <= t.b"),
];

/// Ways to write a condition `@` that constant folding undoes, or that keep it below another operator.
pub(super) const DISGUISES: &[&str] = &[
    "false OR (@)",
    "(@) OR NULL",
    "NOT (NOT (@))",
    "NOT (true AND NOT (@))",
    "CASE WHEN true THEN @ END",
    "coalesce(NULL, @)",
    "(@) = true",
    "(@) IS TRUE",
    "(@) OR t.id = 3",
    "((@) AND t.id < 12) OR ((@) AND t.id > 8)",
];
