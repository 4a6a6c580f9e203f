//! Tests reporting queries over the tables of `conformance/analytics/shop.sql`. The `.out` file of each script is
//! PostgreSQL's output.

use crate::{assert_same, read_script, run_script};
use redoubt_conformance::{Server, scratch_dir};

fn start() -> Server {
    let server = Server::start(&scratch_dir("analytics-shop").join("data"));
    assert_eq!(run_script(&server, &[], "shop.sql"), "");
    server
}

/// Runs SQL through psql and returns its output, including errors.
fn psql_output(server: &Server, sql: &str) -> String {
    let output =
        server.psql_command().args(["-qAt", "-dshop", "-c", sql]).output().expect("psql is installed");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().into()
}

fn check_script(name: &str) {
    let (server, expect) = (start(), read_script(&format!("{name}.out")));
    // DataFusion is forced twice: first it reads pages, then cached columns.
    let forced = "redoubt.executor=datafusion";
    for setting in ["redoubt.executor=row", forced, forced, "redoubt.datafusion_above_cost=0"] {
        assert_same(&run_script(&server, &[setting], &format!("{name}.sql")), &expect, setting);
    }
}

#[test]
fn window_frames_of_every_kind_match_postgresql() {
    check_script("frames");
}

#[test]
fn linguistic_collations_match_postgresql() {
    check_script("collations");
}

#[test]
fn enums_and_domains_match_postgresql() {
    check_script("user_types");
}

#[test]
fn session_values_and_policies_match_postgresql() {
    check_script("session");
}

#[test]
fn functions_that_read_catalogs_or_change_the_session_use_the_row_executor() {
    let server = start();
    let check = |target: &str, expect: &str, refusal: &str| {
        let query = format!("SET shop.sum = 0; SELECT {target} FROM orders WHERE id < 3");
        assert_eq!(
            psql_output(&server, &format!("SET redoubt.datafusion_above_cost = 0; {query}")),
            expect,
            "{target}"
        );
        let forced = psql_output(&server, &format!("SET redoubt.executor = datafusion; {query}"));
        assert!(forced.contains(refusal) && forced.contains("in DataFusion"), "{target}: {forced}");
    };
    check("json_agg(state)", r#"["draft", "asked"]"#, "aggregate json_agg");
    check("json_agg(ARRAY[items])", "[[1], \n [2]]", "aggregate json_agg");
    check("max(concat(state, total))", "draft9.25", "values of the type");
    check("sum(id::few)", "3", "casts to domains");
    check("count(current_setting(note, true))", "0", "computed arguments");
    check(
        "max(set_config('shop.sum', (current_setting('shop.sum')::int + id)::text, true))",
        "3",
        "together with set_config",
    );
}

#[test]
fn enums_and_domains_are_prewarmed() {
    let server = start();
    let blocks_read = || {
        psql_output(&server, "SELECT blks_read FROM redoubt_column_cache() WHERE relid = 'orders'::regclass")
    };
    assert_eq!(psql_output(&server, "SELECT redoubt_prewarm('orders') > 0"), "t");
    let before = blocks_read();
    assert_eq!(
        psql_output(&server, "SET redoubt.executor = datafusion; SELECT max(state), max(items) FROM orders"),
        "done|9"
    );
    assert_eq!(blocks_read(), before);
}
