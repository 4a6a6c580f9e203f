//! Runs one seed of each generator against Redoubt and PostgreSQL, which must give the same results. `make
//! differential` runs more seeds. Without a network or a previously fetched suite, the test prints SKIPPED and the
//! reason.

use redoubt_conformance::generators::{self, OLD_DIRECTORIES, REDOUBT_SETTINGS, Servers};
use redoubt_conformance::{
    ComparisonTally, Suite, TestServer, copy_suite_for_postgres_user, old_directory, redoubt_binary,
    scratch_dir, unused_port, unused_port_range,
};

const SEED: u64 = 7;

#[test]
fn queries() {
    check_generator("queries");
}

#[test]
fn ordered() {
    check_generator("ordered");
}

#[test]
fn views() {
    check_generator("views");
}

#[test]
fn partitions() {
    check_generator("partitions");
}

#[test]
fn types() {
    check_generator("types");
}

#[test]
fn changes() {
    let Some(mut pair) = ServerPair::for_major(15) else { return };
    let tally = pair.check_generator("changes", 1, None);
    // A step that PostgreSQL rejects is skipped, so without this check a mistake in a template would go unnoticed.
    let kinds = "added column, dropped column, dropped policy, dropped trigger, generated column, index, long values, policy, \
        replaced column, retyped column, storage, strict policy, subscriber, trigger, update, upkeep, wider integer";
    assert_eq!(Vec::from_iter(tally.aging_step_counts.into_keys()).join(", "), kinds);
}

#[test]
fn dumps() {
    check_generator("dumps");
}

#[test]
fn interleavings() {
    check_generator("interleavings");
}

#[test]
fn rechecks() {
    check_generator("rechecks");
}

#[test]
fn rephrased() {
    check_generator("rephrased");
}

#[test]
fn schemas() {
    check_generator("schemas");
}

#[test]
fn migrations() {
    check_generator("migrations");
}

#[test]
fn shapes() {
    check_generator("shapes");
}

#[test]
fn protocol() {
    check_scripts("protocol", 1, &["34000", "55006", "23503"]);
}

#[test]
fn routines() {
    check_scripts("routines", 1, &["55006", "2D000", "23503"]);
}

#[test]
fn row_locks() {
    check_scripts("row_locks", 1, &["waits", "cancels", "55P03", "40001"]);
}

#[test]
fn sessions() {
    check_generator("sessions");
}

#[test]
fn generated_sessions_survive_switchovers() {
    let Some(mut pair) = ServerPair::for_major(15) else { return };
    for (name, divisor, interval) in [("sessions", 2, 25), ("protocol", 10, 40), ("queries", 10, 40)] {
        pair.switchover_interval = Some(interval);
        pair.check_generator(name, divisor, None);
    }
}

#[test]
fn a_sample_of_generated_scripts_matches_postgresql() {
    for name in ["protocol", "routines", "row_locks"] {
        check_scripts(name, 25, &["requests"]);
    }
}

#[test]
fn a_sample_of_each_generator_matches_postgres_18() {
    let Some(mut pair) = ServerPair::for_major(18) else { return };
    for generator in generators::ALL_GENERATORS {
        pair.check_generator(generator.name, 5, None);
    }
}

#[test]
fn generated_queries_types_and_changes_match_postgres_18() {
    let Some(mut pair) = ServerPair::for_major(18) else { return };
    for name in ["queries", "types", "changes"] {
        pair.check_generator(name, 10, None);
    }
}

#[test]
fn data_directories_of_old_releases_accept_every_kind_of_write() {
    let Some(mut pair) = ServerPair::for_major(15) else { return };
    for directory in OLD_DIRECTORIES {
        let tally = pair.check_generator("changes", 10, Some(directory));
        assert!(
            tally.aging_step_counts["other write"] > 20 && tally.aging_step_counts["rebuild"] > 0,
            "{directory}: {:?}",
            tally.aging_step_counts
        );
    }
}

#[test]
fn a_reader_and_a_standby_give_the_same_results_as_the_writer() {
    let Some(pair) = ServerPair::for_major(15) else { return };
    let counts = ServerPair { has_replicas: true, ..pair }
        .check_generator("partitions", 20, None)
        .replica_match_counts;
    for kind in [
        "beside an open transaction",
        "beside a prepared transaction",
        "after a commit",
        "after an asynchronous commit",
        "after a rollback",
        "in an earlier snapshot",
        "blocks from the reader's cache",
        "blocks from the standby's cache",
    ] {
        assert!(counts.get(kind) > Some(&0), "{kind}: {counts:?}");
    }
}

#[test]
fn sampled_differential_tests_match_on_replicas() {
    let Some(mut pair) = ServerPair::for_major(15) else { return };
    pair.has_replicas = true;
    for generator in generators::ALL_GENERATORS {
        assert!(
            !pair.check_generator(generator.name, 10, None).replica_match_counts.is_empty(),
            "{}",
            generator.name
        );
    }
}

fn check_generator(name: &str) {
    if let Some(mut pair) = ServerPair::for_major(15) {
        pair.check_generator(name, 1, None);
    }
}

/// Runs a script generator, and also checks that its scripts triggered the expected events. Comparing the servers is
/// not enough, because scripts from a faulty grammar would fail identically on both.
fn check_scripts(name: &str, divisor: usize, expected: &[&str]) {
    const SYNTAX_ERROR: &str = "42601";
    let Some(mut pair) = ServerPair::for_major(15) else { return };
    let events = pair.check_generator(name, divisor, None).event_counts;
    assert!(expected.iter().all(|event| events.contains_key(*event)), "{name}: {events:?}");
    assert!(!events.contains_key(SYNTAX_ERROR), "{name}: {events:?}");
}

struct ServerPair {
    suite: Suite,
    postgres: TestServer,
    redoubt: TestServer,
    has_replicas: bool,
    /// The mean number of requests between two switchovers, or `None` if the test runs without switchovers.
    switchover_interval: Option<usize>,
}

impl ServerPair {
    fn for_major(major: u32) -> Option<ServerPair> {
        let suite = Suite::for_major_or_skip(major, "generators beside PostgreSQL")?;
        let home = scratch_dir("differential");
        let copy = copy_suite_for_postgres_user(&suite, &home).expect("a copy of the suite");
        let postgres = TestServer::postgres(&copy, &[], home.join("postgresql"), unused_port());
        let mut redoubt = TestServer::redoubt(
            &suite,
            redoubt_binary(),
            home.join("redoubt"),
            unused_port_range(TestServer::PORT_COUNT_WITH_READER),
        );
        redoubt.settings = REDOUBT_SETTINGS;
        Some(ServerPair { suite, postgres, redoubt, has_replicas: false, switchover_interval: None })
    }

    /// Runs `1 / divisor` of the usual number of cases of the generator `name`, in a new data directory or in one from
    /// an earlier release.
    fn check_generator(&mut self, name: &str, divisor: usize, directory: Option<&str>) -> ComparisonTally {
        let ServerPair { suite, postgres, redoubt, has_replicas, switchover_interval } = self;
        postgres.start_fresh().expect("PostgreSQL starts");
        let switchovers = switchover_interval
            .map(|interval| redoubt.start_with_switchovers(SEED, interval).expect("Redoubt starts"));
        let started = match directory {
            _ if switchovers.is_some() => Ok(None),
            Some(name) => redoubt.start_from_archived_dir(&old_directory(name)).map(|()| None),
            None if *has_replicas => redoubt.start_with_replicas().map(Some),
            None => redoubt.start_fresh().map(|()| None),
        };
        let (_standby, replicas) = started.expect("Redoubt starts").unzip();
        let generator = generators::generator_by_name(name).expect("a generator");
        let check_integrity = &|options: &[String]| redoubt.check_integrity(options);
        let (redoubt_port, has_switchovers) =
            (switchovers.as_ref().map_or(redoubt.port, |proxy| proxy.port), switchovers.is_some());
        let servers = Servers {
            redoubt_port,
            postgres_port: postgres.port,
            replicas,
            has_switchovers,
            checks_dumps: name == "schemas" && divisor == 1 || directory.is_some(),
            suite,
            check_integrity,
        };
        let tally = generator.run_and_check(&servers, SEED, generator.default_cases / divisor);
        let different: Vec<String> =
            tally.differences.iter().map(|(case, what)| format!("{what}\n  {case}")).collect();
        assert!(different.is_empty(), "{name}: {}\n{}", different.join("\n"), redoubt.log_tail(40));
        assert!(tally.total_comparisons() >= generator.default_cases / divisor, "{tally:?}");
        // Statements that fail on both servers would prove nothing.
        assert!(
            tally.same_count > (tally.total_comparisons() - tally.different_order_count) * 3 / 4,
            "{tally:?}"
        );
        assert!(tally.different_order_count <= generator.default_cases / 2, "{tally:?}");
        // A comparison is skipped when, for example, a replica hangs until the statement's timeout.
        let unanswered = tally.replica_match_counts.get("not compared").copied().unwrap_or(0);
        assert!(
            unanswered <= tally.replica_match_counts.get("after a commit").map_or(0, |same| same / 4),
            "{tally:?}"
        );
        if let Some(switchovers) = switchovers {
            assert!(
                switchovers.switchover_count().expect("every switchover works") > 0,
                "{name} had no switchover"
            );
        }
        assert!(!generator.ages_tables || !tally.aging_step_counts.is_empty(), "{name} has aged no table");
        tally
    }
}
