//! Tests corners of SQL that no script recorded on PostgreSQL can cover.

use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, scratch_dir};

fn run_on_new_server(sql: &str) -> String {
    Server::start(&scratch_dir("corner").join("data")).psql(sql)
}

#[test]
fn an_index_finds_an_oidvector_without_dimensions() {
    let sql =
        "CREATE TABLE t (k oidvector PRIMARY KEY); INSERT INTO t VALUES (trim_array('1'::oidvector, 1));
               SET enable_seqscan = off; SELECT count(*) FROM t WHERE k = ''";
    assert_eq!(run_on_new_server(sql), "1");
}

#[test]
fn a_table_that_had_a_deferrable_key_can_be_converted_to_a_view() {
    let sql = r#"CREATE TABLE t (n int UNIQUE DEFERRABLE); ALTER TABLE t DROP CONSTRAINT t_n_key;
                 CREATE RULE "_RETURN" AS ON SELECT TO t DO INSTEAD SELECT 1 AS n; TABLE t"#;
    assert_eq!(run_on_new_server(sql), "1");
}

#[test]
fn call_infers_the_type_of_a_void_parameter() {
    const VOID: u32 = 2278;
    const INT4_OID: u32 = 23;
    let server = Server::start(&scratch_dir("corner").join("data"));
    server.psql(
        "CREATE FUNCTION area(int) RETURNS int LANGUAGE sql AS 'SELECT $1';
         CREATE PROCEDURE takes_one(int) LANGUAGE sql AS 'SELECT';
         CREATE PROCEDURE takes_two(INOUT int, int) LANGUAGE sql AS 'SELECT $2'",
    );
    let mut client = RawClient::open_session(server.port);
    let mut parse_error = |name: &str| {
        let text = format!("\0CALL {name}($1, $2)\0");
        let body =
            [text.as_bytes(), &2_u16.to_be_bytes(), &VOID.to_be_bytes(), &INT4_OID.to_be_bytes()].concat();
        assert!(client.send(b'P', &body) && client.send(b'S', b""));
        client
            .read_until_ready()
            .iter()
            .find(|message| message.kind == b'E')
            .and_then(|error| error.error_field(b'C'))
    };
    assert_eq!(parse_error("area").as_deref(), Some("42883"));
    assert_eq!(parse_error("takes_two"), None);
    assert_eq!(parse_error("takes_one").as_deref(), Some("42883"));
}
