//! Fuzzes each of Redoubt's own parsers. Any response is acceptable except a crash, a hang or an internal error.
//!
//! Valid samples from `conformance/fuzz` are mutated with a seeded generator. `make fuzz` sets `FUZZ_SEEDS=a..b`.

mod archive;
mod ldap;
mod postgis;

use redoubt_conformance::raw_client::{Message, RawClient, encode_message};
use redoubt_conformance::{Server, scratch_dir};
use std::collections::BTreeMap;

/// The number of mutations of each sample per seed.
const MUTATIONS_PER_SAMPLE: usize = 40;
/// A space-separated list of tokens that often trip up parsers.
const TEXT_PIECES: &str = "0 -1 2147483647 -2147483648 4294967296 9223372036854775807 -9223372036854775808 \
    99999999999999999999 1e308 1e-400 NaN infinity NULL é 😀 \\ \\u \\x \" ' ( ) [ ] { } , . : ; - + * / $ % \n \r \t";
const BOUNDARY_INTEGERS: [i32; 8] = [0, 1, -1, -2, i32::MAX, i32::MIN, 0x7FFF, 0x1000_0000];

struct Fuzzer {
    server: Server,
    client: RawClient,
    rng_state: u64,
    /// Returns whether an error indicates a bug in the server.
    is_internal_error: fn(&str) -> bool,
    /// One example input for each distinct failure.
    failures: BTreeMap<String, String>,
}

impl Fuzzer {
    fn run(name: &str, round: impl Fn(&mut Fuzzer)) {
        let seeds = std::env::var("FUZZ_SEEDS").unwrap_or_else(|_| "0..1".into());
        let bounds: Vec<u64> =
            seeds.split("..").map(|bound| bound.parse().expect("FUZZ_SEEDS=a..b")).collect();
        let server = Server::start(&scratch_dir(name).join("data"));
        server.psql(include_str!("../../fuzz/schema.sql"));
        let mut fuzzer = Fuzzer {
            client: RawClient::open_session(server.port),
            server,
            rng_state: 0,
            is_internal_error: |error| error.starts_with("XX"),
            failures: BTreeMap::new(),
        };
        for seed in bounds[0]..bounds[1] {
            fuzzer.rng_state = seed;
            round(&mut fuzzer);
        }
        assert!(fuzzer.failures.is_empty(), "{:#?}", fuzzer.failures);
        assert_eq!(fuzzer.last_panic(), None);
        std::fs::remove_dir_all(fuzzer.server.kill()).expect("removed");
    }

    fn random_below(&mut self, bound: usize) -> usize {
        self.rng_state =
            self.rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng_state >> 33) as usize % bound.max(1)
    }

    /// Deletes, repeats, replaces or inserts elements of the sample, or truncates it.
    fn mutate<T: Clone>(&mut self, sample: &[T], pieces: &[Vec<T>]) -> Vec<T> {
        let mut units = sample.to_vec();
        for _ in 0..=self.random_below(3) {
            let at = self.random_below(units.len() + 1);
            let piece = pieces[self.random_below(pieces.len())].clone();
            let (removed, added) = match self.random_below(12) {
                0 => (units.len(), Vec::new()),
                1 | 2 => (1 + self.random_below(4), Vec::new()),
                3..=5 => (
                    self.random_below(2),
                    sample
                        .iter()
                        .skip(self.random_below(sample.len()))
                        .take(1 + self.random_below(4))
                        .cloned()
                        .collect(),
                ),
                6 | 7 => (0, piece),
                _ => (piece.len(), piece),
            };
            units.splice(at..units.len().min(at + removed), added);
        }
        units
    }

    /// Mutates a text, treating each word, each number and each other character as one element.
    fn mutate_text(&mut self, sample: &[u8]) -> Vec<u8> {
        let class = |byte: &u8| [byte.is_ascii_alphabetic(), byte.is_ascii_digit(), !byte.is_ascii()];
        let units: Vec<_> =
            sample.chunk_by(|a, b| class(a) == class(b) && class(a).contains(&true)).collect();
        let pieces: Vec<_> = TEXT_PIECES.split(' ').map(|piece| vec![piece.as_bytes()]).collect();
        self.mutate(&units, &pieces).concat()
    }

    fn mutate_bytes(&mut self, sample: &[u8]) -> Vec<u8> {
        let mut pieces = BOUNDARY_INTEGERS.map(|number| number.to_be_bytes().to_vec()).to_vec();
        pieces.extend((0..8).map(|_| vec![self.random_below(256) as u8]));
        self.mutate(sample, &pieces)
    }

    /// Sends a sample and its mutations. The sample itself must be accepted, or its mutations would exercise little
    /// code.
    fn fuzz_sample(
        &mut self,
        sample: &[u8],
        is_binary: bool,
        request: impl Fn(&[u8]) -> Vec<u8>,
    ) -> Vec<Message> {
        let answer = self.send_request(&request(sample));
        if let Some(error) = answer.iter().find(|message| message.kind == b'E') {
            self.failures.insert(
                format!("a sample is refused: {}", error.error_text()),
                sample.escape_ascii().to_string(),
            );
        }
        for _ in 0..MUTATIONS_PER_SAMPLE {
            let input = if is_binary { self.mutate_bytes(sample) } else { self.mutate_text(sample) };
            self.send_request(&request(&input));
        }
        answer
    }

    fn send_request(&mut self, request: &[u8]) -> Vec<Message> {
        self.client.send_bytes(request);
        let answer = self.client.read_until_ready();
        let is_bad = |error: &String| (self.is_internal_error)(error) || error.starts_with("57014");
        let mut finding =
            answer.iter().filter(|message| message.kind == b'E').map(Message::error_text).find(is_bad);
        if answer.last().is_none_or(|last| last.kind != b'Z') {
            assert!(self.server.is_ready(), "{}\n{}", request.escape_ascii(), self.server.log_tail());
            self.client = RawClient::open_session(self.server.port);
            finding = Some(self.last_panic().unwrap_or_else(|| "the session has ended".into()));
        }
        self.failures.extend(finding.map(|finding| (finding, request.escape_ascii().to_string())));
        answer
    }

    fn last_panic(&self) -> Option<String> {
        Some(Server::read_log(&self.server.dir).rsplit_once("panicked at ")?.1.lines().next()?.to_owned())
    }
}

fn encode_parse(sql: &[u8]) -> Vec<u8> {
    encode_message(b'P', &[b"\0", sql, b"\0\0\0"].concat())
}

/// Builds the messages that run a query with one parameter. The result is requested in binary format if the parameter
/// is text, and vice versa.
fn encode_query_with_parameter(sql: &str, value: &[u8], is_binary: bool) -> Vec<u8> {
    let (format, length) = (u8::from(is_binary), (value.len() as u32).to_be_bytes());
    let bind = [&[0, 0, 0, 1, 0, format, 0, 1][..], &length, value, &[0, 1, 0, 1 - format]].concat();
    [
        encode_parse(sql.as_bytes()),
        encode_message(b'B', &bind),
        encode_message(b'D', b"P\0"),
        encode_message(b'E', &[0; 5]),
        encode_message(b'S', b""),
    ]
    .concat()
}

/// Fuzzes SQL statements. They are parsed, analyzed and planned, but never run.
#[test]
fn sql() {
    Fuzzer::run("fuzz-sql", |fuzzer| {
        for sample in include_str!("../../fuzz/statements.txt").lines() {
            fuzzer.fuzz_sample(sample.as_bytes(), false, |sql| {
                [encode_parse(sql), encode_message(b'S', b"")].concat()
            });
        }
    });
}

/// Fuzzes PL/pgSQL function bodies. They are compiled, but never run.
#[test]
fn fuzz_plpgsql_bodies() {
    let head = b"CREATE OR REPLACE FUNCTION f(n int) RETURNS SETOF int LANGUAGE plpgsql AS $body$";
    Fuzzer::run("fuzz-plpgsql", |fuzzer| {
        for sample in include_str!("../../fuzz/plpgsql.txt").lines() {
            fuzzer.fuzz_sample(sample.as_bytes(), false, |body| {
                encode_message(b'Q', &[head, body, b"$body$\0"].concat())
            });
        }
    });
}

#[test]
fn type_input_functions_handle_malformed_text_and_binary() {
    Fuzzer::run("fuzz-types", |fuzzer| {
        for line in include_str!("../../fuzz/values.txt").lines() {
            let (name, sample) = line.split_once(' ').expect("a type and a value");
            let sql = format!("SELECT $1::{name}, $1::{name}::text");
            let answer = fuzzer
                .fuzz_sample(sample.as_bytes(), false, |text| encode_query_with_parameter(&sql, text, false));
            for row in answer.iter().filter(|message| message.kind == b'D') {
                fuzzer.fuzz_sample(row.row_values()[0].expect("not NULL"), true, |bytes| {
                    encode_query_with_parameter(&sql, bytes, true)
                });
            }
        }
    });
}

#[test]
fn copy() {
    Fuzzer::run("fuzz-copy", |fuzzer| {
        for options in [
            "text",
            "text, ENCODING 'WIN1252', NULL ''",
            "csv, HEADER",
            "csv, ESCAPE '\\', QUOTE ''''",
            "binary",
        ] {
            let written = fuzzer.client.query(&format!("COPY t TO STDOUT (FORMAT {options})"));
            let sample: Vec<u8> =
                written.into_iter().filter(|piece| piece.kind == b'd').flat_map(|piece| piece.body).collect();
            let statement =
                encode_message(b'Q', format!("COPY u FROM STDIN (FORMAT {options})\0").as_bytes());
            for piece_bytes in [1, 7, 1000] {
                fuzzer.fuzz_sample(&sample, options == "binary", |data| {
                    let pieces = data.chunks(piece_bytes).flat_map(|piece| encode_message(b'd', piece));
                    statement.iter().copied().chain(pieces).chain(encode_message(b'c', b"")).collect()
                });
            }
        }
    });
}

/// Fuzzes wire protocol messages. A malformed message is allowed to end its connection.
#[test]
fn wire() {
    let sample = [
        encode_query_with_parameter("SELECT $1::int", b"7", false),
        encode_message(b'C', b"S\0"),
        encode_message(b'Q', b"TABLE t\0"),
    ]
    .concat();
    Fuzzer::run("fuzz-wire", |fuzzer| {
        for _ in 0..5 * MUTATIONS_PER_SAMPLE {
            let mut client = RawClient::open_session(fuzzer.server.port);
            client.send_bytes(&fuzzer.mutate_bytes(&sample));
            client.shut_down_writes();
            client.read_until_closed();
        }
    });
}
