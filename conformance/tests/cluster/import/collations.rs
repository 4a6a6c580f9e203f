//! Tests that an imported `en_US.UTF-8` database keeps its sort order.

use super::{Servers, uri};
use crate::replication::Postgres;
use crate::{Client, loopback_address};

const CREATE_PEOPLE_SQL: &str = "
    CREATE TABLE pairs (a text, b text, CHECK (a < b)); INSERT INTO pairs VALUES ('joan', 'jo_z');
    CREATE TABLE people (w text PRIMARY KEY);
    INSERT INTO people SELECT DISTINCT format(form, first, last, n)
    FROM unnest('{ann,Ann,Anne-Marie,Émile,jo,Zoë}'::text[]) first, unnest('{de Wit,Dean,Müller,O''Neil,_x}'::text[]) last,
         unnest('{1,11,1-1,12}'::text[]) n, unnest('{%s %s,%s.%s%s@example.com,/home/%s/%3$s_%2$s.txt,%3$s%1$s}'::text[]) form";

#[test]
fn import_selects_and_verifies_the_collation_sort_order() {
    let (mut servers, mut admin, _) =
        Servers::start_with(Postgres::start_with_locale("en_US"), "--postgres-version=15");
    admin.run("CREATE DATABASE english TEMPLATE template0 LOCALE 'en_US.UTF-8'");
    let mut old =
        Client::connect_at(loopback_address(servers.postgres.target.port), "english").expect("a session");
    old.run(CREATE_PEOPLE_SQL);
    servers.source_uri = uri(servers.postgres.target.port, "english");
    servers.target_uri = uri(servers.redoubt.port, "english");
    servers.assert_succeeds(&["--check"], &["No problems found"]);

    // Set the collation version that RDS would report. The library still sorts as before.
    admin.run("UPDATE pg_database SET datcollversion = '2.26-59.amzn2' WHERE datname = 'english'");
    servers.assert_succeeds(&["--check"], &["warning: the target sorts text differently"]);

    admin.run("UPDATE pg_database SET datcollversion = NULL WHERE datname = 'english'");
    servers.assert_succeeds(&[], &[]);
    let mut new = Client::connect_at(loopback_address(servers.redoubt.port), "english").expect("a session");
    new.assert_result("SELECT datcollversion FROM pg_database WHERE datname = 'english'", "glibc-2.28");
    for query in [
        "SELECT string_agg(w, '|' ORDER BY w) FROM people",
        "SELECT string_agg(w, '|' ORDER BY w DESC) FROM people WHERE w BETWEEN '1-1' AND 'ann.de'",
        "SELECT min(w) || max(w) FROM people",
    ] {
        new.assert_result(query, &old.run(query));
    }
}

#[test]
fn import_names_an_order_that_can_replace_a_refused_one() {
    let (mut servers, mut admin, _) =
        Servers::start_with(Postgres::start_with_locale("km_KH"), "--postgres-version=15");
    admin.run("CREATE DATABASE khmer TEMPLATE template0 LOCALE 'km_KH.UTF-8'");
    let mut old =
        Client::connect_at(loopback_address(servers.postgres.target.port), "khmer").expect("a session");
    old.run("CREATE TABLE words (w text PRIMARY KEY); INSERT INTO words VALUES ('ក'), ('ខ'), ('គ')");
    servers.source_uri = uri(servers.postgres.target.port, "khmer");
    servers.target_uri = uri(servers.redoubt.port, "khmer");
    let remedy =
        "add --collation-version glibc-2.28, which sorts a sample of 3 of your values as the source does";
    servers.assert_fails(&["--check"], &[remedy]);
    servers.assert_fails(&[], &[remedy]);
    servers.assert_succeeds(&["--check", "--collation-version=glibc-2.28"], &["No problems found"]);
    servers.assert_succeeds(&["--collation-version=glibc-2.28"], &[]);
    let mut new = Client::connect_at(loopback_address(servers.redoubt.port), "khmer").expect("a session");
    new.assert_result("SELECT datcollate FROM pg_database WHERE datname = 'khmer'", "km_KH.UTF-8@glibc-2.28");
    new.assert_result("SELECT string_agg(w, '' ORDER BY w) FROM words", "កខគ");
}
