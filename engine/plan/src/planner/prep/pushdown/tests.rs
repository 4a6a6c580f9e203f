//! Tests of which conditions are pushed into which subqueries.

use super::{ConditionSource, PushdownResult, push_down};
use crate::planner::fixture::with_analyzed_query;
use redoubt_analyze::query::{FromItem, RteKind};

/// Asserts how far a condition is pushed into a subquery. The subquery has the alias `s` and reads the table `t`. The
/// condition may also refer to `o`, which has the same columns as `t`.
#[track_caller]
fn assert_pushdown(subquery: &str, condition: &str, source: ConditionSource, expect: PushdownResult) {
    const TEST_ROWS_SQL: &str = "(VALUES (1, 1.0, 'a'::text, interval '1 day'))";
    let subquery = subquery.replace("FROM t", &format!("FROM {TEST_ROWS_SQL} t(i, n, x, d)"));
    let sql = format!("SELECT FROM ({subquery}) s, {TEST_ROWS_SQL} o(i, n, x, d) WHERE {condition}");
    let pushed = with_analyzed_query(&sql, |builder, mut query| {
        let (&FromItem::Rte(range), RteKind::Subquery(inner), Some(condition)) =
            (&query.jointree.items[0], &mut query.rtable[0].kind, &query.jointree.quals)
        else {
            unreachable!("the statement is written so")
        };
        push_down(builder, inner, range, condition, source)
    });
    assert_eq!(pushed, expect);
}

#[test]
fn only_nonvolatile_restrictions_on_distinct_on_keys_are_pushed_down() {
    let latest = "SELECT DISTINCT ON (i) * FROM t";
    assert_pushdown(latest, "s.i + 1 = 2", ConditionSource::Restriction, PushdownResult::FullyPushed);
    assert_pushdown(latest, "s.n = 2", ConditionSource::Restriction, PushdownResult::NotPushed);
    assert_pushdown(latest, "s.i < random()", ConditionSource::Restriction, PushdownResult::NotPushed);
    assert_pushdown(
        "SELECT * FROM t LIMIT 1",
        "s.i = 1",
        ConditionSource::Restriction,
        PushdownResult::NotPushed,
    );
}

#[test]
fn join_condition_is_not_pushed_if_it_can_fail() {
    let distinct = "SELECT DISTINCT i, x, x::int AS parsed FROM t";
    assert_pushdown(distinct, "s.i = o.i + 1", ConditionSource::Join, PushdownResult::FullyPushed);
    assert_pushdown(distinct, "lower(s.x) = o.x", ConditionSource::Join, PushdownResult::FullyPushed);
    assert_pushdown(
        distinct,
        "s.x LIKE 'a%' OR s.i::numeric * 2.0 = o.n",
        ConditionSource::Join,
        PushdownResult::FullyPushed,
    );
    assert_pushdown(distinct, "s.x::int = o.i", ConditionSource::Join, PushdownResult::NotPushed);
    assert_pushdown(distinct, "s.parsed = o.i", ConditionSource::Join, PushdownResult::NotPushed);
    assert_pushdown(distinct, "s.i + 1 = o.i", ConditionSource::Join, PushdownResult::NotPushed);
    assert_pushdown(
        "SELECT 0 AS i FROM t",
        "100 / s.i = o.i",
        ConditionSource::Join,
        PushdownResult::NotPushed,
    );
    assert_pushdown(distinct, "o.x LIKE s.x", ConditionSource::Join, PushdownResult::NotPushed);
    assert_pushdown(
        "SELECT i FROM t UNION ALL SELECT x::int FROM t",
        "s.i = o.i",
        ConditionSource::Join,
        PushdownResult::PushedToSomeBranches,
    );
}

#[test]
fn join_condition_is_not_pushed_if_it_splits_groups() {
    for subquery in [
        "SELECT DISTINCT ON (i, n, d) * FROM t",
        "SELECT *, rank() OVER (PARTITION BY i, n, d) FROM t",
        "SELECT i, n, d FROM t GROUP BY 1, 2, 3",
        "SELECT * FROM t INTERSECT SELECT * FROM t",
    ] {
        assert_pushdown(
            subquery,
            "s.n = o.n OR s.d < o.d OR s.n IS NULL",
            ConditionSource::Join,
            PushdownResult::FullyPushed,
        );
        assert_pushdown(subquery, "s.i::text = o.x", ConditionSource::Join, PushdownResult::FullyPushed);
        assert_pushdown(subquery, "s.n::text = o.x", ConditionSource::Join, PushdownResult::NotPushed);
        assert_pushdown(subquery, "s.d::text = o.x", ConditionSource::Join, PushdownResult::NotPushed);
    }
    assert_pushdown(
        "SELECT n::text FROM t GROUP BY t.n",
        "s.n = o.x",
        ConditionSource::Join,
        PushdownResult::NotPushed,
    );
}
