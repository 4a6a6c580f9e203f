//! Tests that new databases sort like PostgreSQL with glibc. The expected orders come from `strcoll`.

use redoubt_conformance::{Server, scratch_dir};

const ORDER_SINCE_GLIBC_2_28: &str =
    "😀|$5|1-1|11|12a|1-2a|_a|a|a_|Æon|afar|anna|ann.lee|apple|Apple|coté|côte|Dean|de Wit|_zone|ёж|еще|中";
const ORDER_BEFORE_GLIBC_2_28: &str =
    "😀|11|1-1|12a|1-2a|$5|a|_a|a_|Æon|afar|anna|ann.lee|apple|Apple|côte|coté|Dean|de Wit|_zone|еще|ёж|中";

/// Runs SQL and returns psql's output, including any warnings and errors, with `|` between rows.
fn psql_output(server: &Server, database: &str, sql: &str) -> String {
    let output = server.psql_command().args(["-qAt", "-d", database, "-c", sql]).output().expect("psql runs");
    String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).trim().replace('\n', "|")
}

#[track_caller]
fn check_in_all_plans(server: &Server, database: &str, query: &str, expected: &str) {
    for settings in [
        "enable_indexscan = off; SET enable_bitmapscan = off",
        "enable_seqscan = off; SET enable_sort = off",
        "enable_hashjoin = off; SET enable_nestloop = off",
        "redoubt.datafusion_above_cost = 0",
    ] {
        assert_eq!(
            psql_output(server, database, &format!("SET {settings}; {query}")),
            expected,
            "{settings}; {query}"
        );
    }
}

#[test]
fn text_sorts_in_the_requested_collation() {
    let server = Server::start(&scratch_dir("glibc-text").join("data"));
    for (database, locale, expected) in [
        ("plain", "'en_US.UTF-8'", ORDER_SINCE_GLIBC_2_28),
        ("by_version", "'en_US.UTF-8' COLLATION_VERSION 'glibc-2.26'", ORDER_BEFORE_GLIBC_2_28),
        ("by_name", "'en_US.UTF-8@glibc-2.26'", ORDER_BEFORE_GLIBC_2_28),
    ] {
        server.psql(&format!("CREATE DATABASE {database} TEMPLATE template0 LOCALE {locale}"));
        let setup = format!(
            "CREATE COLLATION own (locale = 'en_US.UTF-8'); CREATE COLLATION newer (locale = 'en_US.UTF-8@glibc-2.28');
             CREATE TABLE t (w text PRIMARY KEY); INSERT INTO t SELECT string_to_table('{ORDER_SINCE_GLIBC_2_28}', '|')"
        );
        assert_eq!(psql_output(&server, database, &setup), "");
        assert_eq!(psql_output(&server, database, "VACUUM t"), "");
        let check = |query: &str, expected: &str| check_in_all_plans(&server, database, query, expected);
        for key in ["w", "w COLLATE own", "w COLLATE \"en_US\"", "w::char(9)", "ARRAY[w]"] {
            check(&format!("SELECT w FROM t ORDER BY {key}"), expected);
        }
        check("SELECT w FROM t ORDER BY w COLLATE newer", ORDER_SINCE_GLIBC_2_28);
        check("SELECT w FROM t ORDER BY w DESC", &Vec::from_iter(expected.rsplit('|')).join("|"));
        check("SELECT w FROM t WHERE w > 'anna' AND w < 'Apple' ORDER BY w", "ann.lee|apple");
    }
    server.assert_integrity();
}

#[test]
fn citext_jsonb_and_ranges_use_the_database_collation() {
    let server = Server::start(&scratch_dir("glibc-types").join("data"));
    for (database, locale) in
        [("of_libc", "LOCALE 'en_US.UTF-8'"), ("of_icu", "LOCALE_PROVIDER icu ICU_LOCALE 'en'")]
    {
        server.psql(&format!("CREATE DATABASE {database} TEMPLATE template0 {locale}"));
        let setup = r#"CREATE EXTENSION citext; CREATE TYPE span AS RANGE (subtype = text);
            CREATE TYPE bytes AS RANGE (subtype = text, subtype_opclass = text_pattern_ops);
            CREATE TABLE t (w text, c citext UNIQUE, j jsonb UNIQUE, s span UNIQUE);
            CREATE INDEX ON t (c citext_pattern_ops); CREATE INDEX ON t USING gist (s); CREATE INDEX ON t ((ARRAY[j]));
            INSERT INTO t SELECT w, w, to_jsonb(w), span(w, w || 'z') FROM unnest('{Zoe,émile,Eva,ann}'::text[]) w;
            CREATE TABLE parts (j jsonb) PARTITION BY RANGE (j);
            CREATE TABLE early PARTITION OF parts FOR VALUES FROM ('"a"') TO ('"F"');
            CREATE TABLE late PARTITION OF parts FOR VALUES FROM ('"F"') TO (MAXVALUE);
            INSERT INTO parts SELECT j FROM t"#;
        assert_eq!(psql_output(&server, database, setup), "");
        let check = |query: &str, expected: &str| check_in_all_plans(&server, database, query, expected);
        for key in ["c", "j", "s", "ARRAY[j]", "ARRAY[c]", "ROW(j, 1)", "jsonb_build_object(w, 1)"] {
            check(&format!("SELECT w FROM t ORDER BY {key}"), "ann|émile|Eva|Zoe");
        }
        for condition in
            ["c < 'F'", "j < '\"F\"'", "greatest(j, '\"F\"') = '\"F\"'", "s && '[a,F)'", "w <@ '[a,F)'::span"]
        {
            check(&format!("SELECT w FROM t WHERE {condition} ORDER BY w"), "ann|émile|Eva");
        }
        check("SELECT w FROM t ORDER BY c USING ~<~", "ann|Eva|Zoe|émile");
        check("SELECT w FROM t WHERE c ~>~ 'zz'", "émile");
        check("SELECT w FROM t WHERE s @> 'Émilea'::text", "émile");
        check("SELECT w FROM t WHERE bytes('F', NULL) @> bytes(w, w, '[]') ORDER BY w", "ann|émile|Zoe");
        check("SELECT max(c), range_merge(range_agg(s)) FROM t", "Zoe|[ann,Zoez)");
        check("SELECT count(*) FROM t a JOIN t b USING (c) JOIN parts ON parts.j = b.j", "4");
        check("SELECT count(*) FROM parts WHERE j < '\"f\"'", "3");
    }
    server.assert_integrity();
}

/// Checks that the fields of composite keys and range bounds keep their collations. The first field of each type uses
/// the database's collation, and the second uses code point order.
#[test]
fn composite_key_fields_and_range_bounds_keep_their_collations() {
    let server = Server::start(&scratch_dir("glibc-fields").join("data"));
    server.psql("CREATE DATABASE mixed TEMPLATE template0 LOCALE 'en_US.UTF-8'");
    let setup = r#"CREATE EXTENSION citext; CREATE EXTENSION ltree;
        CREATE TYPE named AS (j jsonb, gone int, n name); ALTER TYPE named DROP ATTRIBUTE gone;
        CREATE TYPE plain AS (c citext, t text COLLATE "C"); CREATE TYPE tree AS (j jsonb, l ltree);
        CREATE TYPE nested AS (inside plain[], j jsonb);
        CREATE TYPE lists AS RANGE (subtype = jsonb[]); CREATE TYPE pairs AS RANGE (subtype = named);
        CREATE TABLE t (w text, a named UNIQUE, b plain UNIQUE, c tree UNIQUE, d nested UNIQUE, r pairs UNIQUE, l lists);
        CREATE INDEX ON t (l);
        INSERT INTO t (w, a, b, c) SELECT x || y, (to_jsonb(x), y)::named, (x, y)::plain, (to_jsonb(x), y::ltree)::tree
            FROM unnest('{Z,é}'::text[]) x, unnest('{a,B}'::text[]) y;
        UPDATE t SET d = (ARRAY[b], '1')::nested, r = pairs(a, NULL), l = lists(ARRAY[(a).j], NULL);
        CREATE TABLE parts (b plain) PARTITION BY RANGE (b);
        CREATE TABLE early PARTITION OF parts FOR VALUES FROM (MINVALUE) TO ('(é,a)');
        CREATE TABLE late PARTITION OF parts FOR VALUES FROM ('(é,a)') TO (MAXVALUE);
        INSERT INTO parts SELECT b FROM t"#;
    assert_eq!(psql_output(&server, "mixed", setup), "");
    let check = |query: &str, expected: &str| check_in_all_plans(&server, "mixed", query, expected);
    for key in ["a", "b", "c", "d", "r", "l, a"] {
        check(&format!("SELECT w FROM t ORDER BY {key}"), "éB|éa|ZB|Za");
    }
    check("SELECT w FROM t WHERE b > '(é,B)'::plain ORDER BY b", "éa|ZB|Za");
    check(r#"SELECT w FROM t WHERE r @> ('"é"', 'Z')::named"#, "éB");
    assert_eq!(psql_output(&server, "mixed", "SELECT b FROM early"), "(é,B)");
    let copy = psql_output(
        &server,
        "postgres",
        "CREATE DATABASE copied TEMPLATE mixed COLLATION_VERSION 'icu4x-2.4'",
    );
    assert!(copy.starts_with("WARNING"), "{copy}");
    check_in_all_plans(&server, "copied", "SELECT w FROM t ORDER BY a", "éB|éa|ZB|Za");
    server.assert_integrity();
}

#[test]
fn corrected_locales_sort_as_in_glibc_and_unmatched_ones_are_refused() {
    let server = Server::start(&scratch_dir("glibc-revisions").join("data"));
    for (locale, expected) in [
        ("lt_LT", "akis|avis|ąsa|ežeras|ėjo|ikrai|įmonė|yla|jūra|upė|ūkis"),
        ("hu_HU", "cukor|csak|déü|deű|kassza|kaszt"),
        ("da_DK", "Zebra|zebra|æble|øl|å|aa|ål|Aalborg"),
        ("vi_VN", "ba|bà|bả|bã|bá|bạ|băn|dư|đa"),
        ("zh_CN", "长|行|十|时|使|世|事|市|是|重"),
    ] {
        let sql = format!(
            "CREATE COLLATION \"{locale}\" (locale = '{locale}.UTF-8');
             SELECT w FROM string_to_table('{expected}', '|') w ORDER BY w COLLATE \"{locale}\""
        );
        assert_eq!(psql_output(&server, "postgres", &sql), expected);
    }
    for (locale, expected) in [
        ("hu_HU", "ár|ara|cukor|csak|kassza|kaszt|ózon|öröm|őz|zab|zsák"),
        ("lt_LT", "akis|ąsa|avis|ėjo|ežeras|ikrai|įmonė|yla|jūra|ūkis|upė"),
        ("uk_UA", "гора|ґанок|ера|єдність|исла|іній|їжак|яма|apple"),
        ("vi_VN", "ba|bả|bạ|bà|bã|bá|băn|dư|đa"),
        ("ar_EG", "آب|أب|اب|باب|بيت|تاب|ثوب|سؤال|سور"),
        ("hi_IN", "अगर|अंक|आम|कमल|काम|कंबल|क्षमा|ज्ञान"),
    ] {
        let sql = format!(
            "CREATE COLLATION \"old {locale}\" (locale = '{locale}.UTF-8@glibc-2.26-r2');
             SELECT w FROM string_to_table('{expected}', '|') w ORDER BY w COLLATE \"old {locale}\""
        );
        assert_eq!(psql_output(&server, "postgres", &sql), expected);
    }
    for (database, locale, expected) in [
        ("new", "lt_LT.UTF-8", "lt_LT.UTF-8|glibc-2.28-r2|f"),
        ("old", "lt_LT.UTF-8@glibc-2.28", "lt_LT.UTF-8@glibc-2.28|glibc-2.28|t"),
        ("same", "de_DE.UTF-8@glibc-2.28-r2", "de_DE.UTF-8|glibc-2.28|t"),
    ] {
        server.psql(&format!("CREATE DATABASE {database} TEMPLATE template0 LOCALE '{locale}'"));
        let sql = "SELECT datcollate, datcollversion, 'ąsa'::text < 'avis' FROM pg_database WHERE datname = current_catalog";
        assert_eq!(psql_output(&server, database, sql), expected);
    }
    for sql in [
        "CREATE DATABASE refused TEMPLATE template0 LOCALE 'km_KH.UTF-8'",
        "CREATE COLLATION refused (locale = 'km_KH.UTF-8')",
    ] {
        assert!(psql_output(&server, "postgres", sql).contains("is not supported"), "{sql}");
        server.psql(&sql.replace("UTF-8", "UTF-8@glibc-2.28"));
    }
}
