//! Tests GIN and BRIN indexes while they are concurrently built, written, vacuumed and read, and after a crash.

use redoubt_conformance::{PsqlSession, Server, scratch_dir};

const WRITER_COUNT: usize = 3;
const ROUNDS: usize = 25;

/// SQL that creates the test objects. The procedure `agree` runs a query by index and by table scan under one snapshot,
/// and fails if the results differ.
const SETUP_SQL: &str = "
    CREATE TABLE t (id serial, writer int, tags int[]);
    CREATE INDEX t_gin ON t USING gin (tags);
    CREATE INDEX t_brin ON t USING brin (id) WITH (pages_per_range = 1);
    CREATE PROCEDURE agree(condition text) LANGUAGE plpgsql SET enable_seqscan = off AS $$
    DECLARE
        query text := format('SELECT array(SELECT id FROM t WHERE %1$s ORDER BY id)
            = array(SELECT id FROM t WHERE (%1$s)::int = 1 ORDER BY id)', condition);
        plan text;
        same boolean;
    BEGIN
        EXECUTE 'EXPLAIN (FORMAT json) ' || query INTO plan;
        EXECUTE query INTO same;
        ASSERT same AND plan LIKE '%Bitmap Index Scan%' AND plan LIKE '%Seq Scan%';
    END $$";

fn index_check_statements(round: usize) -> [String; 2] {
    [
        format!("CALL agree('tags @> array[-1, {}]')", round % 7),
        format!("CALL agree('id BETWEEN {0} AND {0} + 40')", round * 50),
    ]
}

fn run(server: &Server, statements: impl Iterator<Item = String>) {
    let mut session = PsqlSession::start(server);
    for text in statements {
        assert_eq!(session.run(&format!("{text};")), "00000", "{text}");
    }
}

fn write_statements(writer: usize, round: usize) -> [String; 2] {
    [
        format!(
            "INSERT INTO t (writer, tags) SELECT {writer}, array[-1, i % 7, i] FROM generate_series(1, 30) i"
        ),
        format!("DELETE FROM t WHERE writer = {writer} AND id % {ROUNDS} = {round}"),
    ]
}

#[test]
fn index_scans_match_table_scans() {
    let server = Server::start(&scratch_dir("index-methods").join("data"));
    server.psql(SETUP_SQL);
    std::thread::scope(|scope| {
        let server = &server;
        for writer in 0..WRITER_COUNT {
            let rounds = (0..ROUNDS)
                .flat_map(move |round| [write_statements(writer, round), index_check_statements(round)]);
            scope.spawn(move || run(server, rounds.flatten()));
        }
        let upkeep = ["VACUUM t", "REINDEX TABLE CONCURRENTLY t"];
        run(server, upkeep.repeat(4).into_iter().map(String::from));
    });
    let server = Server::start(&server.kill());
    run(&server, (0..2 * ROUNDS).flat_map(index_check_statements));
}
