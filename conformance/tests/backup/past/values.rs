//! Tests that values of the past arrive unchanged, or not at all.

use super::start_with_past;
use crate::DataDir;

const SETTINGS: &str =
    "SET datestyle = 'SQL, DMY'; SET intervalstyle = sql_standard; SET timezone = 'Asia/Kolkata';
    SET extra_float_digits = -5; SET array_nulls = off; SET xmloption = document; SET bytea_output = escape;
    SET lc_monetary = 'ja_JP.UTF-8'; SET search_path = public, other";

#[test]
fn values_depend_neither_on_settings_nor_on_later_changes_of_types() {
    let home = DataDir::new("past-values");
    let (_server, mut db) = start_with_past(&home, &[]);
    db.run(
        "CREATE TYPE kept AS ENUM ('a', 'b'); CREATE TYPE swapped AS ENUM ('a', 'b'); CREATE TYPE lost AS ENUM ('a');
         CREATE TYPE pair AS (a int, k kept); CREATE TYPE grown AS (a int); CREATE TYPE span AS RANGE (subtype = kept);
         CREATE DOMAIN tightened AS int; CREATE DOMAIN gone AS varchar(3); CREATE EXTENSION hstore; CREATE TABLE named ()",
    );
    db.run(
        r#"CREATE TABLE plain AS SELECT 0.1::float8 + 0.2 AS f, 1.2345678::real AS r, date '2001-02-03' AS d,
            timestamptz '2001-02-03 04:05:06.789+00' AS t, interval '-1 day +2 hours' AS i, interval '-1 year -2 sec' AS j,
            ARRAY['NULL', NULL] AS a, '[0:1]={1,2}'::int[] AS bounds, '\x005c'::bytea AS b, 12.34::money AS m, 1.500 AS n,
            'a<b/>'::xml AS x, '{"a":  1}'::json AS js, E'\\''é\n' AS s, 'named'::regclass AS c, ARRAY['named'::regclass] AS cs,
            'b'::kept AS k, ARRAY[(1, 'a')::pair] AS p, span('a', 'b') AS sp, 'k=>v'::hstore AS h;
         CREATE TABLE "odd ""name" AS SELECT 1 AS "it's ""odd", 'a'::swapped AS s, '{a}'::lost[] AS l, ROW(1)::grown AS g,
            (-1)::tightened AS t, 'abc'::gone AS d;
         ALTER DATABASE postgres SET lc_monetary = 'de_DE.UTF-8'; ALTER DATABASE postgres SET extra_float_digits = -9"#,
    );
    db.mark();
    db.run(
        r#"ALTER TYPE kept ADD VALUE 'first' BEFORE 'a'; ALTER TABLE named RENAME TO renamed; CREATE TABLE named ();
         ALTER TYPE swapped RENAME VALUE 'a' TO 'c'; ALTER TYPE swapped RENAME VALUE 'b' TO 'a'; DROP TABLE "odd ""name";
         DROP TYPE lost; CREATE TYPE lost AS ENUM ('a'); ALTER TYPE grown ADD ATTRIBUTE b int; DROP DOMAIN gone;
         ALTER DOMAIN tightened ADD CHECK (VALUE > 0)"#,
    );
    let expected = db.run("TABLE plain");
    db.run(SETTINGS);
    db.run("CREATE TABLE copy AS SELECT * FROM plain THEN_");
    db.expect("SELECT count(*) FROM plain THEN_ o JOIN plain p USING (f, r, d, t, i, j, a, b, s, k, h)", "1");
    db.expect("SELECT count(*) FROM plain THEN_ WHERE f = 0.1::float8 + 0.2 AND d = '03/02/2001' AND i = '-1 +2:00'", "1");
    db.run("RESET ALL");
    db.expect("TABLE copy", &expected);

    let odd = r#""odd ""name" THEN_ o"#;
    db.expect(
        &format!(r#"SELECT "it's ""odd", t, d, pg_typeof(d) FROM {odd}"#),
        "1|-1|abc|character varying",
    );
    db.expect_error(
        &format!("SELECT s FROM {odd}"),
        "The label \"a\" of type public.swapped has been renamed.",
    );
    db.expect_error(
        &format!("SELECT FROM {odd} WHERE l = '{{a}}'::lost[]"),
        "Type public.lost no longer exists.",
    );
    db.expect_error(&format!("SELECT g FROM {odd}"), "The attributes of type public.grown have changed.");
    for all in ["*", "o"] {
        db.expect_error(&format!("SELECT {all} FROM {odd}"), "connect to the past");
    }
}
