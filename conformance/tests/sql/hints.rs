//! Tests `pg_hint_plan`: each kind of hint changes the plan as specified, and never the result.

use redoubt_conformance::raw_client::{Message, RawClient};
use redoubt_conformance::{Server, scratch_dir, unused_port};

const CREATE_TABLES_SQL: &str = "
    CREATE TABLE a (id int PRIMARY KEY, v int, w int);
    CREATE TABLE b (id int PRIMARY KEY, v int, w int);
    CREATE TABLE c (id int PRIMARY KEY, v int, w int);
    INSERT INTO a SELECT g, g % 50, g FROM generate_series(1, 2000) g;
    INSERT INTO b SELECT * FROM a WHERE id <= 1000;
    INSERT INTO c SELECT * FROM a WHERE id <= 100;
    CREATE INDEX a_v ON a (v);
    CREATE TABLE p (id int, v int) PARTITION BY HASH (v);
    CREATE TABLE p0 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE p1 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    INSERT INTO p SELECT id, v FROM a;
    CREATE INDEX p_id ON p (id);
    ANALYZE a, b, c, p";
const KEY_LOOKUP_QUERY: &str = "SELECT * FROM a WHERE id = 1";
const TWO_TABLE_JOIN_QUERY: &str = "SELECT * FROM a JOIN b ON a.id = b.id";
const THREE_TABLE_JOIN_QUERY: &str = "SELECT * FROM a JOIN b ON a.id = b.id JOIN c ON c.id = b.id";
const ENABLE_HINT_REPORT_SQL: &str =
    "SET pg_hint_plan.debug_print = on; SET pg_hint_plan.message_level = notice";

struct Session {
    client: RawClient,
    server: Server,
}

impl Session {
    fn start(name: &str) -> Session {
        let mut session = Session::start_without_extension(name, &[]);
        session.rows("CREATE EXTENSION pg_hint_plan");
        session
    }

    fn start_without_extension(name: &str, arguments: &[&str]) -> Session {
        let (dir, port) = (scratch_dir(&format!("hints-{name}")).join("data"), unused_port());
        let server = Server::start_with(&dir, port, arguments);
        server.psql(CREATE_TABLES_SQL);
        Session { client: RawClient::open_session(port), server }
    }

    fn query_ok(&mut self, sql: &str) -> Vec<Message> {
        let answer = self.client.query(sql);
        assert_eq!(
            answer.iter().find(|message| message.kind == b'E').map(Message::error_text),
            None,
            "{sql}"
        );
        answer
    }

    fn rows(&mut self, sql: &str) -> Vec<String> {
        response_rows(&self.query_ok(sql))
    }

    fn explain(&mut self, sql: &str) -> String {
        self.rows(sql).join("\n")
    }

    /// Runs SQL, and returns the message and detail of each notice.
    fn notices(&mut self, sql: &str) -> String {
        let answer = self.query_ok(sql);
        let notices = answer.iter().filter(|message| message.kind == b'N');
        Vec::from_iter(
            notices.flat_map(|notice| notice.error_field(b'M').into_iter().chain(notice.error_field(b'D'))),
        )
        .join("\n")
    }

    /// Checks that the hints produce a plan containing `expected` in order, and do not change the rows. Returns the
    /// plan.
    fn check_hinted_plan(&mut self, hints: &str, query: &str, expected: &[&str]) -> String {
        let plan = self.explain(&format!("/*+ {hints} */ EXPLAIN {query}"));
        let mut rest = plan.as_str();
        for text in expected {
            rest = rest.split_once(text).unwrap_or_else(|| panic!("{hints}: no {text} in\n{plan}")).1;
        }
        let [hinted, plain] = [format!("/*+ {hints} */ {query}"), query.into()].map(|sql| {
            let mut rows = self.rows(&sql);
            rows.sort();
            rows
        });
        assert_eq!(hinted, plain, "{hints} {query}");
        plan
    }

    /// Checks that a hint changes nothing, and is reported as not used.
    fn check_hint_unused(&mut self, hint: &str, query: &str) {
        let report = self.notices(&format!(
            "BEGIN; {}; /*+ {hint} */ {query}; ROLLBACK",
            ENABLE_HINT_REPORT_SQL.replace("SET", "SET LOCAL")
        ));
        assert!(report.contains(&format!("not used hint:\n{hint}\n")), "{report}");
        self.check_hinted_plan(hint, query, &[]);
    }

    /// Returns whether statements that look up a key of `a` use a sequential scan instead of the index.
    fn uses_seq_scan(&mut self, sql: &str) -> bool {
        let scans = "SELECT pg_stat_get_xact_numscans('a'::regclass)";
        self.rows("BEGIN");
        let before = self.rows(scans);
        self.rows(sql);
        let after = self.rows(scans);
        self.rows("COMMIT");
        before != after
    }

    /// Runs an unnamed statement through Parse, Bind and Execute, and returns its rows.
    fn query_extended(&mut self, sql: &str) -> Vec<String> {
        self.client.send(b'P', &[b"\0".as_slice(), sql.as_bytes(), b"\0\0\0".as_slice()].concat());
        self.client.send(b'B', &[0; 8]);
        self.client.send(b'E', &[0; 5]);
        self.client.send(b'S', &[]);
        response_rows(&self.client.read_until_ready())
    }
}

fn response_rows(answer: &[Message]) -> Vec<String> {
    let text = |row: &Message| {
        let values =
            row.row_values().into_iter().map(|value| String::from_utf8_lossy(value.unwrap_or(b"NULL")));
        Vec::from_iter(values).join("|")
    };
    answer.iter().filter(|message| message.kind == b'D').map(text).collect()
}

#[test]
fn scan_hints_choose_the_method_and_the_index() {
    let mut session = Session::start("scans");
    let (both, covered) = ("SELECT * FROM a WHERE id = 1 AND v = 1", "SELECT id FROM a WHERE id = 1");
    session.check_hinted_plan("SeqScan(a)", KEY_LOOKUP_QUERY, &["Seq Scan on a"]);
    session.check_hinted_plan("SeqScan(x)", "SELECT * FROM a x WHERE id = 1", &["Seq Scan on a x"]);
    session.check_hinted_plan("BitmapScan(a)", KEY_LOOKUP_QUERY, &["Bitmap Index Scan on a_pkey"]);
    session.check_hinted_plan("NoIndexScan(a)", covered, &["Bitmap Heap Scan"]);
    session.check_hinted_plan("IndexScan(a)", covered, &["Index Scan using a_pkey"]);
    session.check_hinted_plan("NoIndexOnlyScan(a)", covered, &["Index Scan using a_pkey"]);
    session.check_hinted_plan(
        "IndexOnlyScan(a)",
        "SELECT v FROM a WHERE v > 0",
        &["Index Only Scan using a_v"],
    );
    session.check_hinted_plan("IndexScan(a a_v)", both, &["Index Scan using a_v"]);
    session.check_hinted_plan("IndexScanRegexp(a _v$)", both, &["Index Scan using a_v"]);
    session.check_hinted_plan("BitmapScanRegexp(a nothing _v$)", both, &["Bitmap Index Scan on a_v"]);
    session.check_hinted_plan("DisableIndex(a a_pkey)", both, &["a_v"]);
    session.check_hinted_plan("NoSeqScan(a)", "SELECT * FROM a WHERE v > 0", &["a_v"]);
    session.check_hinted_plan(
        "TidScan(a)",
        "SELECT * FROM a WHERE ctid < '(99,0)' AND id = 1",
        &["Tid Range Scan"],
    );
    session.check_hinted_plan("NoTidScan(a)", "SELECT * FROM a WHERE ctid = '(0,1)'", &["Seq Scan"]);
    assert!(
        !session.check_hinted_plan("NoBitmapScan(a)", "SELECT * FROM a WHERE v = 1", &[]).contains("Bitmap")
    );
    session.check_hinted_plan(
        "IndexScan(p p_id)",
        "SELECT * FROM p WHERE id > 0",
        &["using p0_id_idx", "using p1_id_idx"],
    );
    session.check_hinted_plan(
        "BitmapScan(b) NestLoop(a b)",
        TWO_TABLE_JOIN_QUERY,
        &["Nested Loop", "Bitmap Heap Scan on b"],
    );
    for hint in ["SeqScan(A)", "TidScan(a)", "IndexScan(a a_v)", "IndexScan(a missing)"] {
        session.check_hint_unused(hint, KEY_LOOKUP_QUERY);
        session.check_hinted_plan(hint, KEY_LOOKUP_QUERY, &["Index Scan using a_pkey"]);
    }
    session.rows("SET enable_indexscan = off");
    session.check_hinted_plan("IndexScan(a)", KEY_LOOKUP_QUERY, &["Index Scan using a_pkey on a  (cost=0."]);
}

#[test]
fn join_hints_choose_the_method() {
    let mut session = Session::start("joins");
    for (hint, node) in [("NestLoop", "Nested Loop"), ("MergeJoin", "Merge Join"), ("HashJoin", "Hash Join")]
    {
        assert!(
            session.check_hinted_plan(&format!("{hint}(b a)"), TWO_TABLE_JOIN_QUERY, &[]).starts_with(node),
            "{hint}"
        );
        assert!(
            session
                .check_hinted_plan(&format!("{hint}(a b c)"), THREE_TABLE_JOIN_QUERY, &[])
                .starts_with(node),
            "{hint}"
        );
        assert!(
            !session
                .check_hinted_plan(&format!("No{hint}(a b)"), TWO_TABLE_JOIN_QUERY, &[])
                .starts_with(node),
            "{hint}"
        );
    }
    session.check_hinted_plan(
        "MergeJoin(a ANY_subquery)",
        "SELECT * FROM a WHERE id IN (SELECT v FROM b ORDER BY id LIMIT 9)",
        &["Merge"],
    );
    session.check_hint_unused("NestLoop(b c)", "SELECT * FROM b FULL JOIN c ON b.id = c.v");
    session.check_hint_unused("HashJoin(a c)", TWO_TABLE_JOIN_QUERY);
}

#[test]
fn hints_that_cannot_be_followed_leave_the_plan_unchanged() {
    let mut session = Session::start("impossible");
    let by_partition_key = "SELECT * FROM c JOIN p ON p.v = c.id";
    for (hint, query) in [
        ("IndexScan(p p_id)", by_partition_key),
        ("IndexScan(p missing)", by_partition_key),
        ("NestLoop(b c)", "SELECT * FROM b FULL JOIN c ON b.id = c.id JOIN a ON a.w = coalesce(b.w, 1)"),
        (
            "Leading((c b))",
            "SELECT * FROM b LEFT JOIN c ON b.id > c.id + 990 JOIN a ON a.w = coalesce(c.w, b.w)",
        ),
    ] {
        session.check_hint_unused(hint, query);
        let plan = session.check_hinted_plan(hint, query, &[]);
        assert!(plan.starts_with("Hash Join") && !plan.contains("cost=10000000"), "{hint}: {plan}");
    }
    session.check_hinted_plan(
        "BitmapScan(p)",
        "SELECT * FROM c JOIN p ON p.id = c.w",
        &["Bitmap Heap Scan on p0"],
    );
}

#[test]
fn memoize_hints_allow_or_forbid_a_cache() {
    let mut session = Session::start("memoize");
    let [repeated, distinct] = ["v", "w"].map(|key| format!("SELECT * FROM a JOIN b ON b.id = a.{key}"));
    let looped = "NestLoop(a b) Leading((a b))";
    session.check_hinted_plan(looped, &repeated, &["Memoize"]);
    assert!(
        !session.check_hinted_plan(&format!("{looped} NoMemoize(a b)"), &repeated, &[]).contains("Memoize")
    );
    assert!(!session.check_hinted_plan(looped, &distinct, &[]).contains("Memoize"));
    session.check_hinted_plan(&format!("{looped} Memoize(a b)"), &distinct, &["Memoize"]);
}

#[test]
fn the_leading_hint_chooses_the_join_order_and_sides() {
    let mut session = Session::start("leading");
    session.check_hinted_plan("Leading(((a b) c))", THREE_TABLE_JOIN_QUERY, &[" on a ", " on b ", " on c "]);
    session.check_hinted_plan("Leading((c (b a)))", THREE_TABLE_JOIN_QUERY, &[" on c ", " on b ", " on a "]);
    session.check_hinted_plan("Leading((b (a c)))", THREE_TABLE_JOIN_QUERY, &[" on b ", " on a ", " on c "]);
    // A join hint applies only if the plan contains that join.
    session.check_hinted_plan(
        "Leading(a c b) MergeJoin(a c) HashJoin(a b c)",
        THREE_TABLE_JOIN_QUERY,
        &["Hash Join", "Merge Join"],
    );
    session.check_hinted_plan(
        "Leading((c a))",
        "SELECT * FROM a LEFT JOIN c ON c.id = a.id",
        &["Right Join", " on c ", " on a "],
    );
    session.check_hint_unused(
        "Leading(a b c)",
        "SELECT * FROM a LEFT JOIN (b JOIN c ON c.id = b.v) ON b.id = a.id",
    );
    session.check_hint_unused(
        "Leading(a c b)",
        "SELECT * FROM a FULL JOIN b ON a.id = b.w JOIN c ON c.id = coalesce(a.v, 1)",
    );
    session.rows("SET join_collapse_limit = 1");
    session.check_hinted_plan("Leading(((c a) b))", THREE_TABLE_JOIN_QUERY, &[" on c ", " on a ", " on b "]);
}

#[test]
fn the_rows_hint_corrects_the_estimate_of_a_join() {
    let mut session = Session::start("rows");
    for (correction, rows) in [("#7", 7), ("+10", 1010), ("-10", 990), ("*2.5", 2500), ("-1e9", 1)] {
        let plan = session.check_hinted_plan(&format!("Rows(a b {correction})"), TWO_TABLE_JOIN_QUERY, &[]);
        assert!(plan.lines().next().unwrap().contains(&format!(" rows={rows} ")), "{plan}");
    }
    for order in ["a b c", "b c a"] {
        let [plain, corrected] = ["", "Rows(a b *10)"].map(|rows| {
            let plan =
                session.check_hinted_plan(&format!("{rows} Leading({order})"), THREE_TABLE_JOIN_QUERY, &[]);
            plan.split(' ').find_map(|word| word.strip_prefix("rows=")).unwrap().parse::<u64>().unwrap()
        });
        assert_eq!(corrected, 10 * plain, "{order}");
    }
}

#[test]
fn the_set_hint_changes_planner_settings_for_one_statement() {
    let mut session = Session::start("set");
    session.check_hinted_plan(
        "Set(enable_indexscan off) Set(enable_bitmapscan off)",
        KEY_LOOKUP_QUERY,
        &["Seq Scan"],
    );
    assert!(
        session
            .client
            .query("/*+ Set(enable_indexscan off) */ SELECT 1 / 0")
            .iter()
            .any(|message| message.kind == b'E')
    );
    assert_eq!(
        session.rows("/*+ Set(enable_indexscan off) */ SELECT current_setting('enable_indexscan')"),
        ["on"]
    );
    let subquery = "SELECT c.id FROM c JOIN (SELECT id FROM a OFFSET 0) s USING (id) WHERE c.id = 1";
    session.check_hinted_plan("Set(cpu_tuple_cost 1e308)", subquery, &[]);
    for (fraction, node) in [("0", "Nested Loop"), ("0.0001", "Nested Loop"), ("1", "Hash")] {
        let cursor = "EXPLAIN DECLARE k CURSOR FOR SELECT * FROM a LEFT JOIN b ON a.w = b.id";
        let hinted = session.explain(&format!("/*+ Set(cursor_tuple_fraction {fraction}) */ {cursor}"));
        assert!(hinted.starts_with(node), "{fraction}: {hinted}");
        let set = format!("SET cursor_tuple_fraction = {fraction}; {cursor}; RESET cursor_tuple_fraction");
        assert_eq!(session.explain(&set), hinted);
    }
    session.check_hint_unused("Set(redoubt.storage_pushdown off)", KEY_LOOKUP_QUERY);
    for hint in ["Set(TimeZone Japan)", "Set(search_path pg_catalog)", "Set(role pg_monitor)"] {
        session.check_hint_unused(hint, "SELECT timestamptz 'epoch', current_user FROM a WHERE id = 1");
    }
    assert!(
        session
            .notices("/*+ Set(work_mem much) */ SELECT 1")
            .contains("invalid value for parameter \"work_mem\"")
    );
}

#[test]
fn set_and_parallel_hints_choose_the_executor() {
    let mut session = Session::start("executor");
    let sum = "SELECT sum(v) FROM a";
    for hint in ["Set(redoubt.executor datafusion)", "Parallel(a 2 hard)"] {
        session.check_hinted_plan(hint, sum, &["DataFusion"]);
        session.check_hint_unused(hint, "SELECT * FROM a WHERE id = 1 FOR UPDATE");
    }
    assert!(!session.check_hinted_plan("Parallel(a 2 soft)", sum, &[]).contains("DataFusion"));
    session.rows("SET redoubt.executor = datafusion");
    for hint in ["Set(redoubt.executor row)", "Parallel(a 0)"] {
        assert!(!session.check_hinted_plan(hint, sum, &[]).contains("DataFusion"), "{hint}");
    }
}

#[test]
fn the_report_groups_hints_by_outcome() {
    let mut session = Session::start("report");
    let wrong = "/*+ SeqScan(a) Full(a) */ SELECT * FROM a";
    let message = "pg_hint_plan: hint syntax error at or near \"Full(a)\"";
    assert_eq!(session.notices(wrong), format!("{message}\nUnrecognized hint keyword \"Full\"."));
    let twice = "/*+ HashJoin(a b) */ SELECT FROM a, (SELECT FROM c a) s, b WHERE false";
    assert!(session.notices(twice).ends_with("Relation name \"a\" is ambiguous."));
    session.rows("SET pg_hint_plan.parse_messages = error");
    assert!(
        session
            .client
            .query(wrong)
            .iter()
            .any(|answer| answer.kind == b'E' && answer.error_text().contains(message))
    );
    session.rows(&format!("SET pg_hint_plan.parse_messages = debug1; {ENABLE_HINT_REPORT_SQL}"));
    // The third run of a query text would normally come from the plan cache.
    for _ in 0..4 {
        assert_eq!(
            session
                .notices(&format!("/*+ IndexScan(a) SeqScan(z) Rows(a) seqscan( a ) */ {KEY_LOOKUP_QUERY}")),
            "pg_hint_plan:\nused hint:\nSeqScan(a)\nnot used hint:\nSeqScan(z)\nduplication hint:\nIndexScan(a)\nerror hint:\nRows(a)\n"
        );
    }
}

#[test]
fn hints_apply_to_prepared_statements_views_and_routines() {
    let mut session = Session::start("places");
    session.rows(&format!(
        "CREATE VIEW one AS {KEY_LOOKUP_QUERY}; PREPARE q(int) AS SELECT /*+ SeqScan(a) */ * FROM a WHERE id = $1"
    ));
    session.rows("CREATE FUNCTION f() RETURNS SETOF a LANGUAGE sql AS 'SELECT /*+ SeqScan(a) */ * FROM a WHERE id = 1'");
    for sql in [
        "/*+ SeqScan(a) */ TABLE one",
        "SELECT * FROM f()",
        "UPDATE /*+ SeqScan(a) */ a SET w = 1 WHERE id = 1",
        "DECLARE k CURSOR FOR SELECT /*+ SeqScan(a) */ * FROM a WHERE id = 1; FETCH ALL k; CLOSE k",
        "DO $$ DECLARE n int; BEGIN SELECT /*+ SeqScan(a) */ w INTO n FROM a WHERE id = 1; END $$",
        "DO $$ BEGIN PERFORM /*+ SeqScan(a) */ FROM a WHERE id = 1; END $$",
        "DO $$ BEGIN EXECUTE '/*+ SeqScan(a) */ SELECT FROM a WHERE id = 1'; END $$",
        "DO $$ DECLARE r a; BEGIN FOR r IN SELECT /*+ SeqScan(a) */ * FROM a WHERE id = 1 LOOP END LOOP; END $$",
    ] {
        assert!(session.uses_seq_scan(sql), "{sql}");
    }
    // Covers custom plans, the generic plan, and cached query texts that differ only in their hints.
    for id in 1..8 {
        assert!(session.uses_seq_scan(&format!("EXECUTE q({id})")));
        for (hint, is_whole) in [("", false), ("/*+ SeqScan(a) */", true), ("/*+ BitmapScan(a) */", false)] {
            let query = format!("{hint} SELECT * FROM a WHERE id = {id}");
            assert_eq!(session.uses_seq_scan(&query), is_whole, "{query}");
            assert_eq!(session.uses_seq_scan(&format!("{query}; SELECT 1")), is_whole, "{query}");
        }
    }
    assert!(
        session.query_extended(&format!("EXPLAIN /*+ SeqScan(a) */ {KEY_LOOKUP_QUERY}"))[0]
            .starts_with("Seq Scan")
    );
}

#[test]
fn hints_take_effect_once_they_are_enabled() {
    let mut session = Session::start_without_extension("loading", &[]);
    let (hinted, late) =
        (format!("/*+ SeqScan(a) */ {KEY_LOOKUP_QUERY}"), format!("{KEY_LOOKUP_QUERY} /*+ SeqScan(a) */"));
    for _ in 0..3 {
        assert!(!session.uses_seq_scan(&hinted));
    }
    assert_eq!(session.notices("/*+ Full(a) */ SELECT 1"), "");
    session.rows(&format!("PREPARE q AS {hinted}; EXECUTE q"));
    session.rows("LOAD 'pg_hint_plan'");
    assert!(session.uses_seq_scan("EXECUTE q"));
    assert!(session.uses_seq_scan(&hinted) && !session.uses_seq_scan(&late));
    session.rows("SET pg_hint_plan.hints_anywhere = on");
    assert!(session.uses_seq_scan(&late));
    session.rows("SET pg_hint_plan.enable_hint = off");
    assert!(!session.uses_seq_scan(&hinted));
    session.rows("ALTER ROLE postgres SET session_preload_libraries = pg_hint_plan");
    assert!(session.server.psql(&format!("EXPLAIN {hinted}")).starts_with("Seq Scan"));
}

#[test]
fn the_hint_table_finds_statements_by_their_text() {
    let mut session = Session::start("table");
    let add = "INSERT INTO hint_plan.hints (norm_query_string, application_name, hints) VALUES";
    session.rows(&format!(
        "{add} ('SELECT * FROM a WHERE id = ?;', '', 'SeqScan(a)'), ('SELECT * FROM a WHERE id = ?;', 'app', 'BitmapScan(a)'),
               ('SELECT w FROM a WHERE id = $1 AND v > ?', '', 'SeqScan(a)');
         CREATE ROLE reader; GRANT SELECT ON a TO reader"
    ));
    assert!(!session.uses_seq_scan(KEY_LOOKUP_QUERY));
    session.rows("SET pg_hint_plan.enable_hint_table = on; SET ROLE reader");
    for _ in 0..3 {
        assert!(session.uses_seq_scan(KEY_LOOKUP_QUERY));
    }
    session.check_hinted_plan("IndexScan(a)", KEY_LOOKUP_QUERY, &["Seq Scan"]);
    assert!(session.query_extended(&format!("EXPLAIN {KEY_LOOKUP_QUERY}"))[0].starts_with("Seq Scan"));
    assert!(session.uses_seq_scan("PREPARE q(int) AS SELECT w FROM a WHERE id = $1 AND v > 0; EXECUTE q(1)"));
    assert!(session.uses_seq_scan(&format!("DO $$ BEGIN EXECUTE '{KEY_LOOKUP_QUERY}'; END $$")));
    session.rows("SET application_name = app");
    session.check_hinted_plan("", KEY_LOOKUP_QUERY, &["Bitmap Heap Scan"]);
    session.server.psql("DELETE FROM hint_plan.hints");
    session.check_hinted_plan("", KEY_LOOKUP_QUERY, &["Index Scan using a_pkey"]);
    session.rows("RESET application_name");
    assert!(!session.uses_seq_scan(KEY_LOOKUP_QUERY));
}

#[test]
fn the_hint_table_matches_by_query_id_on_postgresql_18() {
    let mut session = Session::start_without_extension("table-18", &["--postgres-version", "18"]);
    session.rows(
        "CREATE EXTENSION pg_hint_plan; SET compute_query_id = on; SET pg_hint_plan.enable_hint_table = on",
    );
    assert!(session.uses_seq_scan(&format!("{KEY_LOOKUP_QUERY} /*+ SeqScan(a) */")));
    let plan = session.explain(&format!("EXPLAIN VERBOSE {KEY_LOOKUP_QUERY}"));
    let identifier = plan.lines().find_map(|line| line.strip_prefix("Query Identifier: ")).expect(&plan);
    session.rows(&format!(
        "INSERT INTO hint_plan.hints (query_id, application_name, hints) VALUES ({identifier}, '', 'SeqScan(a)')"
    ));
    assert!(session.uses_seq_scan("select * from a where id = 2"));
    assert!(!session.uses_seq_scan("SELECT w FROM a WHERE id = 2"));
}

#[test]
fn geqo_defaults_to_on_and_like_with_a_trailing_escape_can_use_an_index() {
    let mut session = Session::start_without_extension("defaults", &[]);
    session.rows("SET geqo = off");
    session.rows("DISCARD ALL");
    assert_eq!(session.rows("SHOW geqo"), ["on"]);
    session.rows(
        "CREATE TABLE folder AS SELECT 'docs' || id AS path FROM a; INSERT INTO folder VALUES ('docs');
         CREATE INDEX ON folder (path text_pattern_ops); ANALYZE folder; SET enable_seqscan = off",
    );
    assert_eq!(session.rows(r"SELECT count(*) FROM folder WHERE path LIKE 'docs\'"), ["0"]);
    assert_eq!(session.rows(r"SELECT count(*) FROM pg_class WHERE relname LIKE 'fold\'"), ["0"]);
}

/// Checks that an invalid value of a `pg_hint_plan` setting does not prevent a start. Release 0.5.0 treated these as
/// custom settings, and so its files may have any value.
#[test]
fn invalid_pg_hint_plan_settings_are_refused_except_in_the_configuration() {
    let mut session = Session::start_without_extension("settings", &["-c", "pg_hint_plan.enable_hint=maybe"]);
    let show = |server: &Server, sql: &str| {
        let output = server.psql_command().args(["-qAt", "-c", sql]).output().expect("psql runs");
        String::from_utf8_lossy(&output.stdout).trim().to_string()
    };
    assert_eq!(show(&session.server, "SHOW pg_hint_plan.enable_hint"), "on");
    for (value, shown) in [("0", "off"), ("1", "on"), ("2", "detailed"), ("3", "verbose"), ("yes", "on")] {
        let sql = format!("SET pg_hint_plan.debug_print = {value}; SHOW pg_hint_plan.debug_print");
        assert_eq!(show(&session.server, &sql), shown);
    }
    let answer = session.client.query("SET pg_hint_plan.message_level = loud");
    assert!(answer.iter().any(|message| message.kind == b'E'));
}
