//! Microbenchmarks of a session: running a cached statement, and encoding a row for the client.

use bytes::BytesMut;
use divan::Bencher;
use redoubt_access::Engine;
use redoubt_catalog::Catalog;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, PlainEnv, Settings as Formats, types};
use redoubt_page::Lsn;
use redoubt_session::settings::Settings;
use redoubt_session::{
    Client, CopyReadResult, Durability, Format, Instance, OutputColumn, Session, SessionStart,
};
use redoubt_wire::{CopyDataSource, ResponseBuffer, ResponseSink};
use std::pin::Pin;
use std::sync::Arc;

fn main() {
    divan::main();
}

/// A `Durability` for which every LSN is durable immediately, because the volume is in memory.
struct InstantDurability;

impl Durability for InstantDurability {
    fn vdl(&self) -> Lsn {
        Lsn::MAX
    }

    fn wait(&self, _lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// A client that discards all output.
struct NullClient;

impl ResponseSink for NullClient {
    fn flush_blocking(&mut self, buffer: &mut BytesMut) -> PgResult<()> {
        buffer.clear();
        Ok(())
    }
}

impl CopyDataSource for NullClient {
    fn receive(&mut self, _data: &mut Vec<u8>, _: Option<std::time::Duration>) -> PgResult<CopyReadResult> {
        Ok(CopyReadResult::Done)
    }
}

/// Starts a session on a database that has a table of 1,000 accounts.
fn start_session(client: &mut ResponseBuffer<NullClient, NullClient>) -> (Arc<Instance>, Session) {
    let (engine, _volume) = Engine::in_memory().expect("an engine");
    redoubt_catalog::bootstrap(&engine).expect("catalogs");
    let mut settings = Settings::default();
    settings
        .set_base_value("autovacuum", "off", redoubt_session::settings::SettingSource::CommandLine)
        .expect("a known setting");
    let instance = Instance::new(engine, Catalog::new(), settings, Box::new(InstantDurability));
    let parameters = ["user", "database"].map(|name| (name.to_string(), "postgres".to_string())).to_vec();
    let start = SessionStart { parameters, ..SessionStart::default() };
    let mut session = Session::start(&instance, start).expect("a session");
    for statement in [
        "CREATE TABLE accounts (aid int PRIMARY KEY, bid int, abalance int, filler char(84))",
        "INSERT INTO accounts SELECT n, 1, 0, '' FROM generate_series(1, 1000) AS n",
        "ANALYZE accounts",
    ] {
        run(&mut session, client, statement);
    }
    (instance, session)
}

/// Runs a statement that must succeed.
fn run(session: &mut Session, client: &mut ResponseBuffer<NullClient, NullClient>, statement: &str) {
    session.simple_query(statement, client).expect("the session goes on");
    consume_output(client, |answer| {
        assert!(answer[0] != b'E', "{statement}: {}", String::from_utf8_lossy(answer));
    });
}

/// Passes the output to `inspect`, then empties the buffer for reuse, as sending it to a client would.
fn consume_output(client: &ResponseBuffer<NullClient, NullClient>, inspect: impl FnOnce(&[u8])) {
    let (mut buffer, drain) = client.take_for_write(1).expect("an answer");
    inspect(&buffer);
    buffer.clear();
    client.finish_write(buffer, drain);
}

/// Measures a point query in the simple protocol whose plan is cached: normalisation, extraction of the literal,
/// execution and output.
#[divan::bench]
fn statement_cache_hit(bencher: Bencher<'_, '_>) {
    let mut client = ResponseBuffer::new(NullClient, NullClient);
    let (_instance, mut session) = start_session(&mut client);
    let statements: Vec<String> =
        (1..=1000).map(|aid| format!("SELECT abalance FROM accounts WHERE aid = {aid};")).collect();
    let mut at = 0;
    bencher.bench_local(|| {
        at = (at + 337) % statements.len();
        run(&mut session, &mut client, &statements[at]);
    });
}

/// Measures the same point query when it is planned every time, to show what the statement cache saves.
#[divan::bench]
fn statement_cache_miss(bencher: Bencher<'_, '_>) {
    let mut client = ResponseBuffer::new(NullClient, NullClient);
    let (_instance, mut session) = start_session(&mut client);
    let mut at = 0u64;
    bencher.bench_local(|| {
        at += 1;
        // A different column alias makes each statement a cache miss.
        let statement = format!("SELECT abalance AS a{at} FROM accounts WHERE aid = {};", at % 1000 + 1);
        run(&mut session, &mut client, &statement);
    });
}

/// Measures only the normalisation of a statement: tokenising the text and extracting its literals.
#[divan::bench]
fn normalise_statement(bencher: Bencher<'_, '_>) {
    let text = "SELECT abalance FROM accounts WHERE aid = 4711;";
    bencher.bench_local(|| redoubt_sql::normalise(divan::black_box(text)).expect("one statement"));
}

/// Measures encoding one row of `pgbench_accounts` as a DataRow message in text format.
#[divan::bench]
fn data_row_encode(bencher: Bencher<'_, '_>) {
    let column = |name: &str, type_oid, type_length| OutputColumn {
        name: name.into(),
        table_oid: 16_384,
        attribute_number: 1,
        type_oid,
        type_length,
        typmod: -1,
        format: Format::Text,
    };
    let columns = [
        column("aid", types::INT4, 4),
        column("bid", types::INT4, 4),
        column("abalance", types::INT4, 4),
        column("filler", types::TEXT, -1),
    ];
    let values = [Datum::Int4(123_456), Datum::Int4(1), Datum::Int4(-4711), Datum::text(" ".repeat(84))];
    let env = PlainEnv::new(Formats::default(), 0);
    let mut client = ResponseBuffer::new(NullClient, NullClient);
    bencher.bench_local(|| {
        client.data_row(&columns, &values, &env).expect("encoded");
        consume_output(&client, |_| ());
    });
}
