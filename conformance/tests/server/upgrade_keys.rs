//! Tests that lookups find all rows in indexes and hash partitions written in format 4 (`upgrade/keys.sql`).

use crate::upgrade::unpack_old_directory;
use redoubt_conformance::{Server, project_path, redoubt_binary, scratch_dir};
use std::process::Command;

fn assert_all_rows_found(server: &Server) {
    let docs = server.psql("SELECT quote_literal(k) || '::jsonb' FROM docs");
    for search in [
        "plain WHERE k = ?",
        "in_domain WHERE k = ?",
        "in_array WHERE k = ARRAY[?]",
        "in_row WHERE k = (?, 1)::tagged",
        "computed WHERE length(k) = length(?::text) AND k::jsonb = ?",
        "unaffected WHERE k = ARRAY[?::text]",
        "docs WHERE k = ?",
        "docs WHERE jsonb_hash_extended(k, 1) = jsonb_hash_extended(?, 1) AND k::text = ?::text",
        "docs WHERE fingerprint(k) = fingerprint(?) AND k::text = ?::text",
    ] {
        let counts = Vec::from_iter(
            docs.lines().map(|doc| format!("(SELECT count(*) FROM {})", search.replace('?', doc))),
        );
        assert_eq!(
            server.psql(&format!("SET enable_seqscan = off; SELECT {}", counts.join(" + "))),
            "24",
            "{search}"
        );
    }
    for condition in
        ["k = ''", "k = ARRAY[16]::oidvector", "k = '23 25'", "ARRAY[k] @> ARRAY['23 25'::oidvector]"]
    {
        let count = server
            .psql(&format!("SET enable_seqscan = off; SELECT count(*) FROM signatures WHERE {condition}"));
        assert_eq!(count, "1", "{condition}");
    }
}

#[test]
fn format_4_keys_are_found_after_an_upgrade_and_after_restoring_a_dump() {
    let dir = unpack_old_directory("format-4-keys");
    let server = Server::start(&dir);
    assert_all_rows_found(&server);
    assert_eq!(server.psql("INSERT INTO plain TABLE docs ON CONFLICT DO NOTHING RETURNING k"), "");
    assert_eq!(
        server.psql("INSERT INTO signatures VALUES ('23 25') ON CONFLICT (k) DO NOTHING RETURNING 1"),
        ""
    );
    assert!(
        !server.psql("EXPLAIN SELECT FROM plain WHERE k = '1'").contains("Append"),
        "partitions are pruned"
    );
    assert_eq!(server.psql("SELECT pg_get_partkeydef('unaffected'::regclass)"), "HASH (k)");
    let origins = "SELECT substring(ev_action, ':resorigtbl (\\d+) :resorigcol 2')::regclass, ev_action LIKE '({QUERY %' \
                   FROM pg_rewrite WHERE ev_class = 'shown'::regclass ORDER BY 1";
    assert_eq!(server.psql(origins), "twins|t\n|t");
    assert_eq!(server.psql("DELETE FROM shown"), "kept");

    // An index with duplicates is not used for searches, and is retried at the next start.
    let twins = "SELECT count(*) FROM shown WHERE \"{k}\" = '23 25'";
    assert_eq!(server.psql(&format!("SET enable_seqscan = off; {twins}")), "2");
    server.psql("DELETE FROM twins WHERE id = 1");
    assert_eq!(server.stop(), Some(0));
    let server = Server::start(&dir);
    assert!(server.psql(&format!("SET enable_seqscan = off; EXPLAIN {twins}")).contains("twins_k_key"));
    assert_all_rows_found(&server);
    server.assert_integrity();

    let (dump, address) =
        (dir.with_file_name("dump"), format!("postgresql://postgres@127.0.0.1:{}", server.port));
    assert!(
        Command::new("pg_dump").arg("-f").arg(&dump).arg(address).status().expect("pg_dump runs").success()
    );
    let new = Server::start(&scratch_dir("restored-keys").join("data"));
    let restored =
        new.psql_command().args(["-vON_ERROR_STOP=1", "-f"]).arg(&dump).output().expect("psql runs");
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    assert_all_rows_found(&new);
}

#[test]
fn rows_are_found_after_restoring_a_format_4_dump() {
    let server = Server::start(&scratch_dir("dumped-keys").join("data"));
    let mut psql = server.psql_command();
    psql.env("PGOPTIONS", "-c redoubt.format_4_partitions=on").args(["-vON_ERROR_STOP=1", "-f"]);
    let restored =
        psql.arg(project_path("conformance/upgrade/format-4-keys.dump")).output().expect("psql runs");
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    assert_all_rows_found(&server);
    assert_eq!(server.psql("SELECT pg_get_partkeydef('unaffected'::regclass)"), "HASH (k)");
    let refusal =
        server.try_psql("DROP FUNCTION redoubt_format_4.hash(jsonb, bigint)").expect_err("tables need it");
    assert!(refusal.contains("other objects depend on it"), "{refusal}");
}

#[test]
fn old_format_keys_are_found_on_a_standby_whose_primary_is_not_upgraded() {
    let dir = unpack_old_directory("format-4-keys");
    let (new, mut restore) = (dir.with_file_name("new"), Command::new(redoubt_binary()));
    restore.args(["restore", "--standby", "--from"]).arg(&dir).arg("-D").arg(&new);
    assert!(restore.status().expect("the binary starts").success());
    assert_all_rows_found(&Server::start(&new));
}
