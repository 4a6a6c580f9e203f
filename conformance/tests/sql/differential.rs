//! One seed of each generator, for Redoubt and for PostgreSQL, which have to give the same answers. `make differential`
//! runs more. Without a network, and with no suite fetched before, the test says SKIPPED and why.

use redoubt_conformance::generators::{self, Servers};
use redoubt_conformance::{Suite, Target, readable_copy, redoubt_binary, scratch_dir, unused_port};

const SEED: u64 = 7;

#[test]
fn queries() {
    check("queries");
}

#[test]
fn ordered() {
    check("ordered");
}

#[test]
fn views() {
    check("views");
}

#[test]
fn partitions() {
    check("partitions");
}

#[test]
fn types() {
    check("types");
}

#[test]
fn changes() {
    check("changes");
}

#[test]
fn interleavings() {
    check("interleavings");
}

#[test]
fn rephrased() {
    check("rephrased");
}

#[test]
fn schemas() {
    check("schemas");
}

#[test]
fn migrations() {
    check("migrations");
}

#[test]
fn shapes() {
    check("shapes");
}

#[test]
fn a_slice_of_each_on_18() {
    generators::ALL.iter().for_each(|generator| check_part(generator.name, 18, 5));
}

fn check(name: &str) {
    check_part(name, 15, 1);
}

/// Runs one in `divisor` of the generator's usual cases.
fn check_part(name: &str, major: u32, divisor: usize) {
    let Some(suite) = Suite::or_skip(major, &format!("generator {name} beside PostgreSQL")) else { return };
    let home = scratch_dir("differential");
    let copy = readable_copy(&suite, &home).expect("a copy of the suite");
    let mut theirs = Target::postgres(&copy, &[], home.join("postgresql"), unused_port());
    let mut ours = Target::redoubt(&suite, redoubt_binary(), home.join("redoubt"), unused_port());
    theirs.start_fresh().expect("PostgreSQL starts");
    ours.start_fresh().expect("Redoubt starts");
    let generator = generators::named(name).expect("a generator");
    let check_integrity = &|options: &[String]| ours.check_integrity(options);
    let servers = Servers { our_port: ours.port, their_port: theirs.port, suite: &suite, check_integrity };
    let tally = generator
        .run_and_check(&servers, SEED, generator.cases / divisor)
        .unwrap_or_else(|error| panic!("{error}\n{}", ours.log_tail(40)));
    let different: Vec<String> =
        tally.different.iter().map(|(case, what)| format!("{what}\n  {case}")).collect();
    assert!(different.is_empty(), "{}", different.join("\n"));
    assert!(tally.total() >= generator.cases / divisor, "{tally:?}");
    // Statements that nobody answers would prove nothing.
    assert!(tally.same > (tally.total() - tally.unordered) * 3 / 4, "{tally:?}");
    assert!(tally.unordered <= generator.cases / 2, "{tally:?}");
}
