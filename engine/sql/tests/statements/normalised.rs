//! Tests of replacing the literals of statements with parameters.

use redoubt_sql::{LiteralParam, normalise, parameterize_literals, parse};

/// Checks that parameterizing the literals of `text` gives the parameter values in `want`.
fn check(text: &str, want: &str) {
    let literals = normalise(text).unwrap().literals;
    let lifted = parameterize_literals(&mut parse(text).unwrap()[0].kind.as_dml().unwrap(), &literals);
    let value = |lifted: &LiteralParam| {
        format!("{}{}", if lifted.is_negative { "-" } else { "" }, literals[lifted.literal_index].text)
    };
    assert_eq!(lifted.iter().map(value).collect::<Vec<_>>().join(", "), want, "{text}");
}

#[test]
fn plain_values_become_parameters() {
    check("SELECT abalance FROM pgbench_accounts WHERE aid = 12345;", "12345");
    check(
        "UPDATE t SET a = a + 1, b = 'it''s' WHERE id = 3000000000 AND c < 1.5",
        "1, it's, 3000000000, 1.5",
    );
    check("INSERT INTO t (a, b, c) VALUES (1, 'x', now()), (-2, NULL, CURRENT_DATE)", "1, x, -2");
    check("DELETE FROM \"T\" -- all\n WHERE x IN (1, 2, 3) OR y BETWEEN 'a' AND 'b'", "1, 2, 3, a, b");
    check("SELECT 1 FROM t WHERE (a = 1 OR (b, c) = (2, 'z')) LIMIT 10 OFFSET 20", "1, 2, z, 10, 20");
    check("select * from t where a = 1 and b in (select c from u where d = 2 group by 1 limit 3)", "1, 2, 3");
    check("SELECT a FROM t WHERE d > '2020-01-01'::date AND e IS DISTINCT FROM 5", "2020-01-01");
    check(
        "INSERT INTO t VALUES (1) ON CONFLICT (a) WHERE b > 0 DO UPDATE SET c = 2 WHERE t.d = 3 RETURNING 4",
        "1, 2, 3",
    );
    check(
        "UPDATE t SET a = a + -4321, b = b - 2, c = (d) * -1, e = -1::int, f = +5 WHERE g = -2147483648",
        "-4321, 2, -1, 1, 5",
    );
    check("UPDATE t SET a = CASE WHEN b = 1 THEN 2 ELSE 3 END", "1, 2, 3");
}

#[test]
fn only_eligible_literals_become_parameters() {
    check("SELECT 1, 'a', f(2) FROM g(3) WHERE true GROUP BY 1 HAVING x > 5 ORDER BY 2", "");
    check("SELECT 1 FROM t WHERE f(1, 'a') AND x::numeric(10, 2) > 0 AND a[1] = b", "0");
    check("SELECT 1 FROM t WHERE d > date '2020-01-01' + interval '1 day' AND b LIKE 'a%'", "");
    check("SELECT 1 FROM t WHERE a = -5 AND b = E'\\n' AND c = ARRAY[1, 2] AND d = b'1'", "-5");
    check("SELECT 1 FROM (VALUES (1, 'x')) v WHERE extract(year from d) = 2020", "2020");
    check("SELECT 1 FROM t JOIN u ON t.a = 1 WHERE cast(x AS varchar(3)) = 'abc' FOR UPDATE", "abc");
}

#[test]
fn unsupported_statements_are_not_normalised() {
    for text in [
        "SELECT $1",
        "SELECT 1; SELECT 2",
        "BEGIN",
        "WITH q AS (SELECT 1) SELECT 2",
        "EXPLAIN SELECT 1",
        "SELECT 'abc",
        "(SELECT 1)",
        "",
    ] {
        assert_eq!(normalise(text), None, "{text}");
    }
}

#[test]
fn parameterization_follows_the_parse_tree() {
    check("SELECT m.where, 1 AS limit, 2 FROM m ORDER BY m.offset, 1", "");
    check("SELECT FROM t WHERE CASE WHEN a THEN b END - 1 = -(2) AND c = - - 3 AND d = -0", "1, -0");
    check("SELECT FROM t WHERE 1 = 0 OR '1' IN (a, b)", "");
}

#[test]
fn normalised_text_depends_on_literal_kinds_but_not_values() {
    let shape = |value: &str| normalise(&format!("SELECT {value}")).unwrap().normalised_text;
    assert_eq!(shape("1, 'a'"), shape("22,'b' -- c"));
    let shapes = ["-1", "-2147483648", "-2147483649", "-9223372036854775808", "-1.0", "-'1'"].map(shape);
    assert_eq!(std::collections::HashSet::from(shapes).len(), 6);
    let many = "1, ".repeat(200);
    assert_ne!(shape(&format!("{many} 1")), shape(&format!("{many} 2")));
}
